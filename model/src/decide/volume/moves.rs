//! Drains hosts, and carries out the changes of moves. `volume::moves` has the rules.

use crate::{
    Added, CopyProgress, DataMove, Event, JobKey, MoveCommand, MoveProgress, MoveStep, MovedGroup,
    Name, PlantedBug, Rejection, RemovalReason, Revision, VolumeKey,
    decide::{Decided, Decision, check, done},
    limits::TEXT_MAX_BYTES,
    rejection::Code,
    state::index::in_contact,
    volume::moves::{INTERRUPTIONS_MAX, MoveChange},
};
use std::{collections::BTreeMap, sync::Arc};

/// The ways to take a host out of service.
#[derive(Clone, Copy)]
pub(in crate::decide) struct Cordon {
    pub(in crate::decide) cordoned: bool,
    pub(in crate::decide) drain: bool,
    pub(in crate::decide) without_data: bool,
}

impl crate::State {
    /// Whether a drain of this host would take its data along. Below level 18 that had to be possible at once.
    pub fn can_drain_with_data(&self, tenant: &Name, host: &Name) -> bool {
        if !self.is_before(18) {
            return true;
        }
        let cluster = self.cluster_of(tenant, host).and_then(|name| self.cluster(tenant, name));
        let members = cluster.into_iter().flat_map(|row| &row.spec.members);
        let mut others = members.filter(|name| *name != host).peekable();
        let can_receive =
            |name: &Name| self.host(tenant, name).is_some_and(crate::Host::can_move_data);
        // The next host may be added after the drain.
        let has_receiver = others.peek().is_none() || others.any(can_receive);
        !self.is_before(17)
            && self.host(tenant, host).is_some_and(|row| {
                row.drains_with_data() || in_contact(row) && row.can_move_data() && has_receiver
            })
    }
}

fn cut(text: &str) -> String {
    check::cut(text, TEXT_MAX_BYTES / 2).to_owned()
}

impl Decision<'_> {
    pub(in crate::decide) fn cordon_host(
        &mut self,
        tenant: &Name,
        host: &Name,
        terms: Cordon,
    ) -> Decided {
        let (Cordon { cordoned, drain, without_data }, row) =
            (terms, self.need_host(tenant, host)?);
        let with_data = drain && !without_data && self.state.can_drain_with_data(tenant, host);
        let is_halted = |own: &&Arc<DataMove>| {
            with_data && own.has_failed() && (!own.is_return() || own.to == *host)
        };
        let halted: Vec<_> = row.moves.iter().filter(is_halted).cloned().collect();
        let changed =
            (row.cordoned, *row.draining, *row.sends_data) != (cordoned, drain, with_data);
        if changed {
            let (tenant, host) = (tenant.clone(), host.clone());
            let (drain, with_data) = (drain.into(), with_data.into());
            self.emit(Event::HostCordoned { tenant, host, cordoned, drain, with_data });
        }
        if changed && !drain {
            self.take_back_consent(tenant, host);
        }
        for own in &halted {
            if own.is_return() && own.step != MoveStep::Returned {
                let next = DataMove { interruptions: 0, failure: None, ..DataMove::clone(own) };
                self.store_move(tenant, own, next);
            } else {
                // Two moves must not begin a step at one revision.
                self.end_move(tenant, own);
            }
        }
        done(format!("tenants/{tenant}/hosts/{host}"), changed || !halted.is_empty())
    }

    /// Begins to move the volumes without a job from a host that is being deleted, and the planner begins the further
    /// moves. A deletion cannot be taken back, so it is rejected if one cannot begin.
    pub(in crate::decide) fn begin_idle_move(
        &mut self,
        tenant: &Name,
        host: &Name,
        force: bool,
    ) -> check::CheckResult {
        let (state, now) = (crate::State::clone(&self.state), self.context.revision);
        let Some(from) = state.host(tenant, host).map(|row| &row.meta.name) else { return Ok(()) };
        let mut groups = state.unsent_data(tenant, host);
        groups.retain(|group| group.jobs.is_empty() && !state.is_moving_group(group, host));
        let mut first = None;
        for group in groups {
            let subject = group.subject();
            match state.begin_move(group, from) {
                // A batch has one revision, and two moves must not begin a step at it.
                Some(change @ MoveChange::Begin { to, .. }) => {
                    let is_free = state.moves_of(tenant, to).all(|other| other.stepped != now);
                    first = first.or(is_free.then_some(change));
                }
                _ if force => {}
                _ => {
                    let message = format!("the data of {subject} cannot leave host {host} now");
                    let remedy = format!(
                        "run `muster drain {host} --wait` first, or add --force to leave the data behind"
                    );
                    return Err(Rejection { remedy, ..Code::InUse.reject(message).at("name") });
                }
            }
        }
        if let Some(change) = first {
            self.change_move(tenant, change);
        }
        Ok(())
    }

    /// Stops the users of a shared volume on the host that `job` leaves for the copy `to`. They would otherwise go on
    /// writing to the old copy, for good if the host returns or its drain ends. A group has its own rules for this.
    pub(super) fn take_sharers_along(
        &mut self,
        job: &JobKey,
        workload: &crate::Workload,
        to: &VolumeKey,
        from: &Name,
    ) {
        if self.state.is_before(18) {
            return;
        }
        let left = VolumeKey { host: from.clone(), ..to.clone() };
        let is_shared = self.state.users_of_volume(&left).any(|user| user != job);
        if is_shared && crate::Group::of(&self.state, job, workload).is_none() {
            self.retire_users(&left);
        }
    }

    pub(super) fn move_command(&mut self, command: &MoveCommand) -> Decided {
        let events = self.events.len();
        let resource = match command {
            MoveCommand::Advance { tenant, cluster } => {
                let state = crate::State::clone(&self.state);
                if let Some(change) = state.next_move_change(tenant, cluster) {
                    self.change_move(tenant, change);
                }
                format!("tenants/{tenant}/clusters/{cluster}")
            }
            MoveCommand::Report { tenant, host, stepped, progress } => {
                let mut all = self.need_trusted_host(tenant, host)?.moves.iter();
                if let Some(own) = all.find(|own| own.stepped == *stepped).cloned() {
                    match self.state.review_move(tenant, &own) {
                        Some(change) => self.change_move(tenant, change),
                        None => self.report_move((tenant, host), &own, progress),
                    }
                }
                format!("tenants/{tenant}/hosts/{host}")
            }
        };
        done(resource, self.events.len() > events)
    }

    fn new_move(&self, group: MovedGroup, from: &Name, to: &Name) -> DataMove {
        DataMove {
            id: self.context.revision,
            jobs: group.keys().cloned().collect(),
            deployment: group.key.deployment,
            cluster: group.key.cluster,
            from: from.clone(),
            to: to.clone(),
            volumes: group.volumes,
            step: MoveStep::Copy,
            stepped: Revision(0),
            since: self.context.time,
            stop: 0,
            progress: CopyProgress::default(),
            interruptions: 0,
            failure: None,
            healthy: Added::default(),
            return_reason: Added::default(),
            unfit: Added::default(),
        }
    }

    fn change_move(&mut self, tenant: &Name, change: MoveChange<'_>) {
        let keys = |group: &MovedGroup| group.keys().cloned().collect::<Vec<JobKey>>();
        match change {
            MoveChange::Begin { group, from, to } => {
                self.step_move(tenant, self.new_move(group, from, to), MoveStep::Copy);
            }
            MoveChange::Revise(own, group) => {
                let own = DataMove { jobs: keys(&group), volumes: group.volumes, ..own.clone() };
                self.step_move(tenant, own, MoveStep::Copy);
            }
            MoveChange::Redirect(own, group, to) => {
                self.end_move(tenant, own);
                let unfit = own.unfit.clone();
                let next = DataMove { unfit, ..self.new_move(group, &own.from, &to) };
                self.step_move(tenant, next, MoveStep::Copy);
            }
            MoveChange::Return(own, group, why) => {
                self.end_move(tenant, own);
                let (healthy, return_reason) = (own.healthy.clone(), Added(Some(cut(&why))));
                let back = self.new_move(group, &own.to, &own.from);
                self.step_move(tenant, DataMove { healthy, return_reason, ..back }, MoveStep::Copy);
            }
            MoveChange::Step(own, MoveStep::Stop) if !self.is_before(18) && !own.is_return() => {
                let healthy = own.jobs.iter().filter(|key| self.state.is_healthy(key)).cloned();
                let next = DataMove { healthy: Added(healthy.collect()), ..own.clone() };
                self.step_move(tenant, next, MoveStep::Stop);
            }
            MoveChange::Step(own, step) => self.step_move(tenant, own.clone(), step),
            MoveChange::GiveBack(own) => {
                self.interrupt_move(tenant, own, format!("{} has lost contact", own.to));
            }
            MoveChange::End(own) => self.end_move(tenant, own),
        }
    }

    fn report_move(
        &mut self,
        (tenant, host): (&Name, &Name),
        own: &DataMove,
        progress: &MoveProgress,
    ) {
        let (is_actor, mut next) = (own.actor() == Some(host), own.clone());
        // A move that has given up goes on naming the reason.
        next.failure.take_if(|_| own.interruptions < INTERRUPTIONS_MAX);
        next.unfit.0.retain(|unfit| *unfit != own.to);
        match (progress, own.step) {
            (MoveProgress::Failed(text), MoveStep::Trial) if is_actor => {
                self.store_move(tenant, own, DataMove { failure: Some(cut(text)), ..next });
            }
            (MoveProgress::Unfit(text), MoveStep::Copy) if is_actor => {
                next.unfit.0.push(own.to.clone());
                self.store_move(tenant, own, DataMove { failure: Some(cut(text)), ..next });
            }
            (MoveProgress::Unfit(_), _) | (_, MoveStep::Trial | MoveStep::Returned) => {}
            (MoveProgress::Failed(text), step) if step >= MoveStep::Stop => {
                self.interrupt_move(tenant, own, cut(text));
            }
            _ if !is_actor => {}
            (MoveProgress::Failed(text), _) => {
                self.store_move(tenant, own, DataMove { failure: Some(cut(text)), ..next });
            }
            (MoveProgress::Copying(progress), _) => {
                self.store_move(tenant, own, DataMove { progress: *progress, ..next });
            }
            (MoveProgress::Done(_), MoveStep::Copy) => {
                self.step_move(tenant, next, MoveStep::Ready)
            }
            (MoveProgress::Done(stop), MoveStep::Stop) => {
                self.step_move(tenant, DataMove { stop: *stop, ..next }, MoveStep::Finish);
            }
            (MoveProgress::Done(_), MoveStep::Finish) => {
                self.step_move(tenant, next, MoveStep::Seal)
            }
            (MoveProgress::Done(_), MoveStep::Seal)
                if PlantedBug::HandOverUnplaced.is_planted() =>
            {
                self.hand_over(tenant, own);
            }
            (MoveProgress::Done(_), MoveStep::Seal) => {
                self.step_move(tenant, next, MoveStep::Place)
            }
            (MoveProgress::Done(_), MoveStep::Place) => self.hand_over(tenant, own),
            (MoveProgress::Done(_), MoveStep::Ready | MoveStep::Clear) => {}
        }
    }

    fn store_move(&mut self, tenant: &Name, before: &DataMove, next: DataMove) {
        if next != *before {
            self.emit(Event::MoveStored { tenant: tenant.clone(), stored: Arc::new(next) });
        }
    }

    fn step_move(&mut self, tenant: &Name, own: DataMove, step: MoveStep) {
        let (stepped, since) = (self.context.revision, self.context.time);
        let stored = DataMove { step, stepped, since, progress: CopyProgress::default(), ..own };
        self.emit(Event::MoveStored { tenant: tenant.clone(), stored: Arc::new(stored) });
    }

    /// Lets the old host start the jobs again.
    fn interrupt_move(&mut self, tenant: &Name, own: &DataMove, why: String) {
        let (interruptions, failure) = (own.interruptions + 1, Some(why));
        self.step_move(tenant, DataMove { interruptions, failure, ..own.clone() }, MoveStep::Copy);
    }

    fn end_move(&mut self, tenant: &Name, own: &DataMove) {
        let (tenant, hosts) = (tenant.clone(), [own.from.clone(), own.to.clone()]);
        self.emit(Event::MoveEnded { tenant, hosts, id: own.id });
    }

    /// Ends the moves of a deployment that has left a cluster. The cluster may be gone before its planner does so.
    pub(in crate::decide) fn end_moves_in(&mut self, at: &(Name, Name, Name)) {
        if self.is_before(18) {
            return;
        }
        let (tenant, deployment, cluster) = at;
        let members = self.state.cluster(tenant, cluster).into_iter();
        let members = members.flat_map(|row| &row.spec.members);
        let others = self.state.volumes_in(tenant, deployment, cluster).map(|(key, _)| &key.host);
        let hosts = members.chain(others).filter_map(|host| self.state.host(tenant, host));
        let all: BTreeMap<Revision, Arc<DataMove>> = hosts
            .flat_map(|row| row.moves.iter())
            .filter(|open| open.deployment == *deployment && open.cluster == *cluster)
            .map(|open| (open.id, Arc::clone(open)))
            .collect();
        for open in all.values() {
            self.end_move(tenant, open);
        }
    }

    /// Gives a job that returns its earlier host folders. Files that it has written on the other host count as a loss.
    fn return_to_folders(&mut self, job: &JobKey, own: &DataMove) {
        let Some(row) = self.state.jobs.get(job) else { return };
        for id in self.state.host_folders_of(job, &row.workload) {
            let (left, key) =
                (VolumeKey::of(job, id.clone(), &own.from), VolumeKey::of(job, id, &own.to));
            if !self.state.is_current_copy(&left) {
                continue;
            }
            let is_used = self.state.volumes.get(&left).is_some_and(|copy| !*copy.is_fresh);
            let loss = self.leave_copy(&own.from, &key).filter(|_| is_used);
            let (used, left_on) = (self.context.revision, is_used.then(|| own.from.clone()));
            self.store_volume(key, |copy| {
                (copy.used, copy.left_on, copy.loss.0) = (used, left_on, loss);
            });
        }
    }

    /// Gives the data to the new host. The old one has sealed its jobs, so it need not confirm their end.
    fn hand_over(&mut self, tenant: &Name, own: &DataMove) {
        for from in own.sources(tenant) {
            let is_current = self.state.is_current_copy(&from);
            let Some(old) = self.state.volumes.get(&from).filter(|_| is_current).cloned() else {
                continue;
            };
            let (to, used) = (VolumeKey { host: own.to.clone(), ..from }, self.context.revision);
            self.store_volume(to.clone(), |copy| {
                copy.left_on = old.left_on.filter(|_| old.loss.is_some());
                (copy.used, copy.loss) = (used, old.loss);
                (copy.doubt.0, copy.exported.0, copy.owner) = (None, None, old.owner);
                copy.awaits_first_use = old.awaits_first_use;
            });
            self.end_other_losses(&to);
        }
        if own.is_return() {
            own.jobs.iter().for_each(|job| self.return_to_folders(job, own));
        }
        for key in &own.jobs {
            let copies = self.state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
            let sealed = copies.filter(|copy| copy.host == own.from).map(|copy| copy.assignment);
            for assignment in sealed.collect::<Vec<_>>() {
                let (key, why) = (key.clone(), RemovalReason::Stopped);
                self.emit(Event::PlacementRemoved { key, assignment, why });
            }
            if self.state.jobs.contains(key) {
                self.emit(Event::JobDataMoved { key: key.clone(), host: own.to.clone() });
                self.remove_if_empty(key);
            }
        }
        if own.healthy.is_empty() {
            return self.end_move(tenant, own);
        }
        let next = DataMove { interruptions: 0, failure: None, ..own.clone() };
        self.step_move(tenant, next, MoveStep::Trial);
    }
}
