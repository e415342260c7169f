//! Decides on the changes of moves that need no report of a host.

use super::{DataMove, INTERRUPTIONS_MAX, MoveStep, MovedGroup};
use crate::{
    Group, HostState, Job, JobKey, Name, Obstacle, Placement, State, VolumeKey, Workload,
    job::counts::{breakage, runs_current_order},
    job::feasible::belongs,
    rollout_allowance,
    state::index::{in_contact, is_replaceable},
};
use std::sync::Arc;

/// A copy that has waited for longer is brought up to date before the jobs stop.
const FRESH_MS: u64 = 120_000;

/// A change of a move that is due.
#[derive(Debug)]
pub(crate) enum MoveChange<'a> {
    Begin {
        group: MovedGroup,
        from: &'a Name,
        to: &'a Name,
    },
    /// Its jobs or volumes have changed, so it copies again.
    Revise(&'a DataMove, MovedGroup),
    Step(&'a DataMove, MoveStep),
    /// The new host is out of contact, so the jobs start again on the old one.
    GiveBack(&'a DataMove),
    /// The new host has failed its checks, so this one gets the jobs.
    Redirect(&'a DataMove, MovedGroup, Name),
    /// The jobs go back for this reason, with the data that they have now.
    Return(&'a DataMove, MovedGroup, String),
    End(&'a DataMove),
}

/// The reason why the jobs of a move may not stop yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveWait {
    Interruptions,
    Contact,
    /// The new host could not return to the version before.
    Update,
    /// They could not start on the new host.
    Dependency,
    /// Too few other jobs of the deployment run.
    Turn,
}

/// Whether a job that has a host is about to get another workload there.
fn awaits_order(job: &Job, next: &Workload) -> bool {
    !job.placements.is_empty() && job.held.is_none() && !job.workload.runs_like(next)
}

impl State {
    /// Whether [`MoveCommand::Advance`](super::MoveCommand::Advance) has anything to do.
    pub fn has_move_to_advance(&self, tenant: &Name, cluster: &Name) -> bool {
        self.next_move_change(tenant, cluster).is_some()
    }

    pub(crate) fn next_move_change(&self, tenant: &Name, cluster: &Name) -> Option<MoveChange<'_>> {
        self.hosts_with_data_of(tenant, cluster).into_iter().find_map(|from| {
            let row = self.host(tenant, from)?;
            let begin = |group: MovedGroup| {
                (group.key.cluster == *cluster).then(|| self.begin_move(group, from))?
            };
            (row.moves.iter().find_map(|own| self.review_move(tenant, own)))
                .or_else(|| MovedGroup::all_on(self, tenant, from).into_iter().find_map(begin))
        })
    }

    pub(crate) fn is_moving_group(&self, group: &MovedGroup, from: &Name) -> bool {
        let row = self.host(&group.key.tenant, from);
        row.is_some_and(|row| row.moves.iter().any(|known| group.is_in(self, known)))
    }

    pub(crate) fn begin_move<'a>(
        &'a self,
        group: MovedGroup,
        from: &'a Name,
    ) -> Option<MoveChange<'a>> {
        self.host(&group.key.tenant, from).filter(|row| in_contact(row))?;
        if self.is_moving_group(&group, from) || !self.can_send(&group, from) {
            return None;
        }
        let to = group.target(self, from).ok()?;
        Some(MoveChange::Begin { group, from, to })
    }

    pub(super) fn can_send(&self, group: &MovedGroup, from: &Name) -> bool {
        let key = &group.key;
        if self.is_before(18) {
            return belongs(self, key, from).is_ok();
        }
        group.folders.is_empty()
            && self.host(&key.tenant, from).is_some_and(crate::Host::can_move_data)
    }

    pub(super) fn group_of_move(&self, tenant: &Name, own: &DataMove) -> Option<MovedGroup> {
        if self.is_before(18) {
            return own.jobs.iter().find_map(|key| MovedGroup::of(self, key, &own.from));
        }
        let is_wanted = if own.is_return() {
            let source = self.host(tenant, &own.from);
            source.is_some_and(|row| row.state != HostState::Untrusted)
                && own.jobs.iter().all(|key| self.takes_back(key, &own.to))
                // The reason may pass while the jobs still run.
                && (own.step >= MoveStep::Stop || !self.has_recovered(own))
        } else {
            self.sends_data(tenant, &own.cluster, &own.from)
        };
        let mut group = is_wanted.then(|| MovedGroup::of_move(self, tenant, own, &own.from))??;
        // The consent to go without the host folders covers the way back to them.
        group.folders.retain(|_| !own.is_return());
        Some(group)
    }

    /// The change that a move needs before anything else.
    pub(crate) fn review_move<'a>(
        &self,
        tenant: &Name,
        own: &'a DataMove,
    ) -> Option<MoveChange<'a>> {
        if own.step >= MoveStep::Trial {
            return self.review_trial(tenant, own);
        }
        let Some(group) = self.group_of_move(tenant, own) else {
            return Some(MoveChange::End(own));
        };
        let obstacle =
            group.misfit(self, (&own.from, &own.to), own.id).map(|misfit| misfit.obstacle);
        // The copy of an absent host is worth keeping, unless another host could begin.
        let target = self.host(tenant, &own.to);
        let is_away = obstacle == Some(Obstacle::NotConnected)
            && target.is_some_and(|row| !row.declared_lost)
            && !(is_replaceable(target)
                && !own.is_return()
                && group.target(self, &own.from).is_ok());
        let overlaps = |other: &DataMove| other.id < own.id && group.is_in(self, other);
        if obstacle.is_some() && !is_away
            || !self.can_send(&group, &own.from)
            || self.moves_of(tenant, &own.from).any(overlaps)
        {
            return Some(MoveChange::End(own));
        }
        if own.unfit.contains(&own.to)
            && let Ok(next) = group.target_except(self, &own.from, &own.unfit)
        {
            return Some(MoveChange::Redirect(own, group, next.clone()));
        }
        // An import may have replaced data that is sealed.
        let is_replaced = |key: VolumeKey| {
            own.step >= MoveStep::Seal
                && self.volumes.get(&key).is_some_and(|copy| copy.used > own.stepped)
        };
        let has_new_order = |(key, next): &(JobKey, Arc<Workload>)| {
            self.jobs.get(key).is_some_and(|job| {
                awaits_order(job, next)
                    || job.placements.iter().any(|copy| copy.scheduled.revision > own.stepped)
            })
        };
        if !group.keys().eq(&own.jobs)
            || group.volumes != own.volumes
            || own.sources(tenant).any(is_replaced)
            || own.step >= MoveStep::Stop && group.jobs.iter().any(has_new_order)
        {
            return Some(MoveChange::Revise(own, group));
        }
        let may_stop = || self.move_wait(tenant, own, &group).is_none();
        let has_task = || own.sources(tenant).any(|key| self.task_with_volume(&key).is_some());
        let step = match own.step {
            MoveStep::Copy => None,
            MoveStep::Ready if self.globals.time.since_ms(own.since) > FRESH_MS => {
                may_stop().then_some(MoveStep::Copy)
            }
            MoveStep::Ready => may_stop().then_some(MoveStep::Clear),
            MoveStep::Clear if !may_stop() => Some(MoveStep::Ready),
            MoveStep::Clear => (!has_task()).then_some(MoveStep::Stop),
            _ => return is_away.then_some(MoveChange::GiveBack(own)),
        };
        step.map(|step| MoveChange::Step(own, step))
    }

    pub(super) fn move_wait(
        &self,
        tenant: &Name,
        own: &DataMove,
        group: &MovedGroup,
    ) -> Option<MoveWait> {
        let is_unproved = |(key, next): &(JobKey, Arc<Workload>)| {
            self.jobs.get(key).is_some_and(|job| {
                let is_on_trial = |copy: &Placement| {
                    let is_stable = runs_current_order(copy);
                    copy.runs_earlier_version()
                        || !is_stable && breakage(job).is_none() && !own.is_return()
                };
                awaits_order(job, next)
                    || job.placements.iter().any(|copy| copy.host == own.from && is_on_trial(copy))
            })
        };
        let is_stranger = |key: &JobKey| !own.jobs.contains(key);
        let is_updating = group.jobs.iter().any(is_unproved)
            || own.sources(tenant).any(|key| self.users_of_volume(&key).any(is_stranger));
        let is_placed =
            |key: &JobKey| self.jobs.get(key).is_some_and(|job| !job.placements.is_empty());
        let would_wait = (group.jobs.iter())
            .any(|(key, workload)| is_placed(key) && self.start_hold(key, workload).is_some());
        let is_away = |host: &&Name| !self.host(tenant, host).is_some_and(in_contact);
        [
            (own.interruptions >= INTERRUPTIONS_MAX, MoveWait::Interruptions),
            ([&own.from, &own.to].iter().any(is_away), MoveWait::Contact),
            (is_updating, MoveWait::Update),
            (would_wait && !own.is_return(), MoveWait::Dependency),
            (!self.has_turn(tenant, own, group), MoveWait::Turn),
        ]
        .into_iter()
        .find_map(|(holds, wait)| holds.then_some(wait))
    }

    /// The counts learn of a stop only from its report, so the moves of a deployment stop their jobs one after the other.
    fn has_turn(&self, tenant: &Name, own: &DataMove, group: &MovedGroup) -> bool {
        let Some((key, workload)) = group.jobs.first().filter(|_| !own.is_return()) else {
            return true;
        };
        let is_one_partition = group.jobs.len() == 1
            || Group::of(self, key, workload).is_some_and(|group| group.is_one_partition());
        let is_needed = |key: &JobKey| self.is_healthy(key) && rollout_allowance(self, key) == 0;
        let members =
            self.cluster(tenant, &own.cluster).into_iter().flat_map(|row| &row.spec.members);
        let is_stopping = |other: &DataMove| {
            other.deployment == own.deployment
                && other.id != own.id
                && other.step >= MoveStep::Clear
        };
        !(is_one_partition && group.keys().any(is_needed)
            || members.flat_map(|host| self.moves_of(tenant, host)).any(is_stopping))
    }
}
