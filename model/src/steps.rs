//! Changes to many clusters that proceed in steps.
//!
//! [`Command::InSteps`] makes all checks of a change and writes the changed resources, but only records the work on
//! their clusters. Each [`Command::ContinueWork`] then takes the next clusters of the tenant in the order of their
//! names, and does all recorded work on them. The hosts follow, if any work concerns them.
//!
//! Three rules keep such a change atomic:
//!
//! - A tenant's next change waits for the last step, or finishes the work first. So the checks stay true.
//! - The jobs, rollout and flag of a deployment wait while it [is in steps](State::is_in_steps). So no host sees
//!   the states in between.
//! - Such a deployment does not become `RUNNING`.
//!
//! Without `InSteps` a command does all its work at once, as old logs and the forks of plans require. The end of a
//! wave and the flag of an uncertified version always read all clusters of their deployment.

mod command;
mod event;

pub(crate) use command::SINCE_DETAIL;
pub use event::WorkEvent;

use crate::{
    Caller, Command, Name, RestartPhase, Revision, Stamp, State, TaskOwner, TaskPass, Uid,
    WindowWait,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The recorded work of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PendingWork {
    /// Revision of the command that began it.
    pub since: Revision,
    /// Number of steps so far.
    pub steps: u32,
    /// The end of the last step.
    pub cursor: WorkCursor,
    /// The work of the present pass over the fleet.
    pub items: BTreeSet<Work>,
    /// The work that came after that pass had begun. It gets the next one.
    pub later: BTreeSet<Work>,
}

/// A position in a pass over the fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WorkCursor {
    /// Before the first cluster.
    #[default]
    Start,
    /// After this cluster.
    Cluster(Name),
    /// After all clusters, and this host.
    Host(Name),
    /// After all clusters and hosts.
    End,
}

impl WorkCursor {
    /// The number of changes whose clusters come before the position.
    pub(crate) fn passed(&self, list: &ClusterList) -> usize {
        match self {
            Self::Start => 0,
            Self::Cluster(last) => list.partition_point(|(name, _)| name <= last),
            Self::Host(_) | Self::End => list.len(),
        }
    }
}

/// One piece of work. A step does them in this order. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Work {
    /// Hosts and clusters get the labels of their sites. This concerns all deployments.
    Labels,
    /// Work for one deployment.
    Deployment(Name, DeploymentWork),
    /// The deletion of the tenant reaches its clusters, volumes and hosts.
    Deletion,
    /// A change of a task or database.
    Task(TaskOwner, TaskPass),
    /// All unfinished tasks follow a change of releases or of the policy.
    TaskReview,
    /// The migrations of a deployment run again, or those of one name.
    Migrations(Name, Option<Name>),
    /// A new operation reaches its hosts.
    Operation(Name),
    /// The waiting runs of a deleted operation end.
    OperationEnd(Uid),
}

/// Work for one deployment. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeploymentWork {
    /// Clusters become its targets, or stop being targets.
    Targets,
    /// Its state on each cluster is derived again.
    Summaries,
    /// A step of its rollout or restart reaches its clusters.
    Parts {
        /// The row of [`State::cluster_lists`] with the changes. Later changes have higher numbers.
        list: u32,
        /// Whether clusters get an update or are queued for it.
        is_wave: bool,
    },
    /// The orders that a revocation may have withheld are renewed.
    Orders,
    /// The deletion of its volumes is requested.
    Volumes,
    /// Its new rollout takes the first step at the end of the pass.
    Rollout,
}

/// The changes of a deployment on its clusters, in the order of their names.
pub type ClusterList = Vec<(Name, PartChange)>;

/// The effect of a rollout or restart on one cluster. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PartChange {
    /// It gets the update.
    Begin {
        /// Workload revision of the update.
        runs: Revision,
        /// Number of the wave.
        wave: u32,
        /// Whether the rollout waits for it; `None`: if it can prove the update.
        awaited: Option<bool>,
    },
    /// It runs a spec outside a wave, and is no longer queued.
    Release {
        /// Workload revision of the spec.
        runs: Revision,
        /// Whether the rollout waits for it; `None`: as before.
        awaited: Option<bool>,
        /// Whether the number of its wave belongs to an earlier update, and is dropped.
        clears_wave: bool,
    },
    /// It waits for a window.
    Queue(WindowWait),
    /// It drops the pins of the specs before this workload revision.
    Unpin(Revision),
    /// It gets its turn in the deployment's restart.
    Restart(RestartPhase),
}

impl Work {
    /// Work for a deployment.
    pub(crate) fn of(deployment: &Name, work: DeploymentWork) -> Self {
        Self::Deployment(deployment.clone(), work)
    }

    /// The deployment that it names.
    pub(crate) fn deployment(&self) -> Option<&Name> {
        if let Self::Deployment(name, _) = self { Some(name) } else { None }
    }

    /// The number of its list of clusters.
    pub(crate) fn cluster_list(&self) -> Option<u32> {
        if let Self::Deployment(_, DeploymentWork::Parts { list, .. }) = self {
            Some(*list)
        } else {
            None
        }
    }

    /// The deployment whose targets it updates.
    pub(crate) fn retargeted(&self) -> Option<&Name> {
        if let Self::Deployment(name, DeploymentWork::Targets) = self { Some(name) } else { None }
    }
}

impl PendingWork {
    /// Whether either pass has this work.
    pub fn has(&self, work: &Work) -> bool {
        self.items.contains(work) || self.later.contains(work)
    }

    /// Whether a pass that has not begun has this work, so that it will reach all clusters.
    pub(crate) fn has_ahead(&self, work: &Work) -> bool {
        self.later.contains(work) || self.cursor == WorkCursor::Start && self.items.contains(work)
    }

    /// The work of both passes for one deployment.
    pub(crate) fn of_deployment<'a>(
        &'a self,
        name: &'a Name,
    ) -> impl Iterator<Item = &'a DeploymentWork> {
        [&self.items, &self.later].into_iter().flat_map(move |items| {
            items.range(Work::of(name, DeploymentWork::Targets)..).map_while(move |work| match work
            {
                Work::Deployment(own, work) if own == name => Some(work),
                _ => None,
            })
        })
    }
}

impl State {
    /// The recorded work of a tenant.
    pub fn pending_work(&self, tenant: &Name) -> Option<&PendingWork> {
        self.tenants.get(tenant)?.pending.as_deref()
    }

    /// The numbers of a tenant's lists of clusters.
    pub(crate) fn cluster_lists_of(&self, tenant: &Name) -> impl DoubleEndedIterator<Item = u32> {
        let rows = self.cluster_lists.range((tenant.clone(), 0)..=(tenant.clone(), u32::MAX));
        rows.map(|((_, list), _)| *list)
    }

    /// Whether a tenant has this work.
    pub fn has_work(&self, tenant: &Name, work: &Work) -> bool {
        self.pending_work(tenant).is_some_and(|pending| pending.has(work))
    }

    /// Whether recorded work may still change a deployment on some of its clusters.
    pub fn is_in_steps(&self, tenant: &Name, deployment: &Name) -> bool {
        self.pending_work(tenant).is_some_and(|pending| {
            pending.has(&Work::Labels) || pending.of_deployment(deployment).next().is_some()
        })
    }

    /// The deployments that these pieces of work concern.
    pub(crate) fn concerned_by(&self, tenant: &Name, items: &BTreeSet<Work>) -> BTreeSet<Name> {
        if items.contains(&Work::Labels) {
            self.deployments_of(tenant).map(|row| row.meta.name.clone()).collect()
        } else {
            items.iter().filter_map(Work::deployment).cloned().collect()
        }
    }

    /// The next step of a tenant's work, if it has any.
    pub fn next_step(&self, tenant: &Name, rows: u32) -> Option<Command> {
        let step = self.pending_work(tenant)?.steps;
        Some(Command::ContinueWork { tenant: tenant.clone(), step, rows })
    }

    /// Does the work of all tenants on a fork, so that a plan does not count it as the effect of its own change. This
    /// advances the fork's revision.
    pub fn finish_work(&mut self) {
        let busy = self.tenants.iter().filter(|(_, row)| row.pending.is_some());
        let busy = busy.map(|(name, _)| name.clone()).collect();
        self.finish_work_in(busy);
    }

    /// [`State::finish_work`] for the plan of these commands. It leaves out other tenants if no command can reach them.
    pub fn finish_work_for(&mut self, commands: &[Command]) {
        let only_tenant = |command: &Command| match command {
            // The next stage of subscribers may get releases.
            Command::DeleteTenant { .. } => None,
            Command::ApplyPackage { tenant, .. } | Command::CordonHost { tenant, .. } => {
                Some(tenant.clone())
            }
            Command::ApplyObject { tenant, spec, .. } if !spec.kind().is_of_releases() => {
                Some(tenant.clone())
            }
            other => other.changed_tenant().cloned(),
        };
        let all = commands.iter().flat_map(Command::members);
        match all.map(only_tenant).collect::<Option<BTreeSet<Name>>>() {
            Some(tenants) => self.finish_work_in(tenants),
            None => self.finish_work(),
        }
    }

    fn finish_work_in(&mut self, tenants: BTreeSet<Name>) {
        for tenant in tenants {
            let (time, caller) = (self.globals.time, Caller::System);
            let feature_level = self.globals.feature_level;
            let stamp = Stamp { time, feature_level, caller, request_id: None };
            while let Some(step) = self.next_step(&tenant, u32::MAX) {
                self.apply(&stamp, &step);
            }
        }
    }
}
