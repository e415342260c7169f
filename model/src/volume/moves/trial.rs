//! Judges jobs that have moved, and sends them back if their new host has broken them.
//!
//! The way back is an ordinary move in the other direction. Its record stays, so that the jobs may run on a host that
//! takes no others, and so that they do not leave it again before the next `muster drain`.

use super::{DataMove, MoveChange, MoveStep, MovedGroup};
use crate::{
    JobKey, Name, State,
    job::{
        counts::{JobHealth, breakage, job_health},
        feasible::belongs,
    },
    limits::BROKEN_ATTEMPTS,
};

/// A service that starts beside its database may crash a few times. This many attempts take about 15 seconds.
const TRIAL_ATTEMPTS: u32 = BROKEN_ATTEMPTS + 2;

impl State {
    /// Whether a job returns to this host, or has returned, after a move that did not work.
    pub(crate) fn takes_back(&self, key: &JobKey, host: &Name) -> bool {
        self.has_return(key, host, MoveStep::Copy)
    }

    /// Like [`Self::takes_back`], once the data is there.
    pub(crate) fn has_taken_back(&self, key: &JobKey, host: &Name) -> bool {
        self.has_return(key, host, MoveStep::Trial)
    }

    fn has_return(&self, key: &JobKey, host: &Name, least: MoveStep) -> bool {
        let mut all = self.host(&key.tenant, host).into_iter().flat_map(|row| row.moves.iter());
        all.any(|own| {
            own.is_return() && own.step >= least && own.to == *host && own.jobs.contains(key)
        }) && self.could_take_back(key, host)
    }

    fn could_take_back(&self, key: &JobKey, host: &Name) -> bool {
        self.sends_data(&key.tenant, &key.cluster, host)
            || belongs(self, key, host).is_ok()
                && self.host(&key.tenant, host).is_some_and(|row| !*row.draining)
    }

    /// The hosts that have left a cluster, and have taken jobs of it back.
    pub fn former_hosts_with_returns(&self, tenant: &Name, cluster: &Name) -> Vec<&Name> {
        let has_return = |host: &&Name| {
            let mut all = self.host(tenant, host).into_iter().flat_map(|row| row.moves.iter());
            self.cluster_of(tenant, host) != Some(cluster)
                && all.any(|own| own.is_return() && own.step >= MoveStep::Trial && own.to == **host)
        };
        self.hosts_with_data_of(tenant, cluster).into_iter().filter(has_return).collect()
    }

    pub(crate) fn is_healthy(&self, key: &JobKey) -> bool {
        let health = self.jobs.get(key).map(|job| job_health(self, &key.tenant, job));
        matches!(health, Some(JobHealth::Running(_)))
    }

    /// Whether the jobs that were healthy before a move are healthy again, or are no longer to run.
    pub(super) fn has_recovered(&self, own: &DataMove) -> bool {
        let is_wanted = |key: &&JobKey| self.jobs.get(*key).is_some_and(|job| job.active);
        own.healthy.iter().filter(is_wanted).all(|key| self.is_healthy(key))
    }

    /// The trouble of a job that was healthy before a move.
    fn complaint(&self, key: &JobKey) -> Option<String> {
        let job = self.jobs.get(key)?;
        let is_broken = match job_health(self, &key.tenant, job) {
            JobHealth::Failed(_) | JobHealth::Stalled(_) => true,
            JobHealth::Retrying(_, attempts) => attempts >= TRIAL_ATTEMPTS,
            _ => false,
        };
        breakage(job)
            .filter(|_| is_broken)
            .map(|text| format!("job {key}: {}", crate::without_retry_note(&text)))
    }

    /// The change of a move whose jobs have their new host.
    pub(super) fn review_trial<'a>(
        &self,
        tenant: &Name,
        own: &'a DataMove,
    ) -> Option<MoveChange<'a>> {
        let on_new_host = || MovedGroup::of_move(self, tenant, own, &own.to);
        if own.step == MoveStep::Returned {
            let is_over =
                !self.sends_data(tenant, &own.cluster, &own.to) || on_new_host().is_none();
            return is_over.then_some(MoveChange::End(own));
        }
        let has_recovered = self.has_recovered(own);
        let complaint =
            own.failure.clone().or_else(|| own.healthy.iter().find_map(|key| self.complaint(key)));
        if own.is_return() {
            let is_over = has_recovered || complaint.is_some();
            return is_over.then_some(MoveChange::Step(own, MoveStep::Returned));
        }
        // Jobs that have to leave the new host too could not start there, and their next move would wait for this one.
        let moves_on = self.sends_data(tenant, &own.cluster, &own.to)
            || own.jobs.iter().any(|key| belongs(self, key, &own.to).is_err());
        if has_recovered
            || moves_on
            || !own.jobs.iter().all(|key| self.could_take_back(key, &own.from))
        {
            return Some(MoveChange::End(own));
        }
        let why = complaint?;
        Some(
            on_new_host().map_or(MoveChange::End(own), |group| MoveChange::Return(own, group, why)),
        )
    }
}
