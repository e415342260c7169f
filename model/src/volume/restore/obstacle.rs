//! Finds the restore for which a job or task has to wait.

use super::{RestoreSet, RestoreStep};
use crate::{
    DatabaseServer, DriverKind, JobKey, Name, Placement, PlantedBug, Slot, State, Workload,
};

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
        own.into_iter().find(holds).or_else(|| self.dump_of_provider(job, workload))
    }

    /// Whether control has to end this copy of a job for a restore.
    pub(crate) fn must_stop_for_restore(&self, job: &JobKey, copy: &Placement) -> bool {
        let workload = &copy.scheduled.workload;
        let obstacle = self.restore_obstacle(job, workload, Some(&copy.host));
        // That would uninstall a release.
        workload.driver != DriverKind::Helm
            && obstacle.is_some_and(|set| {
                set.restore.step != RestoreStep::Fetch && !set.keeps_jobs_on(&copy.host)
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
