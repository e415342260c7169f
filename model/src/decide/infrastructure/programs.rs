//! Names the programs for hosts, and keeps their image.

use crate::{
    Digest, Event, HostPrograms, Name, PROGRAMS_APPLICATION, Rejection,
    decide::{Decided, Decision, check, check::CheckResult, done},
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn set_programs(&mut self, programs: Option<&HostPrograms>) -> Decided {
        let mut resource = String::new();
        if let Some(HostPrograms { tenant, image, .. }) = programs {
            self.need_live_tenant(tenant)?;
            self.need_own_programs(tenant, *image, "image")?;
            resource = format!("tenants/{tenant}/images/{image}");
        }
        let changed = self.state.globals.host_programs.as_deref() != programs;
        if changed {
            self.emit(Event::HostProgramsSet { programs: programs.cloned() });
        }
        done(resource, changed)
    }

    /// Rejects an image that the tenant lacks, or that has another application than muster.
    pub(super) fn need_own_programs(
        &self,
        tenant: &Name,
        image: Digest,
        field: &str,
    ) -> CheckResult {
        let found = self.state.images.get(&(tenant.clone(), image));
        let found =
            found.ok_or_else(|| check::unknown(Code::UnknownImage, "image", image, field))?;
        let name = &found.application.name;
        if name.as_str() == PROGRAMS_APPLICATION {
            return Ok(());
        }
        let message = format!("the image has the application {name}, not muster");
        Err(Code::ObjectField.reject(message).at(field))
    }

    /// Gives a tenant this image if it is that of the programs, because agents download only images of their own tenant.
    pub(super) fn share_programs(&mut self, tenant: &Name, digest: Digest) -> CheckResult {
        let shared = self.state.host_programs().filter(|(programs, _)| programs.image == digest);
        let Some(mut image) = shared.map(|(_, image)| image.clone()) else { return Ok(()) };
        if !self.is_before(18) {
            // The upgrade goes on when an admin sets other programs.
            image.parts.chosen_in.0 = [tenant.clone()].into();
        }
        self.register_image(tenant, (digest, image.size_bytes), &image.application, &image.parts)
            .map(drop)
    }

    /// Rejects an upgrade to an image that no admin has chosen. Others than admins get only the present programs,
    /// because an earlier agent may enforce less.
    pub(super) fn check_admins_program(&self, tenant: &Name, image: Digest) -> CheckResult {
        if self.is_before(18) || self.state.is_set_program(image) {
            return Ok(());
        }
        let message = if !self.state.is_admins_program(tenant, image) {
            "no admin has chosen this image, which hosts would run as root"
        } else if !self.state.may_choose_programs(&self.context.caller, tenant) {
            "only an admin can upgrade hosts to other programs than the present ones"
        } else {
            return Ok(());
        };
        let remedy = "name the image that `muster control programs` shows; an admin sets it with `muster control set-programs`".to_owned();
        Err(Rejection { remedy, ..Code::AdminPrograms.reject(message).at("spec.image") })
    }

    /// Rejects the deletion of the image of the programs, or with `None` that of the tenant which keeps it.
    pub(in crate::decide) fn check_not_programs(
        &self,
        tenant: &Name,
        image: Option<Digest>,
    ) -> CheckResult {
        let programs = self.state.globals.host_programs.as_deref();
        let kept = programs.filter(|programs| programs.tenant == *tenant);
        if kept.is_none_or(|programs| image.is_some_and(|image| image != programs.image)) {
            return Ok(());
        }
        let (message, field) = match image {
            Some(_) => ("the image has the programs for hosts".to_owned(), "digest"),
            None => (format!("tenant {tenant} keeps the programs for hosts"), "tenant"),
        };
        let remedy = "an admin replaces them, or moves them to another tenant, with `muster control set-programs`".to_owned();
        Err(Rejection { remedy, ..Code::InUse.reject(message).at(field) })
    }
}
