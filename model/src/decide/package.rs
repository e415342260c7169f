//! Images and packages: immutable content.

use super::{Decided, Decision, check, done};
use crate::{
    Added, Application, CatalogEntry, Deployment, Digest, Draft, Event, ImageParts, Name, Process,
    Rejection, ReleaseKey, Version,
    limits::{APPLICATIONS_MAX, IMAGE_MAX_BYTES},
    rejection::Code,
};
use std::collections::BTreeSet;

impl Decision<'_> {
    pub(super) fn register_image(
        &mut self,
        tenant: &Name,
        (digest, size_bytes): (Digest, u64),
        application: &Application,
        parts: &Added<701, ImageParts>,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let resource = format!("tenants/{tenant}/images/{digest}");
        let known = self.state.images.get(&(tenant.clone(), digest)).cloned();
        let mut parts = parts.clone();
        if let Some(known) = &known {
            // The same image may have come for further architectures.
            parts.join(&known.parts);
            if parts == known.parts {
                return done(resource, false);
            }
        }
        check::range(size_bytes, 1, IMAGE_MAX_BYTES, "size_bytes")?;
        check::application(application, "application", self.context.feature_level)?;
        let main = application.artifacts.iter().find(|(role, _)| role.as_str() == "main");
        if main.is_none_or(|(_, main)| *main != digest) {
            return Err(Code::ArtifactMain
                .reject("the artifact main of an image is the image itself")
                .at("application.artifacts"));
        }
        // Packages that were generated from the image are compared with the defaults that it had then.
        let kept = known.as_ref().filter(|_| !self.is_before(10));
        let application = Box::new(kept.map_or(application, |known| &known.application).clone());
        let concerns_gate = known.as_ref().is_some_and(|known| {
            (&known.parts.names, &known.parts.signers) != (&parts.names, &parts.signers)
                && !self.state.policy(tenant).signed_by.is_empty()
        });
        let uid = known.map_or_else(|| self.next_uid(), |known| known.meta.uid);
        let name = application.name.clone();
        self.emit(Event::ImageRegistered {
            tenant: tenant.clone(),
            uid,
            digest,
            size_bytes,
            application,
            parts,
        });
        if concerns_gate {
            self.review_deployments(tenant, Some(&name));
        }
        done(resource, true)
    }

    pub(super) fn delete_image(&mut self, tenant: &Name, digest: Digest) -> Decided {
        self.need_tenant(tenant)?;
        let Some(image) = self.state.images.get(&(tenant.clone(), digest)) else {
            return Err(check::unknown(Code::UnknownImage, "image", digest, "digest"));
        };
        let embedded = image.parts.containers.as_ref().map(|all| all.embedded.clone());
        self.check_not_programs(tenant, Some(digest))?;
        let start = (tenant.clone(), Name::first(), Version::new());
        let packages =
            self.state.packages.range(start..).take_while(|((of, _, _), _)| of == tenant);
        for ((_, package, version), row) in packages {
            if row.digests().contains(&digest) {
                let by = format!("packages/{package}/versions/{version}");
                return Err(in_use("the image", &by).at("digest"));
            }
        }
        if let Some(key) = self.runs(tenant, digest) {
            return Err(in_use("the image", &format!("jobs/{key}")).at("digest"));
        }
        if let Some((owner, _)) =
            self.state.open_tasks(tenant).find(|(_, task)| task.image == digest)
        {
            return Err(in_use("the image", &owner.to_string()).at("digest"));
        }
        let is_needed = |row: &&crate::Object| matches!(&row.spec, crate::ObjectSpec::Operation(own) if own.action == crate::HostAction::Upgrade(digest));
        if let Some(row) =
            self.state.objects_of(tenant, crate::ObjectKind::Operation).find(is_needed)
        {
            return Err(in_use("the image", &format!("operations/{}", row.meta.name)).at("digest"));
        }
        if let Some(owner) = self.state.image_with_container(tenant, digest) {
            return Err(in_use("the image", &format!("images/{owner}")).at("digest"));
        }
        self.emit(Event::ImageRemoved { tenant: tenant.clone(), digest });
        for container in embedded.into_iter().flatten() {
            // One that is still in use stays.
            drop(self.delete_image(tenant, container));
        }
        done(format!("tenants/{tenant}/images/{digest}"), true)
    }

    /// A job with a copy that runs the image or has an order to run it.
    fn runs(&self, tenant: &Name, digest: Digest) -> Option<String> {
        let start = (tenant.clone(), Name::first());
        let deployments =
            self.state.deployments.range(start..).take_while(|((of, _), _)| of == tenant);
        let mut jobs = deployments.flat_map(|((_, name), _)| self.state.jobs_of(tenant, name));
        let found = jobs.find(|(_, job)| {
            job.workload.image == digest
                || job
                    .placements
                    .iter()
                    .any(|placement| placement.scheduled.workload.image == digest)
        });
        found.map(|(key, _)| key.to_string())
    }

    pub(super) fn apply_package(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        version: &Version,
        applications: &[Application],
        catalog: &CatalogEntry,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        check::version(version, "version")?;
        let mut draft = draft.clone();
        let is_generated =
            !self.is_before(17) && draft.annotations.remove(crate::EXPIRES_ANNOTATION).is_some();
        let draft = &draft;
        let at = (tenant.clone(), draft.name.clone(), version.clone());
        let before = self.state.packages.get(&at).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "package")?;
        let complete = if self.is_before(15) {
            applications.to_vec()
        } else {
            self.state.with_containers(tenant, applications)?
        };
        let applications = complete.as_slice();
        let has_others = before.as_ref().is_some_and(|row| row.applications != applications);
        if has_others || before.as_ref().is_some_and(|row| **row.catalog != *catalog) {
            let field = if has_others { "spec.applications" } else { "spec.version" };
            return Err(Code::PackageImmutable
                .reject(format!("package {} {version} is stored with other content", draft.name))
                .at(field));
        }
        self.check_applications(tenant, applications)?;
        self.check_catalog(tenant, &draft.name, version, applications, catalog)?;
        let resource = resource(tenant, &draft.name, version);
        // A person who applies a generated version publishes it.
        if !is_generated && before.as_ref().is_some_and(|row| *row.expiry != crate::Expiry::Never) {
            let ((tenant, package, version), expiry) = (at.clone(), crate::Expiry::Never);
            self.emit(Event::PackageExpirySet { tenant, package, version, expiry });
        }
        let Some(written) = self.written(meta, draft, false) else {
            return done(resource, false);
        };
        self.emit(Event::PackageStored {
            tenant: tenant.clone(),
            written,
            version: version.clone(),
            applications: applications.to_vec(),
            catalog: Added(Box::new(catalog.clone())),
        });
        if is_generated && before.is_none() {
            let (tenant, package, version) = at;
            let expiry = crate::Expiry::Needed;
            self.emit(Event::PackageExpirySet { tenant, package, version, expiry });
        }
        done(resource, true)
    }

    fn check_applications(
        &self,
        tenant: &Name,
        applications: &[Application],
    ) -> Result<(), Rejection> {
        let field = "spec.applications";
        if applications.is_empty() {
            return Err(Code::Empty.reject("a package has at least one application").at(field));
        }
        if applications.len() > APPLICATIONS_MAX {
            return Err(check::too_many(field, applications.len(), APPLICATIONS_MAX));
        }
        check::distinct(applications, |application| &application.name, field)?;
        for (position, application) in applications.iter().enumerate() {
            let at = format!("{field}[{position}]");
            check::application(application, &at, self.context.feature_level)?;
            for (role, digest) in &application.artifacts {
                if !self.state.images.contains(&(tenant.clone(), *digest)) {
                    let field = format!("{at}.artifacts[{role}]");
                    return Err(check::unknown(Code::UnknownImage, "image", digest, &field));
                }
            }
            for (index, migration) in application.process.migrations.iter().enumerate() {
                let own = application.artifacts.get(&migration.name);
                let image =
                    own.and_then(|digest| self.state.images.get(&(tenant.clone(), *digest)));
                if image.is_some_and(|image| image.application.driver != application.driver) {
                    let message = format!(
                        "the image is not for driver {}, as its application is",
                        application.driver
                    );
                    return Err(Code::TaskInvalid
                        .reject(message)
                        .at(format!("{at}.migrations[{index}].image")));
                }
                if image.is_some_and(|image| image.parts.containers.is_some()) {
                    return Err(Code::TaskInvalid
                        .reject("an application image with containers cannot run as a migration")
                        .at(format!("{at}.migrations[{index}].image")));
                }
            }
        }
        crate::catalog::volume::check_shared(applications, field)?;
        crate::catalog::group::check_package(applications, field)?;
        crate::catalog::lasting_address::check_package(applications, field)?;
        check_order(applications, field)
    }

    pub(super) fn delete_package(
        &mut self,
        tenant: &Name,
        package: &Name,
        version: &Version,
    ) -> Decided {
        self.need_tenant(tenant)?;
        let at = (tenant.clone(), package.clone(), version.clone());
        if !self.state.packages.contains(&at) {
            let name = format!("{package} {}", check::shown(version));
            return Err(check::unknown(Code::UnknownPackage, "package", name, "package"));
        }
        let start = (tenant.clone(), Name::first());
        let all = self.state.deployments.range(start..).take_while(|((of, _), _)| of == tenant);
        let uses = |row: &Deployment| {
            row.specs().any(|(_, _, spec)| spec.package == *package && spec.version == *version)
        };
        let users: Vec<Name> =
            all.filter(|(_, row)| uses(row)).map(|((_, name), _)| name.clone()).take(1).collect();
        if let Some(user) = users.first() {
            return Err(in_use("the package", &format!("deployments/{user}")).at("package"));
        }
        self.check_not_required(tenant, package, version)?;
        let (tenant, package, version) = at;
        let resource = resource(&tenant, &package, &version);
        let release = ReleaseKey::new(&tenant, &package, &version);
        self.emit(Event::PackageRemoved { tenant, package, version });
        self.package_deleted(&release)?;
        done(resource, true)
    }
}

/// Applications wait only for others of their package, and none for itself.
fn check_order(applications: &[Application], field: &str) -> Result<(), Rejection> {
    for (position, application) in applications.iter().enumerate() {
        let is_there = |name: &&Name| applications.iter().any(|other| other.name == **name);
        if let Some(missing) = application.process.after.iter().find(|name| !is_there(name)) {
            let at = format!("{field}[{position}].after");
            return Err(check::unknown(Code::UnknownApplication, "application", missing, &at));
        }
    }
    let mut started: BTreeSet<&Name> = BTreeSet::new();
    let mut waiting: Vec<&Application> = applications.iter().collect();
    while let Some(position) = waiting.iter().position(|application| {
        let Process { after, depends_on, .. } = &*application.process;
        after.iter().chain(depends_on.keys()).all(|name| started.contains(name))
    }) {
        started.insert(&waiting.swap_remove(position).name);
    }
    match waiting.first() {
        Some(stuck) => Err(Code::ProcessInvalid
            .reject(format!("application {} would wait for itself", stuck.name))
            .at(if stuck.process.depends_on.is_empty() {
                format!("{field}.after")
            } else {
                format!("{field}.depends_on")
            })),
        None => Ok(()),
    }
}

fn resource(tenant: &Name, package: &Name, version: &str) -> String {
    format!("tenants/{tenant}/packages/{package}/versions/{version}")
}

pub(super) fn in_use(what: &str, by: &str) -> Rejection {
    Code::InUse.reject(format!("{what} is used by {by}")).with("by", by)
}
