# An agent that watches pods, as an input for `pods-api inject`. Put your own image in.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: agent
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: agent
spec:
  selector:
    matchLabels:
      app: agent
  template:
    metadata:
      labels:
        app: agent
    spec:
      serviceAccountName: agent # Needs the RBAC permission to list and watch pods, as without pods-api.
      containers:
        - name: agent
          image: localhost/agent:1
          env:
            # Most agents select the pods of their node by this.
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
