//! The usage of hosts and jobs. Agents keep its history; a node keeps only each host's newest summary and last hour.
//!
//! [`UsageStore`] has them in memory, outside the log. `record` checks a summary and adds it, `figures` computes the
//! figures of hosts, jobs and sums, and `history` checks and merges the answers of agents.

mod figures;
pub mod history;
pub mod record;

pub use figures::{TenantUsage, UsageSum, running_copies};

use crate::rows::{HostKey, first_name};
use api::v1;
use model::{Contact, Name, NodeId, State, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};
use storage::lock;

/// The figures of one host, in about 1.3 KB. Readers share them, so that they hold the lock only briefly.
pub type UsageRecord = Arc<v1::HostUsage>;

/// The figures of the hosts that this node has heard from. Clones share them.
#[derive(Clone, Default)]
pub struct UsageStore {
    records: Arc<Mutex<BTreeMap<HostKey, UsageRecord>>>,
}

/// The present figures of a tenant's hosts that have their session at this node.
#[derive(Debug, Default)]
pub struct OwnUsage {
    /// By host. Hosts without figures, or with stale ones, are left out.
    pub hosts: BTreeMap<Name, v1::UsageFigures>,
    /// By deployment, over its copies on those hosts.
    pub deployments: BTreeMap<Name, DeploymentUsage>,
}

/// The copies of a deployment that have figures.
#[derive(Debug, Default)]
pub struct DeploymentUsage {
    /// Their number.
    pub copies: u64,
    /// `None` if no copy has this figure.
    pub cpu_millicores: Option<SumAndMax>,
    /// `None` if no copy has this figure.
    pub memory_bytes: Option<SumAndMax>,
}

/// The sum of some values, and the highest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SumAndMax {
    pub sum: u64,
    pub max: u64,
}

impl SumAndMax {
    fn add(total: &mut Option<Self>, value: Option<u64>) {
        if let Some(value) = value {
            let Self { sum, max } = total.unwrap_or_default();
            *total = Some(Self { sum: sum.saturating_add(value), max: max.max(value) });
        }
    }
}

impl UsageStore {
    pub fn records(&self) -> MutexGuard<'_, BTreeMap<HostKey, UsageRecord>> {
        lock(&self.records)
    }

    /// Takes a summary, if the state names this session as the host's contact.
    pub fn add(
        &self,
        state: &State,
        (key, session): (&HostKey, u64),
        summary: &v1::UsageSummary,
        now: Timestamp,
    ) {
        let Some(host) = state.hosts.get(key) else { return };
        if !matches!(host.contact, Contact::Connected { session: own, .. } if own == session) {
            return;
        }
        let newest = v1::HostUsage {
            host: key.1.to_string(),
            uid: host.meta.uid.to_string(),
            session,
            revision: state.globals.revision.0,
            time_ms: now.0,
            summary: Some(record::checked(summary)),
            ..Default::default()
        };
        let before = self.records().get(key).cloned().filter(|before| before.uid == newest.uid);
        let record = record::following(before.as_deref(), newest);
        self.records().insert(key.clone(), Arc::new(record));
    }

    /// The records of these hosts of a tenant, or of all its hosts if none is named.
    pub fn select(&self, tenant: &Name, hosts: &[String]) -> Vec<UsageRecord> {
        let records = self.records();
        if hosts.is_empty() {
            let from = records.range((tenant.clone(), first_name(tenant))..);
            let own = from.take_while(|((of, _), _)| of == tenant);
            return own.map(|(_, record)| record.clone()).collect();
        }
        let names = hosts.iter().filter_map(|host| Name::new(host.as_str()).ok());
        names.filter_map(|host| records.get(&(tenant.clone(), host)).cloned()).collect()
    }

    /// The figures that `node`, this node, exports for a tenant. Each host counts at one node only. It reads all jobs of
    /// those hosts, so call it on another thread.
    pub fn own(&self, state: &State, node: NodeId, tenant: &Name, now: Timestamp) -> OwnUsage {
        let usage = TenantUsage::merge(state, tenant, now, self.select(tenant, &[]));
        let mut own = OwnUsage::default();
        for host in usage.hosts().filter_map(|name| state.host(tenant, name)) {
            let is_here = matches!(host.contact, Contact::Connected { node: at, .. } if at == node);
            let figures = usage.of_host(host).filter(|figures| is_here && !figures.is_stale);
            let Some(figures) = figures else { continue };
            own.hosts.insert(host.meta.name.clone(), figures);
            for (key, job) in state.jobs_on(tenant, &host.meta.name) {
                let copy = running_copies(job).find(|copy| copy.host == host.meta.name);
                let Some(copy) = copy.and_then(|copy| usage.of_copy(host, key, copy)) else {
                    continue;
                };
                let total = own.deployments.entry(key.deployment.clone()).or_default();
                total.copies += 1;
                SumAndMax::add(&mut total.cpu_millicores, copy.cpu_millicores);
                SumAndMax::add(&mut total.memory_bytes, copy.memory_bytes);
            }
        }
        own
    }
}
