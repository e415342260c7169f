//! The series of the replicated state, which are the same on all control nodes.

use super::{Scrape, Series};
use crate::{fleet, service::of_tenant};
use model::{Contact, Deployment, Name, RolloutPhase};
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
        let contacts = hosts.map(|(_, host)| match host.contact {
            Contact::Never => "new",
            Contact::Connected { .. } => "connected",
            Contact::Lost { .. } => "lost",
        });
        out.of(
            "muster_hosts",
            "Hosts by contact with their agent.",
            self.count("contact", contacts),
        );
        out.of(
            "muster_deployments",
            "Deployments by state.",
            self.count("state", self.deployments().map(|(_, row)| row.state.as_str())),
        );
        let jobs =
            self.deployments().flat_map(|(tenant, row)| state.jobs_of(tenant, &row.meta.name));
        let phases = jobs.flat_map(|(_, job)| &job.placements).map(|placement| {
            placement.current.as_ref().map_or("SCHEDULED", |now| now.phase.as_str())
        });
        out.of("muster_job_copies", "Replicas of jobs by phase.", self.count("phase", phases));
        let blobs = state.blobs().filter(|(_, of, _)| self.only.is_none_or(|only| only == *of));
        let bytes: BTreeMap<_, u64> = blobs.map(|(digest, _, size)| (digest, size)).collect();
        let labels = self.only.map(|tenant| format!("tenant=\"{tenant}\"")).unwrap_or_default();
        out.of(
            "muster_content_bytes",
            "Bytes of all images and repositories.",
            [(labels, bytes.values().sum::<u64>())],
        );
    }

    fn count<'v>(self, label: &str, values: impl Iterator<Item = &'v str>) -> Vec<(String, u64)> {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for value in values {
            *counts.entry(value).or_default() += 1;
        }
        let tenant = self.only.map(|tenant| format!("tenant=\"{tenant}\",")).unwrap_or_default();
        let labelled =
            |(value, number): (&str, u64)| (format!("{tenant}{label}=\"{value}\""), number);
        counts.into_iter().map(labelled).collect()
    }

    pub(super) fn write_deployments(self, out: &mut Series) {
        let labels = |tenant: &Name, row: &Deployment| {
            format!("tenant=\"{tenant}\",deployment=\"{}\"", row.meta.name)
        };
        let all = || self.deployments().map(|(tenant, row)| (labels(tenant, row), row));
        out.of(
            "muster_deployment_status",
            "The state of each deployment, in the label status.",
            all().map(|(labels, row)| (format!("{labels},status=\"{}\"", row.state.as_str()), 1)),
        );
        out.of(
            "muster_deployment_jobs",
            "Jobs that a deployment asks for.",
            all().map(|(labels, row)| (labels, row.counts.total)),
        );
        out.of(
            "muster_deployment_jobs_running",
            "Jobs of a deployment that run.",
            all().map(|(labels, row)| (labels, row.counts.running)),
        );
        let is_halted = |row: &Deployment| {
            row.rollout.as_ref().is_some_and(|rollout| {
                matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held)
            })
        };
        out.of(
            "muster_deployment_update_halted",
            "Whether its update is paused, or has failed.",
            all().map(|(labels, row)| (labels, u64::from(is_halted(row)))),
        );
        let parts = self
            .deployments()
            .flat_map(|(tenant, row)| self.state.deployment_clusters_of(tenant, &row.meta.name));
        let parts = parts.map(|((tenant, name, cluster), part)| {
            let status = part.state.as_str();
            let labels = format!("tenant=\"{tenant}\",deployment=\"{name}\",cluster=\"{cluster}\"");
            (format!("{labels},status=\"{status}\""), 1)
        });
        out.of(
            "muster_deployment_cluster_status",
            "The state of each deployment on each of its clusters, in the label status.",
            parts,
        );
    }

    pub(super) fn write_clusters(self, out: &mut Series) {
        let all = self.tenants().flat_map(|tenant| {
            let clusters = fleet::FleetView::new(self.state, tenant, self.now).of_clusters();
            clusters.into_iter().map(move |(row, health)| {
                let (name, health) = (&row.meta.name, fleet::word(health));
                (format!("tenant=\"{tenant}\",cluster=\"{name}\",health=\"{health}\""), 1)
            })
        });
        out.of("muster_cluster_health", "The health of each cluster, in the label health.", all);
    }
}
