//! Rejects a change if something that it depends on is no longer as the user saw it.

mod data;

use super::{Decision, check};
use crate::{
    Caller, Cluster, Command, Deployment, Meta, Name, ObjectKind, Rejection, Revision, Targets,
    VolumeCommand,
};

fn unchanged_since(
    since: Revision,
    what: &str,
    name: &Name,
    meta: Option<&Meta>,
) -> Result<(), Rejection> {
    match meta {
        Some(meta) if meta.changed_by_user() > since => Err(check::conflict(what, name, meta)),
        _ => Ok(()),
    }
}

impl Decision<'_> {
    /// Rejects the commands if a user changed something after `since` that they depend on.
    pub(super) fn check_unchanged(
        &self,
        since: Revision,
        commands: &[Command],
    ) -> Result<(), Rejection> {
        for (position, command) in commands.iter().enumerate() {
            self.unchanged(since, command)
                .and_then(|()| self.removals_unchanged(since, command))
                .and_then(|()| self.jobs_unchanged(since, command))
                .and_then(|()| data::check(&self.state, self.context, since, command))
                .map_err(|rejection| rejection.within(&format!("documents[{position}]")))?;
        }
        Ok(())
    }

    /// The resources that decide which jobs a command starts, stops or moves.
    fn jobs_unchanged(&self, since: Revision, command: &Command) -> Result<(), Rejection> {
        if self.is_before(11) {
            return Ok(());
        }
        let state = &self.state;
        let (tenant, host, cluster, deployment) = match command {
            Command::CordonHost { tenant, host, .. } | Command::DeleteHost { tenant, host, .. } => {
                (tenant, Some(host), state.cluster_of(tenant, host), None)
            }
            Command::DeclareHostLost { tenant, host, .. }
            | Command::DistrustHost { tenant, host, .. }
            | Command::ApplyHost { tenant, draft: crate::Draft { name: host, .. }, .. }
                if !self.is_before(15) =>
            {
                (tenant, Some(host), state.cluster_of(tenant, host), None)
            }
            Command::DeleteCluster { tenant, cluster, .. } => (tenant, None, Some(cluster), None),
            Command::ApplyCluster { tenant, draft, .. } => (tenant, None, Some(&draft.name), None),
            Command::DeleteDeployment { tenant, deployment, .. } => {
                (tenant, None, None, Some(deployment))
            }
            Command::Volume(inner) => match &**inner {
                VolumeCommand::DeleteWithDeployment { tenant, deployment, .. } => {
                    (tenant, None, None, Some(deployment))
                }
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        // The jobs of a drained host go to the other members. A cordon is recorded only in a host's revision.
        if let (Command::CordonHost { drain, .. }, Some(cluster)) = (command, cluster)
            && **drain
        {
            let members =
                state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
            let changed = members.filter_map(|name| state.host(tenant, name)).find(|row| {
                row.meta.changed_by_user() > since
                    || (row.cordoned && row.moves.is_empty() && row.meta.revision > since)
            });
            if let Some(row) = changed {
                let meta = Meta { user_revision: row.meta.revision.into(), ..row.meta.clone() };
                return Err(check::conflict("host", &meta.name, &meta));
            }
        }
        let host = host.and_then(|name| Some(("host", &state.host(tenant, name)?.meta)));
        let own = cluster.and_then(|name| Some(("cluster", &state.cluster(tenant, name)?.meta)));
        let deployments: Vec<&Name> = match command {
            Command::ApplyCluster { draft, .. } => {
                let all = state.deployments_of(tenant);
                let related = all.filter(|row| self.may_run_on(tenant, row, &draft.name));
                related.map(|row| &row.meta.name).collect()
            }
            _ => cluster
                .into_iter()
                .flat_map(|name| state.deployments_on(tenant, name))
                .chain(deployment)
                .collect(),
        };
        let deployments = deployments
            .into_iter()
            .filter_map(|name| Some(("deployment", &state.deployment(tenant, name)?.meta)));
        let changed = host
            .into_iter()
            .chain(own)
            .chain(deployments)
            .find(|(_, meta)| meta.changed_by_user() > since);
        changed.map_or(Ok(()), |(what, meta)| Err(check::conflict(what, &meta.name, meta)))
    }

    /// Whether a deployment is on a cluster, or may come to it: new labels may match any selector.
    fn may_run_on(&self, tenant: &Name, row: &Deployment, cluster: &Name) -> bool {
        let Targets::Clusters(names) = &row.spec.targets else { return true };
        self.is_before(15)
            || names.contains(cluster)
            || self.state.deployments_on(tenant, cluster).any(|name| *name == row.meta.name)
    }

    fn unchanged(&self, since: Revision, command: &Command) -> Result<(), Rejection> {
        let state = &self.state;
        let seen =
            |what: &str, name: &Name, meta: Option<&Meta>| unchanged_since(since, what, name, meta);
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
            Command::BindRole { operator, scope, .. } if !self.is_before(10) => {
                let row = state.bindings.get(&(operator.clone(), scope.clone()));
                seen("role binding", operator, row.map(|row| &row.meta))
            }
            Command::BindPeople(binding) => {
                let row = state.bindings.get(&(binding.name.clone(), binding.scope.clone()));
                seen("role binding", &binding.name, row.map(|row| &row.meta))
            }
            Command::ApplyProvider { draft: crate::Draft { name, .. }, .. }
            | Command::DeleteProvider { name } => {
                seen("identity provider", name, state.providers.get(name).map(|row| &row.meta))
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
                let named = |name: &Name, cluster: &Cluster| match &spec.targets {
                    Targets::Clusters(names) => names.contains(name),
                    // In a large fleet some cluster always changes. One that has no jobs and gets none does not matter.
                    Targets::Selector(_) | Targets::Expression(_) if !self.is_before(15) => {
                        spec.targets.includes(name, cluster)
                            || state.deployments_on(tenant, name).any(|own| *own == draft.name)
                    }
                    // A cluster may match now, or may have matched then.
                    Targets::Selector(_) | Targets::Expression(_) | Targets::Required => true,
                };
                let clusters = state.clusters.range((tenant.clone(), Name::first())..);
                let clusters = clusters.take_while(|((of, _), _)| of == tenant);
                let mut named = clusters.filter(|((_, name), row)| {
                    row.meta.changed_by_user() > since && named(name, row)
                });
                named.try_for_each(|((_, name), row)| seen("cluster", name, Some(&row.meta)))
            }
            _ => Ok(()),
        }
    }

    /// The further resources that decide what the commit of a source removes.
    fn removals_unchanged(&self, since: Revision, command: &Command) -> Result<(), Rejection> {
        let state = &self.state;
        let seen =
            |what: &str, name: &Name, meta: Option<&Meta>| unchanged_since(since, what, name, meta);
        match command {
            // A source may remove a deployment only from the clusters of its plan.
            Command::DeleteDeployment { tenant, deployment, .. }
                if matches!(self.context.caller, Caller::Source { .. }) =>
            {
                state.deployment_clusters_of(tenant, deployment).try_for_each(|((.., name), _)| {
                    seen("cluster", name, state.cluster(tenant, name).map(|row| &row.meta))
                })
            }
            // Clusters inherit the labels of these. New ones do not count, so that a commit passes while sites are set up.
            Command::Source(own) => [ObjectKind::Region, ObjectKind::Site]
                .into_iter()
                .flat_map(|kind| state.objects_of(&own.tenant, kind))
                .filter(|row| row.meta.uid.revision <= since)
                .try_for_each(|row| seen(row.spec.kind().word(), &row.meta.name, Some(&row.meta))),
            _ => Ok(()),
        }
    }
}
