//! The rows by which a freeze holds the change of a schedule.
//!
//! A target keeps the earlier spec, and not its order, so that it can still move and follow its databases.

use super::{Schedule, Task, TaskKey, TaskOwner, TaskPart};
use crate::{Name, State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The last change of a schedule. In a large fleet the targets learn of it in steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScheduleChange {
    /// Its number, from 1.
    pub number: u64,
    /// The spec that it replaced; `None` if it overrides freezes.
    pub before: Option<Arc<Task>>,
}

/// The state of a target whose change waits for the end of a freeze.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FrozenSchedule {
    /// The spec that it keeps; `None` if only labels have changed. A target that this spec lacks does not start.
    pub spec: Option<Arc<Task>>,
    /// The reason, in one line.
    pub text: String,
}

impl Task {
    /// Whether `hosts` and `every_host` ask for this part of a cluster.
    pub(crate) fn has_part(&self, part: &TaskPart) -> bool {
        match part {
            TaskPart::Cluster => !self.is_per_host(),
            TaskPart::Host(_) if self.hosts.is_empty() => self.every_host,
            TaskPart::Host(host) => self.hosts.contains(host),
            TaskPart::Migration { .. } => false,
        }
    }

    /// This spec with the fields of a newer one that no freeze holds: like a deployment, it starts and stops at once.
    pub(crate) fn with_reach_of(&self, newer: &Self) -> Self {
        let suspended = newer.schedule.as_ref().is_some_and(|schedule| schedule.suspended);
        // Without `targets`, the hosts decide the clusters.
        let targets = self.targets.as_ref().map(|own| newer.targets.as_ref().unwrap_or(own));
        Self {
            targets: targets.cloned(),
            schedule: self.schedule.clone().map(|own| Schedule { suspended, ..own }),
            ..self.clone()
        }
    }
}

impl State {
    /// The spec that a freeze keeps a target on.
    pub(crate) fn frozen_spec(&self, key: &TaskKey) -> Option<&Task> {
        self.tasks.get(key)?.frozen.as_ref()?.spec.as_deref()
    }

    /// The spec that a freeze keeps any target of the same owner and cluster on.
    pub(crate) fn frozen_spec_beside(&self, key: &TaskKey) -> Option<&Arc<Task>> {
        let TaskKey { tenant, owner, cluster, .. } = key;
        let all = self.index.tasks.frozen.range(TaskKey::first(tenant, owner, Some(cluster))..);
        all.take_while(|at| (&at.tenant, &at.owner, &at.cluster) == (tenant, owner, cluster))
            .find_map(|at| self.tasks.get(at)?.frozen.as_ref()?.spec.as_ref())
    }

    /// The targets of an owner whose change waits for the end of a freeze.
    pub(crate) fn frozen_targets<'a>(
        &'a self,
        tenant: &'a Name,
        owner: &TaskOwner,
    ) -> impl Iterator<Item = &'a TaskKey> + use<'a> {
        let (all, owner) = (&self.index.tasks.frozen, owner.clone());
        all.range(TaskKey::first(tenant, &owner, None)..)
            .take_while(move |key| key.tenant == *tenant && key.owner == owner)
    }

    /// The first such target of an owner, with its reason.
    pub fn frozen_change(&self, tenant: &Name, owner: &TaskOwner) -> Option<String> {
        let key = self.frozen_targets(tenant, owner).next()?;
        Some(format!("{}: {}", key.target(), self.tasks.get(key)?.frozen.as_ref()?.text))
    }
}
