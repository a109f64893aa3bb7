# The pods of masks.rs.
- metadata:
    name: with-every-kind-of-container
    namespace: shop
    uid: uid-1
    creationTimestamp: "2026-01-01T00:00:00Z"
    labels: {app: web}
    annotations: {example.com/log-format: json}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web, uid: uid-0}]
  spec:
    nodeName: node-1
    serviceAccountName: web
    hostUsers: false
    overhead: {cpu: 7m}
    securityContext: {runAsUser: 1000}
    volumes:
      - {name: logs, hostPath: {path: /var/log}}
      - {name: root, hostPath: {path: /}}
    initContainers:
      - name: proxy
        restartPolicy: Always
        ports: [{name: metrics, containerPort: 9090}]
        resources: {requests: {cpu: 50m}, limits: {cpu: 100m}}
        securityContext: {runAsUser: 1337}
        volumeMounts: [{name: logs, mountPath: /logs}]
      - name: migrate
        ports: [{name: unused, containerPort: 1}]
        resources: {requests: {cpu: 120m}}
    containers:
      - name: app
        ports: [{name: http, containerPort: 8080}]
        resources: {requests: {cpu: 100m}, limits: {cpu: 500m}}
        securityContext: {readOnlyRootFilesystem: true}
        volumeMounts: [{name: logs, mountPath: /logs}]
    ephemeralContainers:
      - name: debug
        securityContext: {privileged: true}
        volumeMounts: [{name: root, mountPath: /host}]
  status:
    phase: Running
    qosClass: Burstable
    startTime: "2026-01-01T00:00:01Z"
    podIP: 10.0.0.1
    podIPs: [{ip: 10.0.0.1}, {ip: "fd00::1"}]
    conditions: [{type: PodReadyToStartContainers, status: "True"}, {type: Ready, status: "True"}]
    initContainerStatuses:
      - name: proxy
        containerID: containerd://p1
        image: proxy:1
        imageID: proxy@sha256:1
        state: {running: {startedAt: "2026-01-01T00:01:00Z"}}
        lastState: {terminated: {containerID: "containerd://p0", exitCode: 1}}
      - name: migrate
        containerID: containerd://m0
        state: {terminated: {containerID: "containerd://m0", exitCode: 0}}
    containerStatuses:
      - name: app
        containerID: containerd://a1
        image: app:1
        imageID: app@sha256:2
        restartCount: 1
        allocatedResources: {cpu: 200m}
        state: {running: {startedAt: "2026-01-01T00:02:00Z"}}
        lastState: {terminated: {containerID: "containerd://a0", exitCode: 137, reason: OOMKilled}}
    ephemeralContainerStatuses:
      - name: debug
        containerID: containerd://d0
        image: debug:1
        imageID: debug@sha256:3
        state: {running: {startedAt: "2026-01-01T00:03:00Z"}}
- metadata: {name: terminating, uid: uid-2, deletionTimestamp: "2026-01-01T01:00:00Z"}
  status: {phase: Running, podIPs: [{ip: 10.0.0.2}], conditions: [{type: Ready, status: "True"}]}
- metadata: {name: evicted, uid: uid-3}
  status: {phase: Failed, reason: Evicted, podIPs: [{ip: 10.0.0.3}]}
- metadata: {name: without-its-sandbox, uid: uid-4}
  status:
    phase: Running
    podIPs: [{ip: 10.0.0.4}]
    conditions: [{type: PodReadyToStartContainers, status: "False"}, {type: Ready, status: "False"}]
- metadata: {name: on-the-host, uid: uid-5}
  spec: {hostNetwork: true, hostPID: true, hostIPC: true}
  status: {phase: Running, podIPs: [{ip: 192.0.2.1}]}
- metadata: {name: with-resources-of-the-pod, uid: uid-6}
  spec: {resources: {requests: {cpu: 300m}}, containers: [{name: app}]}
- metadata: {name: shrinking, uid: uid-7}
  spec: {resources: {requests: {cpu: 100m}}}
  status: {allocatedResources: {cpu: 100m}, resources: {requests: {cpu: 300m}}}
- metadata: {name: resized-twice, uid: uid-8}
  spec: {resources: {requests: {cpu: 100m}}}
  status: {allocatedResources: {cpu: 400m}, resources: {requests: {cpu: 300m}}}
