apiVersion: apps/v1
kind: DaemonSet
metadata: {name: tracer}
spec:
  selector: {matchLabels: {app: tracer}}
  template:
    metadata: {labels: {app: tracer}}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: tracer
          image: localhost/tracer:1
          securityContext:
            # The default access rules of pods-api admit root.
            runAsUser: 0
            capabilities: {drop: [ALL], add: [BPF, PERFMON]}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: pods-api, mountPath: /run/pods-api, readOnly: true}
      volumes:
        - {name: pods-api, hostPath: {path: /run/pods-api, type: Directory}}
