# The entries that admit agents, with one key for each (docs/start/admit.md). The servers follow its changes without a
# restart. This file has no `data`, so `kubectl apply` keeps the entries that you have added with `kubectl patch`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: pods-api-accounts
  namespace: kube-system
