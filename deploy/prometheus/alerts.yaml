# Alerts for Prometheus, as a file of `rule_files`. They expect that the job of the servers is named pods-api.
#
# `pods-api doctor` on the node, or `kubectl exec POD -- pods-api doctor` for the DaemonSet, shows the reason.
groups:
  - name: pods-api
    rules:
      - alert: PodsApiDown
        expr: up{job="pods-api"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: pods-api on {{ $labels.instance }} does not run, or Prometheus cannot reach it
          description: Agents keep the pods that they know, but learn of no changes.
      - alert: PodsApiMissing
        expr: absent(up{job="pods-api"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no pods-api
          description: The DaemonSet was removed, or the settings of the job pods-api are wrong.
      - alert: PodsApiNotReady
        expr: pods_api_ready{job="pods-api"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: pods-api on {{ $labels.instance }} does not answer calls
          description: It has not read all sources since its start.
      - alert: PodsApiDegraded
        expr: pods_api_check_ok{job="pods-api"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: pods-api on {{ $labels.instance }} has a problem with {{ $labels.check }}
          description: It answers calls, but pods can be missing or old, or some clients cannot connect.
      # Any TLS client that reaches --kubernetes-listen, such as a scanner, can fire this with the reason `certificate`.
      - alert: PodsApiClientRefused
        expr: increase(pods_api_requests_rejected_total{job="pods-api"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Calls of an agent to pods-api on {{ $labels.instance }} fail ({{ $labels.reason }})
          description: The log of pods-api names the agent and the cause.
      - alert: PodsApiWatchTooSlow
        expr: increase(kubelet_pod_watch_events_dropped_total{job="pods-api"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: An agent on {{ $labels.instance }} reads its watch of pods-api too slowly
          description: The watch ended with an error, and the agent has to read all pods again. The log names the agent.
