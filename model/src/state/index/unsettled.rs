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
    /// Jobs that have failed repeatedly, each with the end of that problem. An entry stays until its job changes.
    recurring: OrdMap<Arc<JobKey>, Timestamp>,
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

/// A job that loses its readiness only every few hours is no problem, but a rollout has to find it.
fn recurs_until(job: &Job) -> Option<Timestamp> {
    job.recurs_until().or(job.has_flapped(Timestamp(0)).then_some(Timestamp(0)))
}

/// The lowest job key of a deployment, or of one of its clusters, and a test for the keys that belong to it.
fn scope(
    tenant: &Name,
    deployment: &Name,
    cluster: Option<&Name>,
) -> (Arc<JobKey>, impl Fn(&JobKey) -> bool + use<>) {
    let start = Arc::new(JobKey {
        tenant: tenant.clone(),
        deployment: deployment.clone(),
        cluster: cluster.cloned().unwrap_or_else(Name::first),
        ..first_key()
    });
    let (first, is_whole) = (start.clone(), cluster.is_none());
    let has = move |key: &JobKey| {
        (&key.tenant, &key.deployment) == (&first.tenant, &first.deployment)
            && (is_whole || key.cluster == first.cluster)
    };
    (start, has)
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
        let [recurred, recurs] = [before, after].map(|job| job.and_then(recurs_until));
        if (had, was, recurred) == (has, is, recurs) {
            return;
        }
        let index = Arc::make_mut(&mut self.index.unsettled);
        if let Some(until) = recurs {
            index.recurring.insert(key.clone(), until);
        } else if recurred.is_some() {
            index.recurring.remove(key);
        }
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
            let (start, has) = scope(tenant, deployment, cluster);
            all.range(start..).take_while(move |key| has(key))
        });
        own.into_iter().flatten().filter_map(|key| {
            let key: &JobKey = key;
            Some((key, self.jobs.get(key)?))
        })
    }

    /// The jobs of a deployment whose repeated failures are a problem at `now`; on all clusters or on one, in key order.
    pub fn recurring_jobs(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
        now: Timestamp,
    ) -> impl Iterator<Item = (&JobKey, &Job)> + use<'_> {
        let all = &self.index.unsettled.recurring;
        let own = (!all.is_empty()).then(|| {
            let (start, has) = scope(tenant, deployment, cluster);
            all.range(start..).take_while(move |(key, _)| has(key))
        });
        own.into_iter().flatten().filter(move |(_, until)| now <= **until).filter_map(|(key, _)| {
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
