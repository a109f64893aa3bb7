# The DaemonSet with a seccomp profile that allows io_uring and bpf, and otherwise less than the runtime's default:
#
#   kubectl apply -k deploy/seccomp
#
# First copy pods-api.json to the directory `seccomp` below the kubelet's root directory on every node, which is usually
# /var/lib/kubelet/seccomp. Without it, the containers do not start.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: pods-api
        namespace: kube-system
      spec:
        template:
          spec:
            containers:
              - name: pods-api
                securityContext:
                  seccompProfile:
                    type: Localhost
                    localhostProfile: pods-api.json
