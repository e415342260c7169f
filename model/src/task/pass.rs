//! The changes of a task or database that go over a large fleet in steps.

use super::TaskOwner;
use crate::{Name, State, Work};
use serde::{Deserialize, Serialize};

/// The change of an owner's targets on each cluster. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskPass {
    /// A new owner gets them.
    Create,
    /// They follow their owner, which may be gone.
    Update,
    /// They get another run, as by [`TaskCommand::Retry`](super::TaskCommand).
    Retry,
}

impl State {
    /// Whether a change of a task or database has yet to reach some clusters.
    pub fn is_task_in_steps(&self, tenant: &Name, owner: &TaskOwner) -> bool {
        let all = [TaskPass::Create, TaskPass::Update, TaskPass::Retry];
        all.into_iter().any(|pass| self.has_work(tenant, &Work::Task(owner.clone(), pass)))
    }
}
