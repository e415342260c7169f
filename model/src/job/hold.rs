//! The reasons why a job does not start or update yet. The search ends at the first one, because placement is a hot path.

use crate::{
    Deployment, Job, JobKey, MissingLabels, Name, State, TaskTarget, Workload, expected_workload,
    task::database::named_databases,
};
use std::fmt;

/// The thing that a job waits for. Its text is stored and hashed, so a change of it needs a feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold<'a> {
    /// The cluster or a host lacks labels that placeholders need.
    Label(MissingLabels),
    /// An application in `after` does not run on the cluster.
    Application(Name),
    /// A required deployment does not run on the cluster.
    Provider(Name),
    /// The cluster runs a newer version than the restored backup has.
    NewerJob,
    /// A host may run such a version, and has not reported since the restore.
    AbsentHost(Name),
    /// A database is not ready. The target is its setup on the cluster, if it has one.
    Database(Name, Option<&'a TaskTarget>),
    /// A task in `after` has not succeeded on the cluster.
    Task(Name),
    /// A migration has not succeeded.
    Migration(Name),
    /// The volume of this name must not begin empty.
    Volume(String),
    /// The volume of this name lacks the data of the one that was mounted in its place.
    OutdatedVolume(String),
}

impl fmt::Display for Hold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(missing) => write!(f, "{missing}"),
            Self::Application(name) => {
                write!(f, "application {name} has to run on the cluster first")
            }
            Self::Provider(name) => {
                write!(f, "the required deployment {name} has to run on the cluster first")
            }
            Self::NewerJob => {
                f.write_str("the cluster runs a newer version than the restored backup has")
            }
            Self::AbsentHost(host) => write!(
                f,
                "host {host} may run a newer version than the restored backup has; if it is off, run `muster host declare-lost {host}`"
            ),
            Self::Database(name, None) => write!(f, "there is no database {name} on this cluster"),
            Self::Database(name, Some(setup)) => match setup.reason.as_str() {
                "" => write!(f, "database {name} is not ready"),
                reason => write!(f, "database {name} is not ready: {reason}"),
            },
            Self::Task(name) => write!(f, "task {name} has to succeed on the cluster first"),
            Self::Migration(name) => write!(f, "migration {name} has to succeed first"),
            Self::Volume(name) => write!(
                f,
                "volume {name} has no data yet; fill it with `muster volume import`, `import-docker` or `restore`, \
                 or start empty with `muster volume accept-loss {name}`"
            ),
            Self::OutdatedVolume(name) => write!(
                f,
                "volume {name} lacks the data of the volume that was last mounted in its place; copy that with \
                 `muster volume export` and `import --replace`, or start without it by `muster volume accept-loss {name}`"
            ),
        }
    }
}

impl State {
    /// The first hold that keeps a job from getting a host. Labels are left to the check of each host.
    pub fn start_hold(&self, key: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        self.dependency_hold(key, workload).or_else(|| self.start_obstacle(key, workload))
    }

    /// The application or required deployment that has to run on the cluster before a job gets a host there.
    pub fn dependency_hold(&self, key: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        let first = first_not_running(self, key, workload, workload.process.after.iter());
        let provider = || self.missing_provider(key, workload).cloned().map(Hold::Provider);
        first.cloned().map(Hold::Application).or_else(provider)
    }

    /// The first hold that keeps a job from its expected workload. A new kind also belongs in `has_preconditions`.
    pub fn update_hold(&self, key: &JobKey, job: &Job) -> Option<Hold<'_>> {
        let next = expected_workload(self, key).filter(|next| *next != job.workload)?;
        let label = self.label_obstacle(key, &next).map(Hold::Label);
        let provider = || self.provider_before_update(key, job, &next).cloned().map(Hold::Provider);
        label.or_else(provider).or_else(|| self.start_obstacle(key, &next))
    }

    /// The text of [`State::update_hold`], which says where the update waits.
    pub fn update_waits_for(&self, key: &JobKey, job: &Job) -> Option<String> {
        let cluster = &key.cluster;
        Some(match self.update_hold(key, job)? {
            Hold::Label(missing) => missing.to_string(),
            Hold::Provider(name) => {
                format!("deployment {name} has to run on cluster {cluster} first")
            }
            hold => format!("cluster {cluster}: {hold}"),
        })
    }

    /// Whether [`State::update_hold`] can find anything but a missing label for a job of this deployment. It reads no
    /// job. Labels are missing only on clusters with a note about them.
    pub(crate) fn has_preconditions(&self, tenant: &Name, row: &Deployment) -> bool {
        let name = &row.meta.name;
        let has_any = |workload: &Workload| {
            !workload.process.migrations.is_empty()
                || !workload.process.after_tasks.is_empty()
                || named_databases(workload.env.values()).next().is_some()
        };
        let mut common = row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, name, at));
        let first = (tenant.clone(), name.clone(), Name::first(), Name::first());
        let of_clusters = self.index.overridden.range(first..);
        let mut of_clusters = of_clusters.take_while(|(at, _)| at.0 == *tenant && at.1 == *name);
        !row.links.providers.is_empty()
            || self.awaits_data(tenant, name)
            || common.any(|(_, workload)| has_any(workload.as_ref()))
            || of_clusters.any(|(_, workload)| has_any(workload.as_ref()))
    }
}

/// Whether an update waits for a required deployment, a database, a task, a migration or a label.
pub(crate) fn waits_for_others(state: &State, key: &JobKey, job: &Job, next: &Workload) -> bool {
    state.provider_before_update(key, job, next).is_some() || waits_for_task(state, key, job, next)
}

/// Whether a copy would start the workload before its databases, tasks and migrations, or without its labels. A job
/// without a copy waits for a host instead. One that is moving keeps a workload that can start.
pub(crate) fn waits_for_task(state: &State, key: &JobKey, job: &Job, workload: &Workload) -> bool {
    !job.placements.is_empty() && state.start_obstacle(key, workload).is_some()
        || job.has_had_host() && state.label_obstacle(key, workload).is_some()
}

/// The first of these applications that belongs on the job's cluster, and does not run there yet. Copies on hosts out
/// of contact count as running.
pub(crate) fn first_not_running<'a>(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    mut applications: impl Iterator<Item = &'a Name>,
) -> Option<&'a Name> {
    let runs = |first: &Name| {
        let part = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone(), first.clone());
        let counts = state.index.job_counts.get(&part);
        counts.is_some_and(|jobs| {
            let active = jobs.rows - jobs.retired;
            active > 0 && jobs.available() + jobs.unknown >= active
        })
    };
    let is_here = |first: &Name| {
        let rows = state
            .deployment(&key.tenant, &key.deployment)
            .zip(state.cluster(&key.tenant, &key.cluster));
        rows.is_none_or(|(row, cluster)| {
            let revision = workload.spec_revision;
            let at = (key.tenant.clone(), key.deployment.clone(), revision, first.clone());
            let lead = state.index.workloads.get(&at).map_or(first, |own| own.process.lead(first));
            row.spec_at(revision).1.runs_on(lead, cluster)
        })
    };
    applications.find(|first| !runs(first) && is_here(first))
}
