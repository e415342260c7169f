# Alert rules for Prometheus. Several control nodes export the same figure, so the rules take the maximum over them.
groups:
# Delete this group if Prometheus scrapes only a tenant: such a scrape has no figures of the control nodes.
- name: muster
  rules:
  - alert: MusterHasNoLeader
    expr: max(muster_has_leader) == 0 or absent(muster_has_leader)
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "No control node knows a leader. Jobs run on, but nothing can be changed."}
  - alert: MusterControlNodeMissing
    expr: sum(muster_has_leader) < max(muster_voters)
    for: 5m
    labels: {severity: warning}
    annotations: {summary: A control node is down or cut off.}
  - alert: MusterControlNodeFailing
    expr: max by (node, kind) (muster_node_problem{health="failing"})
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "Control node {{ $labels.node }} has a serious problem: {{ $labels.kind }}. See muster control status."}
  - alert: MusterControlNodeDegraded
    expr: max by (node, kind) (muster_node_problem{health="degraded"})
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "Control node {{ $labels.node }} has a problem: {{ $labels.kind }}. See muster control status."}
- name: muster-tenants
  rules:
  - alert: MusterDeploymentFailing
    expr: >-
      max by (tenant, deployment) (
        muster_deployment_status{status=~"ERROR|INTERNAL_ERROR|DOWN"} or muster_problem_cases{kind="jobs"}
      )
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "Jobs of {{ $labels.tenant }}/{{ $labels.deployment }} do not run, or keep failing."}
  - alert: MusterUpdateHalted
    expr: max by (tenant, deployment) (muster_deployment_update_halted) == 1
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "The update of {{ $labels.tenant }}/{{ $labels.deployment }} is paused, or has failed."}
  - alert: MusterClustersUnhealthy
    expr: count by (tenant, health) (max by (tenant, cluster, health) (muster_cluster_health{health=~"failing|lost"}))
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} clusters of {{ $labels.tenant }} are {{ $labels.health }}."}
  # All other problems, such as a flapping link or a failed schedule.
  - alert: MusterProblem
    expr: max by (tenant, kind, health) (muster_problem_cases{kind!~"jobs|internal|held|paused|lost", health!="idle"})
    for: 10m
    labels: {severity: '{{ if eq $labels.health "failing" }}critical{{ else }}warning{{ end }}'}
    annotations: {summary: "`muster status` shows a problem of the kind {{ $labels.kind }} in {{ $labels.tenant }}."}
  # The two rules for hosts look back, because a host's series pause when it turns to another control node.
  - alert: MusterDisksNearlyFull
    expr: >-
      count by (tenant) (max by (tenant, host) (
        last_over_time(muster_host_disk_used_bytes[15m])
        / (last_over_time(muster_host_disk_used_bytes[15m]) + last_over_time(muster_host_disk_available_bytes[15m]))
      ) >= 0.9)
    for: 20m
    labels: {severity: warning}
    annotations: {summary: "A disk is at least 90 % full on {{ $value }} hosts of {{ $labels.tenant }}."}
  - alert: MusterMemoryShort
    expr: >-
      count by (tenant) (max by (tenant, host) (
        last_over_time(muster_host_memory_bytes[15m]) / last_over_time(muster_host_memory_capacity_bytes[15m])
      ) > 0.95)
    for: 20m
    labels: {severity: warning}
    annotations: {summary: "Less than 5 % of the memory is available on {{ $value }} hosts of {{ $labels.tenant }}."}
