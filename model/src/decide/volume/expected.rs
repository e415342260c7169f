//! Keeps new volumes from beginning empty. `volume::expected` has the rules.

use crate::{
    CopyConflict, DataLoss, Event, ExpectedData, JobKey, LossCause, Name, Rejection, Slot, State,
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

    /// Follows an update that mounts another volume in place of an unnamed one, or the reverse. If the other volume lacks
    /// the data, that is rejected while a job runs on it. Otherwise the job will wait.
    pub(in crate::decide) fn follow_renamed_volumes(
        &mut self,
        tenant: &Name,
        name: &Name,
        earlier: &State,
    ) -> CheckResult {
        let rows = earlier.deployment(tenant, name).zip(self.state.deployment(tenant, name));
        let Some((was, is)) = rows.filter(|_| !self.is_before(18)) else { return Ok(()) };
        let had = earlier.mounts(tenant, name, was.workload_revision);
        let has = self.state.mounts(tenant, name, is.workload_revision);
        let pins = is.pins.clone();
        self.follow_mounts(tenant, name, [had, has], earlier, |cluster| pins.of(cluster).is_none())
    }

    /// The same for a cluster that gets or loses its pin.
    pub(in crate::decide) fn follow_renamed_volumes_on(
        &mut self,
        at: &(Name, Name, Name),
        earlier: &State,
    ) -> CheckResult {
        let (tenant, name, cluster) = at;
        let mounts = |state: &State| {
            let row = state.deployment(tenant, name)?;
            Some(state.mounts(tenant, name, row.final_revision_on(cluster)))
        };
        let Some((had, has)) = mounts(earlier).zip(mounts(&self.state)) else { return Ok(()) };
        self.follow_mounts(tenant, name, [had, has], earlier, |other| other == cluster)
    }

    fn follow_mounts(
        &mut self,
        tenant: &Name,
        name: &Name,
        [had, has]: [Vec<Mount>; 2],
        earlier: &State,
        is_changed: impl Fn(&Name) -> bool,
    ) -> CheckResult {
        let lacks = |all: &[Mount], mount: &Mount| all.iter().all(|other| other.id != mount.id);
        let is_unnamed = |mount: &Mount| matches!(mount.id, VolumeId::OfJob { .. });
        for old in had.iter().filter(|old| lacks(&has, old)) {
            let replaces = |new: &&Mount| {
                new.path == old.path
                    && (is_unnamed(old) || is_unnamed(new) && new.application == old.application)
            };
            let Some(new) = has.iter().filter(replaces).find(|new| lacks(&had, new)) else {
                continue;
            };
            let copies = earlier.volumes_of(tenant, Some(name)).map(|(key, _)| key);
            let copies = copies.filter(|key| is_changed(&key.cluster));
            for key in copies.filter(|key| old.is(&key.id) && earlier.is_live_copy(key)) {
                let slot = match &key.id {
                    VolumeId::OfJob { slot, .. } => slot.clone(),
                    VolumeId::Named(_) if earlier.is_per_host(key) => Slot::Host(key.host.clone()),
                    VolumeId::Named(_) => Slot::Partition(0),
                };
                self.follow_renamed(
                    key,
                    &VolumeKey { id: new.id.in_slot(&slot), ..key.clone() },
                    new,
                )?;
            }
        }
        Ok(())
    }

    fn follow_renamed(&mut self, old: &VolumeKey, new: &VolumeKey, mount: &Mount) -> CheckResult {
        let state = &self.state;
        let Some(data) = state.volumes.get(old).filter(|copy| !copy.is_lost()) else {
            return Ok(());
        };
        if data.is_outdated() {
            // The rename is taken back before any job has started.
            if *data.awaits_first_use {
                self.emit(Event::VolumeRemoved { key: old.clone() });
            } else {
                self.store_volume(old.clone(), |copy| copy.loss.0 = None);
            }
            return Ok(());
        }
        let copies = state.copies_of(new.clone());
        let mut live = copies.filter(|(at, _)| {
            state.is_live_copy(at) && (at.host == new.host || !state.is_per_host(at))
        });
        let successor = live.next().filter(|_| state.is_known(new));
        drop(live);
        // A move or a restore gives both the same revision. After a fallback, the job has the successor already.
        if successor.is_some_and(|(at, copy)| {
            copy.used > data.used || copy.is_lost() || state.users_of_volume(at).next().is_some()
        }) {
            return Ok(());
        }
        let row = state.deployment(&old.tenant, &old.deployment);
        if state.users_of_volume(old).next().is_some()
            && row.is_some_and(|row| !row.spec.is_stopped_on(&old.cluster))
        {
            return Err(would_lack_data(old, new, mount, successor.is_some()));
        }
        let is_first = successor.is_none();
        if is_first && matches!(old.id, VolumeId::OfJob { .. }) {
            // `await_data` finds an unnamed volume by its path.
            return Ok(());
        }
        let key = successor.map_or(new, |(at, _)| at).clone();
        let (since, host, used) = (self.context.time, old.host.clone(), self.context.revision);
        self.store_volume(key, |copy| {
            if is_first {
                (copy.used, copy.awaits_first_use.0) = (used, true);
            }
            copy.loss.0 = Some(Box::new(DataLoss { since, host, cause: LossCause::Outdated }));
        });
        Ok(())
    }
}

fn would_lack_data(old: &VolumeKey, new: &VolumeKey, mount: &Mount, is_older: bool) -> Rejection {
    let (Mount { application, path, .. }, name) = (mount, &old.deployment);
    let state = if is_older { "older" } else { "empty" };
    let message = format!(
        "{application} would start with an {state} {path}: the data is in the volume {old}, which this version replaces with {new}"
    );
    let remedy = format!(
        "keep the earlier names, or run `muster stop {name} --wait`, repeat this command, and copy the data with \
         `muster volume export` and `import` before you start it; docs/volumes.md#rename-a-volume"
    );
    Rejection { remedy, ..Code::InUse.reject(message).at("spec.version") }
}
