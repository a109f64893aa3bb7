# The DaemonSet with a service account whose token reads no other node's pods, for Kubernetes 1.36 and later:
#
#   kubectl apply -k deploy/narrow
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
components:
  - component
