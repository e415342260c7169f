//! Adds the volumes that no job mounts to the groups that move: those of stopped services and of earlier versions.

use super::{MovedGroup, group::is_binding_folder};
use crate::{
    Application, DriverKind, JobKey, Name, ReplicaMode, Revision, Slot, State, StoredVolume,
    VolumeId, VolumeKey,
    deployment::workload::copies,
    job::feasible::{able, belongs},
};
use std::collections::BTreeSet;

fn has_named(application: &Application, id: &VolumeId) -> bool {
    let mut names = application.process.volumes.iter().filter_map(|own| own.name.as_ref());
    matches!(id, VolumeId::Named(name) if names.any(|own| own == name))
}

impl State {
    /// The applications of all stored versions of the package that a volume's deployment has.
    fn applications_ever<'a>(
        &'a self,
        key: &'a VolumeKey,
    ) -> impl Iterator<Item = &'a Application> {
        self.deployment(&key.tenant, &key.deployment).into_iter().flat_map(move |row| {
            let first = (key.tenant.clone(), row.spec.package.clone(), String::new());
            let own = self.packages.range(first..).take_while(move |((tenant, name, _), _)| {
                *tenant == key.tenant && *name == row.spec.package
            });
            own.flat_map(|(_, package)| &package.applications)
        })
    }

    /// The driver of the job that a data folder belongs to. It decides where a host keeps the folder.
    pub fn driver_of_folder(&self, key: &VolumeKey) -> Option<DriverKind> {
        let job = key.job().filter(|_| key.id.is_data_folder())?;
        let row = self.deployment(&key.tenant, &key.deployment);
        let package = row.and_then(|row| self.package_of(&key.tenant, &row.spec));
        let present = package.into_iter().flat_map(|package| &package.applications);
        let mut known = present.chain(self.applications_ever(key));
        let of_package = || known.find(|own| own.name == job.application).map(|own| own.driver);
        self.jobs.get(&job).map(|row| row.workload.driver).or_else(of_package)
    }

    /// Whether a job of its deployment would use this copy, now or after a start or a rollback.
    fn is_stack_data(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        // A copy that an agent has only found may be older than the data of the same name elsewhere.
        let is_newest = copy.used > Revision(0)
            || self.copies_of(key.clone()).count() == 1
                && key.job().is_none_or(|job| !self.jobs.contains(&job));
        self.is_current_copy(key)
            && is_newest
            && copy.doubt.is_none()
            && !key.id.is_replaced()
            && !self.is_per_host(key)
            && !matches!(key.id, VolumeId::OfJob { slot: Slot::Run(_), .. })
            && (!key.id.is_data_folder() || self.driver_of_folder(key).is_some())
    }
}

impl MovedGroup {
    /// Gives each further volume of a deployment on `from` to one of its groups among `all`, or to a group without jobs.
    pub(super) fn add_idle(all: &mut Vec<Self>, state: &State, stack: &JobKey, from: &Name) {
        let JobKey { tenant, deployment, cluster, .. } = stack;
        let part = (tenant.clone(), deployment.clone(), cluster.clone());
        if state.is_before(18)
            || state.deployment(tenant, deployment).is_none_or(|row| row.meta.deletion.is_some())
            || !state.deployment_clusters.get(&part).is_some_and(|part| part.targeted)
        {
            return;
        }
        let is_own = |group: &&mut Self| {
            group.key.deployment == *deployment && group.key.cluster == *cluster
        };
        let (folders, volumes): (Vec<_>, Vec<_>) = (state.volumes_in(tenant, deployment, cluster))
            .filter(|(key, copy)| key.host == *from && state.is_stack_data(key, copy))
            .partition(|(key, _)| key.id.never_moves());
        for (key, copy) in volumes.into_iter().chain(folders) {
            if all.iter().any(|group| group.has(key) || group.folders.contains(key)) {
                continue;
            }
            let nearest =
                all.iter_mut().filter(is_own).min_by_key(|group| group.distance(state, key));
            match (nearest, key.id.never_moves()) {
                (Some(group), false) => {
                    group.volumes.push(key.id.clone());
                    group.volumes.sort();
                }
                (None, false) => {
                    let (jobs, volumes, folders) = (Vec::new(), vec![key.id.clone()], Vec::new());
                    all.push(Self { key: stack.clone(), jobs, volumes, folders });
                }
                (Some(group), true) if is_binding_folder(state, key, copy) => {
                    group.folders.push(key.clone());
                }
                (_, true) => {}
            }
        }
    }

    /// Lowest for the group that is most likely to need a volume again.
    fn distance(&self, state: &State, key: &VolumeKey) -> u8 {
        let is_member = |job: &JobKey| self.keys().any(|own| own == job);
        let has_mounted = |application: &Application| {
            has_named(application, &key.id)
                && self.keys().any(|job| job.application == application.name)
        };
        if state.users_of_volume(key).any(is_member) || key.job().as_ref().is_some_and(is_member) {
            0
        } else if state.applications_ever(key).any(has_mounted) {
            1
        } else {
            2 + u8::from(self.jobs.iter().all(|(_, own)| own.process.group.is_none()))
        }
    }

    /// The open hosts other than `from` that have the rest of its stack. An earlier release may have split the stack.
    pub(super) fn homes<'a>(&self, state: &'a State, from: &Name) -> BTreeSet<&'a Name> {
        let JobKey { tenant, deployment, cluster, .. } = &self.key;
        let is_named = |id: &VolumeId| matches!(id, VolumeId::Named(_));
        // Replicas with data of their own are better off apart.
        if state.is_before(18) || !self.jobs.is_empty() && !self.volumes.iter().any(is_named) {
            return BTreeSet::new();
        }
        let named = (state.volumes_in(tenant, deployment, cluster))
            .filter(|(key, copy)| is_named(&key.id) && state.is_stack_data(key, copy));
        let grouped = state.jobs_of_deployment_cluster(tenant, deployment, cluster).filter(|own| {
            own.1.workload.process.group.is_some() && own.1.workload.process.sidecar_of.is_none()
        });
        let placed = grouped.flat_map(|(_, job)| &job.placements).map(|copy| &copy.host);
        let is_open = |host: &&Name| {
            belongs(state, &self.key, host).is_ok()
                && state.host(tenant, host).is_some_and(|row| !row.cordoned && !row.declared_lost)
        };
        named
            .map(|(key, _)| &key.host)
            .chain(placed)
            .filter(|host| *host != from)
            .filter(is_open)
            .collect()
    }

    /// Whether the applications that would use its volumes after a start could run on `to`.
    pub(super) fn could_start(&self, state: &State, to: &Name) -> Result<(), crate::Obstacle> {
        belongs(state, &self.key, to)?;
        let JobKey { tenant, deployment, cluster, .. } = &self.key;
        let Some(row) = state.deployment(tenant, deployment) else { return Ok(()) };
        for ((.., application), workload) in
            state.workloads_of(tenant, deployment, row.workload_revision)
        {
            let job = JobKey { application: application.clone(), ..self.key.clone() };
            let is_its = |id: &VolumeId| match id {
                VolumeId::OfJob { application: owner, .. } => owner == application,
                VolumeId::Named(_) => state.declared_volumes(&job, workload).contains(id),
            };
            if (workload.process.group.is_some() || self.volumes.iter().any(is_its))
                && workload.serving.copies != ReplicaMode::EveryHost
                && copies(state, (tenant, row), (cluster, application), workload) > 0
            {
                able(state, &job, workload, to)?;
            }
        }
        Ok(())
    }
}
