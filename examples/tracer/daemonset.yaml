# The chart of pods-api admits this service account. It has no RBAC permission, and the pod gets no token.
apiVersion: v1
kind: ServiceAccount
metadata: {name: tracer, namespace: default}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: tracer, namespace: default}
spec:
  selector: {matchLabels: {app: tracer}}
  template:
    metadata: {labels: {app: tracer}}
    spec:
      serviceAccountName: tracer
      containers:
        - name: tracer
          image: localhost/tracer:1
          securityContext:
            # Kubernetes gives the added capabilities only to root.
            runAsUser: 0
            capabilities: {drop: [ALL], add: [BPF, PERFMON]}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: pods-api, mountPath: /run/pods-api, readOnly: true}
      volumes:
        - {name: pods-api, hostPath: {path: /run/pods-api, type: Directory}}
