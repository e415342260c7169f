//! Proposes the facts that a renewal of the lease proves: that the host is still alive after an operation, and that it
//! has its routes.

use super::{Session, propose::persist};
use consensus::Ledger;
use model::{Caller, Command, HostRunState, InfrastructureCommand, State};

impl Session {
    /// Runs after each renewal. Without a watched run or a freed port it reads a few rows.
    pub(super) fn confirm(&mut self) {
        if !self.proposing.is_empty() {
            return;
        }
        let sessions = self.sessions.clone();
        let context = sessions.context();
        let due = context.ledger.read(|state| {
            let now = state.time_at(context.clock.now());
            let (tenant, host) = self.host.clone();
            match state.soaked_run(&tenant, &host, now) {
                Some(run) => {
                    let (run, state, text) = (run.id, HostRunState::Succeeded, run.text.clone());
                    Some(InfrastructureCommand::Report { tenant, host, run, state, text })
                }
                None => self.routes_to_confirm(state),
            }
        });
        let Some(command) = due else { return };
        let (tenant, host) = self.host.clone();
        self.proposing.spawn(async move {
            let command = Command::Infrastructure(Box::new(command));
            drop(persist(&sessions, Caller::Agent { tenant, host }, command).await);
            None
        });
    }

    fn routes_to_confirm(&mut self, state: &State) -> Option<InfrastructureCommand> {
        let (tenant, host) = &self.host;
        let row = state.host(tenant, host)?;
        let owed = state.routes_owed(tenant, host);
        let cluster = state.cluster_of(tenant, host).and_then(|name| state.cluster(tenant, name));
        if owed.is_none() && row.freed_ports.is_empty()
            || !self.routing.may_confirm(cluster.map_or(0, |cluster| cluster.spec.members.len()))
        {
            return None;
        }
        let written = owed.and_then(|at| self.routing.written_since(at));
        let revision = written.or_else(|| {
            (!state.ports_to_release(tenant, host).is_empty()).then_some(*row.routes_at)
        })?;
        Some(InfrastructureCommand::ConfirmRoutes {
            tenant: tenant.clone(),
            host: host.clone(),
            revision,
        })
    }
}
