//! The applications that a site lacks because one of its hosts is out of contact.
//!
//! Control cannot tell a dead machine from a broken link, so a replica on such a host counts as missing.

use crate::FleetView;
use model::{Cluster, Contact, DriverKind, Host, Job, JobKey, Name, Phase, Placement};
use std::collections::BTreeSet;

/// Most applications that a text names.
const NAMED_MAX: usize = 4;

/// An application on one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SiteApplication<'a> {
    pub(crate) deployment: &'a Name,
    pub(crate) name: &'a Name,
    pub(crate) cluster: &'a Name,
}

pub(crate) type Applications<'a> = BTreeSet<SiteApplication<'a>>;

/// Such as `shop/db and shop/web`, with each name once for all clusters.
pub(crate) fn listed(all: &Applications<'_>) -> String {
    let distinct: BTreeSet<_> = all.iter().map(|app| (app.deployment, app.name)).collect();
    let named = distinct.iter().take(NAMED_MAX);
    let mut names: Vec<_> =
        named.map(|(deployment, name)| format!("{deployment}/{name}")).collect();
    if distinct.len() > NAMED_MAX {
        names.push(format!("{} more", distinct.len() - NAMED_MAX));
    }
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

/// Whether a site needs a job to run on its host. The pods of a chart do not depend on that host.
fn is_needed(job: &Job) -> bool {
    let mut reports = job.placements.iter().filter_map(|copy| copy.current.as_ref());
    job.active
        && job.workload.driver != DriverKind::Helm
        && !reports.any(|current| *current.completed)
}

impl<'a> FleetView<'a> {
    fn serves(self, key: &JobKey, job: &Job) -> bool {
        let runs = |copy: &Placement| {
            let current = copy.current.as_ref();
            current.is_some_and(|current| current.phase == Phase::Running && current.stable)
                && !self.is_lost(&copy.host)
        };
        job.placements.iter().any(runs) || self.state.is_covered_by_earlier_version(key, job)
    }

    /// The applications that have lost a replica with this host, and have not got it back elsewhere.
    pub(crate) fn lost_with(self, host: &'a Host) -> Applications<'a> {
        if !matches!(host.contact, Contact::Lost { .. }) || host.declared_lost {
            return Applications::new();
        }
        let (FleetView { state, tenant, .. }, name) = (self, &host.meta.name);
        // A replacement that fails on its new host is a problem of its own.
        let placed = state.jobs_on(tenant, name).filter(|(key, job)| {
            job.placements.iter().any(|copy| copy.host == *name && copy.scheduled.active)
                && self.cause(key, job).is_none()
        });
        let mut jobs = Vec::from_iter(placed);
        // A `stop` job loses its copy with the host, also if it finds no other one.
        if let Some(cluster) = state.cluster_of(tenant, name) {
            for deployment in state.deployments_on(tenant, cluster) {
                let troubled = state.jobs_with_errors(tenant, deployment, Some(cluster));
                jobs.extend(troubled.filter(|(_, job)| {
                    job.placements.is_empty() && job.data_on.as_ref() == Some(name)
                }));
            }
        }
        // A site without any contact is a problem of its own, and may well work.
        let is_in_contact = |cluster: &Name| {
            state.cluster(tenant, cluster).is_some_and(|cluster| self.reach(cluster).connected > 0)
        };
        jobs.into_iter()
            .filter(|(key, job)| {
                is_needed(job) && !self.serves(key, job) && is_in_contact(&key.cluster)
            })
            .map(|(key, _)| SiteApplication {
                deployment: &key.deployment,
                name: &key.application,
                cluster: &key.cluster,
            })
            .collect()
    }

    /// Those of [`Self::lost_with`] that have no other replica.
    pub(crate) fn lacking_without(self, host: &'a Host) -> Applications<'a> {
        let mut all = self.lost_with(host);
        all.retain(|app| {
            let mut jobs =
                self.state.jobs_of_deployment_cluster(self.tenant, app.deployment, app.cluster);
            !jobs.any(|(key, job)| key.application == *app.name && self.serves(key, job))
        });
        all
    }

    pub(super) fn lacking_in(self, cluster: &'a Cluster) -> Applications<'a> {
        let all = self.members(cluster).flat_map(|host| self.lacking_without(host));
        all.filter(|app| *app.cluster == cluster.meta.name).collect()
    }
}
