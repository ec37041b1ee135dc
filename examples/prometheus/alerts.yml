# Alert rules for Prometheus. Scrape every machine's `metrics-addr` in a job that is named `shoal`.
groups:
  - name: shoal
    rules:
      # Everything that `shoal status` shows. The leader has already waited to rule out transient problems.
      # Dropping `instance` keeps the alert the same when another manager leads.
      - alert: ShoalCondition
        expr: max without (instance) (max_over_time(shoal_condition{severity!="notice"}[30s]))
        annotations:
          summary: "{{ $labels.kind }}: {{ $labels.subject }} {{ $labels.name }}"
          description: "`shoal status` has the reason, and the command that helps."

      # The rest is what the cluster can't say about itself.
      - alert: ShoalDaemonDown
        expr: up{job="shoal"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The daemon at {{ $labels.instance }} does not answer"
      - alert: ShoalNoLeader
        expr: absent(shoal_raft_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No manager leads, so no failed task or node is replaced
      - alert: ShoalProxyFailing
        expr: shoal_proxy_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The proxy at {{ $labels.instance }} does not serve its routes"
      - alert: ShoalRouteErrors
        expr: >
          sum by (route) (rate(shoal_route_responses_total{code="5xx"}[5m]))
          / sum by (route) (rate(shoal_route_responses_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests for {{ $labels.route }} fail"
      - alert: ShoalSlowRaftDisk
        expr: increase(shoal_raft_slow_fsyncs_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The disk of the manager at {{ $labels.instance }} is slow, which can cost the leadership"
