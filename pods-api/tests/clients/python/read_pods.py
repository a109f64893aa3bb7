"""Lists the pods at a URL with the Python client for Kubernetes, and reads each. Prints their names."""

import sys

from kubernetes import client

api = client.CoreV1Api(client.ApiClient(client.Configuration(host=sys.argv[1])))
for pod in api.list_pod_for_all_namespaces().items:
    print(api.read_namespaced_pod(pod.metadata.name, pod.metadata.namespace).metadata.name)
