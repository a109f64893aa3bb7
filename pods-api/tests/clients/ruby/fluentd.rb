# Sends the requests that Fluentd's filter kubernetes_metadata sends by default, with the same library. Prints what it
# gets, in the format that ../agents/README.md describes.

require 'json'
require 'kubeclient'
require 'socket'

ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount'.freeze

# The library reads the token only once, so each list has a new client.
def connect
  url = "https://#{ENV.fetch('KUBERNETES_SERVICE_HOST')}:#{ENV.fetch('KUBERNETES_SERVICE_PORT')}/api"
  Kubeclient::Client.new(url, 'v1', as: :parsed, ssl_options: { ca_file: "#{ACCOUNT}/ca.crt" },
                                    auth_options: { bearer_token_file: "#{ACCOUNT}/token" })
end

def show(event, resource, objects)
  $stdout.write("#{event} #{resource} #{JSON.generate(objects)}\n")
end

def list_and_watch(resource)
  client = connect
  list = client.public_send("get_#{resource}", resource_version: '0')
  show('list', resource, list['items'])
  client.public_send("watch_#{resource}", resource_version: list['metadata']['resourceVersion']).each do |event|
    raise event['object']['message'] if event['type'] == 'ERROR'

    show(event['type'] == 'DELETED' ? 'delete' : 'apply', resource, [event['object']])
  end
end

$stdout.sync = true
trap('TERM') { exit! 0 }

# Like Fluentd, this program ends if a request fails at its start.
client = connect
abort 'the server does not have the API v1' unless client.api_valid?
# The filter asks for the pod and the namespace of a log that it does not know.
namespace = File.read("#{ACCOUNT}/namespace")
show('apply', 'pods', [client.get_pod(Socket.gethostname, namespace)])
show('apply', 'namespaces', [client.get_namespace(namespace)])

threads = %w[pods namespaces].map do |resource|
  Thread.new do
    loop do
      list_and_watch(resource)
    rescue StandardError => e
      warn "#{resource}: #{e.message}"
      sleep 1
    end
  end
end
threads.each(&:join)
