//! Rejects a change if something that it depends on is no longer as the user saw it.

use super::{Decision, check};
use crate::{Command, Meta, Name, Rejection, Revision, Targets};

impl Decision<'_> {
    /// Rejects the commands if a user changed something after `since` that they depend on.
    pub(super) fn check_unchanged(
        &self,
        since: Revision,
        commands: &[Command],
    ) -> Result<(), Rejection> {
        for (position, command) in commands.iter().enumerate() {
            self.unchanged(since, command)
                .map_err(|it| it.within(&format!("documents[{position}]")))?;
        }
        Ok(())
    }

    fn unchanged(&self, since: Revision, command: &Command) -> Result<(), Rejection> {
        let state = &self.state;
        let seen = |what: &str, name: &Name, meta: Option<&Meta>| match meta {
            Some(meta) if meta.changed_by_user() > since => Err(check::conflict(what, name, meta)),
            _ => Ok(()),
        };
        match command {
            Command::ApplyTenant { draft, .. } => {
                let row = state.tenants.get(&draft.name);
                seen("tenant", &draft.name, row.map(|row| &row.meta))
            }
            Command::ApplyHost { tenant, draft, .. } => {
                seen("host", &draft.name, state.host(tenant, &draft.name).map(|row| &row.meta))
            }
            Command::ApplyCluster { tenant, draft, .. } => {
                let row = state.cluster(tenant, &draft.name);
                seen("cluster", &draft.name, row.map(|row| &row.meta))
            }
            Command::BindRole { operator, scope, .. }
                if self.context.feature_level >= crate::LEVEL_GATE =>
            {
                let row = state.bindings.get(&(operator.clone(), scope.clone()));
                seen("role binding", operator, row.map(|row| &row.meta))
            }
            Command::ApplyObject { tenant, draft, spec } => {
                let at = (tenant.clone(), spec.kind(), draft.name.clone());
                let row = state.objects.get(&at);
                seen(spec.kind().word(), &draft.name, row.map(|row| &row.meta))
            }
            Command::ApplyDeployment { tenant, draft, spec } => {
                let row = state.deployment(tenant, &draft.name);
                seen("deployment", &draft.name, row.map(|row| &row.meta))?;
                let at = (tenant.clone(), spec.package.clone(), spec.version.clone());
                let row = state.packages.get(&at);
                seen("package", &spec.package, row.map(|row| &row.meta))?;
                let named = |name: &Name| match &spec.targets {
                    Targets::Clusters(names) => names.contains(name),
                    // A cluster may match now, or may have matched then.
                    Targets::Selector(_) | Targets::Required => true,
                };
                let clusters = state.clusters.range((tenant.clone(), Name::first())..);
                let clusters = clusters.take_while(|((of, _), _)| of == tenant);
                let mut named = clusters.filter(|((_, name), _)| named(name));
                named.try_for_each(|((_, name), row)| seen("cluster", name, Some(&row.meta)))
            }
            _ => Ok(()),
        }
    }
}
