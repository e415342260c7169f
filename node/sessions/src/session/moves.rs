//! Builds the orders for moves of volumes, and proposes the reports on them.

use api::{convert::moves, v1};
use model::{Command, State, VolumeCommand, limits::HOST_VOLUMES_MAX};
use node_core::rows::HostKey;
use std::collections::BTreeMap;

/// The moves of a session.
#[derive(Default)]
pub(super) struct SessionMoves {
    pub(super) sent: Vec<v1::MoveOrder>,
    /// The newest reports that are not proposed yet, by their steps.
    reports: BTreeMap<u64, v1::MoveReport>,
}

impl SessionMoves {
    pub(super) fn add(&mut self, report: v1::MoveReport) {
        if self.reports.len() < HOST_VOLUMES_MAX {
            self.reports.insert(report.stepped, report);
        }
    }

    /// The command for the next report.
    pub(super) fn take(&mut self, (tenant, host): &HostKey) -> Option<Command> {
        let report = moves::report_from_proto((tenant, host), &self.reports.pop_first()?.1);
        Some(Command::Volume(Box::new(VolumeCommand::Move(report))))
    }
}

pub(super) fn orders(state: &State, (tenant, host): &HostKey) -> Vec<v1::MoveOrder> {
    let all = state.ordered_moves(tenant, host);
    all.map(|own| moves::order_to_proto(state, (tenant, host), own)).collect()
}
