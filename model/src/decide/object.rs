//! Resources of simple kinds.

use super::{Decided, Decision, check, done, package::in_use};
use crate::{
    Draft, Event, LogSink, Name, ObjectKind, ObjectSpec, Registry, Rejection, Secret,
    limits::LOG_SINKS_MAX, rejection::Code,
};

impl Decision<'_> {
    pub(super) fn apply_object(
        &mut self,
        tenant: &Name,
        draft: &Draft,
        spec: &ObjectSpec,
    ) -> Decided {
        self.need_live_tenant(tenant)?;
        let kind = spec.kind();
        self.finish_task_steps(tenant, kind, &draft.name);
        let before = self.state.objects.get(&(tenant.clone(), kind, draft.name.clone())).cloned();
        let meta = before.as_ref().map(|row| &row.meta);
        check::envelope(self.context, meta, draft, kind.word())?;
        let stored = before.as_ref().map(|row| &row.spec);
        let completed =
            self.with_backup_format(spec, stored).or_else(|| self.with_sink_pods(spec, stored));
        let spec = completed.as_ref().unwrap_or(spec);
        spec.check(self.context.feature_level)?;
        let rewritten = before.as_ref().is_some_and(|row| row.spec != *spec);
        let resource = resource(tenant, kind, &draft.name);
        let Some(mut written) = self.written(meta, draft, rewritten) else {
            return done(resource, false);
        };
        for spec in before.iter().map(|row| &row.spec).chain([spec]) {
            self.check_control_alerts(tenant, &draft.name, spec)?;
            self.check_config_rights((tenant, &draft.name), spec, false)?;
        }
        self.check_references(tenant, &draft.name, spec)?;
        self.check_task_owner(tenant, &draft.name, spec)?;
        if kind == ObjectKind::LogSink
            && before.is_none()
            && self.state.log_sinks(tenant).count() >= LOG_SINKS_MAX
        {
            let message = format!("a tenant has at most {LOG_SINKS_MAX} log sinks");
            let rejection = Code::TooMany.reject(message).at("name");
            return Err(Rejection { remedy: "delete another one first".to_owned(), ..rejection });
        }
        written.respecified = before.as_ref().is_some_and(|row| !row.spec.is_like(spec));
        let nothing = Secret::default();
        let new_values = match spec {
            ObjectSpec::Secret(now) => {
                let was = self.state.secret(tenant, &draft.name).unwrap_or(&nothing);
                Some(self.new_values((tenant, &draft.name), (was, now))?)
            }
            _ => None,
        };
        let spec = Box::new(spec.clone());
        self.emit(Event::ObjectApplied { tenant: tenant.clone(), written, spec });
        if let Some(new_values) = new_values {
            // The first wave is the sites whose values differ, which only the previous ones tell.
            if !self.state.sites_with_secret(tenant, &draft.name).is_empty() {
                self.keep_previous_values(tenant, &draft.name, &new_values);
            }
            self.restart_users(tenant, &new_values);
            self.keep_previous_values(tenant, &draft.name, &new_values);
        }
        let after = self.state.objects.get(&(tenant.clone(), kind, draft.name.clone())).cloned();
        for row in before.iter().chain(&after) {
            self.object_changed(tenant, row)?;
        }
        self.task_owner_changed(tenant, kind, &draft.name, before.is_none())?;
        self.follow_in_configs((tenant, &draft.name), kind, before.as_ref())?;
        done(resource, true)
    }

    /// Completes a sink that leaves out `pods`. One that exists must not get more output or hosts unasked.
    fn with_sink_pods(&self, spec: &ObjectSpec, before: Option<&ObjectSpec>) -> Option<ObjectSpec> {
        if self.is_before(18) {
            return None;
        }
        let ObjectSpec::LogSink(sink) = spec else { return None };
        let usual = match before {
            Some(ObjectSpec::LogSink(before)) => before.pods.0,
            _ => Some(true),
        };
        Some(ObjectSpec::LogSink(LogSink { pods: sink.pods.0.or(usual).into(), ..sink.clone() }))
    }

    pub(super) fn delete_object(
        &mut self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
    ) -> Decided {
        self.need_tenant(tenant)?;
        let Some(row) = self.state.objects.get(&(tenant.clone(), kind, name.clone())).cloned()
        else {
            return Err(check::unknown(Code::UnknownObject, kind.word(), name, "resource"));
        };
        self.check_control_alerts(tenant, name, &row.spec)?;
        self.check_config_rights((tenant, name), &row.spec, true)?;
        if kind == ObjectKind::Secret
            && let Some(users) = self.state.users_with(tenant, Some(name)).get(name)
            && let Some(user) = users.first()
        {
            return Err(in_use(&format!("the secret {name}"), user).at("resource"));
        }
        if kind == ObjectKind::Secret
            && let Some(user) = self.state.database_leaving(tenant, name)
        {
            return Err(in_use(&format!("the secret {name}"), &user.to_string()).at("resource"));
        }
        if kind == ObjectKind::Secret {
            self.check_backup_secret(tenant, name, &Secret::default())
                .map_err(|own| own.at("resource"))?;
        }
        if kind == ObjectKind::Database {
            self.check_database_unused(tenant, name)?;
        }
        if kind == ObjectKind::Window {
            self.check_window_unused(tenant, name)?;
        }
        if let ObjectSpec::Registry(registry) = &row.spec {
            self.check_scopes_stay_reserved(tenant, name, registry)?;
        }
        self.emit(Event::ObjectRemoved { tenant: tenant.clone(), kind, name: name.clone() });
        self.object_changed(tenant, &row)?;
        self.task_owner_changed(tenant, kind, name, false)?;
        self.follow_in_configs((tenant, name), kind, Some(&row))?;
        done(resource(tenant, kind, name), true)
    }

    /// Leaves to admins the resources that decide who hears of the control plane's problems.
    fn check_control_alerts(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &ObjectSpec,
    ) -> Result<(), Rejection> {
        if self.is_before(16) {
            return Ok(());
        }
        let reports = |notifier: &Name| self.state.reports_control_plane(tenant, notifier);
        let is_reserved = || match spec {
            ObjectSpec::Notifier(notifier) => *notifier.control_plane || reports(name),
            ObjectSpec::Silence(silence) => crate::is_control_key(&silence.alert),
            ObjectSpec::Secret(_) => self.state.notifiers(tenant).any(|(user, notifier)| {
                notifier.secrets().any(|(secret, _)| secret == name) && reports(user)
            }),
            _ => false,
        };
        if !is_reserved() || self.is_called_by_admin() {
            return Ok(());
        }
        if matches!(spec, ObjectSpec::Silence(_)) {
            let message = "the silence names alerts of the control plane";
            return Err(Code::ControlAlerts.reject(message).at("spec.alert"));
        }
        let message =
            format!("{} {name} affects the alerts of the control plane", spec.kind().word());
        Err(Code::ControlAlerts.reject(message).at("metadata.name"))
    }

    /// Without its reservation a scope would come from the tenant's other registries, or from the next one.
    fn check_scopes_stay_reserved(
        &self,
        tenant: &Name,
        name: &Name,
        registry: &Registry,
    ) -> Result<(), Rejection> {
        let all = self.state.npm_registries(tenant);
        for scope in registry.reserved_scopes.iter() {
            if all.iter().filter(|other| other.reserves(scope)).count() < 2 {
                let message = format!("only the registry {name} reserves the scope {scope}");
                let remedy = "add the scope to another registry, or remove it from reservedScopes";
                let rejection = Code::InUse.reject(message).with("by", scope).at("resource");
                return Err(Rejection { remedy: remedy.to_owned(), ..rejection });
            }
        }
        Ok(())
    }
}

fn resource(tenant: &Name, kind: ObjectKind, name: &Name) -> String {
    format!("tenants/{tenant}/{}/{name}", kind.plural())
}
