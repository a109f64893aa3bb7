# Keeps a watch of pods open, and prints the status of each response. The test grants and withdraws its right.
apiVersion: v1
kind: ServiceAccount
metadata: {name: watcher, namespace: agents}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: watcher, namespace: agents}
spec:
  selector: {matchLabels: {app: watcher}}
  template:
    metadata: {labels: {app: watcher}}
    spec:
      serviceAccountName: watcher
      containers:
        - name: watcher
          image: localhost/test:1
          command:
            - /bin/sh
            - -c
            - |
              trap exit TERM
              cd /var/run/secrets/kubernetes.io/serviceaccount
              while true; do
                /usr/bin/curl --silent --cacert ca.crt --oauth2-bearer "`cat token`" --dump-header - --output /dev/null \
                  "https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/api/v1/pods?watch=true&timeoutSeconds=3600" &
                wait
                sleep 1
              done
          volumeMounts:
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
            - {name: usr, mountPath: /usr, readOnly: true}
      volumes:
        - {name: lib, hostPath: {path: /lib}}
        - {name: lib64, hostPath: {path: /lib64}}
        - {name: usr, hostPath: {path: /usr}}
