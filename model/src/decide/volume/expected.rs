//! Keeps new volumes from beginning empty. `volume::expected` has the rules.

use crate::{
    CopyConflict, DataLoss, Event, ExpectedData, JobKey, LossCause, Name, Rejection, State,
    VolumeId, VolumeKey, Workload,
    decide::{Decision, check::CheckResult},
    rejection::Code,
    sharing_jobs,
    volume::expected::Mount,
};

impl Decision<'_> {
    /// Notes the data that a job, and those that run with it, would lack on `host`. Returns whether there is any new note.
    pub(in crate::decide) fn await_data(
        &mut self,
        job: &JobKey,
        workload: &Workload,
        host: &Name,
    ) -> bool {
        if self.is_before(18) {
            return false;
        }
        self.end_needless_waits(job);
        let mut ids = self.state.declared_volumes(job, workload);
        for (other, its_workload) in sharing_jobs(&self.state, job, workload) {
            ids.extend(self.state.declared_volumes(&other, &its_workload));
        }
        let events = self.events.len();
        for key in ids.into_iter().map(|id| VolumeKey::of(job, id, host)) {
            let is_deleted = self.state.volumes.get(&key).is_some_and(|copy| copy.deleting);
            if is_deleted || self.state.is_known(&key) {
                continue;
            }
            let (cause, host) = match self.state.expected_data(&key) {
                Some(ExpectedData::External) => (LossCause::External, host.clone()),
                Some(ExpectedData::Earlier(at)) => (LossCause::Renamed, at.host.clone()),
                None => continue,
            };
            let (loss, used) =
                (DataLoss { since: self.context.time, host, cause }, self.context.revision);
            self.store_volume(key, |copy| {
                (copy.used, copy.doubt.0) = (used, Some(CopyConflict::Lost));
                copy.add_loss(loss);
            });
        }
        self.events.len() > events
    }

    /// Removes the rows that wait for data which the spec of the job's cluster no longer expects.
    pub(in crate::decide) fn end_needless_waits(&mut self, job: &JobKey) {
        if self.state.index.losses.is_empty() {
            return;
        }
        let all = self.state.volumes_in(&job.tenant, &job.deployment, &job.cluster);
        let needless = all.filter(|(key, copy)| {
            copy.is_awaited() && copy.restore.is_none() && self.state.expected_data(key).is_none()
        });
        for key in needless.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::VolumeRemoved { key });
        }
    }

    /// Rejects an update that would stop a job with an unnamed volume, and mount a new one in its place, or the reverse.
    pub(in crate::decide) fn check_volumes_stay(
        &self,
        tenant: &Name,
        name: &Name,
        earlier: &State,
    ) -> CheckResult {
        let state = &self.state;
        let rows = earlier.deployment(tenant, name).zip(state.deployment(tenant, name));
        let Some((was, is)) = rows.filter(|_| !self.is_before(18)) else { return Ok(()) };
        let had = earlier.mounts(tenant, name, was.workload_revision);
        let has = state.mounts(tenant, name, is.workload_revision);
        let lacks = |all: &[Mount], own: &Mount| all.iter().all(|other| other.id != own.id);
        let is_unnamed = |mount: &Mount| matches!(mount.id, VolumeId::OfJob { .. });
        for old in had.iter().filter(|old| lacks(&has, old)) {
            let replaces = |new: &&Mount| {
                new.path == old.path
                    && (is_unnamed(old) || is_unnamed(new) && new.application == old.application)
            };
            let Some(new) = has.iter().filter(replaces).find(|new| lacks(&had, new)) else {
                continue;
            };
            for (key, _) in state.volumes_of(tenant, Some(name)).filter(|(key, _)| old.is(&key.id))
            {
                let Some(user) = state.users_of_volume(key).next() else { continue };
                let successor = VolumeKey { id: new.id.in_slot(&user.slot), ..key.clone() };
                if !is.spec.is_stopped_on(&key.cluster) && !state.is_known(&successor) {
                    return Err(would_start_empty(key, &successor, new));
                }
            }
        }
        Ok(())
    }
}

fn would_start_empty(old: &VolumeKey, new: &VolumeKey, mount: &Mount) -> Rejection {
    let (Mount { application, path, .. }, name) = (mount, &old.deployment);
    let message = format!(
        "{application} would start with an empty {path}: the data is in the volume {old}, which this version replaces with {new}"
    );
    let remedy = format!(
        "keep the earlier names, or run `muster stop {name} --wait`, deploy again, and copy the data with \
         `muster volume export` and `import` before you start it; docs/volumes.md#rename-a-volume"
    );
    Rejection { remedy, ..Code::InUse.reject(message).at("spec.version") }
}
