//! Finds, carries and ends losses of data. `volume::loss` has the rules.

use super::resource;
use crate::{
    CopyConflict, DataLoss, Event, FoundCopy, Key, LossCause, Name, Placement, RetireReason,
    Revision, RunningCopy, StoredVolume, VolumeKey,
    decide::{Decided, Decision, deletion, done},
    rejection::Code,
};
use std::collections::BTreeMap;

/// Whether a host should have this copy on its disk.
fn is_expected(copy: &StoredVolume) -> bool {
    // While a backup is fetched, jobs go on using the copy. One that the restore has made was never used.
    let is_in_place = |own: &std::sync::Arc<crate::Restore>| {
        own.step == crate::RestoreStep::Fetch && copy.used > Revision(0)
    };
    !copy.deleting && !copy.is_lost() && copy.restore.as_ref().is_none_or(is_in_place)
}

/// A loss that is older than the row came with its job, and is not that of this copy.
fn has_own_loss(key: &VolumeKey, copy: &StoredVolume) -> bool {
    copy.lack().is_some_and(|loss| loss.host == key.host && loss.since >= copy.created_at)
}

impl Decision<'_> {
    /// Has a host confirm its copies before it gets orders, because its disk may be another one.
    pub(in crate::decide) fn question_copies(&mut self, tenant: &Name, host: &Name) -> bool {
        if self.is_before(16) {
            return false;
        }
        let all = self.state.volumes_on(tenant, host).filter(|(key, copy)| {
            matches!(*copy.doubt, None | Some(CopyConflict::Unreadable))
                && is_expected(copy)
                && !self.state.is_unwritten(key, copy)
                && key.id.host_folder().is_none()
        });
        let keys: Vec<VolumeKey> = all.map(|(key, _)| key.clone()).collect();
        let changed = !keys.is_empty();
        if changed {
            keys.into_iter().for_each(|key| self.set_doubt(key, Some(CopyConflict::Unconfirmed)));
        }
        changed
    }

    pub(super) fn recheck(&mut self, tenant: &Name, host: &Name) -> Decided {
        self.need_trusted_host(tenant, host)?;
        let changed = self.question_copies(tenant, host);
        self.ask_on_connect(tenant, host);
        done(format!("tenants/{tenant}/hosts/{host}"), changed)
    }

    /// Asks again for the copies that a host could not list. An agent of an earlier release cannot answer.
    pub(in crate::decide) fn ask_on_connect(&mut self, tenant: &Name, host: &Name) {
        if !self.keeps_marks(tenant, host) {
            return self.confirm_copies((tenant, host), None, &[]);
        }
        for key in self.copies_in_doubt((tenant, host), CopyConflict::Unreadable) {
            self.set_doubt(key, Some(CopyConflict::Unconfirmed));
        }
    }

    fn keeps_marks(&self, tenant: &Name, host: &Name) -> bool {
        self.state.host(tenant, host).is_some_and(|row| row.agent.feature_level >= 15)
    }

    fn copies_in_doubt(&self, (tenant, host): (&Name, &Name), of: CopyConflict) -> Vec<VolumeKey> {
        let all = self.state.volumes_on(tenant, host).filter(|(_, copy)| *copy.doubt == Some(of));
        all.map(|(key, _)| key.clone()).collect()
    }

    fn set_doubt(&mut self, key: VolumeKey, doubt: Option<CopyConflict>) {
        self.store_volume(key, |copy| copy.doubt.0 = doubt);
    }

    /// Compares the unconfirmed copies of a host with those on its disk. `found` is `None` if it cannot list them.
    pub(super) fn confirm_copies(
        &mut self,
        host: (&Name, &Name),
        found: Option<&[FoundCopy]>,
        running: &[&RunningCopy],
    ) {
        let found: Option<BTreeMap<&VolumeKey, &FoundCopy>> =
            found.map(|all| all.iter().map(|copy| (&copy.key, copy)).collect());
        for key in self.copies_in_doubt(host, CopyConflict::Unconfirmed) {
            if self.state.is_unlisted_claim(&key) {
                self.set_doubt(key, None);
                continue;
            }
            let Some(found) = &found else {
                if self.runs_on(&key, running).is_some() {
                    self.set_doubt(key, None);
                } else {
                    self.set_doubt(key.clone(), Some(CopyConflict::Unreadable));
                    self.retire_users(&key);
                }
                continue;
            };
            let was_lost =
                self.state.volumes.get(&key).is_some_and(|copy| has_own_loss(&key, copy));
            // A folder of the right name does not show that lost data is back. Its mark does.
            match found.get(&key).filter(|copy| !was_lost || copy.mark.revision > Revision(0)) {
                Some(_) => self.store_volume(key, |copy| {
                    copy.doubt.0 = None;
                    copy.loss.0.take_if(|_| was_lost);
                }),
                None => {
                    self.lose_copy(key.clone());
                    self.withhold_chart(&key, running);
                }
            }
        }
    }

    /// Whether a copy waits for data that another machine had. A folder on this one, such as a spare's, is not that data.
    pub(super) fn is_lost_elsewhere(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        // A job that has moved here without its data has written a copy of its own, which can return.
        !self.is_before(17) && copy.is_lost() && copy.left_on.is_none() && !has_own_loss(key, copy)
    }

    /// Follows an agent's sight of a copy that was lost or could not be listed. Returns whether it was such a copy.
    pub(super) fn copy_reappeared(&mut self, key: &VolumeKey) -> bool {
        let copy = self.state.volumes.get(key);
        let copy = copy.filter(|copy| copy.restore.is_none() && !self.is_lost_elsewhere(key, copy));
        let Some(copy) = copy else { return false };
        let doubt = match *copy.doubt {
            Some(CopyConflict::Lost | CopyConflict::Unreadable)
                if self.keeps_marks(&key.tenant, &key.host) =>
            {
                Some(CopyConflict::Unconfirmed)
            }
            Some(CopyConflict::Unreadable) => None,
            _ => return false,
        };
        self.set_doubt(key.clone(), doubt);
        true
    }

    pub(super) fn report_missing(
        &mut self,
        (tenant, host): (&Name, &Name),
        missing: &[VolumeKey],
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        let events = self.events.len();
        for key in missing.iter().filter(|key| key.tenant == *tenant && key.host == *host) {
            if self.state.volumes.get(key).is_some_and(is_expected) {
                self.lose_copy(key.clone());
            }
        }
        done(format!("tenants/{tenant}/hosts/{host}"), self.events.len() > events)
    }

    /// Notes that a host no longer has a copy.
    fn lose_copy(&mut self, key: VolumeKey) {
        if self.state.volumes.get(&key).is_some_and(|copy| copy.deleting) {
            return self.set_doubt(key, None);
        }
        let is_restoring = self.state.volumes.get(&key).is_some_and(|copy| copy.restore.is_some());
        let is_needed = !key.id.is_replaced() && !self.state.is_dispensable_claim(&key);
        if is_restoring || self.state.is_live_copy(&key) && is_needed {
            self.note_lost(key.clone(), LossCause::Missing);
        } else {
            self.emit(Event::VolumeRemoved { key: key.clone() });
        }
        self.retire_users(&key);
    }

    fn note_lost(&mut self, key: VolumeKey, cause: LossCause) {
        let loss = DataLoss { since: self.context.time, host: key.host.clone(), cause };
        self.store_volume(key, |copy| {
            (copy.doubt.0, copy.exported.0) = (Some(CopyConflict::Lost), None);
            copy.add_loss(loss);
        });
    }

    /// Notes that the data which jobs have written since a restore stays on a machine that loses its host.
    pub(super) fn note_displaced(&mut self, tenant: &Name, host: &Name) {
        let all = self.state.volumes_on(tenant, host).filter(|(key, copy)| {
            is_expected(copy) && self.state.is_live_copy(key) && !key.id.is_replaced()
        });
        let (since, cause) = (self.context.time, LossCause::Displaced);
        for key in all.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.store_volume(key, |copy| {
                copy.add_loss(DataLoss { since, host: host.clone(), cause });
            });
        }
        self.question_copies(tenant, host);
    }

    /// Notes that a job uses an older copy than the one on a host outside its cluster. After a restore no job waits for such
    /// a host, although it may have been a member since the backup. `is_news`: the mark of `key` was not known.
    pub(super) fn note_missed_copy(&mut self, key: &VolumeKey, is_news: bool) {
        let (state, restored_at) = (&self.state, *self.state.globals.restored_at);
        if self.is_before(16) || state.is_per_host(key) {
            return;
        }
        let all = state.copies_of(key.clone()).filter(|(_, own)| is_expected(own));
        let (inside, outside): (Vec<_>, Vec<_>) =
            all.partition(|(at, _)| state.cluster_of(&at.tenant, &at.host) == Some(&at.cluster));
        let missed = outside.into_iter().filter(|(_, own)| own.doubt.is_none());
        let Some((from, missed)) = missed.max_by_key(|(_, own)| own.used) else { return };
        let is_running = |at: &VolumeKey| {
            let mut jobs = state.users_of_volume(at).filter_map(|job| state.jobs.get(job));
            let is_here = |own: &Placement| own.host == at.host && own.scheduled.active;
            !state.is_unreported(&at.tenant, &at.host)
                && jobs.any(|job| job.placements.iter().any(is_here))
        };
        let used = inside.into_iter().filter(|(at, own)| {
            let is_settled = own.used > restored_at;
            is_settled && is_news && from == key
                || !is_settled && own.used < missed.used && is_running(at)
        });
        let Some((at, _)) = used.max_by_key(|(_, own)| own.used) else { return };
        let (at, host, used) = (at.clone(), from.host.clone(), self.context.revision);
        let loss = DataLoss { since: self.context.time, host, cause: LossCause::Moved };
        self.store_volume(at, |copy| {
            (copy.used, copy.left_on) = (used, Some(loss.host.clone()));
            copy.add_loss(loss);
        });
    }

    /// Takes back the orders that would create a copy anew. That of a chart stays, or its release would be uninstalled.
    pub(super) fn retire_users(&mut self, volume: &VolumeKey) {
        if self.state.claim_facts(volume).is_some() {
            return;
        }
        let is_here = |copy: &&Placement| copy.host == volume.host && copy.scheduled.active;
        let mut all = Vec::new();
        for (key, job) in self.state.jobs_on(&volume.tenant, &volume.host) {
            let uses = |copy: &&Placement| {
                (&key.deployment, &key.cluster) == (&volume.deployment, &volume.cluster)
                    && self.state.volumes_of_job(key, &copy.scheduled.workload).contains(&volume.id)
            };
            let copies = job.placements.iter().filter(is_here).filter(uses);
            all.extend(copies.map(|copy| (key.clone(), copy.assignment)));
        }
        for (key, assignment) in all {
            self.emit(Event::PlacementRetired { key, assignment, why: RetireReason::Unfit });
        }
    }

    /// The loss of a job that leaves its data on the host `from` for the copy `to`. An open loss moves along, because the
    /// data that counts is older than the copy on `from`.
    pub(super) fn leave_copy(&mut self, from: &Name, to: &VolumeKey) -> Option<Box<DataLoss>> {
        if self.is_before(16) {
            return None;
        }
        let left = VolumeKey { host: from.clone(), ..to.clone() };
        let has_returned =
            |loss: &DataLoss| loss.host == to.host && self.state.volumes.contains(to);
        let is_open = |loss: &&DataLoss| loss.cause != LossCause::Displaced && !has_returned(loss);
        let open = self.state.open_loss(&left).filter(is_open).cloned();
        let is_unused = (self.state.volumes.get(&left))
            .is_some_and(|copy| *copy.awaits_first_use || self.state.is_given_up(&left, copy));
        self.end_loss(&left);
        // The consent to leave a host folder or a claim is for whatever the next host has there.
        let is_older = !to.id.never_moves() && self.state.volumes.contains(to);
        if is_unused && open.is_none() && !is_older {
            return None;
        }
        let moved =
            DataLoss { since: self.context.time, host: from.clone(), cause: LossCause::Moved };
        Some(Box::new(open.unwrap_or(moved)))
    }

    /// Clears the loss of a copy that is no longer the current one. A lost one leaves no row.
    fn end_loss(&mut self, key: &VolumeKey) {
        match self.state.volumes.get(key) {
            Some(copy) if copy.restore.is_some() => {}
            Some(copy) if copy.is_lost() => self.emit(Event::VolumeRemoved { key: key.clone() }),
            Some(copy) if copy.loss.is_some() => {
                self.store_volume(key.clone(), |copy| copy.loss.0 = None);
            }
            _ => {}
        }
    }

    /// Clears the losses of the copies that `key` replaces.
    pub(in crate::decide) fn end_other_losses(&mut self, key: &VolumeKey) {
        let others = self.state.copies_of(key.clone()).filter(|(other, copy)| {
            other.host != key.host && copy.loss.is_some() && !self.state.is_per_host(key)
        });
        let others: Vec<VolumeKey> = others.map(|(other, _)| other.clone()).collect();
        others.iter().for_each(|other| self.end_loss(other));
    }

    /// Keeps the rows of a deleted host whose jobs would otherwise start empty without a trace.
    pub(super) fn keep_losses_of(&mut self, tenant: &Name, host: &Name) {
        if self.is_before(16) {
            return;
        }
        let is_deleted = deletion::meta(&self.state, &Key::Tenant(tenant.clone()))
            .is_none_or(|meta| meta.deletion.is_some());
        let all = self.state.volumes_on(tenant, host).map(|(key, copy)| {
            let at = (tenant.clone(), key.deployment.clone(), key.cluster.clone());
            let is_wanted = !is_deleted
                && copy.used > Revision(0)
                && self.state.deployment_clusters.contains(&at)
                && self.state.is_live_copy(key)
                && !key.id.is_replaced()
                && !*copy.awaits_first_use
                && !self.state.is_dispensable_claim(key)
                && !self.state.is_given_up(key, copy);
            (key.clone(), is_wanted, copy.is_lost())
        });
        for (key, is_wanted, is_lost) in all.collect::<Vec<_>>() {
            if is_wanted {
                self.note_lost(key, LossCause::HostDeleted);
            } else if is_lost {
                self.emit(Event::VolumeRemoved { key });
            }
        }
    }

    /// Removes the rows of deleted hosts, and those that wait for their first data, once their deployment has left the cluster.
    pub(in crate::decide) fn drop_losses_in(&mut self, at: &(Name, Name, Name)) {
        let (tenant, deployment, cluster) = at;
        let first =
            VolumeKey { cluster: cluster.clone(), ..VolumeKey::first(tenant, Some(deployment)) };
        let own = self.state.index.losses.range(first..).take_while(|key| {
            (&key.tenant, &key.deployment, &key.cluster) == (tenant, deployment, cluster)
        });
        let gone = own.filter(|key| {
            self.state.host(tenant, &key.host).is_none()
                || self
                    .state
                    .volumes
                    .get(key)
                    .is_some_and(|copy| copy.is_awaited() && copy.restore.is_none())
        });
        for key in gone.cloned().collect::<Vec<_>>() {
            self.emit(Event::VolumeRemoved { key });
        }
    }

    pub(super) fn accept_loss(&mut self, key: &VolumeKey) -> Decided {
        self.need_tenant(&key.tenant)?;
        let Some(copy) = self.state.volumes.get(key) else {
            let message = format!("host {} has no volume {key}", key.host);
            return Err(Code::UnknownVolume.reject(message).at("volume"));
        };
        self.check_not_restoring(key)?;
        if self.state.awaited_data(key).is_some() {
            self.give_up_copy(key);
            return done(resource(key), true);
        }
        if self.state.open_loss(key).is_none() {
            return done(resource(key), false);
        }
        if !copy.is_lost() {
            self.store_volume(key.clone(), |copy| copy.loss.0 = None);
            return done(resource(key), true);
        }
        // The row stays if the job would otherwise return to an older copy on another host.
        let has_host = self.state.host(&key.tenant, &key.host).is_some();
        if has_host && self.state.copies_of(key.clone()).count() > 1 {
            let reply = self.make_current(key, false);
            if self.state.awaited_data(key).is_some() {
                self.give_up_copy(key);
            }
            return reply;
        }
        self.data_replaced(key);
        if has_host && !self.is_before(18) && self.state.expected_data(key).is_some() {
            // Without a row the job would wait for the data again.
            self.store_volume(key.clone(), |copy| {
                (copy.doubt.0, copy.loss.0, copy.awaits_first_use.0) = (None, None, true);
            });
        } else {
            self.emit(Event::VolumeRemoved { key: key.clone() });
        }
        done(resource(key), true)
    }

    /// Lets the jobs of a copy start on another host. The data stays on its disk.
    fn give_up_copy(&mut self, key: &VolumeKey) {
        let session = self.state.host(&key.tenant, &key.host).map(|row| row.contact.session());
        self.store_volume(key.clone(), |copy| (copy.given_up_in.0, copy.loss.0) = (session, None));
    }
}
