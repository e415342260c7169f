//! Runs migrations and the setup of databases again: their results belong to the data that they ran on.

use crate::{
    DatabaseServer, Event, JobKey, Name, Slot, TaskKey, TaskOwner, TaskPart, TaskTarget, VolumeId,
    VolumeKey, Work,
    decide::{Decided, Decision, check, done},
    rejection::Code,
    task::desired::wanted,
};

impl Decision<'_> {
    /// Follows the end of a volume's present data: it is deleted, or another copy or archive takes its place.
    pub(in crate::decide) fn data_replaced(&mut self, volume: &VolumeKey) {
        if self.is_before(15) || self.state.tasks.is_empty() {
            return;
        }
        let VolumeKey { tenant, deployment, cluster, .. } = volume;
        let live = self.state.index.tasks.live.get(&(tenant.clone(), cluster.clone()));
        let databases = live.into_iter().flatten().filter(|key| self.is_stored_in(key, volume));
        let databases: Vec<TaskKey> = databases.cloned().collect();
        // The site stays on its earlier version, whose restored data a failed migration must not damage again.
        let restore = self.state.volumes.get(volume).and_then(|copy| copy.restore.as_deref());
        let keeps_failures = restore.is_some_and(|restore| *restore.keeps_jobs);
        let mut outdated = Vec::new();
        for name in self.state.deployments_on(tenant, cluster) {
            let at = (tenant.clone(), name.clone(), cluster.clone());
            let owner = TaskOwner::Deployment(name.clone());
            for (key, row) in self.state.targets_of(tenant, &owner, Some(cluster)) {
                let TaskPart::Migration { application, .. } = &key.part else { continue };
                // With a database, that is what it migrates, and not its own files.
                let used = self.state.databases_of(&at, application);
                let is_concerned = if used.is_empty() {
                    name == deployment && self.keeps_data_in(application, volume)
                } else {
                    databases.iter().any(|target| used.contains(target.owner.name()))
                };
                let is_due = row.state.is_final() && (row.succeeded || !keeps_failures);
                outdated.extend((is_concerned && is_due).then(|| key.clone()));
            }
        }
        for key in &databases {
            if let Some(row) = self.state.tasks.get(key).and_then(|row| row.with_outdated_setup()) {
                self.store_target(key, row);
            }
        }
        outdated.into_iter().for_each(|key| self.emit(Event::TaskRemoved { key }));
    }

    /// Whether a target is that of a database whose server keeps its data in a volume.
    fn is_stored_in(&self, key: &TaskKey, volume: &VolumeKey) -> bool {
        let TaskOwner::Database(name) = &key.owner else { return false };
        match self.state.present_server((&key.tenant, &key.cluster, name)) {
            Some(DatabaseServer::Application { deployment, application, .. }) => {
                *deployment == volume.deployment && self.keeps_data_in(application, volume)
            }
            _ => false,
        }
    }

    /// Whether an application of the volume's deployment keeps its data there. Only its first partition is migrated.
    fn keeps_data_in(&self, application: &Name, volume: &VolumeKey) -> bool {
        let VolumeKey { tenant, deployment, cluster, id, .. } = volume.clone();
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        // The deployment of a server may be gone already.
        let Some(workload) = self.state.workload_on(&at, application) else { return true };
        let (application, slot) = (application.clone(), Slot::Partition(0));
        let job = JobKey { tenant, deployment, cluster, application, slot };
        let declared = self.state.declared_volumes(&job, workload);
        declared.contains(&id) || declared.is_empty() && id == VolumeId::of_job(&job, "")
    }

    pub(super) fn repeat_migrations(
        &mut self,
        (tenant, deployment): (&Name, &Name),
        cluster: Option<&Name>,
        migration: Option<&Name>,
    ) -> Decided {
        let owner = TaskOwner::Deployment(deployment.clone());
        self.need_owner(tenant, &owner)?;
        if let Some(name) = cluster.filter(|name| self.state.cluster(tenant, name).is_none()) {
            return Err(check::unknown(Code::UnknownCluster, "cluster", name, "cluster"));
        }
        if self.repeatable((tenant, &owner), cluster, migration).next().is_none() {
            let message = format!("deployment {deployment} has no such migration that has ended");
            let remedy = format!("list them with `muster get migrations {deployment}`");
            return Err(crate::Rejection {
                remedy,
                ..Code::TaskInvalid.reject(message).at("migration")
            });
        }
        if cluster.is_some() || self.fits(self.repeatable((tenant, &owner), None, migration)) {
            self.repeat_on((tenant, deployment), cluster, migration);
        } else {
            self.defer(tenant, Work::Migrations(deployment.clone(), migration.cloned()));
        }
        done(format!("tenants/{tenant}/{owner}"), true)
    }

    /// The migrations of a deployment that have ended and are still needed, or those of one name among them.
    fn repeatable<'a>(
        &'a self,
        (tenant, owner): (&'a Name, &'a TaskOwner),
        cluster: Option<&'a Name>,
        migration: Option<&'a Name>,
    ) -> impl Iterator<Item = (&'a TaskKey, &'a TaskTarget)> {
        let state = &self.state;
        let spec = state.deployment(tenant, owner.name()).map(|row| &row.spec);
        state.targets_of(tenant, owner, cluster).filter(move |(key, row)| {
            let is_due = || match wanted(state, key) {
                Some(wanted) => wanted.skip_reason.is_none(),
                None => spec.is_some_and(|spec| spec.is_stopped_on(&key.cluster)),
            };
            row.state.is_final()
                && matches!(&key.part, TaskPart::Migration { name, .. } if migration.is_none_or(|migration| migration == name))
                && is_due()
        })
    }

    /// Gives those migrations another run, on all clusters or on one.
    pub(in crate::decide) fn repeat_on(
        &mut self,
        (tenant, deployment): (&Name, &Name),
        cluster: Option<&Name>,
        migration: Option<&Name>,
    ) {
        let owner = TaskOwner::Deployment(deployment.clone());
        let named = self.repeatable((tenant, &owner), cluster, migration);
        let named: Vec<_> = named.map(|(key, row)| (key.clone(), row.clone())).collect();
        for (key, mut row) in named {
            if row.needed_by.is_none() {
                // It runs when the deployment is started.
                self.emit(Event::TaskRemoved { key });
                continue;
            }
            row.succeeded = false;
            self.await_run(&key, &mut row);
            self.store_target(&key, row);
        }
    }
}
