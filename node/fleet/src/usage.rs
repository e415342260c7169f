//! The usage of the items of a list, and the hosts that it comes from.

use super::{FleetView, rows::ListItem};
use api::{page::PAGE_SIZE_MAX, v1};
use model::{Contact, Job, JobKey, Name, Placement, Rejection};
use node_core::usage::{TenantUsage, UsageSum, running_copies};
use std::collections::BTreeSet;

/// For more hosts, the nodes are asked for all of the tenant.
const NAMED_HOSTS_MAX: usize = 2_000;

impl FleetView<'_> {
    /// The figures that a list needs from the control nodes; `None` if it needs none.
    pub fn usage_request(
        self,
        asked: &v1::ListFleetRequest,
    ) -> Result<Option<v1::PeerUsageRequest>, Rejection> {
        let mut hosts = BTreeSet::new();
        for item in self.measured_items(asked)? {
            item.add_hosts(self, &mut hosts);
            if hosts.len() > NAMED_HOSTS_MAX {
                break;
            }
        }
        let named = hosts.iter().filter(|_| hosts.len() <= NAMED_HOSTS_MAX);
        let request = v1::PeerUsageRequest {
            tenant: self.tenant.to_string(),
            hosts: named.map(|host| host.to_string()).collect(),
            with_jobs: !matches!(asked.kind.as_str(), "hosts" | "clusters"),
            with_recent: asked.kind == "hosts" && hosts.len() <= PAGE_SIZE_MAX,
        };
        Ok((!hosts.is_empty()).then_some(request))
    }
}

impl<'a> ListItem<'a> {
    fn add_hosts(self, view: FleetView<'a>, hosts: &mut BTreeSet<&'a Name>) {
        match self {
            Self::Host(row) => hosts.extend([&row.meta.name]),
            Self::Cluster(row) => hosts.extend(&row.spec.members),
            _ => hosts.extend(self.copies(view).into_iter().map(|(_, copy)| &copy.host)),
        }
    }

    /// The running copies of a job, or of a deployment.
    fn copies(self, view: FleetView<'a>) -> Vec<(&'a JobKey, &'a Placement)> {
        let FleetView { state, tenant, .. } = view;
        let jobs: Vec<(&'a JobKey, &'a Job)> = match self {
            Self::Deployment(row) => state.jobs_of(tenant, &row.meta.name).collect(),
            Self::Target(row, cluster, _) => state
                .jobs_of_deployment_cluster(tenant, &row.meta.name, &cluster.meta.name)
                .collect(),
            Self::Job(key, job) => vec![(key, job)],
            Self::Host(_) | Self::Cluster(_) | Self::Volume(..) => Vec::new(),
        };
        jobs.into_iter()
            .flat_map(|(key, job)| running_copies(job).map(move |copy| (key, copy)))
            .collect()
    }

    /// The sum of a deployment has only the copies on the cluster and the host that the request names.
    pub(crate) fn usage(
        self,
        view: FleetView<'a>,
        usage: &TenantUsage,
        asked: &v1::ListFleetRequest,
    ) -> Option<v1::UsageFigures> {
        let of_copy = |key: &JobKey, copy: &Placement| {
            usage.of_copy(view.state.host(view.tenant, &copy.host)?, key, copy)
        };
        let mut sum = UsageSum::default();
        match self {
            Self::Host(row) => return usage.of_host(row),
            Self::Job(key, job) => {
                // The row names one host, so a copy that is leaving another one does not count.
                let copy = running_copies(job).find(|copy| Some(&copy.host) == self.host())?;
                return of_copy(key, copy);
            }
            Self::Cluster(row) => {
                let joined = view.members(row).filter(|host| host.contact != Contact::Never);
                joined.for_each(|host| sum.add(usage.of_host(host)));
            }
            Self::Deployment(_) | Self::Target(..) | Self::Volume(..) => {
                for (key, copy) in self.copies(view) {
                    if asked.cluster.as_deref().is_none_or(|name| name == key.cluster.as_str())
                        && asked.host.as_deref().is_none_or(|name| name == copy.host.as_str())
                    {
                        sum.add(of_copy(key, copy));
                    }
                }
            }
        }
        sum.finish()
    }
}
