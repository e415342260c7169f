//! A host's report of its data after a restore. `volume::marks` has the rules.

use super::has_valid_path;
use crate::{
    Assignment, CopyConflict, DataMark, DataReport, Event, FoundCopy, Group, Hold, JobKey, Key,
    Name, NewerJob, OnDisconnect, Phase, Placement, PlantedBug, PortNumbers, RemovalReason,
    RetireReason, Revision, RunningCopy, Slot, StoredVolume, VolumeKey, Workload, bound_hosts,
    decide::{Decided, Decision, deletion, done},
    expected_workload,
    job::{feasible, ports},
    limits::HOST_VOLUMES_MAX,
    state::index::in_contact,
    volume::{binding::current_copies, marks::doubt_about},
};
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn report_data(&mut self, report: &DataReport) -> Decided {
        let DataReport { tenant, host, copies, running, newer } = report;
        let succession = self.need_trusted_host(tenant, host)?.succession.as_deref();
        let resource = format!("tenants/{tenant}/hosts/{host}");
        if succession.is_some_and(|own| own.is_awaited) || !self.state.owes_data(tenant, host) {
            return done(resource, false);
        }
        let running: Vec<_> = running.iter().filter(|copy| copy.key.tenant == *tenant).collect();
        self.confirm_copies((tenant, host), copies.as_deref(), &running);
        if !self.state.is_unreported(tenant, host) {
            return done(resource, true);
        }
        self.emit(Event::HostDataReported { tenant: tenant.clone(), host: host.clone() });
        self.note_newer_jobs((tenant, host), newer);
        let Some(copies) = copies else {
            self.adopt_newer_jobs((tenant, host), &running);
            return done(resource, true);
        };
        let is_own = |copy: &&FoundCopy| (&copy.key.tenant, &copy.key.host) == (tenant, host);
        let copies: Vec<_> = copies.iter().filter(is_own).collect();
        self.note_missing((tenant, host), &copies, &running);
        self.spare_found_claims(tenant, &copies);
        let mut room = HOST_VOLUMES_MAX.saturating_sub(self.state.volumes_on(tenant, host).count());
        let mut news = BTreeSet::new();
        for found in copies.iter().filter(|copy| copy.mark.revision > Revision(0)) {
            let known = self.state.volumes.get(&found.key).map(|copy| copy.used);
            if known < Some(found.mark.revision) {
                news.insert(&found.key);
            }
            let is_new = known.is_none();
            if !is_new || room > 0 && !found.is_empty && has_valid_path(&found.key) {
                room -= usize::from(is_new);
                self.take_mark(found, &running);
            }
        }
        running.iter().for_each(|copy| self.adopt(host, copy, &running));
        self.adopt_newer_jobs((tenant, host), &running);
        let placed = self.state.jobs_on(tenant, host).map(|job| job.0.clone());
        let placed = Vec::from_iter(placed.filter(|job| self.state.newer_job(job, host).is_none()));
        for job in &placed {
            self.review_copy(job, host, running.iter().any(|copy| copy.key == *job));
        }
        for FoundCopy { key, .. } in copies {
            self.note_missed_copy(key, news.contains(key));
        }
        done(resource, true)
    }

    /// Whether the running job that uses a copy has the image that control expects; `None` if there is no such job.
    pub(super) fn runs_on(&self, volume: &VolumeKey, running: &[&RunningCopy]) -> Option<bool> {
        running.iter().find_map(|copy| {
            let key = &copy.key;
            let is_near = (&key.deployment, &key.cluster) == (&volume.deployment, &volume.cluster);
            let workload = &self.state.jobs.get(key).filter(|_| is_near)?.workload;
            let uses = self.state.volumes_of_job(key, workload).contains(&volume.id);
            uses.then_some(copy.image == workload.image)
        })
    }

    /// Notes the copies that the host no longer has. A job that has not started yet never had its copy.
    fn note_missing(
        &mut self,
        (tenant, host): (&Name, &Name),
        copies: &[&FoundCopy],
        running: &[&RunningCopy],
    ) {
        let found: BTreeSet<&VolumeKey> = copies.iter().map(|copy| &copy.key).collect();
        let is_early = |copy: &Placement| {
            copy.host == *host
                && copy.current.as_ref().is_none_or(|current| current.phase <= Phase::Starting)
        };
        let was_coming = |key: &VolumeKey| {
            let mut users =
                self.state.users_of_volume(key).filter_map(|job| self.state.jobs.get(job));
            users.any(|job| {
                job.data_on.as_ref() != Some(host) && job.placements.iter().any(is_early)
            })
        };
        let missing = self.state.volumes_on(tenant, host).filter(|(key, copy)| {
            let is_known =
                copy.deleting || copy.is_lost() || copy.restore.is_some() || *copy.awaits_first_use;
            !(found.contains(key) || is_known || copy.used > *self.state.globals.restored_at)
                && self.runs_on(key, running).is_none()
                && !was_coming(key)
                && key.id.host_folder().is_none()
                && !self.state.is_unlisted_claim(key)
        });
        let missing: Vec<VolumeKey> = missing.map(|(key, _)| key.clone()).collect();
        for key in missing {
            if self.state.is_current_copy(&key) && !self.state.is_dispensable_claim(&key) {
                self.store_volume(key.clone(), |copy| copy.doubt.0 = Some(CopyConflict::Missing));
                if key.job().is_some_and(|job| self.state.newer_job(&job, host).is_none()) {
                    self.withhold_chart(&key, running);
                }
            } else {
                self.emit(Event::VolumeRemoved { key })
            }
        }
    }

    /// Lets a row follow the mark of its copy.
    fn take_mark(&mut self, FoundCopy { key, mark, .. }: &FoundCopy, running: &[&RunningCopy]) {
        if PlantedBug::IgnoreDataMarks.is_planted() {
            return;
        }
        let DataMark { revision, owner, superseded } = *mark;
        let before = self.state.volumes.get(key);
        // Only the host's report on the restore shows that all its volumes are back.
        if before.is_some_and(|copy| copy.restore.is_some()) {
            return;
        }
        let known = before.map_or(Revision(0), |copy| copy.used);
        if revision < known && before.is_some_and(|copy| self.is_lost_elsewhere(key, copy)) {
            return;
        }
        let own = self.state.deployment(&key.tenant, &key.deployment).map(|row| row.meta.uid);
        let is_taken = own.is_some_and(|own| owner > Some(own))
            && self.runs_on(key, running) != Some(true)
            && known < *self.state.globals.restored_at;
        let doubt = match () {
            () if is_taken => Some(CopyConflict::OtherOwner),
            () => (superseded > revision.max(known)).then_some(CopyConflict::Superseded),
        };
        // A deletion that the backup has must not reach the data of a later job.
        let tenant = deletion::meta(&self.state, &Key::Tenant(key.tenant.clone()));
        let deleting = tenant.is_some_and(|meta| meta.deletion.is_some())
            || before.is_some_and(|copy| copy.deleting && revision < copy.revision);
        let used = revision.max(known).min(self.context.revision);
        let is_same = |volume: &StoredVolume| {
            (volume.used, *volume.doubt, volume.deleting) == (used, doubt, deleting)
        };
        if before.is_some_and(is_same) {
            return;
        }
        self.store_volume(key.clone(), |copy| {
            copy.left_on.take_if(|_| used > known);
            (copy.used, copy.doubt.0, copy.deleting) = (used, doubt, deleting);
        });
        let replaced = self.state.copies_of(key.clone()).filter(|(_, other)| {
            let is_lost = other.is_lost() && !self.state.is_per_host(key);
            (*other.doubt == Some(CopyConflict::Missing) || is_lost)
                && other.used < used
                && !other.deleting
        });
        for key in replaced.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::VolumeRemoved { key });
        }
    }

    /// Lets a job run on where the lost history has put it, if its newest data is there or it must not run twice.
    fn adopt(&mut self, host: &Name, found: &RunningCopy, running: &[&RunningCopy]) {
        let (state, RunningCopy { key, assignment, .. }) = (&self.state, found);
        let Some(job) = state.jobs.get(key) else { return };
        let workload = job.workload.clone();
        let is_older = |copy: &Placement| copy.host != *host && copy.assignment < *assignment;
        let bound = bound_hosts(state, key, &workload);
        // A `stop` job would otherwise start on the backup's host while it ends here.
        let is_single = workload.on_disconnect == OnDisconnect::Stop && !self.is_before(16);
        let belongs_here = job.active
            && assignment.0 < state.globals.restored_at.0.0
            && job.placements.iter().all(is_older)
            && expected_workload(state, key).is_some()
            && (bound.iter().eq([host]) || is_single && bound.is_empty())
            && doubt_about(state, key, &workload).is_none_or(|doubt| !doubt.is_certain())
            && feasible::able(state, key, &workload, host).is_ok()
            && state.label_obstacle_on(key, &workload, host).is_none()
            // A job that runs here does not run on an absent host.
            && state.start_obstacle(key, &workload).is_none_or(|hold| matches!(hold, Hold::AbsentHost(_)));
        if belongs_here {
            self.move_here((key, host), *assignment, Some(running));
        }
    }

    fn adopt_newer_jobs(&mut self, (tenant, host): (&Name, &Name), running: &[&RunningCopy]) {
        let jobs = self.state.host(tenant, host).map(|row| row.newer_jobs.0.clone());
        jobs.iter().flatten().for_each(|job| self.adopt_newer(host, job, Some(running)));
    }

    /// Gives a job the copy that is newer than the backup, so that an equal order will not restart it.
    pub(in crate::decide) fn adopt_newer(
        &mut self,
        host: &Name,
        found: &NewerJob,
        running: Option<&[&RunningCopy]>,
    ) {
        let (state, key) = (&self.state, &found.key);
        let Some(job) = state.jobs.get(key).filter(|job| job.active && found.active) else {
            return;
        };
        let (workload, restored_at) = (&job.workload, *state.globals.restored_at);
        let is_final = |copy: &Placement| {
            copy.assignment == found.assignment && copy.host == *host
                || copy.host != *host && copy.has_replaced(found, restored_at)
        };
        let belongs_here = workload.on_disconnect != OnDisconnect::Stop
            && found.assignment.0 < restored_at.0
            && !job.placements.iter().any(is_final)
            && expected_workload(state, key).is_some()
            && state.host(&key.tenant, host).is_some_and(in_contact)
            && bound_hosts(state, key, workload).iter().all(|bound| bound == host)
            && doubt_about(state, key, workload).is_none_or(|doubt| !doubt.is_certain())
            && feasible::able(state, key, workload, host).is_ok()
            && state.label_obstacle_on(key, workload, host).is_none();
        if belongs_here {
            self.move_here((key, host), found.assignment, running);
            let job = self.state.jobs.get(key);
            if job.is_some_and(|job| {
                job.placements
                    .iter()
                    .any(|copy| copy.assignment == found.assignment && copy.host == *host)
            }) {
                self.claim_volumes(key);
            }
        }
    }

    /// Replaces the copies of a job by one that a host has, if there is room. `running` has all jobs of that host.
    fn move_here(
        &mut self,
        (key, host): (&JobKey, &Name),
        assignment: Assignment,
        running: Option<&[&RunningCopy]>,
    ) {
        let Some(job) = self.state.jobs.get(key) else { return };
        let (workload, is_here) =
            (job.workload.clone(), job.placements.iter().any(|copy| copy.host == *host));
        let is_older = |copy: &Placement| copy.host != *host && copy.assignment < assignment;
        // The backup may give its room to jobs that have left this host since.
        let placed = self.state.jobs_on(&key.tenant, host).map(|(other, _)| other);
        let has_left = |other: &&JobKey| {
            running.is_some_and(|all| all.iter().all(|copy| copy.key != **other))
                && self.state.newer_job(other, host).is_none()
        };
        let mut gone: Vec<JobKey> = placed.filter(has_left).cloned().collect();
        while !is_here && !self.has_room(key, &workload, host) {
            let Some(other) = gone.pop() else { return };
            self.drop_placements(&other, |copy| copy.host == *host);
            self.remove_if_empty(&other);
        }
        // The lost history has moved the whole group, also members that do not run now.
        let group = Group::of(&self.state, key, &workload);
        for (other, _) in group.map(|group| group.others().to_vec()).unwrap_or_default() {
            self.drop_placements(&other, is_older);
            self.remove_if_empty(&other);
        }
        self.drop_placements(key, |_| true);
        self.emit(Event::JobAdopted { key: key.clone(), host: host.clone(), assignment });
        self.release_newer_jobs((&key.tenant, &key.deployment, Some(&key.cluster)), |_, _, job| {
            job.key == *key && job.assignment < assignment
        });
    }

    fn has_room(&self, key: &JobKey, workload: &Workload, host: &Name) -> bool {
        let (state, used) = (&self.state, self.state.usage(&key.tenant, host));
        ports::choose(state, (key, host), workload, (&PortNumbers::None, false)).is_some()
            && state.host(&key.tenant, host).is_some_and(|row| {
                feasible::fits(state, workload.reserved(), used, row.capacity).is_ok()
            })
    }

    fn drop_placements(&mut self, key: &JobKey, is_gone: impl Fn(&Placement) -> bool) {
        let all = self.state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        let gone: Vec<_> = all.filter(|copy| is_gone(copy)).map(|copy| copy.assignment).collect();
        for assignment in gone {
            let (key, why) = (key.clone(), RemovalReason::Dropped);
            self.emit(Event::PlacementRemoved { key, assignment, why });
        }
    }

    /// Takes back an order that would start a job on data that is, or may be, the wrong one.
    fn review_copy(&mut self, key: &JobKey, host: &Name, runs: bool) {
        let mut copies = self.state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        let Some(copy) =
            copies.find(|placement| placement.host == *host && placement.scheduled.active)
        else {
            return;
        };
        let (state, workload, assignment) =
            (&self.state, &copy.scheduled.workload, copy.assignment);
        let is_wrong = if runs {
            // The program that runs there is not this job.
            current_copies(state, key, workload).iter().any(|(at, volume)| {
                at.host == *host && *volume.doubt == Some(CopyConflict::OtherOwner)
            })
        } else {
            // A doubt is no reason to uninstall a release.
            let is_chart = workload.driver == crate::DriverKind::Helm && !self.is_before(18);
            !is_chart && doubt_about(state, key, workload).is_some()
                || bound_hosts(state, key, workload).iter().any(|bound| bound != host)
        };
        if is_wrong {
            let (key, why) = (key.clone(), RetireReason::Unfit);
            self.emit(Event::PlacementRetired { key, assignment, why });
        } else if !runs && doubt_about(state, key, workload).is_none() {
            self.settle_volumes(key);
        }
    }

    /// Whether another host has got a copy of a job's data since its placement. A start under that old assignment would
    /// leave the mark of the other copy the newest.
    pub(in crate::decide) fn has_later_copy(&self, key: &JobKey, placement: &Placement) -> bool {
        if self.is_before(15) {
            return false;
        }
        let Placement { host, assignment, scheduled, .. } = placement;
        let is_later = |id| {
            let mut all = self.state.copies_of(VolumeKey::of(key, id, host));
            all.any(|(at, copy)| at.host != *host && copy.used.0 > assignment.0)
        };
        !matches!(key.slot, Slot::Host(_))
            && self.state.volumes_of_job(key, &scheduled.workload).into_iter().any(is_later)
    }

    /// Follows the first start of a job after a restore. A mark that is reported later no longer takes its place.
    pub(in crate::decide) fn settle_volumes(&mut self, key: &JobKey) {
        let restored_at = *self.state.globals.restored_at;
        // A copy with the revision of its job's assignment would count as unwritten, and nobody would miss its data.
        let used =
            if self.state.is_before(18) { self.context.revision } else { restored_at.next() };
        if restored_at == Revision(0) || matches!(key.slot, Slot::Host(_)) {
            return;
        }
        let mut copies = self.state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        let Some(copy) = copies.rfind(|placement| placement.scheduled.active) else { return };
        let current = current_copies(&self.state, key, &copy.scheduled.workload).into_iter();
        let old = current.filter(|(at, volume)| at.host == copy.host && volume.used < restored_at);
        for volume in old.map(|(at, _)| at.clone()).collect::<Vec<_>>() {
            self.store_volume(volume, |copy| (copy.used, copy.doubt.0) = (used, None));
        }
    }
}
