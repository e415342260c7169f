//! Changes that proceed in steps of a few rows, as they do in a large fleet.

use super::features::Feature;
use crate::model_only::simulation::ModelSimulation;
use model::{Command, State};

pub(super) const FEATURE: Feature = Feature {
    name: "steps",
    plan: |state, tenant, _| Vec::from_iter(state.next_step(tenant, ROWS)),
    unfinished: |state, _| has_work(state).then(|| "a change has steps left".to_owned()),
    ..Feature::EMPTY
};

const ROWS: u32 = 2;

fn has_work(state: &State) -> bool {
    state.tenants.iter().any(|(_, row)| row.pending.is_some())
}

impl ModelSimulation {
    /// Wraps a command if no work can be pending before it. Otherwise it finishes that work first, as it does when a node
    /// has waited too long. Deadlines are not limited, because planners run too rarely here.
    pub(crate) fn in_steps(&self, leader: usize, command: Command) -> Command {
        let node = &self.nodes[leader];
        let is_current = self.log.pending.is_empty() && node.applied == self.log.committed.len();
        let wraps = is_current
            && !has_work(&node.state)
            && !matches!(command, Command::AdvanceTime { .. })
            && self.has_feature(FEATURE.name);
        if wraps { node.state.in_steps(command, ROWS) } else { command }
    }
}
