//! The conditions for a job to start or update: its databases, the tasks in `after`, and its migrations.

use super::{Migration, TaskKey, TaskOwner, TaskPart, TaskState, database::named_databases};
use crate::{
    Cluster, Digest, Hold, JobKey, Name, PolicyMode, State, Workload,
    deployment::versions::numbers, retry::stable_hash,
};

/// The target of one of a job's migrations.
pub(crate) fn migration_key(job: &JobKey, workload: &Workload, migration: &Migration) -> TaskKey {
    let image = migration.image.unwrap_or(workload.image).to_string();
    let words = migration.command.iter().chain([&image]).chain(&migration.args);
    TaskKey {
        tenant: job.tenant.clone(),
        owner: TaskOwner::Deployment(job.deployment.clone()),
        cluster: job.cluster.clone(),
        part: TaskPart::Migration {
            application: job.application.clone(),
            name: migration.name.clone(),
            version: workload.version.clone(),
            fingerprint: stable_hash(words.map(String::as_str)),
        },
    }
}

impl State {
    /// Why a job cannot run this workload yet, as far as databases, tasks and restores decide that.
    pub fn start_obstacle(&self, job: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        let migration = || self.open_migration(job, workload, &workload.process.migrations);
        self.missing_input(job, workload)
            .or_else(|| self.volume_hold(job, workload))
            .or_else(migration)
    }

    /// The first database that is not ready or task that has not succeeded, unless newer jobs hold the cluster.
    pub(super) fn missing_input(&self, job: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        let (tenant, cluster) = (&job.tenant, Some(&job.cluster));
        if let Some(hold) = self.newer_obstacle(job, workload) {
            return Some(hold);
        }
        if let Some(name) = named_databases(workload.env.values()).next() {
            let setup = TaskKey::first(tenant, &TaskOwner::Database(name.clone()), cluster);
            return Some(Hold::Database(name.clone(), self.tasks.get(&setup)));
        }
        // A job that has started after a task no longer needs it, so the task may be deleted.
        let is_past = |task: &Name| {
            self.jobs
                .get(job)
                .filter(|row| row.has_had_host())
                .is_some_and(|row| row.workload.process.after_tasks.contains(task))
        };
        let has_succeeded = |task: &Name| {
            let owner = TaskOwner::Task(task.clone());
            let rows = self.targets_of(tenant, &owner, cluster);
            // A target that a freeze keeps from starting does not count.
            let mut rows =
                rows.filter(|(_, row)| row.host.is_some() || row.frozen.is_none()).peekable();
            rows.peek().is_some() && rows.all(|(_, row)| row.succeeded)
        };
        let mut tasks = workload.process.after_tasks.iter();
        tasks.find(|task| !is_past(task) && !has_succeeded(task)).cloned().map(Hold::Task)
    }

    /// The first of these migrations that has not succeeded.
    pub(super) fn open_migration(
        &self,
        job: &JobKey,
        workload: &Workload,
        all: &[Migration],
    ) -> Option<Hold<'_>> {
        let is_done = |migration: &&Migration| {
            self.tasks
                .get(&migration_key(job, workload, migration))
                .is_some_and(|row| row.succeeded)
        };
        let open = all.iter().find(|migration| !is_done(migration))?;
        Some(Hold::Migration(open.name.clone()))
    }

    /// The text about a higher version whose migration has succeeded on the cluster, if the workload returns to a
    /// version that has run before. A new version may have a lower number, and needs its migrations.
    pub(crate) fn higher_migration(&self, key: &TaskKey, workload: &Workload) -> Option<String> {
        let TaskPart::Migration { application: own, version, .. } = &key.part else { return None };
        let deployment = self.deployment(&key.tenant, key.owner.name())?;
        let spec = deployment.spec_at(workload.spec_revision).1;
        let has_run = deployment
            .revisions
            .iter()
            .any(|revision| revision.note.ran_at.is_some() && revision.spec.has_version_of(spec));
        // A site may have missed the version, and then it has never run everywhere.
        let first_use = |version: &str| {
            let mut specs = deployment
                .revisions
                .iter()
                .map(|revision| &revision.spec)
                .chain([&deployment.spec]);
            specs.position(|spec| {
                let mut all = self
                    .package_of(&key.tenant, spec)
                    .into_iter()
                    .flat_map(|package| &package.applications);
                all.any(|application| application.name == *own && application.version == version)
            })
        };
        // Without numbers, a version that has failed here and returns after a hotfix looks like a missed one.
        let has_begun = self.task_runs_of(key).next().is_some();
        let is_higher = |other: &str| {
            let by_number = numbers(other).zip(numbers(version)).map(|(other, own)| other > own);
            let came_later =
                || first_use(other).zip(first_use(version)).is_some_and(|(other, own)| other > own);
            has_run && by_number == Some(true)
                || !self.is_before(15) && by_number.unwrap_or(!has_begun) && came_later()
        };
        let mut all = self.targets_of(&key.tenant, &key.owner, Some(&key.cluster));
        all.find_map(|(other, row)| match &other.part {
            TaskPart::Migration { application, version, .. }
                if application == own
                    && row.state == TaskState::Succeeded
                    && is_higher(version) =>
            {
                Some(format!("not needed: the data was migrated to version {version}"))
            }
            _ => None,
        })
    }

    fn is_enforced(&self, key: &TaskKey) -> bool {
        self.cluster(&key.tenant, &key.cluster).is_some_and(Cluster::is_production)
            && self.policy(&key.tenant).mode == PolicyMode::Enforce
    }

    /// Why the gate before production keeps the image of a task from its cluster.
    pub(super) fn barred_image(&self, key: &TaskKey, image: Digest) -> Option<String> {
        let tenant = self.is_enforced(key).then_some(&key.tenant)?;
        if let Some(release) = self.revoked_with(tenant, image) {
            return Some(format!("this is production, and {release} with its image was revoked"));
        }
        // A schedule keeps running when its key is removed.
        let order = self.tasks.get(key).and_then(|row| row.order.as_ref());
        let has_it = order.is_some_and(|order| order.workload.image == image);
        if let Some(unsigned) = self.unsigned_image(tenant, &self.policy(tenant), image)
            && !(unsigned.has_other_signer && has_it)
        {
            return Some(format!(
                "this is production, and no key of the policy has signed its image: run `cosign sign --key KEY {unsigned}`"
            ));
        }
        let is_certified = || {
            let mut all = self.releases_of(tenant, None);
            all.any(|(at, release)| {
                release.images.contains(&image) && self.uncertified(at).is_none()
            })
        };
        (self.policy(tenant).all_packages && !is_certified())
            .then(|| "this is production, and no certified version has its image".to_owned())
    }

    /// Why the gate before production keeps the migrations of a workload from their cluster.
    pub(super) fn revoked_version(&self, key: &TaskKey, workload: &Workload) -> Option<String> {
        let tenant = self.is_enforced(key).then_some(&key.tenant)?;
        let own = self
            .deployment(tenant, key.owner.name())?
            .spec_at(workload.spec_revision)
            .1
            .release(tenant);
        let revoked = match self.releases.get(&own) {
            Some(release) => release.is_revoked().then_some(&own),
            None => self.revoked_with(tenant, workload.image),
        };
        Some(format!("this is production, and {} was revoked", revoked?))
    }

    /// The text about a migration that keeps a deployment from running its spec, on any cluster or on one.
    pub(crate) fn blocking_migration(
        &self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
    ) -> Option<String> {
        if self.index.tasks.blocking.is_empty() {
            return None;
        }
        let first = TaskKey::first(tenant, &TaskOwner::Deployment(deployment.clone()), cluster);
        let key = self.index.tasks.blocking.range(first.clone()..).next().filter(|key| {
            (&key.tenant, &key.owner) == (tenant, &first.owner)
                && cluster.is_none_or(|cluster| key.cluster == *cluster)
        })?;
        let TaskPart::Migration { application, name, version, .. } = &key.part else { return None };
        let row = self.tasks.get(key)?;
        let what = match row.state {
            TaskState::Failed => "failed",
            TaskState::Unknown => {
                "has an unknown outcome (check its data, then use `muster retry`)"
            }
            TaskState::Cancelled => "was cancelled",
            _ => "has not started within the progress deadline",
        };
        Some(format!(
            "app {application}: migration {name} of version {version} {what}: {}",
            row.reason
        ))
    }
}
