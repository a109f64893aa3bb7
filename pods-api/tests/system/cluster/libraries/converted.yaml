# A pod with each kind of field whose JSON differs from its protobuf: inlined messages, zero values that count and others
# that do not, empty messages, quantities, and ports by number and by name.
apiVersion: v1
kind: Pod
metadata:
  name: converted
  labels: {empty: ""}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 0, runAsNonRoot: false, supplementalGroups: [0, 7]}
  tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 0}]
  dnsConfig: {options: [{name: edns0, value: ""}, {name: rotate}]}
  initContainers: [{name: init, image: IMAGE, command: ["true", ""]}]
  containers:
    - name: main
      image: IMAGE
      ports: [{name: web, containerPort: 80}]
      env:
        - {name: EMPTY, value: ""}
        - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory}}}
        - {name: SECRET, valueFrom: {secretKeyRef: {name: none, key: a, optional: true}}}
      resources: {requests: {cpu: 10m, memory: 1.5Mi}}
      securityContext: {privileged: false, capabilities: {}}
      livenessProbe: {httpGet: {port: web, httpHeaders: [{name: a, value: ""}]}, initialDelaySeconds: 3600}
      readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 3600}
      volumeMounts: [{name: scratch, mountPath: /scratch, readOnly: false}]
  volumes:
    - {name: scratch, emptyDir: {}}
    - {name: settings, configMap: {name: none, optional: true, defaultMode: 0}}
