//! Builds the orders for restores, and proposes the reports on them.

use super::propose::persist;
use crate::Sessions;
use api::{convert::restore, v1};
use consensus::Ledger;
use model::{Caller, Command, Reply, State, VolumeCommand, limits::HOST_VOLUMES_MAX};
use node_core::rows::HostKey;

/// The restores of a session.
#[derive(Default)]
pub(super) struct SessionRestores {
    pub(super) sent: Vec<v1::RestoreOrder>,
    pub(super) reported: ReportedRestores,
}

/// The reports that are not proposed yet. Each is a state, so it replaces an earlier one on the same restore.
#[derive(Default)]
pub(super) struct ReportedRestores(Vec<v1::RestoreReport>);

impl ReportedRestores {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, report: v1::RestoreReport) {
        self.0.retain(|own| (own.id, &own.deployment) != (report.id, &report.deployment));
        if self.0.len() < HOST_VOLUMES_MAX {
            self.0.push(report);
        }
    }

    /// Proposes those that change the state. Every session repeats them.
    pub(super) async fn propose(self, sessions: &Sessions, (tenant, host): &HostKey) {
        let context = sessions.context();
        for report in self.0 {
            let read = |state: &State| restore::report_from_proto(state, (tenant, host), &report);
            let Some(own) = context.ledger.read(read) else { continue };
            let command = Command::Volume(Box::new(VolumeCommand::Restore(Box::new(own))));
            let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
            let tried = context.dry_run(caller.clone(), &command).result;
            if matches!(tried, Ok(Reply::Done { changed: true, .. })) {
                drop(persist(sessions, caller, command).await);
            }
        }
    }
}

/// The restores that a host has to carry out. It opens no repository of a cluster that it has left.
pub(super) fn orders(state: &State, (tenant, host): &HostKey) -> Vec<v1::RestoreOrder> {
    let all = state.restores_on(tenant, host);
    let own = all.iter().filter(|set| state.cluster_of(tenant, host) == Some(&set.key.cluster));
    own.map(|set| restore::order_to_proto(state, set)).collect()
}
