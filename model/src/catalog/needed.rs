//! The package versions and images that a tenant still needs, and the expiry of the generated versions among the rest.

use crate::{
    ContentName, ContentValue, Digest, HostAction, Image, ManagedKey, Name, ObjectKind, ObjectSpec,
    Package, Repository, State, Timestamp, Version, Workload,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// On the draft of a new package version: muster has generated it, so it may expire. It is not stored.
pub const EXPIRES_ANNOTATION: &str = "muster/expires";
/// On a package version: the names of the images of its Compose services that do not run, separated by spaces.
pub const IDLE_IMAGES_ANNOTATION: &str = "muster/idle-images";
/// Most versions that one command lets expire.
const EXPIRED_MAX: usize = 256;

/// Whether a package version goes by itself. Variants are appended only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Expiry {
    /// A person has published it, or an earlier release has stored it.
    #[default]
    Never,
    /// It is generated, and was needed at the last look.
    Needed,
    /// It is generated, and has not been needed since then.
    UnusedSince(Timestamp),
}

/// The content that must stay.
#[derive(Debug, Default)]
pub(crate) struct Needed {
    versions: BTreeSet<(Name, Version)>,
    /// The versions that have written backups, which do not name their package.
    of_backups: BTreeSet<Version>,
    pub(crate) images: BTreeSet<Digest>,
}

impl Needed {
    pub(crate) fn has(&self, package: &Package) -> bool {
        self.versions.contains(&package.id())
            || self.of_backups.contains(&package.version)
            || package.is_extension()
    }

    fn add_workload(&mut self, workload: &Workload) {
        self.images.extend(workload.images().map(|(_, image)| image));
        self.images.extend(workload.process.chart.stored());
    }
}

impl Package {
    pub(crate) fn id(&self) -> (Name, Version) {
        (self.meta.name.clone(), self.version.clone())
    }

    /// [`Package::digests`], and the contents of its volumes.
    pub(crate) fn images(&self) -> BTreeSet<Digest> {
        let contents = self.applications.iter().flat_map(|own| own.process.contents());
        self.digests().into_iter().chain(contents).collect()
    }
}

impl Image {
    pub(crate) fn containers(&self) -> impl Iterator<Item = Digest> {
        self.parts.containers.iter().flat_map(|all| all.all()).filter_map(|own| own.image())
    }
}

impl State {
    pub(crate) fn images_of(&self, tenant: &Name) -> impl Iterator<Item = &Image> {
        let all = self.images.range((tenant.clone(), Digest([0; 32]))..);
        all.take_while(move |((of, _), _)| of == tenant).map(|(_, row)| row)
    }

    /// The repositories of a tenant.
    pub fn repositories_of(&self, tenant: &Name) -> Vec<Repository> {
        let next = |last: &Repository| {
            let (of, own) = self.repository_after(Some(&(tenant.clone(), last.clone())))?;
            (of == *tenant).then_some(own)
        };
        std::iter::successors(next(&Repository::first()), next).collect()
    }

    /// These names of a repository with all that they lead to, each with the digest of its bytes.
    pub(crate) fn reachable(
        &self,
        (tenant, repository): (&Name, &Repository),
        mut open: Vec<ContentName>,
    ) -> BTreeSet<(ContentName, Digest)> {
        let mut found = BTreeSet::new();
        while let Some(name) = open.pop() {
            let at = (tenant.clone(), repository.clone(), name);
            match self.contents.get(&at).map(|row| &row.value) {
                Some(ContentValue::Tag(own)) => open.push(ContentName::Manifest(own.clone())),
                Some(ContentValue::Blob(blob)) => drop(found.insert((at.2, blob.digest))),
                Some(ContentValue::Manifest(own)) if found.insert((at.2, own.blob.digest)) => {
                    open.extend(own.uses.iter().cloned());
                }
                _ => {}
            }
        }
        found
    }

    /// The digests that a tag of the tenant leads to.
    pub(crate) fn tagged_digests(&self, tenant: &Name) -> BTreeSet<Digest> {
        let mut all = BTreeSet::new();
        for repository in self.repositories_of(tenant) {
            let tags = self.tags_after(tenant, &repository, "");
            let tags = tags.map(|tag| ContentName::Tag(tag.to_owned())).collect();
            all.extend(self.reachable((tenant, &repository), tags).into_iter().map(|own| own.1));
        }
        all
    }

    /// It reads all jobs of the tenant.
    pub(crate) fn needed(&self, tenant: &Name) -> Needed {
        let mut needed = Needed::default();
        self.add_needs_of_deployments(tenant, &mut needed);
        self.add_needs_of_idle_services(tenant, &mut needed);
        self.add_needs_of_machines(tenant, &mut needed);
        self.add_needs_of_data(tenant, &mut needed);
        let releases = self.releases_of(tenant, None).filter(|(_, row)| !row.retired);
        needed.versions.extend(releases.map(|(key, _)| (key.product.clone(), key.version.clone())));
        for (meta, _) in self.git_sources_of(tenant) {
            let sync = self.syncs.get(&(tenant.clone(), meta.name.clone()));
            for key in sync.into_iter().flat_map(|own| own.inventory.keys()) {
                if let ManagedKey::Package(name, version) = key {
                    needed.versions.insert((name.clone(), version.clone()));
                }
            }
        }
        let mut packages = Vec::from_iter(self.packages_of(tenant));
        let required = packages.iter().flat_map(|row| row.catalog.requirements());
        needed.versions.extend(required.map(|own| (own.package.clone(), own.version.clone())));
        // An image expires only with a version, so one version stays for each image that a host or task has.
        let mut alone = needed.images.clone();
        packages.sort_by_key(|row| (!needed.has(row), std::cmp::Reverse(row.meta.uid)));
        for package in packages {
            if package.images().iter().filter(|image| alone.remove(image)).count() > 0 {
                needed.versions.insert(package.id());
            }
        }
        needed
    }

    fn add_needs_of_deployments(&self, tenant: &Name, needed: &mut Needed) {
        for row in self.deployments_of(tenant) {
            let kept = row.revisions.iter().map(|own| &own.spec);
            for spec in row.specs().map(|(.., spec)| spec).chain(kept) {
                needed.versions.insert((spec.package.clone(), spec.version.clone()));
                let local = spec.on_clusters.iter().flat_map(|own| own.overrides.values());
                let overrides = spec.overrides.values().chain(local);
                needed.images.extend(overrides.flat_map(|own| own.process.stored()));
            }
            for (_, job) in self.jobs_of(tenant, &row.meta.name) {
                needed.add_workload(&job.workload);
                for copy in &job.placements {
                    let orders = std::iter::once(&copy.scheduled).chain(copy.previous.as_deref());
                    orders.for_each(|order| needed.add_workload(&order.workload));
                    // A site that is away needs this as the base of its next delta.
                    needed.images.extend(copy.current.as_ref().map(|own| own.image));
                }
            }
        }
    }

    /// Such a service looks its image up when it is switched on, so whatever the name leads to now has to stay.
    fn add_needs_of_idle_services(&self, tenant: &Name, needed: &mut Needed) {
        if self.is_before(18) {
            return;
        }
        let packages =
            self.deployments_of(tenant).filter_map(|row| self.package_of(tenant, &row.spec));
        let lists =
            packages.filter_map(|package| package.meta.annotations.get(IDLE_IMAGES_ANNOTATION));
        let mut tagged = Vec::new();
        for name in lists.flat_map(|list| list.split(' ')) {
            let digest = name.rsplit('@').next().and_then(|end| end.parse::<Digest>().ok());
            needed.images.extend(digest);
            let path = name.split('@').next().unwrap_or(name);
            let parts = path.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
            tagged.push(parts.unwrap_or((path, "latest")));
        }
        if tagged.is_empty() {
            return;
        }
        // A name may have a registry and a tenant before its repository, and the copy of an image has those of its origin.
        let ends_with = |whole: &str, end: &str| {
            whole.strip_suffix(end).is_some_and(|start| start.is_empty() || start.ends_with('/'))
        };
        for repository in self.repositories_of(tenant) {
            let stored = repository.as_str();
            let tags = tagged
                .iter()
                .filter(|(path, _)| ends_with(path, stored) || ends_with(stored, path));
            let tags = tags.map(|(_, tag)| ContentName::Tag((*tag).to_owned())).collect();
            let parts = self.reachable((tenant, &repository), tags).into_iter();
            // A layer would keep all other images that share it.
            let manifests = parts.filter(|(name, _)| matches!(name, ContentName::Manifest(_)));
            needed.images.extend(manifests.map(|(_, digest)| digest));
        }
    }

    fn add_needs_of_machines(&self, tenant: &Name, needed: &mut Needed) {
        let stored = self.task_owners(tenant).filter_map(|(_, row)| match &row.spec {
            ObjectSpec::Task(task) => Some(task),
            _ => None,
        });
        for task in stored.chain(self.open_tasks(tenant).map(|(_, task)| task)) {
            needed.images.extend(task.process.contents().chain([task.image]));
        }
        for row in self.objects_of(tenant, ObjectKind::Operation) {
            if let ObjectSpec::Operation(own) = &row.spec
                && let HostAction::Upgrade(image) = own.action
            {
                needed.images.insert(image);
            }
        }
        let programs = self.globals.host_programs.iter().filter(|own| own.tenant == *tenant);
        needed.images.extend(programs.map(|own| own.image));
        let hosts = self.hosts.range((tenant.clone(), Name::first())..);
        for (_, host) in hosts.take_while(|((of, _), _)| of == tenant) {
            needed.images.extend(host.newer_jobs.iter().map(|job| job.image));
        }
    }

    fn add_needs_of_data(&self, tenant: &Name, needed: &mut Needed) {
        let mut unlisted = BTreeMap::new();
        for (key, record) in self.backups_of(tenant, None, None) {
            let plan = record.rehearsals.open_plan(self.globals.time);
            for job in plan.into_iter().flat_map(|(_, version)| &version.jobs) {
                needed.add_workload(&job.workload);
                job.migrations.iter().for_each(|step| needed.add_workload(&step.workload));
            }
            let newest = record.newest.iter().map(|own| &own.version);
            needed.of_backups.extend(record.versions.iter().flatten().chain(newest).cloned());
            if let (None, Some(newest)) = (&*record.versions, &record.newest) {
                let row = self.deployment(tenant, &key.deployment);
                let package = row.map_or(&key.deployment, |row| &row.spec.package);
                let time = unlisted.entry((package, &newest.version)).or_insert(newest.time);
                *time = newest.time.max(*time);
            }
        }
        // The deployment may be gone or have another package by now, so the backup's version names the package too.
        let mut until = BTreeMap::new();
        for ((package, version), time) in unlisted {
            let writers = self.packages_of(tenant).filter(|row| row.version == *version);
            for name in writers.map(|row| &row.meta.name).chain([package]) {
                until.entry(name).and_modify(|own| *own = time.max(*own)).or_insert(time);
            }
        }
        // Until a host has listed its backups, which an agent of 0.16 never does, any earlier version may have written one.
        let earlier = self.packages_of(tenant).filter(|row| {
            until.get(&row.meta.name).is_some_and(|time| row.meta.created_at <= *time)
        });
        needed.versions.extend(earlier.map(Package::id));
        let mut deleted = BTreeSet::new();
        for (key, volume) in self.volumes_of(tenant, None) {
            let owner = volume.owner.iter();
            needed.versions.extend(owner.map(|own| (own.package.clone(), own.version.clone())));
            deleted.extend(
                self.deployment(tenant, &key.deployment).is_none().then_some(&key.deployment),
            );
        }
        // The last version of a deleted deployment has the passwords of the data that it has left.
        for name in deleted {
            let own = self.packages_of(tenant).filter(|row| row.meta.name == *name);
            needed.versions.extend(own.max_by_key(|row| row.meta.uid).map(Package::id));
        }
    }

    /// The generated versions whose [`Expiry`] changes at `now`. `None` removes one that has been unused since `limit`.
    pub fn expiry_changes(
        &self,
        tenant: &Name,
        now: Timestamp,
        limit: Timestamp,
    ) -> Vec<((Name, Version), Option<Expiry>)> {
        let generated = || self.packages_of(tenant).filter(|row| *row.expiry != Expiry::Never);
        if generated().next().is_none() {
            return Vec::new();
        }
        let needed = self.needed(tenant);
        let changes = generated().filter_map(|row| {
            let next = match (*row.expiry, needed.has(row)) {
                (Expiry::UnusedSince(_), true) => Some(Expiry::Needed),
                (Expiry::Needed, false) => Some(Expiry::UnusedSince(now)),
                (Expiry::UnusedSince(since), false) if since <= limit => None,
                _ => return None,
            };
            Some((row.id(), next))
        });
        changes.take(EXPIRED_MAX).collect()
    }
}
