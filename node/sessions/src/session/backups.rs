//! Tells the agent its backup orders, and proposes its reports about them.

use super::propose::persist;
use crate::Sessions;
use api::{
    convert::backup::{order_to_proto, report_from_proto},
    v1,
};
use model::{
    BackupCommand, BackupKey, BackupOrder, BackupReport, Caller, Command, Name, Reply,
    VolumeCommand, limits::HOST_VOLUMES_MAX,
};
use node_core::rows::HostKey;
use std::collections::BTreeMap;

/// The backups of a session.
#[derive(Default)]
pub(super) struct SessionBackups {
    sent: Vec<BackupOrder>,
    /// The newest reports that are not proposed yet, by deployment and cluster.
    reports: BTreeMap<(Name, Name), BackupReport>,
}

impl SessionBackups {
    /// The message with these orders, unless the agent has them.
    pub(super) fn news(
        &mut self,
        orders: Vec<BackupOrder>,
        full: bool,
    ) -> Option<v1::BackupOrders> {
        let has_news = if full { !orders.is_empty() } else { orders != self.sent };
        self.sent = orders;
        has_news
            .then(|| v1::BackupOrders { orders: self.sent.iter().map(order_to_proto).collect() })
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
        let ((deployment, cluster), report) = self.reports.pop_first()?;
        let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
        let report = BackupCommand::Report(Box::new(report));
        Some(Command::Volume(Box::new(VolumeCommand::Backup(key, report))))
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
