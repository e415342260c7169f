# Alert rules for Prometheus. Every control node exports the whole state, so the rules take the maximum over them.
groups:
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
  - alert: MusterDeploymentFailing
    expr: max by (tenant, deployment) (muster_deployment_status{status=~"ERROR|INTERNAL_ERROR|DOWN"})
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "Jobs of {{ $labels.tenant }}/{{ $labels.deployment }} do not run."}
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
