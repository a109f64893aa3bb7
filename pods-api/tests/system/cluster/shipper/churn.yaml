# Each line names its own namespace, pod, UID, container and tenant. The time and a number make it unique.
apiVersion: v1
kind: Namespace
metadata: {name: NAMESPACE, labels: {tenant: TENANT}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default, namespace: NAMESPACE}
---
apiVersion: batch/v1
kind: Job
metadata: {name: report, namespace: NAMESPACE}
spec:
  completions: 2
  template:
    spec:
      restartPolicy: Never
      containers: [{name: report, image: IMAGE, env: ENV, command: [sh, -c, 'SAY; say report 300']}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database, namespace: NAMESPACE}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: database, image: IMAGE, env: ENV, command: [sh, -c, 'SAY; while :; do say database 20; sleep 1; done']}
        - {name: backup, image: IMAGE, env: ENV, command: [sh, -c, 'SAY; while :; do say backup 20; sleep 1; done']}
---
apiVersion: v1
kind: Pod
metadata: {name: crash, namespace: NAMESPACE}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: crash, image: IMAGE, env: ENV, command: [sh, -c, 'SAY; say crash 200; exit 1']}]
