//! The jobs that a deletion waits for, and their hosts, computed for each reader.
//!
//! The stored `Deletion::waiting_on` names only the next resource, such as a cluster. A person needs to know
//! which host keeps the deletion waiting.

use crate::{Contact, Job, JobKey, Key, Name, State, job::first_key};
use std::collections::BTreeMap;

/// Most jobs that are read; the text leaves out the hosts of others.
const LOOKED_AT_MAX: usize = 65_536;

/// Most hosts that the text names.
const NAMED_MAX: usize = 3;

/// The jobs that a deletion waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemainingJobs {
    /// One line that names their hosts.
    pub text: String,
    /// Whether some of these hosts are out of contact.
    pub has_lost_hosts: bool,
}

impl State {
    /// Says on which hosts jobs of a resource remain, for the status of a resource that is being deleted;
    /// `None` if there are no such jobs.
    pub fn remaining_jobs(&self, key: &Key) -> Option<RemainingJobs> {
        let (tenant, jobs): (&Name, Box<dyn Iterator<Item = (&JobKey, &Job)> + '_>) = match key {
            Key::Tenant(tenant) => {
                let start = JobKey { tenant: tenant.clone(), ..first_key() };
                let of = tenant.clone();
                let jobs = self.jobs.range(start..).take_while(move |(key, _)| key.tenant == of);
                (tenant, Box::new(jobs))
            }
            Key::Host(tenant, host) => (tenant, Box::new(self.jobs_on(tenant, host))),
            Key::Cluster(tenant, cluster) => (tenant, Box::new(self.jobs_in(tenant, cluster))),
            Key::Deployment(tenant, name) => (tenant, Box::new(self.jobs_of(tenant, name))),
            Key::DeploymentCluster(tenant, name, cluster) => {
                (tenant, Box::new(self.jobs_of_deployment_cluster(tenant, name, cluster)))
            }
            _ => return None,
        };
        // By host: whether it is out of contact, and the number of jobs.
        let mut hosts: BTreeMap<&Name, (bool, u64)> = BTreeMap::new();
        let mut error = None;
        for placement in jobs.take(LOOKED_AT_MAX).flat_map(|(_, job)| &job.placements) {
            if matches!(key, Key::Host(_, host) if placement.host != *host) {
                continue;
            }
            let answer = placement
                .current
                .as_ref()
                .filter(|current| current.order == placement.scheduled.revision);
            error = error.or(answer
                .filter(|_| !placement.scheduled.active)
                .and_then(|current| current.error.as_ref()));
            let lost = || match self.host(tenant, &placement.host).map(|host| host.contact) {
                Some(Contact::Connected { .. }) => false,
                Some(Contact::Never | Contact::Lost { .. }) | None => true,
            };
            hosts.entry(&placement.host).or_insert_with(|| (lost(), 0)).1 += 1;
        }
        let named = |lost: bool| -> Vec<&Name> {
            hosts
                .iter()
                .filter(|(_, (is_lost, _))| *is_lost == lost)
                .map(|(host, _)| *host)
                .collect()
        };
        let (lost, seen) = (named(true), named(false));
        let is_outdated =
            |host: &&Name| self.host(tenant, host).is_some_and(|row| *row.is_outdated);
        let outdated: Vec<&Name> = seen.iter().copied().filter(is_outdated).collect();
        let jobs: u64 = hosts.values().map(|(_, jobs)| jobs).sum();
        let text = match (lost.is_empty(), seen.is_empty()) {
            (true, true) => return None,
            (true, false) if !outdated.is_empty() => {
                format!("waits for an upgrade of the agent on {}", listed(&outdated))
            }
            (false, _) => format!("waits for {}, out of contact", listed(&lost)),
            (true, false) if jobs == 1 => format!("1 job stops on {}", listed(&seen)),
            (true, false) => format!("{jobs} jobs stop on {}", listed(&seen)),
        };
        let text = match error {
            Some(error) => format!("{text}; {}: {}", error.reason, error.text),
            None => text,
        };
        Some(RemainingJobs { text, has_lost_hosts: !lost.is_empty() })
    }
}

/// Names some hosts: `host h1`, `hosts h1, h2, h3 and 4 more`.
fn listed(hosts: &[&Name]) -> String {
    let named: Vec<_> = hosts.iter().take(NAMED_MAX).map(|host| host.as_str()).collect();
    let (word, more) = (if hosts.len() == 1 { "host" } else { "hosts" }, hosts.len() - named.len());
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{word} {}{more}", named.join(", "))
}
