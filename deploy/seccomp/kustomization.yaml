# The DaemonSet with a seccomp profile that allows io_uring and bpf, and otherwise less than the runtime's default:
#
#   kubectl apply -k deploy/seccomp
#
# An init container installs the profile on each node. If the kubelet's root directory is not /var/lib/kubelet, change
# the paths in daemonset.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
configMapGenerator:
  - name: pods-api-seccomp
    namespace: kube-system
    files: [pods-api.json]
patches:
  - path: daemonset.yaml
# The init container runs the image of the server, also if you have changed that in the base.
replacements:
  - source: {kind: DaemonSet, fieldPath: "spec.template.spec.containers.[name=pods-api].image"}
    targets:
      - select: {kind: DaemonSet}
        fieldPaths: ["spec.template.spec.initContainers.[name=seccomp].image"]
