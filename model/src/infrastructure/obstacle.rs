//! The reasons why a run cannot begin on a host.

use super::{HostAction, HostRunState, Maintenance, Operation};
use crate::{
    Cluster, Contact, Host, HostState, JobKey, Name, State, Timestamp,
    deployment::workload,
    host_config::ConfigView,
    job::counts::{JobHealth, job_health},
    state::index::in_contact,
};
use std::collections::BTreeMap;

/// After the deletion of an operation that ran on a host, the other hosts of its cluster wait this long.
const DELETED_PAUSE_MS: u64 = 15 * 60_000;

impl State {
    /// Why a host cannot begin, apart from its turn.
    pub fn obstacle_of_run(
        &self,
        tenant: &Name,
        operation: &Operation,
        host: &Host,
        maintenance: &Maintenance<'_>,
    ) -> Option<String> {
        let rollout = operation.config.as_deref();
        let view = rollout.and_then(|rollout| ConfigView::of_config(self, tenant, &rollout.name));
        self.obstacle_with(tenant, operation, view.as_ref(), host, maintenance)
    }

    /// The same with the view of the operation's configuration, which many hosts can share.
    pub(crate) fn obstacle_with(
        &self,
        tenant: &Name,
        operation: &Operation,
        view: Option<&ConfigView<'_>>,
        host: &Host,
        maintenance: &Maintenance<'_>,
    ) -> Option<String> {
        if !reaches(operation.action, host) {
            return Some(
                if host.is_connected() {
                    "waiting for an upgrade of the host's agent"
                } else {
                    "waiting for the host, which is out of contact"
                }
                .to_owned(),
            );
        }
        if let Some(obstacle) = view.and_then(|view| view.obstacle(host)) {
            return Some(obstacle);
        }
        let wait = (!operation.ignores_windows(host))
            .then(|| maintenance.of_host(&host.meta.name, operation.repeat));
        match wait.flatten() {
            Some(wait) => Some(wait.text),
            None => self.obstacle_in_cluster(tenant, operation, host, maintenance.now),
        }
    }

    /// Why a host in contact cannot begin although its window is open.
    pub fn obstacle_in_cluster(
        &self,
        tenant: &Name,
        operation: &Operation,
        host: &Host,
        now: Timestamp,
    ) -> Option<String> {
        if let Some(other) = host.present_run() {
            return Some(format!("waiting for operation {}", other.operation));
        }
        if let Some(wait) = self.earlier_upgrade(tenant, operation, host) {
            return Some(wait);
        }
        let cluster = self
            .cluster(tenant, self.cluster_of(tenant, &host.meta.name)?)
            .filter(|_| disturbs_cluster(operation, host))?;
        let is_down = |other: &&Name| {
            self.host(tenant, other)
                .is_some_and(|other| other.meta.name != host.meta.name && may_be_down(other, now))
        };
        if let Some(other) = cluster.spec.members.iter().find(is_down) {
            return Some(format!("waiting for host {other} of the same cluster"));
        }
        (!self.is_before(15) && cluster.spec.members.len() > 1).then(|| {
            self.last_living(tenant, cluster, host).or_else(|| self.unavailable(tenant, host))
        })?
    }

    /// The wait of a host that carries its cluster alone. Hosts that never joined, or will not return, do not count.
    fn last_living(&self, tenant: &Name, cluster: &Cluster, host: &Host) -> Option<String> {
        let members = cluster.spec.members.iter().filter_map(|name| self.host(tenant, name));
        let mut others = members.filter(|other| {
            other.meta.name != host.meta.name
                && other.state == HostState::Onboarded
                && other.contact != Contact::Never
                && !other.declared_lost
        });
        let first = others.next().filter(|first| !first.is_connected())?;
        others.all(|other| !other.is_connected()).then(|| {
            format!(
                "waiting for host {}, because this is the last living host of cluster {}",
                first.meta.name, cluster.meta.name
            )
        })
    }

    /// The wait for an application that has no room in its `maxUnavailable`, because copies on other hosts are down.
    /// As in a rollout, copies on hosts out of contact count only if this host has the last running ones.
    fn unavailable(&self, tenant: &Name, host: &Host) -> Option<String> {
        let mut here = BTreeMap::<_, (&JobKey, u64, u64)>::new();
        for (key, job) in self.jobs_on(tenant, &host.meta.name).filter(|(_, job)| job.active) {
            let at = (
                tenant.clone(),
                key.deployment.clone(),
                key.cluster.clone(),
                key.application.clone(),
            );
            let (_, all, running) = here.entry(at).or_insert((key, 0, 0));
            *all += 1;
            *running += u64::from(matches!(job_health(self, tenant, job), JobHealth::Running(_)));
        }
        here.into_iter().find_map(|(at, (key, all, running))| {
            let (row, jobs) = self.deployment(tenant, &at.1).zip(self.index.job_counts.get(&at))?;
            let workload = workload::expected_workload(self, key).filter(|_| running > 0)?;
            let total = workload::copies(self, (tenant, row), (&at.2, &at.3), &workload);
            let running_elsewhere = jobs.available().saturating_sub(running);
            let dark = if running_elsewhere > 0 { jobs.unknown - jobs.unknown_seen } else { 0 };
            let down = total.saturating_sub(all + running_elsewhere + dark);
            (down > 0 && down + running > row.spec.strategy.max_unavailable.into()).then(|| {
                format!("waiting for the other copies of {}/{}, within maxUnavailable", at.1, at.3)
            })
        })
    }
}

/// Whether a run has taken a host down: it goes on, it has lost its host, or its operation was deleted a moment ago.
fn may_be_down(host: &Host, now: Timestamp) -> bool {
    let begun = host.runs.iter().filter(|run| run.id.0 > 0).max_by_key(|run| run.id);
    let begun = begun.filter(|run| run.action != HostAction::Configure || !host.is_unused());
    begun.filter(|run| takes_jobs_down(run.action)).is_some_and(|run| match run.state {
        HostRunState::Running => true,
        HostRunState::Failed => !host.is_connected() && !host.declared_lost,
        HostRunState::Skipped => {
            run.is_orphaned.0.unwrap_or_else(|| crate::replay::legacy_text::is_orphaned(&run.text))
                && now < run.since.plus_ms(DELETED_PAUSE_MS)
        }
        HostRunState::Waiting | HostRunState::Succeeded => false,
    })
}

/// Whether a host would get the order for an action now. An outdated agent gets only that of its upgrade.
pub(super) fn reaches(action: HostAction, host: &Host) -> bool {
    in_contact(host) || host.is_connected() && matches!(action, HostAction::Upgrade(_))
}

/// Whether a run on a host has to respect the other hosts of its cluster.
pub(super) fn disturbs_cluster(operation: &Operation, host: &Host) -> bool {
    takes_jobs_down(operation.action) && !operation.spares_jobs(host)
}

fn takes_jobs_down(action: HostAction) -> bool {
    !matches!(action, HostAction::Upgrade(_))
}
