//! Hosts: registration, contact, trust, deletion.

use super::{Decided, Decision, check, done};
use crate::{
    Contact, Digest, Draft, Event, Host, HostProfile, HostState, Key, Name, NodeId, OnDisconnect,
    PlantedBug, Rejection, Reply, Revision, State, StopWait,
    limits::{COMPONENTS_MAX, FACT_MAX_BYTES, HOST_ADDRESSES_MAX, HOST_PATHS_MAX, TEXT_MAX_BYTES},
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn apply_host(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        site: Option<&Name>,
        zone: Option<&Name>,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let before = self.state.host(tenant, &draft.name).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "host")?;
        let respecified = before
            .as_ref()
            .is_some_and(|row| row.site.as_ref() != site || row.zone.as_ref() != zone);
        let resource = resource(tenant, &draft.name);
        let Some(written) = self.written(meta, draft, respecified) else {
            return done(resource, false);
        };
        if !self.is_before(13) {
            self.state.check_machine(
                tenant,
                &draft.name,
                &crate::MachineId::of(&draft.annotations),
                self.context.feature_level,
            )?;
        }
        let (site, zone) = (site.cloned(), zone.cloned());
        self.emit(Event::HostApplied { tenant: tenant.clone(), written, site, zone });
        self.inherit(tenant, std::slice::from_ref(&draft.name))?;
        if let Some(before) = before.as_ref().filter(|row| row.is_managed()) {
            let had = self.state.selecting_configs(tenant, before);
            self.check_gained_configs(tenant, self.need_host(tenant, &draft.name)?, &had)?;
        }
        done(resource, true)
    }

    pub(super) fn declare_host_lost(&mut self, tenant: &Name, host: &Name, lost: bool) -> Decided {
        let row = self.need_host(tenant, host)?;
        let changed = row.declared_lost != lost;
        if lost && matches!(row.contact, Contact::Connected { .. }) {
            return Err(Code::HostConnected
                .reject(format!("host {host} is in contact, so it is not lost"))
                .at("host"));
        }
        if !lost && row.replaced.is_some() {
            let remedy =
                format!("let the machine join again with the line of `muster host replace {host}`");
            let rejection =
                Code::Replacement.reject(format!("the machine of host {host} is barred"));
            return Err(Rejection { remedy, ..rejection.at("lost") });
        }
        if changed {
            let (tenant, host) = (tenant.clone(), host.clone());
            self.emit(Event::HostDeclaredLost { tenant, host, lost });
        }
        done(resource(tenant, host), changed)
    }

    pub(super) fn distrust_host(&mut self, tenant: &Name, host: &Name, reason: &str) -> Decided {
        let changed = self.need_host(tenant, host)?.state != HostState::Untrusted;
        if reason.len() > TEXT_MAX_BYTES {
            return Err(check::too_large("reason", reason.len(), TEXT_MAX_BYTES));
        }
        // A host that an earlier release has distrusted has no record yet.
        let is_recorded = (changed || self.state.theft(tenant, host).is_none())
            && self.record_theft(tenant, host);
        if changed {
            let cluster = self.state.cluster_of(tenant, host).cloned();
            self.emit(Event::HostDistrusted {
                tenant: tenant.clone(),
                host: host.clone(),
                reason: reason.into(),
            });
            self.host_left(tenant, cluster);
        }
        done(resource(tenant, host), changed || is_recorded)
    }

    pub(super) fn delete_host(&mut self, tenant: &Name, host: &Name, force: bool) -> Decided {
        self.need_host(tenant, host)?;
        let changed = self.request_deletion(Key::Host(tenant.clone(), host.clone()), force);
        if changed && !self.is_before(18) {
            self.begin_idle_move(tenant, host, force)?;
        }
        done(resource(tenant, host), changed)
    }

    pub(super) fn connect_host(
        &mut self,
        (tenant, host): (&Name, &Name),
        node: NodeId,
        agent_key: Digest,
        profile: &HostProfile,
    ) -> Decided {
        let row = self.need_machine((tenant, host), agent_key)?;
        let known = row.agent_key;
        let step = if PlantedBug::ReuseSession.is_planted() { 0 } else { 1 };
        let session = row.contact.session() + step;
        let same = is_known(row, profile);
        check_profile(profile)?;
        self.state.check_displaced_machine(tenant, host)?;
        if known.is_none() {
            self.emit_enrolment((tenant, host), (agent_key, None), 0, None);
        }
        self.excuse_absence(tenant, host);
        self.emit(Event::HostConnected {
            tenant: tenant.clone(),
            host: host.clone(),
            node,
            session,
            profile: (!same).then(|| Box::new(profile.clone())),
        });
        // An agent before level 15 cannot report its data, and must still get the order of its upgrade.
        if profile.agent.feature_level < 15 && self.state.is_unreported(tenant, host) {
            self.emit(Event::HostDataReported { tenant: tenant.clone(), host: host.clone() });
        }
        self.ask_on_connect(tenant, host);
        Ok(Reply::Session(session))
    }

    /// The host; rejected unless the machine with this key may speak for it.
    pub(super) fn need_machine(
        &self,
        (tenant, host): (&Name, &Name),
        agent_key: Digest,
    ) -> Result<&Host, Rejection> {
        if let Some(tombstone) = self.state.tombstones.get(&(tenant.clone(), host.clone())) {
            return Err(Code::HostDeleted
                .reject(format!("host {host} was deleted while it was out of contact"))
                .at("host")
                .with("assignment", tombstone.assignment));
        }
        let row = self.need_trusted_host(tenant, host)?;
        let known = row.agent_key;
        if known.is_none() && row.replaced.is_some() {
            return Err(Code::HostReplaced
                .reject(format!("an operator has replaced the machine of host {host}"))
                .at("host"));
        }
        if known.is_some_and(|known| known != agent_key) {
            return Err(Code::HostReplaced
                .reject(format!("another machine has joined as host {host}"))
                .at("host"));
        }
        // A machine that joined after a restored backup has its certificate already.
        let is_approved =
            !self.is_before(18) && row.is_claimed_by(agent_key) && !row.awaits_approval();
        if known.is_none() && !is_approved && !self.is_before(4) {
            return Err(Code::NotJoined
                .reject(format!("no machine has joined as host {host} since it was registered"))
                .at("host"));
        }
        Ok(row)
    }

    /// Gives a host's name to the machine with this key, unless another machine may still act under
    /// that name.
    ///
    /// The name is free if no machine ever connected under it. It is also free if contact is lost
    /// and the old machine's jobs have ended or may run twice: `stop` jobs died with their lease
    /// or their `stopAfter`, and `replace` jobs may have several copies. `keep_running` jobs go on
    /// until an operator declares the host lost.
    pub(super) fn enrol_host(
        &mut self,
        tenant: &Name,
        host: &Name,
        (agent_key, token): (Digest, &Name),
        machine: u64,
    ) -> Result<(), Rejection> {
        let row = self.need_trusted_host(tenant, host)?;
        if row.agent_key == Some(agent_key) {
            return Ok(());
        }
        let held = match row.contact {
            Contact::Never => false,
            Contact::Connected { .. } => true,
            Contact::Lost { .. } => !row.declared_lost && self.keeps_running(tenant, host),
        };
        if held {
            return Err(Code::HostEnrolled
                .reject(format!("another machine is host {host} already"))
                .at("host"));
        }
        row.check_successor(machine, self.context.feature_level)?;
        if self.state.next_stop_wait(tenant, host).is_some() {
            return Err(Code::HostEnrolled
                .reject(format!("another machine is host {host}, and may still run a `stop` job"))
                .at("host"));
        }
        // Before the event, which drops the reports that show which jobs have started.
        self.question_copies(tenant, host);
        self.emit_enrolment((tenant, host), (agent_key, Some(token)), machine, None);
        Ok(())
    }

    pub(super) fn emit_enrolment(
        &mut self,
        (tenant, host): (&Name, &Name),
        (agent_key, token): (Digest, Option<&Name>),
        machine: u64,
        issued_at: Option<crate::Timestamp>,
    ) {
        let (tenant, host) = (tenant.clone(), host.clone());
        let (machine, issued_at) = (machine.into(), issued_at.into());
        let is_kept = !self.is_before(17);
        let token = token.filter(|_| is_kept).cloned().into();
        self.emit(Event::HostEnrolled { tenant, host, agent_key, machine, issued_at, token });
    }

    /// Whether an unreachable host may still run a job that must not run twice.
    fn keeps_running(&self, tenant: &Name, host: &Name) -> bool {
        let placements = self.state.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        placements.filter(|placement| placement.host == *host).any(|placement| {
            placement.scheduled.workload.on_disconnect == OnDisconnect::KeepRunning
        })
    }

    pub(super) fn lose_host(
        &mut self,
        (tenant, host): (&Name, &Name),
        session: u64,
        lease_ms: u64,
    ) -> Decided {
        let in_force = match self.need_host(tenant, host)?.contact {
            Contact::Connected { session, .. } => session,
            Contact::Lost { session: last, .. } if last == session => {
                return done(resource(tenant, host), false);
            }
            Contact::Lost { session, .. } => session,
            Contact::Never => 0,
        };
        if in_force != session {
            return Err(Code::StaleSession
                .reject(format!("session {session} of host {host} is not in force"))
                .at("session")
                .with("current", in_force));
        }
        if lease_ms < self.state.globals.lease.longest_ms {
            let message = format!("session {session} of host {host} may have got a longer lease");
            return Err(Code::StaleSession
                .reject(message)
                .at("lease_ms")
                .with("current", in_force));
        }
        self.emit(Event::HostLost { tenant: tenant.clone(), host: host.clone() });
        done(resource(tenant, host), true)
    }

    pub(super) fn end_stop_wait(&mut self, wait: &StopWait) -> Decided {
        let StopWait { tenant, host, uid, session, waited_ms } = wait;
        let row = self.need_host(tenant, host)?;
        let is_lost = matches!(row.contact, Contact::Lost { .. });
        if !is_lost || row.meta.uid != *uid || row.contact.session() != *session {
            return Err(Code::StaleSession
                .reject(format!("host {host} is not lost since session {session}"))
                .at("session")
                .with("current", row.contact.session()));
        }
        let changed = *waited_ms > *row.waited_ms;
        if changed {
            let (tenant, host) = (tenant.clone(), host.clone());
            self.emit(Event::HostWaited { tenant, host, waited_ms: *waited_ms });
        }
        done(resource(tenant, host), changed)
    }

    pub(super) fn report_host(
        &mut self,
        tenant: &Name,
        host: &Name,
        profile: &HostProfile,
    ) -> Decided {
        let same = is_known(self.need_trusted_host(tenant, host)?, profile);
        check_profile(profile)?;
        if !same {
            let was_held = self.state.withholds_work(tenant, host);
            self.emit(Event::HostReported {
                tenant: tenant.clone(),
                host: host.clone(),
                profile: Box::new(profile.clone()),
            });
            if was_held && !self.state.withholds_work(tenant, host) {
                self.config_arrived(tenant, host);
            }
        }
        done(resource(tenant, host), !same)
    }

    /// Notes the routing table that a host has written, and releases those of its ports that all hosts have forgotten.
    pub(super) fn confirm_routes(
        &mut self,
        tenant: &Name,
        host: &Name,
        revision: Revision,
    ) -> Decided {
        let known = *self.need_trusted_host(tenant, host)?.routes_at;
        let revision = revision.min(self.context.revision).max(known);
        let released = self.state.ports_to_release(tenant, host);
        let changed = revision > known || !released.is_empty();
        if changed {
            let (tenant, host) = (tenant.clone(), host.clone());
            self.emit(Event::RoutesConfirmed { tenant, host, revision, released });
        }
        done(resource(tenant, host), changed)
    }

    pub(super) fn need_host(&self, tenant: &Name, host: &Name) -> Result<&Host, Rejection> {
        self.need_tenant(tenant)?;
        let unknown = || check::unknown(Code::UnknownHost, "host", host, "host");
        self.state.host(tenant, host).ok_or_else(unknown)
    }

    /// The host; rejected if it is distrusted.
    pub(super) fn need_trusted_host(&self, tenant: &Name, host: &Name) -> Result<&Host, Rejection> {
        let row = self.need_host(tenant, host)?;
        match row.state {
            HostState::Registered | HostState::Onboarded => Ok(row),
            HostState::Untrusted => Err(Code::UntrustedHost
                .reject(format!("host {host} is not trusted any more"))
                .at("host")),
        }
    }
}

fn resource(tenant: &Name, host: &Name) -> String {
    format!("tenants/{tenant}/hosts/{host}")
}

/// Whether the profile equals the stored one.
fn is_known(row: &Host, profile: &HostProfile) -> bool {
    *row.facts == profile.facts
        && row.capacity == profile.capacity
        && row.drivers == profile.drivers
        && row.fenced == profile.fenced
        && row.agent == profile.agent
}

fn check_profile(profile: &HostProfile) -> Result<(), Rejection> {
    check::resources(profile.capacity, "profile.capacity")?;
    let facts = &profile.facts;
    if facts.components.len() > COMPONENTS_MAX {
        let number = facts.components.len();
        return Err(check::too_many("profile.facts.components", number, COMPONENTS_MAX));
    }
    let texts = [
        &facts.arch,
        &facts.os,
        &facts.kernel,
        &facts.cpu_model,
        &facts.hostname,
        &facts.boot_id,
        &facts.agent_version,
    ];
    let parts = facts.components.iter().flat_map(|part| [&part.kind, &part.name, &part.detail]);
    let addresses = &profile.agent.addresses;
    if addresses.len() > HOST_ADDRESSES_MAX {
        let number = addresses.len();
        return Err(check::too_many("profile.agent.addresses", number, HOST_ADDRESSES_MAX));
    }
    let paths = &profile.agent.paths;
    if paths.len() > HOST_PATHS_MAX {
        return Err(check::too_many("profile.agent.paths", paths.len(), HOST_PATHS_MAX));
    }
    let (privileges, longest) = profile.agent.privileges_size();
    if privileges > COMPONENTS_MAX {
        return Err(check::too_many("profile.agent.privileges", privileges, COMPONENTS_MAX));
    }
    let texts = texts.into_iter().chain(parts).chain(addresses).chain(paths.iter());
    match texts.map(String::len).chain([longest]).max() {
        Some(longest) if longest > FACT_MAX_BYTES => {
            Err(check::too_large("profile.facts", longest, FACT_MAX_BYTES))
        }
        Some(_) | None => Ok(()),
    }
}

impl State {
    /// Whether this key belongs to the machine that joined last as this host.
    pub fn is_enrolled_as(&self, tenant: &Name, host: &Name, key: Digest) -> bool {
        self.host(tenant, host).is_some_and(|row| row.agent_key == Some(key))
    }
}
