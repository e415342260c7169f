//! The index of the jobs that a status has to mention, so that no reader walks the jobs of a fleet to find them.

use crate::{
    Job, JobKey, Name, StabilizingJobs, State, Timestamp,
    job::first_key,
    state::counted::{OrdMap, OrdSet},
    state::deadlines,
};
use std::sync::Arc;

/// Derived from the rows of jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct UnsettledJobs {
    with_errors: OrdSet<Arc<JobKey>>,
    /// Numbers of jobs by (tenant, deployment, the time from which they count as running).
    stabilizing: OrdMap<(Name, Name, Timestamp), u64>,
}

fn has_error(job: &Job) -> bool {
    let mut reports = job.placements.iter().filter_map(|copy| copy.current.as_ref());
    job.held.is_some() || job.trouble.is_some() || reports.any(|current| current.error.is_some())
}

fn stable_at(job: &Job) -> Option<Timestamp> {
    job.placements.iter().filter_map(deadlines::of_placement).max()
}

impl State {
    /// Moves a job in the index by the difference between its old and new row.
    pub(crate) fn move_unsettled(
        &mut self,
        key: &Arc<JobKey>,
        before: Option<&Job>,
        after: Option<&Job>,
    ) {
        let [had, has] = [before, after].map(|job| job.is_some_and(has_error));
        let [was, is] = [before, after].map(|job| job.and_then(stable_at));
        if (had, was) == (has, is) {
            return;
        }
        let index = Arc::make_mut(&mut self.index.unsettled);
        if has && !had {
            index.with_errors.insert(key.clone());
        } else if had && !has {
            index.with_errors.remove(key);
        }
        let at = |time: Timestamp| (key.tenant.clone(), key.deployment.clone(), time);
        if let Some(was) = was.map(at) {
            let left = index.stabilizing.remove(&was).unwrap_or(1) - 1;
            if left > 0 {
                index.stabilizing.insert(was, left);
            }
        }
        if let Some(is) = is.map(at) {
            *index.stabilizing.entry(is).or_default() += 1;
        }
    }

    /// The jobs of a deployment that are held, lack a host, or have an error in any report; on all clusters or on one, in
    /// key order.
    pub fn jobs_with_errors(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let all = &self.index.unsettled.with_errors;
        let own = (!all.is_empty()).then(|| {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            let cluster = cluster.cloned();
            let start = JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: cluster.clone().unwrap_or_else(Name::first),
                ..first_key()
            };
            all.range(Arc::new(start)..).take_while(move |key| {
                key.tenant == tenant
                    && key.deployment == deployment
                    && cluster.as_ref().is_none_or(|cluster| key.cluster == *cluster)
            })
        });
        own.into_iter().flatten().filter_map(|key| {
            let key: &JobKey = key;
            Some((key, self.jobs.get(key)?))
        })
    }

    /// The jobs of a deployment that will count as running soon, on all clusters or on one.
    pub(crate) fn stabilizing(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
    ) -> StabilizingJobs {
        let add = |sum: StabilizingJobs, (until, jobs): (Timestamp, u64)| StabilizingJobs {
            jobs: sum.jobs + jobs,
            until: sum.until.max(until),
        };
        if let Some(cluster) = cluster {
            let jobs = self.jobs_of_deployment_cluster(tenant, deployment, cluster);
            let each = jobs.filter_map(|(_, job)| Some((stable_at(job)?, 1)));
            return each.fold(StabilizingJobs::default(), add);
        }
        let start = (tenant.clone(), deployment.clone(), Timestamp::default());
        let all = self.index.unsettled.stabilizing.range(start..);
        let own = all.take_while(|((of, name, _), _)| of == tenant && name == deployment);
        own.map(|((.., until), jobs)| (*until, *jobs)).fold(StabilizingJobs::default(), add)
    }
}
