# Which alerts fire in each state of a cluster, for `promtool test rules`.
rule_files: [../../deploy/prometheus/alerts.yaml]
tests:
  - name: a healthy rollout, with a short takeover
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'up{job="pods-api-standby", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_check_ok{job="pods-api-standby", instance="a", check="server"}', values: '_x9 0 stale'}
      - {series: 'kube_pod_info{namespace="n", pod="agent", node="a"}', values: '1+0x12'}
      - {series: 'kube_pod_labels{namespace="n", pod="agent", label_pods_api_view="node"}', values: '1+0x12'}
      - {series: 'kube_pod_info{node="a", created_by_kind="DaemonSet", created_by_name="pods-api"}', values: '1+0x12'}
      - {series: 'kube_daemonset_status_updated_number_scheduled{daemonset="pods-api"}', values: '0+1x12'}
      - {series: 'kube_daemonset_status_desired_number_scheduled{daemonset="pods-api"}', values: '20+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
  - name: a pod was not injected, or its host alias leads nowhere
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_check_ok{job="pods-api", instance="a", check="agents"}', values: '0+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiDegraded"}', value: 1}
  - name: a crash loop
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '0 1 0 1 0 1 0 1 0 1 0 1 0'}
      - {series: 'up{job="pods-api-standby", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_check_ok{job="pods-api-standby", instance="a", check="server"}', values: '0 stale 0 stale 0 stale 0 stale 0 stale 0 stale 0'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiStandbyServes"}', value: 1}
  - name: server and standby are down
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '0+0x12'}
      - {series: 'up{job="pods-api-standby", instance="a"}', values: '0+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiDown"}', value: 1}
          - {labels: '{alertname="PodsApiStandbyDown"}', value: 1}
  - name: the standby cannot serve
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'up{job="pods-api-standby", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_check_ok{job="pods-api-standby", instance="a", check="standby"}', values: '0+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiStandbyDown"}', value: 1}
  - name: one node lacks the standby
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'up{job="pods-api-standby", instance="a"}', values: '1+0x12'}
      - {series: 'up{job="pods-api", instance="b"}', values: '1+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiStandbyDown"}', value: 1}
  - name: moved pods without a server
    interval: 1m
    input_series:
      - {series: 'kube_pod_info{namespace="n", pod="agent", node="a"}', values: '1+0x12'}
      - {series: 'kube_pod_labels{namespace="n", pod="agent", label_pods_api_view="node"}', values: '1+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiAgentsWithoutServer"}', value: 1}
          - {labels: '{alertname="PodsApiMissing"}', value: 1}
  - name: a finished pod without a server
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="b"}', values: '1+0x12'}
      - {series: 'kube_pod_info{namespace="n", pod="agent", node="a"}', values: '1+0x12'}
      - {series: 'kube_pod_labels{namespace="n", pod="agent", label_pods_api_view="node"}', values: '1+0x12'}
      - {series: 'kube_pod_status_phase{namespace="n", pod="agent", phase="Succeeded"}', values: '1+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
  - name: a new server crashes beside the old one
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_check_ok{job="pods-api", instance="a", check="rollout"}', values: '0+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiRolloutStalled"}', value: 1}
  - name: a new server is not scheduled
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'kube_daemonset_status_updated_number_scheduled{daemonset="pods-api"}', values: '2+0x12'}
      - {series: 'kube_daemonset_status_desired_number_scheduled{daemonset="pods-api"}', values: '20+0x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiRolloutStalled"}', value: 1}
  - name: clients have problems
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x12'}
      - {series: 'pods_api_ready{job="pods-api"}', values: '0+0x12'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api"}', values: '0+1x12'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PodsApiNotReady"}', value: 1}
          - {labels: '{alertname="PodsApiClientRefused"}', value: 1}
  - name: a late entry, a load test, a port scan and a suspended watch
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x30'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api", reason="rate_limit"}', values: '0 0 5000 9000+0x27'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api", reason="certificate"}', values: '0 0 3+0x28'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api", reason="policy"}', values: '0 0 2 6 8+0x26'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api", reason="retry"}', values: '0 0 2+0x28'}
      - {series: 'kubelet_pod_watch_events_dropped_total{job="pods-api"}', values: '0 0 1+0x28'}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: an agent that distrusts the CA is in a crash loop, and a watch is always too slow
    interval: 1m
    input_series:
      - {series: 'up{job="pods-api", instance="a"}', values: '1+0x25'}
      - {series: 'pods_api_requests_rejected_total{job="pods-api", reason="certificate"}', values: '0x4 1x4 2x4 3x4 4x4 5'}
      - {series: 'kubelet_pod_watch_events_dropped_total{job="pods-api"}', values: '0+1x25'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="PodsApiClientRefused"}', value: 1}
          - {labels: '{alertname="PodsApiWatchTooSlow"}', value: 1}
