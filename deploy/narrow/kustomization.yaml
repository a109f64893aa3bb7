# The DaemonSet with a service account whose token reads no more pods than the kubelet, for Kubernetes 1.36 and later:
#
#   kubectl apply -k deploy/narrow
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
components:
  - component
