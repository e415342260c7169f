//! Copies packages with their content into other tenants.

use crate::{
    CatalogCommand, Draft, Event, Name, Package, Rejection,
    decide::{
        Decided, Decision,
        check::{self, CheckResult},
        done,
    },
    rejection::Code,
};

impl Decision<'_> {
    pub(in crate::decide) fn catalog_command(&mut self, command: &CatalogCommand) -> Decided {
        match command {
            CatalogCommand::SetSource(tenant) => {
                tenant.iter().try_for_each(|tenant| self.need_live_tenant(tenant))?;
                let changed = *self.state.globals.extension_source != *tenant;
                if changed {
                    self.emit(Event::ExtensionSourceSet { tenant: tenant.clone() });
                }
                done(
                    tenant.iter().map(|tenant| format!("tenants/{tenant}")).collect::<String>(),
                    changed,
                )
            }
            CatalogCommand::ReplaceContent(change) => self.replace_content(change),
            CatalogCommand::Expire(tenant, limit) => self.expire_versions(tenant, *limit),
            CatalogCommand::Prune(prune) => self.prune(prune),
            CatalogCommand::Sync(tenant) => {
                self.need_live_tenant(tenant)?;
                if self.state.globals.extension_source.is_none() {
                    return Err(Code::NoExtensions.reject("no tenant is the source of extensions"));
                }
                let changed = self.copy_extensions(tenant)?;
                done(format!("tenants/{tenant}"), changed)
            }
        }
    }

    /// Copies the extensions whose version a tenant lacks. Returns whether there were any.
    pub(in crate::decide) fn copy_extensions(&mut self, tenant: &Name) -> Result<bool, Rejection> {
        let Some(source) = self.state.globals.extension_source.0.clone() else { return Ok(false) };
        let all = self.state.extensions().into_iter();
        let lacking = all.filter(|package| {
            self.state.package(tenant, &package.meta.name, &package.version).is_none()
        });
        let lacking: Vec<Package> = lacking.cloned().collect();
        for package in &lacking {
            let (labels, annotations) =
                (package.meta.labels.clone(), package.meta.annotations.clone());
            let draft =
                Draft { name: package.meta.name.clone(), labels, annotations, if_revision: None };
            self.copy_package(&source, package, tenant, &draft).map_err(|rejection| {
                let message =
                    format!("extension {}@{}: {}", draft.name, package.version, rejection.message);
                Rejection { message, ..rejection.at("") }
            })?;
        }
        Ok(!lacking.is_empty())
    }

    /// Copies a package of `owner` with its images.
    pub(in crate::decide) fn copy_package(
        &mut self,
        owner: &Name,
        package: &Package,
        tenant: &Name,
        draft: &Draft,
    ) -> CheckResult {
        let images = package
            .applications
            .iter()
            .flat_map(|application| application.artifacts.values().copied());
        for digest in images.chain(package.catalog.digests()) {
            let image = self.state.images.get_arc(&(owner.clone(), digest)).cloned();
            let image =
                image.ok_or_else(|| check::unknown(Code::UnknownImage, "image", digest, ""))?;
            self.register_image(
                tenant,
                (digest, image.size_bytes),
                &image.application,
                &image.parts,
            )?;
        }
        self.apply_package(tenant, draft, &package.version, &package.applications, &package.catalog)
            .map(drop)
    }

    /// Rejects the deletion of the tenant whose extensions others get.
    pub(in crate::decide) fn check_not_source(&self, tenant: &Name) -> CheckResult {
        if self.state.globals.extension_source.as_ref() != Some(tenant) {
            return Ok(());
        }
        let remedy = "name another one, or none, with `muster catalog source`".to_owned();
        let message = format!("tenant {tenant} is the source of extensions");
        Err(Rejection { remedy, ..Code::InUse.reject(message).at("tenant") })
    }
}
