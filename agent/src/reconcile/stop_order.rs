//! Orders the ends of jobs: a job stops after those that depend on it, and its successors start after it has ended.

use std::collections::BTreeSet;

use model::{JobKey, Name, Workload};

use super::ReconcileInput;
use super::update::{Parts, Role};
use crate::agent_state::SavedJob;

/// Whether two workloads write to the same data or have the same port or static address.
pub(super) fn conflict(one: &Workload, other: &Workload, in_one_deployment: bool) -> bool {
    let has_port = |port| other.serving.ports.values().any(|own| own == port);
    let networks = one.process.network.as_ref().zip(other.process.network.as_ref());
    let networks =
        networks.filter(|_| in_one_deployment && one.process.group == other.process.group);
    one.process.shares_data(&other.process, in_one_deployment)
        || networks.is_some_and(|(own, theirs)| {
            own.addresses.iter().any(|at| theirs.addresses.contains(at))
        })
        || one.serving.ports.values().any(|port| port.is_some() && has_port(port))
}

fn in_one_deployment(one: &JobKey, other: &JobKey) -> bool {
    (&one.deployment, &one.cluster) == (&other.deployment, &other.cluster)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Departure {
    /// It stops, and does not come back.
    Leaves,
    /// It stops before its next version can start, because it would hold up another job or lose a dependency.
    Yields,
    /// It is on standby, and stops when its group switches.
    Later,
}

/// A job that may still run a workload that has to end.
struct Ending<'a> {
    key: &'a JobKey,
    workload: &'a Workload,
    departure: Departure,
    /// The applications that it depends on, also through others.
    needs: BTreeSet<&'a Name>,
}

impl Ending<'_> {
    fn needs(&self, other: &Self) -> bool {
        in_one_deployment(self.key, other.key) && self.needs.contains(&other.key.application)
    }
}

/// The jobs of this host that have to end.
pub(super) struct Endings<'a>(Vec<Ending<'a>>);

impl<'a> Endings<'a> {
    pub(super) fn of(input: &'a ReconcileInput<'a>, parts: &Parts<'a>) -> Self {
        let (mut all, mut replaced) = (Vec::new(), Vec::new());
        for (key, job) in input.agent_state.jobs().filter(|(key, _)| input.may_be_up(key)) {
            let Some(workload) = job.launch.as_ref().map(|last| &*last.workload) else { continue };
            let ending =
                |departure| Ending { key, workload, departure, needs: needs(input, key, job) };
            match parts.get(key).map(|part| (part.role, part.goal.as_deref())) {
                None | Some((Role::Leaving, _)) => all.push(ending(Departure::Leaves)),
                _ if job.update.rules.standby => all.push(ending(Departure::Later)),
                Some((Role::Ordered | Role::Restored, Some(goal)))
                    if !workload.runs_like(goal) && input.has_images(goal) =>
                {
                    replaced.push((ending(Departure::Yields), goal));
                }
                _ => {}
            }
        }
        for (own, goal) in replaced {
            let loses_dependency = all.iter().any(|other| {
                let is_same = |key: &&JobKey| {
                    in_one_deployment(key, other.key) && key.application == other.key.application
                };
                other.departure == Departure::Leaves
                    && own.needs(other)
                    && parts.iter().all(|(key, part)| !is_same(key) || part.role == Role::Leaving)
            });
            if loses_dependency || hands_over(input, parts, own.key, own.workload, goal) {
                all.push(own);
            }
        }
        Self(all)
    }

    fn stopping(&self) -> impl Iterator<Item = &Ending<'a>> {
        self.0.iter().filter(|own| own.departure != Departure::Later)
    }

    /// Whether a job has to stop before anything else happens to it.
    pub(super) fn must_stop(&self, key: &JobKey) -> bool {
        self.stopping().any(|own| own.key == key)
    }

    /// Whether a job that depends on this one has yet to end. Jobs of two versions may depend on each other.
    pub(super) fn has_dependent(&self, key: &JobKey) -> bool {
        let Some(own) = self.stopping().find(|own| own.key == key) else { return false };
        self.stopping().any(|other| other.needs(own) && !own.needs(other))
    }

    /// The job that has to end before this workload starts. `before` is the job's last launch.
    pub(super) fn predecessor(
        &self,
        key: &JobKey,
        workload: &Workload,
        before: Option<&Workload>,
        is_restart: bool,
    ) -> Option<&'a JobKey> {
        let found = self.0.iter().filter(|other| other.key != key).find(|other| {
            let is_near = in_one_deployment(key, other.key);
            let collides = |own: &Workload| conflict(own, other.workload, is_near);
            let group = &workload.process.group;
            let is_member = is_near && group.is_some() && *group == other.workload.process.group;
            match other.departure {
                // A renamed service may share more with its predecessor than it declares.
                Departure::Leaves => {
                    collides(workload)
                        || is_member && !is_restart && other.key.application != key.application
                }
                Departure::Yields => collides(workload),
                Departure::Later => {
                    is_near && !is_member && collides(workload) && !before.is_some_and(collides)
                }
            }
        });
        found.map(|other| other.key)
    }
}

/// Whether a job's update gives data or a port to another job of its deployment.
pub(super) fn hands_over(
    input: &ReconcileInput<'_>,
    parts: &Parts<'_>,
    key: &JobKey,
    before: &Workload,
    goal: &Workload,
) -> bool {
    let gives_up = before.process.volumes != goal.process.volumes
        || before.serving.ports != goal.serving.ports;
    gives_up
        && parts.iter().any(|(other, part)| {
            let launch = input.agent_state.job(other).and_then(|job| job.launch.as_ref());
            let shares_already = input.may_be_up(key)
                && input.may_be_up(other)
                && launch.is_some_and(|last| conflict(before, &last.workload, true));
            in_one_deployment(key, other)
                && other.application != key.application
                && !shares_already
                && part.goal.as_ref().is_some_and(|theirs| {
                    conflict(before, theirs, true) && !conflict(goal, theirs, true)
                })
        })
}

/// The applications that a job's last launch depends on. An order can change them without a restart.
fn direct_needs(job: &SavedJob) -> impl Iterator<Item = &Name> {
    let launched = job.launch.as_ref().map(|last| &last.workload);
    let ordered = job.order.as_ref().map(|order| &order.scheduled.workload);
    let ordered = ordered.filter(|own| launched.is_some_and(|last| last.runs_like(own)));
    ordered.or(launched).into_iter().flat_map(|own| own.process.depends_on.keys())
}

fn needs<'a>(input: &ReconcileInput<'a>, key: &JobKey, job: &'a SavedJob) -> BTreeSet<&'a Name> {
    let (mut all, mut open) = (BTreeSet::new(), direct_needs(job).collect::<Vec<_>>());
    while let Some(name) = open.pop() {
        if all.insert(name) {
            let jobs = input.agent_state.jobs();
            let jobs =
                jobs.filter(|(own, _)| own.application == *name && in_one_deployment(own, key));
            open.extend(jobs.flat_map(|(_, job)| direct_needs(job)));
        }
    }
    all
}
