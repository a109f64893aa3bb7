# deploy/narrow with the seccomp profile of deploy/seccomp, which allows io_uring:
#
#   kubectl apply -k deploy/narrow-seccomp
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../seccomp
components:
  - ../narrow/component
