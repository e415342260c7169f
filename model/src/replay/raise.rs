//! The migrations that make stored rows fit the rules of a new feature level. One raise may pass several levels.

use crate::{
    Contact, DatabaseServer, ObjectSpec, SetupOrigin, TaskOwner,
    decide::{Decision, task::sync::is_open},
    evolve::StateWriter,
    task::desired::database::server_job,
};

impl StateWriter<'_> {
    pub(crate) fn level_raised(&mut self, level: u32) {
        let (globals, revision) = (&mut self.state.globals, self.context.revision);
        let before = std::mem::replace(&mut globals.feature_level, level);
        let begins = |new: u32| before < new && new <= level;
        // First, because other migrations may derive workloads again.
        if begins(18) {
            globals.unprivileged_since = revision.into();
            self.keep_root();
        }
        let globals = &mut self.state.globals;
        if begins(6) {
            globals.filled_since = revision.into();
        }
        if begins(16) {
            globals.pinned_since = revision.into();
        }
        if begins(15) {
            globals.typed_since = revision.into();
            self.keep_empty_values(None);
        }
        if begins(18) {
            self.mark_outdated_hosts();
            self.keep_failovers();
            self.drain_with_data();
            self.summarise_rollouts();
        }
    }

    /// A cluster that waits for its wave is now down if its jobs fail.
    fn summarise_rollouts(&mut self) {
        for (at, row) in self.state.deployments.clone().iter() {
            if row.rollout.is_some() {
                self.state.dirty.all_clusters_of.insert(at.clone());
            }
        }
    }

    /// Applications that fail over have done so without their data, and their users may rely on that.
    fn keep_failovers(&mut self) {
        for ((tenant, name), row) in self.state.deployments.clone().iter() {
            let all = self.state.undecided_failovers(tenant, row);
            if !all.is_empty() {
                self.change_deployment(tenant, name, |row| row.inherited_failover.0 = all);
            }
        }
    }

    /// Executables have run as root, and may need that.
    fn keep_root(&mut self) {
        for ((tenant, name), row) in self.state.deployments.clone().iter() {
            let all = self.state.executables_of(tenant, row);
            if !all.is_empty() {
                self.change_deployment(tenant, name, |row| row.inherited_root.0 = all);
            }
        }
    }

    /// A drain without data is no consent yet: it may only have begun while its host was out of contact.
    fn drain_with_data(&mut self) {
        for ((tenant, host), row) in self.state.hosts.clone().iter() {
            if *row.draining && !*row.sends_data {
                self.change_host(tenant, host, |row| row.sends_data.0 = true);
            }
        }
    }

    /// Every write of a host renews its mark, and with it the counts of its jobs.
    fn mark_outdated_hosts(&mut self) {
        let hosts = self.state.hosts.iter();
        let outdated =
            hosts.filter(|(_, row)| row.contact != Contact::Never && row.agent_lacks(17));
        for (tenant, host) in outdated.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.change_host(&tenant, &host, |_| {});
        }
    }
}

impl Decision<'_> {
    /// The migrations that need events of their own. They follow that of the raise.
    pub(crate) fn migrate(&mut self, before: u32, level: u32) {
        let begins = |new: u32| before < new && new <= level;
        if begins(16) {
            self.note_setup_origins();
        }
        if begins(15) {
            self.sync_resumed_tasks();
        }
        if begins(18) {
            self.note_host_folders();
            self.end_tokens_beyond_roles();
            self.review_signatures();
        }
    }

    /// Notes the present spec as the origin of the setups that ran below level 16.
    fn note_setup_origins(&mut self) {
        let targets = self.state.tasks.clone();
        for (key, row) in targets.iter().filter(|(_, row)| row.provision.is_some()) {
            let Some(spec) = self.state.database(&key.tenant, key.owner.name()) else { continue };
            let job = server_job(&self.state, key, &spec.server).map(|job| job.uid);
            let mut row = row.clone();
            let Some(setup) = row.provision.as_deref_mut() else { continue };
            for connection in setup.ready.iter_mut().chain([&mut setup.asked]) {
                let mut server = spec.server.clone();
                if let DatabaseServer::Address { host, port } = &mut server {
                    (*host, *port) = (connection.host.clone(), connection.port);
                }
                let extensions = spec.extensions.0.clone();
                connection.origin.0 = Some(Box::new(SetupOrigin {
                    server,
                    job,
                    admin: spec.admin.clone(),
                    extensions,
                }));
            }
            self.store_target(key, row);
        }
    }

    /// Gives resumed tasks the targets that appeared while they were cancelled. Below level 15 these come
    /// with the next report from their clusters, which may not have arrived when that level begins.
    fn sync_resumed_tasks(&mut self) {
        let all = self.state.objects.iter().filter(|(_, row)| {
            is_open(row) && matches!(&row.spec, ObjectSpec::Task(task) if task.include_new)
        });
        let all: Vec<_> = all.map(|(at, _)| at.clone()).collect();
        for (tenant, _, name) in all {
            self.sync_owner(&tenant, &TaskOwner::Task(name), false);
        }
    }
}
