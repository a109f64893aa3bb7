# Each container writes a line a second, so that each log has a record after each change.
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {tenant: first}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default, namespace: shop}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: shop}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: report, image: IMAGE, command: [sh, -c, TALK]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web, app.kubernetes.io/name: storefront, app.kubernetes.io/version: "2.1"}
      annotations: {resource.opentelemetry.io/deployment.environment.name: test, resource.opentelemetry.io/service.namespace: sales}
    spec:
      initContainers: [{name: sidecar, restartPolicy: Always, image: IMAGE, command: [sh, -c, TALK]}]
      containers: [{name: web, image: IMAGE, command: [sh, -c, TALK]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database, namespace: shop}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      # The shell ignores SIGTERM, so its container runs for this long after a change of the image.
      terminationGracePeriodSeconds: 3600
      containers: [{name: database, image: IMAGE, command: [sh, -c, TALK]}]
---
# It fails twice.
apiVersion: v1
kind: Pod
metadata: {name: crash, namespace: shop}
spec:
  containers:
    - name: crash
      image: IMAGE
      command: [sh, -c, 'echo >>/runs/count; [ $(wc -l </runs/count) -gt 2 ] || { sleep 2; echo failed; exit 1; }; eval "$0"', TALK]
      volumeMounts: [{name: runs, mountPath: /runs}]
  volumes: [{name: runs, emptyDir: {}}]
---
# Its controller is not built in.
apiVersion: v1
kind: Pod
metadata:
  name: queue-1
  namespace: shop
  ownerReferences: [{apiVersion: example.com/v1, kind: Queue, name: queue, uid: 5d0c1b0e-0000-4000-8000-000000000001, controller: true}]
spec:
  containers: [{name: custom, image: IMAGE, command: [sh, -c, TALK]}]
