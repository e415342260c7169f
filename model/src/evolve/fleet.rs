//! Events about tenants, hosts and clusters.

mod status;

pub(crate) use status::deleting_text;

use super::StateWriter;
use crate::{
    Assignment, Cluster, ClusterSpec, Contact, Digest, Host, HostProfile, HostState, Indicator,
    JobKey, Meta, Name, NodeId, PlantedBug, Resources, Revision, Status, Tenant, Timestamp,
    Tombstone, event::WrittenMeta,
};
use status::{say_cluster, say_host, say_tenant};

impl StateWriter<'_> {
    /// Changes a tenant.
    pub(super) fn change_tenant(&mut self, tenant: &Name, change: impl FnOnce(&mut Tenant)) {
        let Some(mut row) = self.state.tenants.get(tenant).cloned() else { return };
        change(&mut row);
        row.meta.touch(self.context);
        say_tenant(&mut row, self.context.time);
        self.state.dirty.tenants.insert(tenant.clone());
        self.state.tenants.put(tenant.clone(), row);
    }

    /// Changes a host and updates its status.
    pub(crate) fn change_host(
        &mut self,
        tenant: &Name,
        host: &Name,
        change: impl FnOnce(&mut Host),
    ) {
        self.change_host_profile(tenant, host, change, None);
    }

    pub(super) fn change_host_profile(
        &mut self,
        tenant: &Name,
        host: &Name,
        change: impl FnOnce(&mut Host),
        profile: Option<&HostProfile>,
    ) {
        let at = (tenant.clone(), host.clone());
        let Some(mut row) = self.state.hosts.get(&at).cloned() else { return };
        change(&mut row);
        if let Some(profile) = profile {
            let shrank = profile.capacity.cpu_millis < row.capacity.cpu_millis
                || profile.capacity.memory_bytes < row.capacity.memory_bytes;
            if shrank {
                row.capacity_revision = self.context.revision;
            }
            row.capacity = profile.capacity;
            row.drivers.clone_from(&profile.drivers);
            row.fenced = profile.fenced;
            row.agent.clone_from(&profile.agent);
            *row.facts = profile.facts.clone();
        }
        // Not `FEATURE_LEVEL_MIN`, which a later release raises while this log must still replay.
        row.is_outdated.0 = !self.state.is_before(18)
            && row.contact != Contact::Never
            && row.agent.feature_level < 17;
        row.meta.touch(self.context);
        say_host(&mut row, self.context.time);
        self.state.put_host(at, Some(row));
    }

    /// Changes a cluster and updates its status.
    pub(super) fn change_cluster(
        &mut self,
        tenant: &Name,
        cluster: &Name,
        change: impl FnOnce(&mut Cluster),
    ) {
        let at = (tenant.clone(), cluster.clone());
        let Some(mut row) = self.state.clusters.get(&at).cloned() else { return };
        change(&mut row);
        row.meta.touch(self.context);
        say_cluster(&mut row, self.context.time);
        self.state.put_cluster(at, Some(row));
    }

    pub(super) fn tenant_applied(&mut self, written: &WrittenMeta, display_name: &str) {
        let before = self.state.tenants.get(&written.name);
        let mut row = Tenant {
            meta: Meta::written(before.map(|row| &row.meta), written, self.context),
            display_name: display_name.into(),
            pending: before.map(|row| row.pending.clone()).unwrap_or_default(),
            thefts: before.map(|row| row.thefts.clone()).unwrap_or_default(),
            status: before.map(|row| row.status.clone()).unwrap_or_default(),
        };
        say_tenant(&mut row, self.context.time);
        self.state.tenants.put(written.name.clone(), row);
    }

    pub(super) fn tenant_removed(&mut self, tenant: &Name) {
        let buried: Vec<(Name, Name)> = self
            .state
            .tombstones
            .range((tenant.clone(), Name::first())..)
            .map(|(at, _)| at.clone())
            .take_while(|(of, _)| of == tenant)
            .collect();
        for at in buried {
            self.state.tombstones.remove(&at);
        }
        let first = (tenant.clone(), crate::ObjectKind::ALL[0], Name::first());
        let objects = self.state.objects.range(first..).map(|(at, _)| at);
        let owned: Vec<_> = objects.take_while(|(of, ..)| of == tenant).cloned().collect();
        for at in owned {
            self.state.remove_object(&at);
        }
        let releases: Vec<_> =
            self.state.releases_of(tenant, None).map(|(at, _)| at.clone()).collect();
        for release in releases {
            let runs: Vec<_> = self.state.runs_of(&release).map(|(at, _)| at.clone()).collect();
            runs.into_iter().for_each(|run| self.state.put_run(run, None));
            self.state.releases.remove(&release);
        }
        let first = crate::TaskKey::first(tenant, &crate::TaskOwner::Task(Name::first()), None);
        let tasks = self
            .state
            .tasks
            .range(first..)
            .map(|(key, _)| key)
            .take_while(|key| key.tenant == *tenant);
        for key in tasks.cloned().collect::<Vec<_>>() {
            self.state.put_task(&key, None);
        }
        for list in self.state.cluster_lists_of(tenant).collect::<Vec<_>>() {
            self.state.cluster_lists.remove(&(tenant.clone(), list));
        }
        let backups = self.state.backups_of(tenant, None, None).map(|(key, _)| key.clone());
        for key in backups.collect::<Vec<_>>() {
            self.state.backups.remove(&key);
        }
        self.state.tenants.remove(tenant);
    }

    pub(super) fn host_applied(
        &mut self,
        tenant: &Name,
        written: &WrittenMeta,
        site: Option<&Name>,
        zone: Option<&Name>,
    ) {
        let at = (tenant.clone(), written.name.clone());
        let before = self.state.hosts.get(&at);
        let meta = Meta::written(before.map(|row| &row.meta), written, self.context);
        let mut row = before.cloned().unwrap_or_else(|| new_host(meta.clone()));
        row.meta = meta;
        row.site = site.cloned();
        row.zone = zone.cloned();
        say_host(&mut row, self.context.time);
        self.state.tombstones.remove(&at);
        self.state.put_host(at, Some(row));
    }

    pub(super) fn host_connected(
        &mut self,
        tenant: &Name,
        host: &Name,
        (node, session): (NodeId, u64),
        profile: Option<&HostProfile>,
    ) {
        let since = self.context.time;
        let metered = self.state.wants_metered_session(tenant, host);
        let connect = |row: &mut Host| {
            row.metered = metered.into();
            row.waited_ms.0 = 0;
            row.readmission.0 = None;
            row.contact = Contact::Connected { node, session, since };
            row.state = HostState::Onboarded;
            row.declared_lost = false;
            row.replaced.0 = None;
            row.succession
                .0
                .iter_mut()
                .for_each(|own| (own.is_awaited, own.follows_orders) = (false, false));
            row.replaceable = false;
        };
        self.change_host_profile(tenant, host, connect, profile);
    }

    pub(super) fn host_lost(&mut self, tenant: &Name, host: &Name) {
        let since = self.context.time;
        let counts = !self.is_before(16);
        self.change_host(tenant, host, |row| {
            row.contact = Contact::Lost { since, session: row.contact.session() };
            row.replaceable = false;
            if counts && row.present_run().is_none() {
                row.outages.add(since);
            }
        });
    }

    /// Drops the reports of the former machine: they say nothing about the new one.
    pub(super) fn host_enrolled(
        &mut self,
        tenant: &Name,
        host: &Name,
        (agent_key, token): (Digest, &Option<Name>),
        (machine, issued_at): (u64, Option<Timestamp>),
    ) {
        let before = self.state.host(tenant, host).and_then(|row| row.agent_key);
        let (is_restored, now) = (self.state.globals.restored_from.is_some(), self.context.time);
        let mut copies = self.state.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        let may_outlast = !self.state.is_unreported(tenant, host)
            && copies.any(|copy| copy.host == *host && copy.stop_after_ms() > 0);
        drop(copies);
        self.change_host(tenant, host, |row| {
            let (mut former_keys, mut follows_orders) = (Vec::new(), false);
            if issued_at.is_some() {
                follows_orders =
                    may_outlast || row.succession.as_ref().is_some_and(|own| own.follows_orders);
                let earlier = row.succession.0.take().into_iter().flat_map(|own| own.former_keys);
                former_keys.extend(earlier.chain(before));
                row.reported_for.0 = Revision(0);
            }
            let (since, is_awaited) = (issued_at.unwrap_or(now), issued_at.is_some());
            let succession = crate::Succession { since, former_keys, is_awaited, follows_orders };
            row.succession.0 = is_restored.then(|| Box::new(succession));
            row.agent_key = Some(agent_key);
            row.fingerprint.0 = machine;
            row.joined_with.0.clone_from(token);
            row.readmission.0 = None;
        });
        if before.is_none_or(|before| before == agent_key) {
            return;
        }
        let copies = self.state.jobs_on(tenant, host).flat_map(|(key, job)| {
            let here = job.placements.iter().filter(|placement| placement.host == *host);
            here.map(|placement| (key.clone(), placement.assignment))
        });
        let copies: Vec<(JobKey, Assignment)> = copies.collect();
        for (key, assignment) in copies {
            self.change_placement(&key, assignment, |placement| placement.current = None);
        }
    }

    pub(super) fn host_replaced(&mut self, tenant: &Name, host: &Name, replaced: &crate::Replaced) {
        self.change_host(tenant, host, |row| {
            (row.agent_key, row.fingerprint.0, row.readmission.0) = (None, 0, None);
            (row.replaced.0, row.outages) = (Some(replaced.clone()), Default::default());
            // The distrust was meant for the machine, which has lost the name.
            if replaced.by.is_none() && row.state == HostState::Untrusted {
                row.state = HostState::Onboarded;
            }
        });
    }

    pub(super) fn host_distrusted(&mut self, tenant: &Name, host: &Name, reason: &str) {
        self.leave_cluster(tenant, host);
        let now = self.context.time;
        self.change_host(tenant, host, |row| {
            row.state = HostState::Untrusted;
            row.readmission.0 = None;
            row.status.say(Indicator::Error, &format!("not trusted: {reason}"), now);
        });
    }

    pub(super) fn host_removed(
        &mut self,
        tenant: &Name,
        host: &Name,
        tombstone: Option<Assignment>,
    ) {
        let at = (tenant.clone(), host.clone());
        self.leave_cluster(tenant, host);
        // The data stays on the machine. Its agent reports it again if it joins under the same name.
        let volumes = self.state.volumes_on(tenant, host).filter(|(_, copy)| !copy.is_lost());
        let volumes: Vec<_> = volumes.map(|(key, _)| key.clone()).collect();
        volumes.into_iter().for_each(|key| self.state.put_volume(key, None));
        self.state.put_host(at.clone(), None);
        let forgets = PlantedBug::LoseTombstone.is_planted();
        if let Some(assignment) = tombstone.filter(|_| !forgets) {
            self.state.tombstones.put(at, Tombstone { at: self.context.time, assignment });
        }
    }

    /// Removes a host from its cluster.
    fn leave_cluster(&mut self, tenant: &Name, host: &Name) {
        let Some(cluster) = self.state.cluster_of(tenant, host).cloned() else { return };
        self.change_cluster(tenant, &cluster, |row| {
            row.spec.members.remove(host);
        });
        self.forget_former_members(tenant, &cluster);
    }

    fn forget_former_members(&mut self, tenant: &Name, cluster: &Name) {
        let Some(members) = self.state.cluster(tenant, cluster).map(|row| row.spec.members.clone())
        else {
            return;
        };
        for deployment in Vec::from_iter(self.state.deployments_on(tenant, cluster).cloned()) {
            let at = (tenant.clone(), deployment, cluster.clone());
            self.forget_rehearsals(&at, |host| !members.contains(host));
        }
    }

    pub(super) fn cluster_applied(
        &mut self,
        tenant: &Name,
        written: &WrittenMeta,
        spec: &ClusterSpec,
    ) {
        let at = (tenant.clone(), written.name.clone());
        let before = self.state.clusters.get(&at);
        let mut row = Cluster {
            meta: Meta::written(before.map(|row| &row.meta), written, self.context),
            spec: spec.clone(),
            inherited: before.map(|row| row.inherited.clone()).unwrap_or_default(),
            status: before.map(|row| row.status.clone()).unwrap_or_default(),
        };
        say_cluster(&mut row, self.context.time);
        self.state.put_cluster(at, Some(row));
        self.forget_former_members(tenant, &written.name);
    }
}

fn new_host(meta: Meta) -> Host {
    Host {
        meta,
        site: None,
        zone: None,
        state: HostState::Registered,
        cordoned: false,
        declared_lost: false,
        replaceable: false,
        agent_key: None,
        contact: Contact::Never,
        capacity: Resources::default(),
        capacity_revision: crate::Revision::default(),
        drivers: Default::default(),
        fenced: false,
        facts: Box::default(),
        status: Status::default(),
        agent: Default::default(),
        draining: Default::default(),
        inherited: Default::default(),
        runs: Default::default(),
        metered: Default::default(),
        reported_for: Default::default(),
        freed_ports: Default::default(),
        routes_at: Default::default(),
        fingerprint: Default::default(),
        forwards: Default::default(),
        readmission: Default::default(),
        outages: Default::default(),
        replaced: Default::default(),
        succession: Default::default(),
        newer_jobs: Default::default(),
        waited_ms: Default::default(),
        sends_data: Default::default(),
        moves: Default::default(),
        joined_with: Default::default(),
        is_outdated: Default::default(),
    }
}
