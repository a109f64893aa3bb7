apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  hostNetwork: true
  containers:
    - name: main
      image: localhost/busybox:1
      imagePullPolicy: Never
      command: [/bin/busybox, sh, -c, "/bin/tail -f /dev/null; exit 42"]
