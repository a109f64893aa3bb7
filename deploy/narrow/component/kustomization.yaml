# Gives the DaemonSet the narrow service account. Name this directory under `components` in an overlay of your own. The wide
# account stays, because the old pods use it until a rollout has replaced them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - access.yaml
patches:
  - target: {kind: DaemonSet, name: pods-api}
    patch: |
      - {op: replace, path: /spec/template/spec/serviceAccountName, value: pods-api-narrow}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --impersonate-node}
