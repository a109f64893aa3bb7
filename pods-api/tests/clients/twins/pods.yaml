# The `spec` of each twin, and the rights that it needs. The test creates each pod with and without the label. It adds the
# container's name and image, the variable NODE_NAME, and a mount for each entry of `files`, from that path of the node.
k8sattributes:
  rules:
    - {apiGroups: [''], resources: [pods, namespaces, nodes], verbs: [get, list, watch]}
    - {apiGroups: [apps], resources: [replicasets], verbs: [get, list, watch]}
  files: {/lib: /lib, /lib64: /lib64, /opt: $PROGRAMS}
  spec:
    containers: [{command: [/opt/k8sattributes]}]

vlagent:
  rules: [{apiGroups: [''], resources: [pods, namespaces, nodes], verbs: [get, list, watch]}]
  files: {/lib: /lib, /lib64: /lib64, /opt: $PROGRAMS, /var/log/containers: /var/log/containers, /var/log/pods: /var/log/pods}
  spec:
    containers:
      # After a restart, the sink is empty, and vlagent reads all logs again.
      - command: [/bin/sh, -c, '/opt/sink & exec /opt/vlagent "$@"', vlagent]
        args:
          - -kubernetesCollector
          - -kubernetesCollector.includePodAnnotations
          - -kubernetesCollector.includeNamespaceAnnotations
          - -kubernetesCollector.excludeFilter=!kubernetes.container_name:=subject
          # It keeps the labels that a pod has when it finds the log.
          - -kubernetesCollector.ignoreFields=kubernetes.pod_labels.stage
          - -remoteWrite.url=http://127.0.0.1:8080/
          - -remoteWrite.format=jsonline
          - -tmpDataPath=/tmp

kube-state-metrics:
  rules: [{apiGroups: [''], resources: [pods], verbs: [list, watch]}]
  files: {/lib: /lib, /lib64: /lib64, /opt: $PROGRAMS}
  spec:
    containers:
      - command: [/opt/kube-state-metrics, --resources=pods, --node=$(NODE_NAME)]
        args: ['--metric-labels-allowlist=pods=[*]', '--metric-annotations-allowlist=pods=[owner]']
        # As in its chart. The program passes /livez on to its API server. Only the moved pod gets this probe.
        livenessProbe: {httpGet: {path: /livez, port: 8080}, initialDelaySeconds: 5, timeoutSeconds: 5}
        readinessProbe: {httpGet: {path: /readyz, port: 8081}, initialDelaySeconds: 5, timeoutSeconds: 5}

fabric8:
  rules: [{apiGroups: [''], resources: [pods, namespaces], verbs: [list, watch]}]
  files:
    /lib: /lib
    /lib64: /lib64
    /usr: /usr
    /opt/java: $JAVA_HOME
    /opt/agent: $JAVA_CLASSES
    # Debian's Java has links to this directory.
    $JAVA_SETTINGS: $JAVA_SETTINGS
  spec:
    containers:
      - command: [/opt/java/bin/java, -XX:TieredStopAtLevel=1, -XX:+UseSerialGC, -cp, '/opt/agent:/opt/agent/packages/*', Agent]

# Like Fluent Bit, it ignores the two variables, and gets each pod from kubernetes.default.svc. The test runs curl in it.
by-name:
  rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]
  files: {/lib: /lib, /lib64: /lib64, /usr: /usr}
  spec:
    # This stands for the cluster's name server, which the node does not have.
    hostAliases: &names
      - ip: 10.0.0.1
        hostnames: [kubernetes, kubernetes.default, kubernetes.default.svc, kubernetes.default.svc.cluster.local]
    containers:
      # It ends unless it finds the other files of the volume at once.
      - command: [/bin/sh, -c, 'cat service-ca.crt pod/name && exec sleep infinity']
        workingDir: /var/run/secrets/kubernetes.io/serviceaccount
        volumeMounts: [{name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}]
    volumes:
      - name: account
        projected:
          sources:
            - serviceAccountToken: {path: token}
            - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}, {key: ca.crt, path: service-ca.crt}]}
            - downwardAPI: {items: [{path: pod/name, fieldRef: {fieldPath: metadata.name}}]}

kopf:
  rules: [{apiGroups: [''], resources: [pods], verbs: [list, watch, patch]}]
  files: {/lib: /lib, /lib64: /lib64, /usr: /usr, /opt/packages: $INSTALLED/kopf, /opt/kopf: $CLIENTS/twins/kopf}
  spec:
    hostAliases: *names
    containers:
      - command: [env, PYTHONPATH=/opt/packages, POD_ID=kopf, /usr/bin/python3, -m, kopf, run]
        args: [--standalone, --namespace=acted, /opt/kopf/handlers.py]

kr8s:
  view: cluster
  rules: [{apiGroups: [''], resources: [pods], verbs: [get, list, watch]}]
  files: {/lib: /lib, /lib64: /lib64, /usr: /usr, /opt/packages: $INSTALLED/kopf, /opt/kopf: $CLIENTS/twins/kopf}
  spec:
    containers: [{command: [env, PYTHONPATH=/opt/packages, /usr/bin/python3, /opt/kopf/wait.py]}]

stern:
  rules: [{apiGroups: [''], resources: [pods, pods/log], verbs: [get, list, watch]}]
  files: {/lib: /lib, /lib64: /lib64, /opt: $INSTALLED/stern}
  spec:
    containers: [{command: [env, HOME=/tmp, /opt/stern, --namespace=acted, --output=raw, .]}]
