//! Tenants.

use super::{Decided, Decision, check, done};
use crate::{Draft, Event, Key, Name, Work, limits::DISPLAY_NAME_MAX, rejection::Code};

impl Decision<'_> {
    pub(super) fn apply_tenant(&mut self, draft: &Draft, display_name: &str) -> Decided {
        let before = self.state.tenants.get(&draft.name).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, "tenant")?;
        let length = display_name.chars().count();
        if length > DISPLAY_NAME_MAX || length == 0 || display_name.chars().any(char::is_control) {
            return Err(Code::DisplayName
                .reject(format!("a display name of {length} characters is refused"))
                .at("display_name")
                .with("max", DISPLAY_NAME_MAX));
        }
        let respecified = before.as_ref().is_some_and(|row| row.display_name != display_name);
        let resource = format!("tenants/{}", draft.name);
        let Some(written) = self.written(meta, draft, respecified) else {
            return done(resource, false);
        };
        self.emit(Event::TenantApplied { written, display_name: display_name.into() });
        if before.is_none() {
            self.copy_extensions(&draft.name)?;
        }
        done(resource, true)
    }

    /// Requests the deletion of everything in the tenant; the tenant's row is removed last.
    pub(super) fn delete_tenant(&mut self, tenant: &Name) -> Decided {
        self.need_tenant(tenant)?;
        self.check_not_source(tenant)?;
        self.check_not_programs(tenant, None)?;
        let changed = self.request_deletion(Key::Tenant(tenant.clone()), false);
        let state = &self.state;
        let deployments = state.deployments_of(tenant);
        let deployments =
            deployments.map(|row| Key::Deployment(tenant.clone(), row.meta.name.clone()));
        let mut keys: Vec<Key> = deployments.collect();
        let fleet = || {
            let clusters = state.clusters_of(tenant);
            let clusters = clusters.map(|row| Key::Cluster(tenant.clone(), row.meta.name.clone()));
            let hosts = state.hosts.range((tenant.clone(), Name::first())..).map(|(at, _)| at);
            let hosts = hosts.take_while(|(of, _)| of == tenant).cloned();
            clusters.chain(hosts.map(|(t, name)| Key::Host(t, name)))
        };
        if self.fits(fleet()) && self.fits(state.volumes_of(tenant, None)) {
            keys.extend(fleet());
            self.delete_volumes_of(tenant, None);
        } else {
            self.defer(tenant, Work::Deletion);
        }
        for key in keys {
            self.request_deletion(key, false);
        }
        done(format!("tenants/{tenant}"), changed)
    }
}
