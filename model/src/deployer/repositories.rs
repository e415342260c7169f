//! The repositories of a deployer, and the images that it may run.
//!
//! It owns those that are named after its deployments, and those from which they run. It cannot begin to run an image
//! from any other one, so only an operator adds to the second kind.

use super::{CheckResult, Deployer, require};
use crate::{
    ContentDigest, ContentName, Deployment, DeploymentSpec, Digest, DriverKind, ObjectKind,
    ObjectSpec, Package, Repository,
};
use std::collections::BTreeSet;

/// The repository of the shipped files of all deployments.
const SHIPPED: &str = "volume-content";

/// The first part of the repositories with the copies from a registry.
fn copy_prefix(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = rest.split('/').next().unwrap_or_default().to_lowercase();
    let host = if host.ends_with(".docker.io") { "docker.io" } else { host.as_str() };
    host.replace([':', '[', ']'], "-").trim_matches('-').to_owned()
}

impl Deployer<'_> {
    fn images_of(&self, spec: &DeploymentSpec) -> BTreeSet<Digest> {
        let Some(package) = self.state.package_of(self.tenant, spec) else {
            return BTreeSet::new();
        };
        let further = package.applications.iter().flat_map(|own| own.process.further_images());
        package.digests().into_iter().chain(further).collect()
    }

    fn own_images(&self) -> BTreeSet<Digest> {
        let specs = self.deployments(true).flat_map(|row| self.granted_specs(row));
        specs.flat_map(|spec| self.images_of(spec)).collect()
    }

    /// Whether one of its deployments runs an image that it cannot have taken from anywhere but this repository, or
    /// one of this repository that somebody else has chosen. An equal image from elsewhere proves nothing.
    fn runs_from(&self, repository: &Repository) -> bool {
        let caller = self.caller.to_string();
        let given = self.deployments(true).filter_map(|row| {
            let earlier = row.revisions.iter().rev().map(|past| (&past.note.by, &past.spec));
            let mut all = [(&row.note.by, &row.spec)].into_iter().chain(earlier);
            all.find(|(by, _)| **by != caller).map(|(_, spec)| spec)
        });
        let (given, own) = (Vec::from_iter(given), self.own_images());
        let is_given =
            |image: &Digest| given.iter().any(|spec| self.images_of(spec).contains(image));
        let mut held = own.iter().filter(|image| self.holds(repository, **image));
        held.any(|image| is_given(image) || self.holders(*image).len() == 1)
    }

    /// Whether one of its deployments was deployed from a repository, whichever others have the same image.
    fn is_source(&self, repository: &Repository) -> bool {
        let specs = self.deployments(true).flat_map(|row| self.granted_specs(row));
        let packages = specs.filter_map(|spec| self.state.package_of(self.tenant, spec));
        packages.flat_map(Package::image_sources).any(|(own, ..)| own == *repository)
    }

    /// Rejects a package that claims a source that the deployer does not have, and would so gain.
    pub(super) fn check_sources(&self, package: &Package) -> CheckResult {
        let mut further = package.image_sources().filter(|(own, ..)| !self.is_source(own));
        further.try_for_each(|(own, ..)| self.check_source(&own))
    }

    /// The images of all other deployments, and of tasks.
    fn other_images(&self) -> BTreeSet<Digest> {
        let specs = self.deployments(false).flat_map(Deployment::specs);
        let of_tasks = self.state.open_tasks(self.tenant).map(|(_, task)| task.image);
        specs.flat_map(|(.., spec)| self.images_of(spec)).chain(of_tasks).collect()
    }

    fn holds(&self, repository: &Repository, image: Digest) -> bool {
        let digest = ContentDigest::from(image);
        [ContentName::Manifest(digest.clone()), ContentName::Blob(digest)].into_iter().any(|name| {
            self.state.contents.contains(&(self.tenant.clone(), repository.clone(), name))
        })
    }

    fn holders(&self, image: Digest) -> Vec<Repository> {
        let mut all = self.state.repositories_of(self.tenant);
        all.retain(|repository| self.holds(repository, image));
        all
    }

    /// For a repository with copies from another registry: whether they are fetched with a login.
    fn has_login(&self, repository: &Repository) -> Option<bool> {
        let prefix = copy_prefix(repository.as_str().split_once('/')?.0);
        let rows = self.state.objects_of(self.tenant, ObjectKind::Registry);
        let stored = rows.filter_map(|row| match &row.spec {
            ObjectSpec::Registry(own) => Some((own.address.as_str(), own.credentials.is_some())),
            _ => None,
        });
        let known = stored.chain(self.node_logins.iter().map(|address| (*address, true)));
        let known = known.filter(|(address, _)| copy_prefix(address) == prefix);
        let is_host = prefix.contains('.') || prefix.starts_with("localhost");
        known.map(|(_, has_login)| has_login).max().or(is_host.then_some(false))
    }

    /// Whether it may push to a repository, and pull from it.
    pub fn owns(&self, repository: &Repository) -> bool {
        let text = repository.as_str();
        let is_reserved = text == SHIPPED || text.starts_with("muster-");
        if is_reserved || repository.npm_package().is_some() || self.has_login(repository).is_some()
        {
            return false;
        }
        let others = self.other_images();
        let is_of_others = |place: &Repository| others.iter().any(|own| self.holds(place, *own));
        // A pushed name takes the place of Docker Hub's for the whole tenant.
        let of_hub = [format!("docker.io/{text}"), format!("docker.io/library/{text}")];
        if of_hub.iter().any(|name| Repository::new(name).is_ok_and(|copy| is_of_others(&copy))) {
            return false;
        }
        let longest_name = |are_own: bool| {
            let names =
                self.deployments(are_own).flat_map(|row| [&row.meta.name, &row.spec.package]);
            let rests = names.filter_map(|name| text.strip_prefix(name.as_str()));
            let rests = rests.filter(|rest| rest.is_empty() || rest.starts_with(['/', '-']));
            rests.map(|rest| text.len() - rest.len()).max()
        };
        let named = longest_name(true);
        let is_named = named.is_some() && named >= longest_name(false);
        let mut own = self.own_images();
        own.retain(|image| self.holds(repository, *image));
        // It may have claimed a source while that was unused. A copy of its image that somebody has pushed elsewhere
        // gives it nothing.
        let is_source = self.is_source(repository);
        let is_shared = if is_source || named == Some(text.len()) {
            !own.is_empty()
        } else {
            self.runs_from(repository)
        };
        (is_named || is_source) && (is_shared || !is_of_others(repository))
            || own.iter().any(|image| self.holders(*image).len() == 1)
    }

    /// Its repositories, for an error.
    pub fn repositories_in_words(&self) -> String {
        let mut names = BTreeSet::new();
        for row in self.deployments(true) {
            names.insert(row.meta.name.to_string());
            let package = self.state.package_of(self.tenant, &row.spec);
            let sources = package.into_iter().flat_map(Package::image_sources);
            names.extend(sources.map(|(own, ..)| own.to_string()));
        }
        names.retain(|name| Repository::new(name).is_ok_and(|own| self.owns(&own)));
        let list = Vec::from_iter(names).join(", ");
        let list = if list.is_empty() { list } else { format!(", such as {list}") };
        format!("the repositories that its deployments are named like or run from{list}")
    }

    /// Rejects a repository whose images it may not run. It gets no further use of a registry's login.
    pub fn check_source(&self, repository: &Repository) -> CheckResult {
        let is_open = match self.has_login(repository) {
            Some(true) => self.runs_from(repository),
            Some(false) => true,
            None => repository.as_str() == SHIPPED || self.owns(repository),
        };
        require(is_open, "image", "use an image from a repository that its deployments do not have")
    }

    /// Whether one of its deployments has an image of a repository.
    pub fn has_image_of(&self, repository: &Repository) -> bool {
        self.own_images().into_iter().any(|image| self.holds(repository, image))
    }

    /// Whether it may download a part of an image. It renders its own charts to find their images.
    pub fn may_download(&self, digest: Digest) -> bool {
        let is_open = |own: &Repository| own.as_str() != SHIPPED && self.check_source(own).is_ok();
        let packages =
            self.deployments(true).filter_map(|row| self.state.package_of(self.tenant, &row.spec));
        let mut charts = packages
            .flat_map(|package| &package.applications)
            .filter(|application| application.driver == DriverKind::Helm)
            .filter_map(|chart| {
                self.state.images.get(&(self.tenant.clone(), chart.running_image()?))
            });
        self.is_bound() && self.holders(digest).iter().any(is_open)
            || charts.any(|chart| {
                chart.digest == digest || chart.parts.blobs.iter().any(|blob| blob.digest == digest)
            })
    }

    /// Content in no repository has been uploaded by its digest, which only those know who have it.
    pub(super) fn check_images(&self, row: &Deployment, spec: &DeploymentSpec) -> CheckResult {
        let package = self.state.package_of(self.tenant, spec);
        package.into_iter().try_for_each(|own| self.check_sources(own))?;
        let mut further = self.images_of(spec);
        for earlier in self.granted_specs(row) {
            further = &further - &self.images_of(earlier);
        }
        for image in further {
            let holders = self.holders(image);
            if !holders.iter().any(|repository| self.check_source(repository).is_ok()) {
                holders.iter().try_for_each(|repository| self.check_source(repository))?;
            }
        }
        Ok(())
    }

    /// Rejects a tag that another deployment uses, unless it stays at its manifest.
    pub fn check_tag(&self, repository: &Repository, tag: &str, to: &ContentDigest) -> CheckResult {
        require(repository.as_str() != SHIPPED, "tag", "tag shipped files")?;
        if self.state.tagged(self.tenant, repository, tag).is_none_or(|(at, _)| at == to) {
            return Ok(());
        }
        let tagged = vec![ContentName::Tag(tag.to_owned())];
        let (parts, others) =
            (self.state.reachable((self.tenant, repository), tagged), self.other_images());
        let is_used = parts.iter().any(|(_, digest)| others.contains(digest));
        require(!is_used, "tag", &format!("move the tag {tag}, which another deployment uses"))
    }
}
