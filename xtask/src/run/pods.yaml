# The pods that `cargo xtask run --record` creates and deletes.
# This one runs an init container, and becomes ready some seconds after its start.
apiVersion: v1
kind: Pod
metadata: {name: checkout, labels: {app: checkout}}
spec:
  terminationGracePeriodSeconds: 2
  initContainers: [{name: migrate, image: localhost/test:1, command: [sleep, "1"]}]
  containers:
  - name: server
    image: localhost/test:1
    command: [sh, -c, "trap exit TERM; (sleep 2; httpd -f -p 8080) & wait"]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
# This one crashes again and again.
apiVersion: v1
kind: Pod
metadata: {name: worker, labels: {app: worker}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: worker, image: localhost/test:1, command: [sh, -c, "sleep 2; exit 1"]}]
---
# This one exceeds its memory limit.
apiVersion: v1
kind: Pod
metadata: {name: resizer, labels: {app: resizer}}
spec:
  restartPolicy: Never
  containers:
  - name: resizer
    image: localhost/test:1
    command: [sh, -c, "sleep 5; exec dd if=/dev/zero of=/dev/null bs=256M"]
    resources: {limits: {memory: 32Mi}}
