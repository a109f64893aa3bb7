# The chart of pods-api admits this service account. It has no RBAC permission, and the pod gets no token.
apiVersion: v1
kind: ServiceAccount
metadata: {name: shipper, namespace: default}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shipper, namespace: default}
spec:
  selector: {matchLabels: {app: shipper}}
  template:
    metadata: {labels: {app: shipper}}
    spec:
      serviceAccountName: shipper
      containers:
        - name: shipper
          image: localhost/shipper:1
          # Otherwise, it would print its own output again and again.
          args: [--exclude=/var/log/pods/default_shipper-*/shipper/*]
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            # containerd and CRI-O let the group root read the logs.
            runAsGroup: 0
            capabilities: {drop: [ALL]}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: pods-api, mountPath: /run/pods-api, readOnly: true}
            - {name: logs, mountPath: /var/log/pods, readOnly: true}
      volumes:
        - {name: pods-api, hostPath: {path: /run/pods-api, type: Directory}}
        - {name: logs, hostPath: {path: /var/log/pods, type: Directory}}
