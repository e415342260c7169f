//! The series of the replicated state, which are the same on all control nodes.

use super::{Labels, Scrape, Series, labels};
use model::{Contact, Deployment, Name, RolloutPhase};
use node_core::{NodeContext, rows::of_tenant};
use node_fleet::{FleetFacts, FleetView, RouteFacts};
use std::collections::BTreeMap;

impl<'a> Scrape<'a> {
    fn deployments(self) -> impl Iterator<Item = (&'a Name, &'a Deployment)> {
        self.tenants()
            .flat_map(move |tenant| self.state.deployments_of(tenant).map(move |row| (tenant, row)))
    }

    /// Numbers of resources. Those of one tenant name it, so that they differ from those of the control plane.
    pub(super) fn write_totals(self, out: &mut Series) {
        let state = self.state;
        let hosts = self.tenants().flat_map(|tenant| of_tenant(&state.hosts, tenant, None));
        let hosts = hosts.map(|(_, host)| match host.contact {
            Contact::Never => "new",
            Contact::Connected { .. } => "connected",
            Contact::Lost { .. } => "lost",
        });
        out.of("muster_hosts", "Hosts by contact with their agent.", self.count("contact", hosts));
        let states = self.deployments().map(|(_, row)| row.state.as_str());
        out.of("muster_deployments", "Deployments by state.", self.count("state", states));
        let jobs =
            self.deployments().flat_map(|(tenant, row)| state.jobs_of(tenant, &row.meta.name));
        let phases = jobs.flat_map(|(_, job)| &job.placements).map(|placement| {
            placement.current.as_ref().map_or("SCHEDULED", |now| now.phase.as_str())
        });
        out.of("muster_job_copies", "Replicas of jobs by phase.", self.count("phase", phases));
        let blobs = state.blobs().filter(|(_, of, _)| self.only.is_none_or(|only| only == *of));
        let bytes: BTreeMap<_, u64> = blobs.map(|(digest, _, size)| (digest, size)).collect();
        let total = (self.own_labels(), bytes.values().sum::<u64>() as f64);
        out.of("muster_content_bytes", "Bytes of all images and repositories.", [total]);
    }

    fn own_labels(self) -> Labels {
        self.only.iter().map(|tenant| ("tenant", tenant.to_string())).collect()
    }

    fn count<'v>(
        self,
        key: &'static str,
        all: impl Iterator<Item = &'v str>,
    ) -> Vec<(Labels, f64)> {
        let mut counts: BTreeMap<&str, f64> = BTreeMap::new();
        for value in all {
            *counts.entry(value).or_default() += 1.0;
        }
        counts.into_iter().map(|(value, sum)| (with(self.own_labels(), key, value), sum)).collect()
    }

    pub(super) fn write_deployments(self, out: &mut Series) {
        let own = |tenant: &Name, name: &Name| labels(tenant, "deployment", name);
        let all = || self.deployments().map(|(tenant, row)| (own(tenant, &row.meta.name), row));
        let states = all().map(|(labels, row)| (with(labels, "status", row.state.as_str()), 1.0));
        let help = "The state of each deployment, in the label status.";
        out.of("muster_deployment_status", help, states);
        let total = all().map(|(labels, row)| (labels, row.counts.total as f64));
        out.of("muster_deployment_jobs", "Jobs that a deployment asks for.", total);
        let running = self.deployments().map(|(tenant, row)| {
            let earlier = self.state.running_earlier(tenant, &row.meta.name, None);
            (own(tenant, &row.meta.name), (row.counts.running + earlier) as f64)
        });
        out.of("muster_deployment_jobs_running", "Jobs of a deployment that run.", running);
        let halted = all().map(|(labels, row)| {
            let phase = row.rollout.as_ref().map(|rollout| &rollout.phase);
            (labels, f64::from(matches!(phase, Some(RolloutPhase::Paused | RolloutPhase::Held))))
        });
        let help = "Whether its update is paused, or has failed.";
        out.of("muster_deployment_update_halted", help, halted);
        let parts = self
            .deployments()
            .flat_map(|(tenant, row)| self.state.deployment_clusters_of(tenant, &row.meta.name));
        let parts = parts.map(|((tenant, name, cluster), part)| {
            let labels = with(own(tenant, name), "cluster", cluster.as_str());
            (with(labels, "status", part.state.as_str()), 1.0)
        });
        let help = "The state of each deployment on each of its clusters, in the label status.";
        out.of("muster_deployment_cluster_status", help, parts);
    }

    pub(super) fn write_clusters(self, out: &mut Series, context: &NodeContext) {
        let all = self.tenants().flat_map(|tenant| {
            let view = FleetView::new(self.state, tenant, self.now);
            let facts = FleetFacts::kept(context, view);
            let clusters = FleetView { facts: Some(&facts), ..view }.of_clusters();
            Vec::from_iter(clusters.into_iter().map(|(row, health)| {
                let labels = labels(tenant, "cluster", &row.meta.name);
                (with(labels, "health", node_fleet::word(health)), 1.0)
            }))
        });
        out.of("muster_cluster_health", "The health of each cluster, in the label health.", all);
    }

    pub(super) fn write_backups(self, out: &mut Series) {
        let all = || {
            let records =
                self.tenants().flat_map(|tenant| self.state.backups_of(tenant, None, None));
            records.filter_map(|(key, record)| {
                let own = labels(&key.tenant, "deployment", &key.deployment);
                let own =
                    with(with(own, "cluster", key.cluster.as_str()), "host", key.host.as_str());
                Some((own, record.newest.as_ref()?))
            })
        };
        let times = all().map(|(labels, backup)| (labels, (backup.time.0 / 1_000) as f64));
        out.of(
            "muster_volume_backup_timestamp_seconds",
            "The time of the newest complete backup of volumes.",
            times,
        );
        let sizes = all().map(|(labels, backup)| (labels, backup.size_bytes as f64));
        out.of(
            "muster_volume_backup_size_bytes",
            "The size of that backup before compression.",
            sizes,
        );
    }

    /// The problems of `muster status`, so that rules need not guess them from states.
    pub(super) fn write_problems(self, out: &mut Series, context: &NodeContext) {
        let mut all = Vec::new();
        for tenant in self.tenants() {
            let routes = RouteFacts::of(context, self.state, tenant);
            let view = FleetView::new(self.state, tenant, self.now);
            let facts = FleetFacts::kept(context, view);
            let view = FleetView { routes: Some(&routes), facts: Some(&facts), ..view };
            for ((kind, deployment, health), cases) in view.count_cases() {
                let mut labels = vec![("tenant", tenant.to_string()), ("kind", kind)];
                labels.extend(deployment.map(|name| ("deployment", name.to_string())));
                all.push((with(labels, "health", node_fleet::word(health)), cases as f64));
            }
        }
        out.of("muster_problem_cases", "Jobs, hosts or clusters that have a problem.", all);
    }
}

fn with(mut labels: Labels, key: &'static str, value: &str) -> Labels {
    labels.push((key, value.to_owned()));
    labels
}
