//! The commands that a source may give, and the callers who may change a source.
//!
//! The node checks the roles of a source as those of any caller. These rules hold whatever its roles are.

use crate::{
    COMPOSE_ANNOTATION, Caller, Command, GitSource, HostAction, ManagedKey, Name, ObjectKind,
    ObjectSpec, Rejection, Role,
    decide::{Decision, check::CheckResult},
    limits::SOURCES_MAX,
    rejection::Code,
    source::meta_of,
};

/// The effect of a command that sources may give.
enum Effect {
    Applies(ManagedKey),
    Deletes(ManagedKey),
    /// It deletes a secret or a package version that a Compose project no longer needs.
    Tidies(ManagedKey),
    /// It stores images, or records a step of the source itself.
    Records,
}

/// The tenant and the effect of a command; `None` if `source` may not give it.
fn effect<'a>(command: &'a Command, source: &Name, level: u32) -> Option<(&'a Name, Effect)> {
    use Effect::{Applies, Deletes, Records, Tidies};
    Some(match command {
        Command::ApplyHost { tenant, draft, .. } => {
            (tenant, Applies(ManagedKey::Host(draft.name.clone())))
        }
        Command::ApplyCluster { tenant, draft, .. } => {
            (tenant, Applies(ManagedKey::Cluster(draft.name.clone())))
        }
        Command::ApplyPackage { tenant, draft, version, .. } => {
            (tenant, Applies(ManagedKey::Package(draft.name.clone(), version.clone())))
        }
        Command::ApplyDeployment { tenant, draft, .. } => {
            (tenant, Applies(ManagedKey::Deployment(draft.name.clone())))
        }
        Command::ApplyObject { tenant, draft, spec } => {
            (tenant, Applies(ManagedKey::Object(spec.kind(), draft.name.clone())))
        }
        Command::DeleteDeployment { tenant, deployment, .. } => {
            (tenant, Deletes(ManagedKey::Deployment(deployment.clone())))
        }
        Command::DeleteObject { tenant, kind, name }
            if ManagedKey::Object(*kind, name.clone()).is_pruned(level) =>
        {
            (tenant, Deletes(ManagedKey::Object(*kind, name.clone())))
        }
        Command::DeleteObject { tenant, kind: ObjectKind::Secret, name } => {
            (tenant, Tidies(ManagedKey::Object(ObjectKind::Secret, name.clone())))
        }
        Command::DeletePackage { tenant, package, version } => {
            (tenant, Tidies(ManagedKey::Package(package.clone(), version.clone())))
        }
        Command::RegisterImage { tenant, .. } | Command::PutContent { tenant, .. } => {
            (tenant, Records)
        }
        Command::Source(own) if own.source == *source && own.step.guard().is_some() => {
            (&own.tenant, Records)
        }
        _ => return None,
    })
}

fn forbidden(message: String) -> Rejection {
    Code::SourceForbidden.reject(message).at("metadata.name")
}

impl Decision<'_> {
    /// Rejects a command of a source that goes beyond its own resources.
    pub(in crate::decide) fn check_source_caller(&self, command: &Command) -> CheckResult {
        let Caller::Source { tenant, source, .. } = &self.context.caller else { return Ok(()) };
        self.check_active(tenant, source, true)?;
        let Some((of, effect)) = effect(command, source, self.context.feature_level) else {
            let deletes = if self.is_before(16) {
                crate::replay::v15::SOURCE_DELETES
            } else {
                "no resource that has data or machines"
            };
            let message = format!(
                "a source changes no tenant, role binding, identity provider or token, and deletes {deletes}"
            );
            return Err(Code::SourceForbidden.reject(message));
        };
        if of != tenant {
            let message = format!("source {source} changes only the tenant {tenant}");
            return Err(Code::SourceForbidden.reject(message).at("metadata.tenant"));
        }
        if let Command::ApplyObject { spec, .. } = command
            && let ObjectSpec::Operation(operation) = &**spec
            && operation.action == HostAction::RemoveKubernetes
        {
            let message = "a source does not remove Kubernetes, because that deletes its volumes";
            let remedy = "remove the manifest, and use `muster kubernetes remove`".to_owned();
            return Err(Rejection {
                remedy,
                ..Code::SourceForbidden.reject(message).at("spec.action")
            });
        }
        match effect {
            Effect::Records => Ok(()),
            Effect::Applies(key) if key.is_shared(self.context.feature_level) => Ok(()),
            Effect::Applies(key) => self.check_manageable((tenant, source), &key),
            Effect::Tidies(key) => {
                let row = self.state.row(&key.key(tenant));
                let meta = row.as_ref().and_then(meta_of);
                if meta.is_some_and(|meta| !meta.annotations.contains_key(COMPOSE_ANNOTATION)) {
                    return Err(forbidden(format!("{key} belongs to no Compose project")));
                }
                self.check_manageable((tenant, source), &key)
            }
            Effect::Deletes(key) => {
                let sync = self.state.source_sync(tenant, source);
                let Some(managed) = sync.and_then(|sync| sync.inventory.get(&key)) else {
                    return Err(forbidden(format!("source {source} does not manage {key}")));
                };
                let row = self.state.row(&key.key(tenant));
                if row.as_ref().and_then(meta_of).is_some_and(|meta| meta.uid != managed.uid) {
                    return Err(forbidden(format!("{key} was deleted and created again by hand")));
                }
                Ok(())
            }
        }
    }

    /// Rejects a resource that this source cannot manage.
    pub(super) fn check_manageable(
        &self,
        (tenant, source): (&Name, &Name),
        key: &ManagedKey,
    ) -> CheckResult {
        match key {
            ManagedKey::Object(ObjectKind::GitSource, _) => {
                return Err(forbidden("a source creates and changes no source".to_owned()));
            }
            ManagedKey::Object(ObjectKind::Secret, name) => {
                let user = self.state.git_sources_of(tenant).find(|(_, own)| {
                    own.credentials.iter().chain(&own.webhook_secret).any(|used| used == name)
                });
                if let Some((user, _)) = user {
                    return Err(forbidden(format!("source {} uses the secret {name}", user.name)));
                }
            }
            _ => {}
        }
        match self.state.managed_by(tenant, key).filter(|other| *other != source) {
            Some(other) => Err(Code::OtherSource
                .reject(format!("source {other} manages {key}"))
                .at("metadata.name")
                .with("source", other)),
            None => Ok(()),
        }
    }

    /// Rejects a new or changed source whose caller would gain roles through its repository.
    pub(in crate::decide) fn check_source(
        &self,
        tenant: &Name,
        name: &Name,
        spec: &GitSource,
    ) -> CheckResult {
        let before = self.state.git_source(tenant, name).map(|(_, before)| before);
        if before.is_none() && self.state.git_sources_of(tenant).count() >= SOURCES_MAX {
            let message = format!("a tenant has at most {SOURCES_MAX} Git sources");
            let rejection = Code::TooMany.reject(message).at("metadata.name");
            return Err(Rejection { remedy: "delete another one first".to_owned(), ..rejection });
        }
        let caller = &self.context.caller;
        let only_pauses =
            before.is_some_and(|was| GitSource { paused: spec.paused, ..was.clone() } == *spec);
        if only_pauses || matches!(caller, Caller::System | Caller::Node(_)) {
            return Ok(());
        }
        let held = self.state.roles_of_caller(caller, Some(tenant));
        let is_lacking = |role: &Role| !held.iter().any(|own| own.includes(*role));
        match before.into_iter().chain([spec]).flat_map(GitSource::roles).find(is_lacking) {
            Some(role) => Err(Code::SourceRoles
                .reject(format!("source {name} has the role {role}, which the caller lacks"))
                .at("spec.roles")
                .with("role", role)),
            None => Ok(()),
        }
    }
}
