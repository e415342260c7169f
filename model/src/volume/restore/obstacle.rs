//! Finds the restore for which a job or task has to wait.

use super::{RestoreSet, RestoreStep};
use crate::{
    DatabaseServer, DriverKind, Job, JobKey, Name, Placement, PlantedBug, Slot, State, VolumeKey,
    Workload, has_stopped, volume::host_folder::is_within,
};

/// Whether a job of another deployment can write to this host folder, through it or a folder above or below it.
fn shares_folder(job: &JobKey, workload: &Workload, key: &VolumeKey) -> bool {
    let Some(path) = key.id.host_folder().filter(|_| job.deployment != key.deployment) else {
        return false;
    };
    let mut mounted = workload.process.host_folders().into_iter();
    mounted.any(|other| is_within(other, path) || is_within(path, other))
}

impl State {
    /// The restore for which a job or task has to wait, on every host or on this one.
    pub fn restore_obstacle(
        &self,
        job: &JobKey,
        workload: &Workload,
        host: Option<&Name>,
    ) -> Option<RestoreSet<'_>> {
        if self.index.restoring.is_empty() || PlantedBug::StartBeforeRestore.is_planted() {
            return None;
        }
        let host = if let Slot::Host(own) = &job.slot { Some(own) } else { host };
        let holds = |set: &RestoreSet<'_>| {
            let is_here = host == Some(&set.key.host);
            if let Some(server) = &set.restore.dump_application {
                let is_loading = set.restore.step == RestoreStep::Load;
                if is_loading && self.is_needed_by(job, workload, server) {
                    return false;
                }
                // A server that runs before its dump is loaded would answer the others with no data.
                if job.application != *server && !matches!(job.slot, Slot::Host(_)) {
                    return true;
                }
            }
            let own = self.volumes_of_job(job, workload);
            is_here || set.volumes.iter().any(|key| own.contains(&key.id) && !self.is_per_host(key))
        };
        let own = self.restores_in(&job.tenant, &job.deployment, &job.cluster);
        (own.into_iter().find(holds))
            .or_else(|| self.dump_of_provider(job, workload))
            .or_else(|| self.restore_of_shared_folder(job, workload, host))
    }

    /// The restore of another deployment that fills a host folder in which the job can write.
    fn restore_of_shared_folder(
        &self,
        job: &JobKey,
        workload: &Workload,
        host: Option<&Name>,
    ) -> Option<RestoreSet<'_>> {
        workload.process.host_folders().first()?;
        let host = host.or_else(|| self.jobs.get(job).and_then(Job::last_host))?;
        let all = self.restores_on(&job.tenant, host);
        let is_loading = |set: &RestoreSet<'_>| set.restore.step == RestoreStep::Load;
        let has_load =
            all.iter().any(|set| is_loading(set) && set.key.deployment == job.deployment);
        // A load comes after the exchange and waits for jobs, which must not wait for it in turn.
        let may_need_job = |set: &RestoreSet<'_>| {
            let row = self.deployment(&job.tenant, &set.key.deployment);
            let mut providers = row.into_iter().flat_map(|row| row.links.providers.values());
            is_loading(set) && (has_load || providers.any(|name| *name == job.deployment))
        };
        all.into_iter().find(|set| {
            set.volumes.iter().any(|key| shares_folder(job, workload, key)) && !may_need_job(set)
        })
    }

    /// The copies of other deployments' jobs that may be writing to this host folder.
    pub(crate) fn other_users_of_folder<'a>(
        &'a self,
        key: &'a VolumeKey,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Placement)> {
        let jobs = self.jobs_on(&key.tenant, &key.host);
        let jobs = jobs.take_while(|_| key.id.host_folder().is_some());
        let copies = jobs.flat_map(|(job, row)| row.placements.iter().map(move |copy| (job, copy)));
        copies.filter(|(job, copy)| {
            copy.host == key.host
                && !has_stopped(copy)
                && shares_folder(job, &copy.scheduled.workload, key)
        })
    }

    /// Whether control has to end this copy of a job for a restore.
    pub(crate) fn must_stop_for_restore(&self, job: &JobKey, copy: &Placement) -> bool {
        let workload = &copy.scheduled.workload;
        let obstacle = self.restore_obstacle(job, workload, Some(&copy.host));
        // That would uninstall a release.
        workload.driver != DriverKind::Helm
            && obstacle.is_some_and(|set| {
                let is_kept = set.keeps_jobs_on(&copy.host) && set.key.deployment == job.deployment;
                set.restore.step != RestoreStep::Fetch && !is_kept
            })
    }

    /// Whether a job is of the application `server`, or of one without which that cannot start.
    fn is_needed_by(&self, job: &JobKey, workload: &Workload, server: &Name) -> bool {
        if matches!(job.slot, Slot::Run(_)) {
            return false;
        }
        let at = (job.tenant.clone(), job.deployment.clone(), job.cluster.clone());
        let (mut needed, mut next) = (vec![server], 0);
        while let Some(&application) = needed.get(next) {
            let process = self.workload_on(&at, application).map(|own| &own.process);
            for first in
                process.iter().flat_map(|own| own.after.iter().chain(own.depends_on.keys()))
            {
                if !needed.contains(&first) {
                    needed.push(first);
                }
            }
            next += 1;
        }
        needed.contains(&workload.process.lead(&job.application))
            || needed.contains(&&job.application)
    }

    /// The restore of a dump into a deployment that the job requires, or that serves one of its databases.
    fn dump_of_provider(&self, job: &JobKey, workload: &Workload) -> Option<RestoreSet<'_>> {
        let JobKey { tenant, deployment, cluster, application, .. } = job;
        let row = self.deployment(tenant, deployment);
        let required = row.into_iter().flat_map(|row| row.links.providers.values());
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let mut databases = self.databases_of(&at, application);
        databases.extend(crate::task::database::named_databases(workload.env.values()));
        let of_required = required.filter_map(|provider| self.dump_in(tenant, provider, cluster));
        let of_servers =
            databases.into_iter().filter_map(|name| self.dump_of_database(tenant, cluster, name));
        of_required.chain(of_servers).find(|set| set.key.deployment != *deployment)
    }

    /// The restore of a dump into the server of a database.
    pub(crate) fn dump_of_database(
        &self,
        tenant: &Name,
        cluster: &Name,
        database: &Name,
    ) -> Option<RestoreSet<'_>> {
        match self.present_server((tenant, cluster, database))? {
            DatabaseServer::Application { deployment, .. } => {
                self.dump_in(tenant, deployment, cluster)
            }
            DatabaseServer::Address { .. } => None,
        }
    }

    fn dump_in(&self, tenant: &Name, deployment: &Name, cluster: &Name) -> Option<RestoreSet<'_>> {
        let all = self.restores_in(tenant, deployment, cluster);
        all.into_iter().find(|set| set.restore.dump_application.is_some())
    }
}
