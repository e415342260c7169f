//! Tells the agent its orders for backups and rehearsals, and proposes its reports about them.

use super::{AgentGone, Session, propose::persist};
use crate::Sessions;
use api::{
    convert::{
        backup::{order_to_proto, report_from_proto},
        rehearsal,
    },
    v1,
};
use model::{
    BackupCommand, BackupKey, BackupOrder, BackupReport, Caller, Command, Maintenance, Name,
    RehearsalKind, RehearsalOrder, RehearsalResult, Reply, State, Timestamp, VolumeCommand,
    limits::HOST_VOLUMES_MAX,
};
use node_core::rows::HostKey;
use std::collections::BTreeMap;

/// The orders of a host for backups and for rehearsals.
pub(super) type BackupWork = (Vec<BackupOrder>, Vec<RehearsalOrder>);

/// The backups of a session.
#[derive(Default)]
pub(super) struct SessionBackups {
    sent: BackupWork,
    /// The newest reports that are not proposed yet, by deployment and cluster.
    reports: BTreeMap<(Name, Name), BackupReport>,
    /// The results that the state lacks, and whether each is to be proposed. The agent sends a result only once, so one
    /// stays while its order is away, such as during a pause.
    results: BTreeMap<(BackupKey, RehearsalKind), (RehearsalResult, bool)>,
    /// Whether the host has an open plan. A freeze begins and ends without a change of any row.
    pub(super) has_plan: bool,
}

impl SessionBackups {
    /// The messages with these orders, unless the agent has them.
    pub(super) fn news(
        &mut self,
        orders: BackupWork,
        full: bool,
    ) -> (Option<v1::BackupOrders>, Option<v1::RehearsalOrders>) {
        let before = std::mem::replace(&mut self.sent, orders);
        let known = if full { BackupWork::default() } else { before };
        let (backups, rehearsals) = (self.sent.0.iter(), self.sent.1.iter());
        let (backups, rehearsals) =
            (backups.map(order_to_proto), rehearsals.map(rehearsal::order_to_proto));
        (
            (known.0 != self.sent.0).then(|| v1::BackupOrders { orders: backups.collect() }),
            (known.1 != self.sent.1).then(|| v1::RehearsalOrders { orders: rehearsals.collect() }),
        )
    }

    /// Forgets the results that are stored, and returns whether an order waits for another one.
    pub(super) fn compare_results(&mut self, state: &State) -> bool {
        self.results.retain(|(key, kind), (result, is_due)| {
            *is_due = state.rehearsal_order(key, *kind).is_some_and(|order| order.id == result.id);
            let stored = state.backups.get(key).and_then(|row| row.rehearsals.results.get(kind));
            stored.is_none_or(|(stored, _)| stored.id != result.id)
        });
        self.results.values().any(|(_, is_due)| *is_due)
    }

    pub(super) fn add(&mut self, report: v1::BackupReport) {
        if let Ok((deployment, cluster, report)) = report_from_proto(report)
            && self.reports.len() < HOST_VOLUMES_MAX
        {
            self.reports.insert((deployment, cluster), report);
        }
    }

    /// The command for the next report.
    pub(super) fn take(&mut self, (tenant, host): &HostKey) -> Option<Command> {
        if let Some(((key, _), (result, is_due))) =
            self.results.iter_mut().find(|(_, (_, is_due))| *is_due)
        {
            *is_due = false;
            let result = BackupCommand::Rehearsed(Box::new(result.clone()));
            return Some(Command::Volume(Box::new(VolumeCommand::Backup(key.clone(), result))));
        }
        let ((deployment, cluster), report) = self.reports.pop_first()?;
        let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
        let report = BackupCommand::Report(Box::new(report));
        Some(Command::Volume(Box::new(VolumeCommand::Backup(key, report))))
    }
}

/// Whether a host has been asked to rehearse a plan, also if a freeze holds that.
pub(super) fn has_plan(state: &State, (tenant, host): &HostKey) -> bool {
    let Some(cluster) = state.cluster_of(tenant, host) else { return false };
    state.deployments_on(tenant, cluster).any(|deployment| {
        let (deployment, cluster) = (deployment.clone(), cluster.clone());
        let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
        let record = state.backups.get(&key);
        record.is_some_and(|record| record.rehearsals.open_plan(state.globals.time).is_some())
    })
}

/// The orders of a host for rehearsals. The time of a quiet state may be from before a freeze.
pub(super) fn rehearsals(
    state: &State,
    (tenant, host): &HostKey,
    now: Timestamp,
) -> Vec<RehearsalOrder> {
    let is_frozen = || Maintenance::new(state, tenant, state.time_at(now)).is_frozen(host);
    let mut all = state.rehearsal_orders(tenant, host);
    all.retain(|order| order.kind != RehearsalKind::Plan || !is_frozen());
    all
}

impl Session {
    /// Proposes a result. If it answers an outdated order, the agent gets the present one.
    pub(super) async fn on_rehearsal(
        &mut self,
        report: v1::RehearsalReport,
    ) -> Result<(), AgentGone> {
        if let Ok((deployment, cluster, result)) = rehearsal::report_from_proto(report)
            && self.backups.results.len() < HOST_VOLUMES_MAX
        {
            let (tenant, host) = self.host.clone();
            let key = BackupKey { tenant, deployment, cluster, host };
            self.backups.results.insert((key, result.kind), (result, false));
        }
        Box::pin(self.send_orders(false)).await
    }
}

/// Proposes a report if it changes the record. Agents repeat their reports in each session and after each failed attempt.
pub(super) async fn propose(sessions: &Sessions, (tenant, host): HostKey, command: Command) {
    let caller = Caller::Agent { tenant, host };
    let tried = sessions.context().dry_run(caller.clone(), &command).result;
    if matches!(tried, Ok(Reply::Done { changed: true, .. })) {
        drop(persist(sessions, caller, command).await);
    }
}
