# A patch for deploy/kubernetes/daemonset.yaml. The result equals the chart with ioUring.enabled.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: pods-api
  namespace: kube-system
spec:
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: pods-api
    spec:
      initContainers:
        - name: seccomp
          image: that of the server
          args: [install-seccomp-profile]
          env:
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: SECCOMP_PROFILE
              valueFrom:
                configMapKeyRef: {name: pods-api-seccomp, key: pods-api.json}
          # With this policy, `kubectl describe` shows the error.
          terminationMessagePolicy: FallbackToLogsOnError
          # The pod reserves the larger of these and the server's values, not their sum.
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 768Mi
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
            seLinuxOptions:
              type: spc_t
          volumeMounts:
            - {name: kubelet-seccomp, mountPath: /host/seccomp}
            # This shows whether the root directory is that of the kubelet. The container sees nothing of other pods.
            - {name: kubelet-pods, mountPath: /host/containers, subPathExpr: $(POD_UID)/containers, readOnly: true}
      containers:
        - name: pods-api
          securityContext:
            seccompProfile:
              type: Localhost
              # The name has the first 16 digits of `sha256sum pods-api.json`. `cargo xtask seccomp` writes both.
              localhostProfile: pods-api-1388f409b079c101.json
      volumes:
        - name: kubelet-seccomp
          hostPath: {path: /var/lib/kubelet/seccomp, type: DirectoryOrCreate}
        - name: kubelet-pods
          hostPath: {path: /var/lib/kubelet/pods, type: DirectoryOrCreate}
