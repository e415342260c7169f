//! Keeps a freed port from other jobs while a proxy may still send requests to it.
//!
//! The port stays in the row of its host. Each host of the cluster then confirms that it has written a newer routing
//! table, and the first host releases the port with a confirmation of its own.

use crate::{Contact, Host, HostState, JobKey, Name, Revision, State};
use serde::{Deserialize, Serialize};

/// A port that a job has given up.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FreedPort {
    /// Its number.
    pub number: u16,
    /// The job, which may take it again.
    pub job: JobKey,
    /// Its name in that job.
    pub name: Name,
    /// The first revision whose routing table lacks it.
    pub at: Revision,
}

/// Whether a host may have files with routes, from which its proxies serve.
fn has_files(host: &Host) -> bool {
    host.state == HostState::Onboarded
        && host.contact != Contact::Never
        && !host.declared_lost
        && host.agent.feature_level >= 13
}

impl State {
    /// The revision of the routing table that a host has yet to confirm.
    pub fn routes_owed(&self, tenant: &Name, host: &Name) -> Option<Revision> {
        let newest = self.newest_freed_port(tenant, self.cluster_of(tenant, host)?)?;
        (*self.host(tenant, host)?.routes_at < newest).then_some(newest)
    }

    /// The freed ports of a host that no proxy knows any more.
    pub fn ports_to_release(&self, tenant: &Name, host: &Name) -> Vec<u16> {
        let freed = self.host(tenant, host).map_or(&[][..], |row| &row.freed_ports);
        let mut confirmed = std::collections::BTreeMap::new();
        let mut is_forgotten = |port: &&FreedPort| {
            let oldest = confirmed.entry(port.job.cluster.clone()).or_insert_with(|| {
                let cluster = self.cluster(tenant, &port.job.cluster);
                let members = cluster.into_iter().flat_map(|row| &row.spec.members);
                let hosts = members.filter_map(|name| self.host(tenant, name));
                hosts.filter(|row| has_files(row)).map(|row| *row.routes_at).min()
            });
            oldest.is_none_or(|oldest| oldest >= port.at)
        };
        freed.iter().filter(|port| is_forgotten(port)).map(|port| port.number).collect()
    }
}
