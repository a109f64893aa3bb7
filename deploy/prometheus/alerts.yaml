# Alerts for Prometheus, as a file of `rule_files`. They expect the jobs pods-api and pods-api-standby, with the name of
# the node as the instance. The series `kube_*` come from kube-state-metrics.
#
# `pods-api doctor` on the node, or `kubectl exec POD -- pods-api doctor` for the DaemonSet, shows the reason.
# The annotation `runbook` names the section of the manual that says what to do.
groups:
  - name: pods-api
    rules:
      - alert: PodsApiDown
        expr: up{job="pods-api"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/troubleshooting.md#podsapidown
          summary: pods-api on {{ $labels.instance }} does not run, or Prometheus cannot reach it
          description: Its clients keep the pods that they know, but learn of no changes.
      - alert: PodsApiMissing
        expr: absent(up{job="pods-api"})
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/troubleshooting.md#podsapimissing
          summary: Prometheus finds no pods-api
          description: The DaemonSet was removed, or the settings of the job pods-api are wrong.
      - alert: PodsApiNotReady
        expr: pods_api_ready{job="pods-api"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/troubleshooting.md#podsapinotready
          summary: pods-api on {{ $labels.instance }} does not answer calls
          description: It has not read all sources since its start.
      - alert: PodsApiDegraded
        expr: pods_api_check_ok{job="pods-api", check!="rollout"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/troubleshooting.md#podsapidegraded
          summary: pods-api on {{ $labels.instance }} has a problem with {{ $labels.check }}
          description: It answers calls, but clients get wrong, missing or late answers, or would after a restart.
      # A server in a crash loop listens now and then.
      - alert: PodsApiStandbyServes
        expr: min_over_time(pods_api_check_ok{job="pods-api-standby", check="server"}[2m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/proxy/troubleshooting.md#podsapistandbyserves
          summary: The standby of pods-api serves on {{ $labels.instance }}
          description: The server is down or missing. Moved agents work without the cache, and other clients do not work.
      - alert: PodsApiStandbyDown
        expr: |
          up{job="pods-api-standby"} == 0
          or pods_api_check_ok{job="pods-api-standby", check="standby"} == 0
          or (up{job="pods-api"} unless on (instance) up{job="pods-api-standby"}) and on () up{job="pods-api-standby"}
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/proxy/troubleshooting.md#podsapistandbydown
          summary: pods-api has no working standby on {{ $labels.instance }}
          description: If the server fails, moved agents lose their Kubernetes API.
      # kube-state-metrics needs --metric-labels-allowlist=pods=[pods-api/view].
      - alert: PodsApiAgentsWithoutServer
        expr: |
          count by (node) (
            kube_pod_info{node!=""} and on (namespace, pod) kube_pod_labels{label_pods_api_view!=""}
            unless on (namespace, pod) kube_pod_status_phase{phase=~"Succeeded|Failed"} == 1
          )
          unless on (node) kube_pod_info{created_by_kind="DaemonSet", created_by_name="pods-api"}
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/proxy/troubleshooting.md#podsapiagentswithoutserver
          summary: The node {{ $labels.node }} has moved agents, but no pods-api
          description: Check the nodeSelector, the affinity and the tolerations of the DaemonSet pods-api.
      - alert: PodsApiRolloutStalled
        expr: |
          min by (instance) (min_over_time(pods_api_check_ok{job="pods-api", check="rollout"}[2m])) == 0
          or kube_daemonset_status_updated_number_scheduled{daemonset="pods-api"}
            < kube_daemonset_status_desired_number_scheduled
          and changes(kube_daemonset_status_updated_number_scheduled[5m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/troubleshooting.md#podsapirolloutstalled
          summary: A rollout of pods-api is stalled
          description: >-
            The new servers do not become ready, or crash. kubectl get pods shows which. Roll back soon: the first nodes
            of the rollout have no server, or keep their old one only until they reboot.
      - alert: PodsApiClientRefused
        expr: increase(pods_api_requests_rejected_total{job="pods-api", reason!~"policy|retry|rate_limit|certificate|token"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/troubleshooting.md#podsapiclientrefused
          summary: Calls of an agent to pods-api on {{ $labels.instance }} fail ({{ $labels.reason }})
          description: The log of pods-api names the agent and the cause.
      # An agent whose entry is on its way, a load test, a burst of lookups or a port scanner causes these for a moment. So
      # they must recur for five minutes.
      - alert: PodsApiClientRefused
        expr: increase(pods_api_requests_rejected_total{job="pods-api", reason=~"policy|retry|rate_limit|certificate|token"}[10m]) > 0
        for: 15m
        labels: {severity: warning, recurring: "true"}
        annotations:
          runbook: docs/troubleshooting.md#podsapiclientrefused
          summary: Calls of an agent to pods-api on {{ $labels.instance }} keep failing ({{ $labels.reason }})
          description: The log of pods-api names the agent and the cause.
      # A client reads all pods again after one such error, so this must recur, too.
      - alert: PodsApiWatchTooSlow
        expr: increase(kubelet_pod_watch_events_dropped_total{job="pods-api"}[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/troubleshooting.md#podsapiwatchtooslow
          summary: An agent on {{ $labels.instance }} reads its watch of pods-api too slowly
          description: Its watches keep ending with an error, and it has to read all pods each time. The log names the agent.
