//! The versions that jobs really run, by the reports of their hosts. They differ from the spec during an update, after a
//! fallback, and at a site that has been away.

use super::{FleetView, rows::ListItem};
use manifest::history::compose_tag;
use model::{
    Deployment, DeploymentCluster, DeploymentSpec, DeploymentState, Digest, Job, JobKey, Name,
    Phase, Revision,
};
use std::collections::BTreeMap;

/// Numbers of jobs by version. The empty text stands for a version that can no longer be named.
type JobsByVersion = BTreeMap<String, u64>;

/// The program that a host has started for a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Started<'a> {
    revision: Revision,
    application: &'a Name,
    image: Digest,
}

impl<'a> Started<'a> {
    fn of(key: &'a JobKey, job: &Job) -> Option<Self> {
        let copy = job.placements.last()?;
        let current = copy.current.as_ref()?;
        let (revision, image) = (current.spec_revision, current.image);
        let runs = match current.phase {
            Phase::Starting | Phase::Running | Phase::Stopping => true,
            Phase::Stopped => false,
            // An agent that runs nothing reports the spec of its order.
            _ => revision != copy.scheduled.workload.spec_revision,
        };
        runs.then_some(Self { revision, application: &key.application, image })
    }
}

/// Such as `shop@1.2`.
pub(crate) fn package_name(spec: &DeploymentSpec) -> String {
    format!("{}@{}", spec.package, spec.version)
}

impl<'a> FleetView<'a> {
    pub(crate) fn running_versions(self, item: ListItem<'a>) -> JobsByVersion {
        match item {
            ListItem::Job(key, job) => {
                let version = |started: Started<'_>| self.version_of_job(key, job, started);
                Started::of(key, job).map(|own| (version(own), 1)).into_iter().collect()
            }
            ListItem::Target(row, cluster, part) => {
                self.packages_on(row, std::iter::once((&cluster.meta.name, part)))
            }
            ListItem::Deployment(row)
                if row.state == DeploymentState::Running && row.rollout.is_none() =>
            {
                [(package_name(&row.spec), row.counts.running)].into()
            }
            ListItem::Deployment(row) => {
                let parts = self.state.deployment_clusters_of(self.tenant, &row.meta.name);
                self.packages_on(row, parts.map(|((.., cluster), part)| (cluster, part)))
            }
            ListItem::Host(_) | ListItem::Cluster(_) | ListItem::Volume(..) => JobsByVersion::new(),
        }
    }

    /// The version that a job should run. In a Compose project it is the tag of the image.
    pub(crate) fn wanted_version(self, key: &JobKey, job: &Job) -> String {
        compose_tag(self.state, key, job.workload.image)
            .unwrap_or_else(|| job.workload.version.clone())
    }

    fn version_of_job(self, key: &JobKey, job: &Job, started: Started<'_>) -> String {
        let wanted = self.wanted_version(key, job);
        if started.revision == job.workload.spec_revision {
            return wanted;
        }
        let row = self.state.deployment(self.tenant, &key.deployment);
        let spec = row.and_then(|row| self.spec_of(row, started));
        let package = spec.and_then(|spec| self.state.package_of(self.tenant, spec));
        let mut applications = package.into_iter().flat_map(|package| &package.applications);
        let found = applications.find(|own| own.name == key.application);
        let version =
            compose_tag(self.state, key, started.image).or_else(|| Some(found?.version.clone()));
        // A tag such as `latest` may have moved to another image.
        version
            .filter(|version| *version != wanted || started.image == job.workload.image)
            .unwrap_or_default()
    }

    /// Reads single jobs only on the clusters that do not run as asked.
    fn packages_on(
        self,
        row: &'a Deployment,
        parts: impl Iterator<Item = (&'a Name, &'a DeploymentCluster)>,
    ) -> JobsByVersion {
        let mut settled = BTreeMap::<Revision, u64>::new();
        let mut others = BTreeMap::<Started<'_>, u64>::new();
        for (cluster, part) in parts {
            if part.state == DeploymentState::Running {
                *settled.entry(row.revision_on(part)).or_default() += part.counts.running;
                continue;
            }
            let jobs = self.state.jobs_of_deployment_cluster(self.tenant, &row.meta.name, cluster);
            for started in jobs.filter_map(|(key, job)| Started::of(key, job)) {
                *others.entry(started).or_default() += 1;
            }
        }
        let settled = settled.into_iter().map(|(at, jobs)| (Some(row.spec_at(at).1), jobs));
        let others = others.into_iter().map(|(own, jobs)| (self.spec_of(row, own), jobs));
        let mut all = JobsByVersion::new();
        for (spec, jobs) in settled.chain(others).filter(|(_, jobs)| *jobs > 0) {
            *all.entry(spec.map(package_name).unwrap_or_default()).or_default() += jobs;
        }
        all
    }

    /// A spec with the package of a started program. A deployment forgets the revisions of its earlier specs when a rollout
    /// ends. Then it is the package that was created at that revision, or else the only one before with that image.
    fn spec_of(self, row: &'a Deployment, started: Started<'_>) -> Option<&'a DeploymentSpec> {
        if let Some((.., spec)) = row.specs().find(|(at, ..)| *at == started.revision) {
            return Some(spec);
        }
        let candidate = |spec: &'a DeploymentSpec| {
            let package = self.state.package_of(self.tenant, spec)?;
            let own = package.applications.iter().find(|own| own.name == *started.application)?;
            let created = package.meta.uid.revision;
            (created <= started.revision && own.running_image() == Some(started.image))
                .then_some((created, spec))
        };
        let specs = row.revisions.iter().map(|earlier| &earlier.spec).chain([&row.spec]);
        let all: Vec<_> = specs.filter_map(candidate).collect();
        let &(created, newest) = all.iter().max_by_key(|(created, _)| *created)?;
        let is_only = all.iter().all(|(_, spec)| package_name(spec) == package_name(newest));
        (created == started.revision || is_only).then_some(newest)
    }
}
