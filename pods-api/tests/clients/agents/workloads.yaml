# The objects that the agents read. No kubelet runs node-2, so its taint keeps the DaemonSets away.
apiVersion: v1
kind: Namespace
metadata: {name: agents}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop, namespace: shop}
---
apiVersion: v1
kind: Node
metadata: {name: node-2}
spec: {taints: [{key: simulated, effect: NoSchedule}]}
---
# Prints what the test appends to /tmp/log, and serves this file.
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, annotations: {note: "größer <&>"}}
spec:
  serviceAccountName: shop
  nodeName: node-1
  containers:
    - name: web
      image: localhost/test:1
      command: [/bin/sh, -c, "echo started > /tmp/log; httpd -p 8080 -h /tmp; exec tail -f /tmp/log"]
      ports: [{name: http, containerPort: 8080}]
      resources: {requests: {cpu: 10m, memory: 16Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: elsewhere, namespace: shop}
spec:
  serviceAccountName: shop
  nodeName: node-2
  tolerations: [{operator: Exists}]
  containers: [{name: web, image: localhost/test:1}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {ports: [{port: 80}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
