//! Rejects a change that could now cost other data than its plan named.
//!
//! Reports of agents and steps of control move data too, so these checks read more than the changes of users.

use crate::{
    Command, Context, Meta, Name, ObjectKind, ObjectSpec, Rejection, Revision, State, TaskCommand,
    VolumeCommand, VolumeKey,
    decide::check::{CheckResult, conflict},
    rejection::Code,
};

/// The state, and the revision of a plan.
#[derive(Clone, Copy)]
struct Plan<'a> {
    state: &'a State,
    since: Revision,
}

pub(super) fn check(
    state: &State,
    context: &Context,
    since: Revision,
    command: &Command,
) -> CheckResult {
    if context.is_before(15) {
        return Ok(());
    }
    let plan = Plan { state, since };
    match command {
        Command::DeclareHostLost { tenant, host, lost: true } => {
            plan.still_away(tenant, host)?;
            plan.same_jobs(tenant, host)
        }
        Command::CordonHost { tenant, host, drain, .. } if **drain => plan.same_jobs(tenant, host),
        Command::DistrustHost { tenant, host, .. } | Command::DeleteHost { tenant, host, .. } => {
            plan.same_jobs(tenant, host)
        }
        Command::ApplyCluster { tenant, draft, spec } => {
            let cluster = state.cluster(tenant, &draft.name);
            let mut leaving =
                cluster.into_iter().flat_map(|row| row.spec.members.difference(&spec.members));
            leaving.try_for_each(|host| plan.same_jobs(tenant, host))
        }
        Command::DeleteTenant { tenant } => {
            plan.same("tenant", state.tenants.get(tenant).map(|row| &row.meta))?;
            plan.same_deployments(tenant)?;
            plan.same_volumes(tenant, None)
        }
        Command::DeletePackage { tenant, package, version } => {
            let row = state.packages.get(&(tenant.clone(), package.clone(), version.clone()));
            plan.same("package", row.map(|row| &row.meta))
        }
        Command::DeleteObject { tenant, kind, name } => plan.same_object(tenant, *kind, name),
        Command::ApplyObject { tenant, draft, spec } => match &**spec {
            ObjectSpec::Operation(operation) => {
                let mut chosen = state.hosts_for(tenant, operation);
                chosen.try_for_each(|row| plan.same("host", Some(&row.meta)))
            }
            other => plan.same_object(tenant, other.kind(), &draft.name),
        },
        Command::Task(inner) => match &**inner {
            TaskCommand::DropDatabase { tenant, name } => {
                plan.same_object(tenant, ObjectKind::Database, name)
            }
            _ => Ok(()),
        },
        Command::Volume(inner) => match &**inner {
            VolumeCommand::Delete(key)
            | VolumeCommand::Choose(key)
            | VolumeCommand::AcceptLoss(key) => plan.same_copies(key),
            VolumeCommand::Restore(own)
                if let crate::RestoreCommand::ReplaceHost(request) = &**own =>
            {
                plan.still_away(&request.tenant, &request.host)
            }
            VolumeCommand::DeleteWithDeployment { tenant, deployment, .. } => {
                plan.same_volumes(tenant, Some(deployment))
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn outdated(message: String, current: Revision) -> Rejection {
    Code::Conflict.reject(message).at("at_revision").with("current_revision", current)
}

impl Plan<'_> {
    fn same(self, what: &str, meta: Option<&Meta>) -> CheckResult {
        let changed = meta.filter(|meta| meta.changed_by_user() > self.since);
        changed.map_or(Ok(()), |meta| Err(conflict(what, &meta.name, meta)))
    }

    fn same_deployments(self, tenant: &Name) -> CheckResult {
        let mut all = self.state.deployments_of(tenant);
        all.try_for_each(|row| self.same("deployment", Some(&row.meta)))
    }

    fn same_object(self, tenant: &Name, kind: ObjectKind, name: &Name) -> CheckResult {
        let row = self.state.objects.get(&(tenant.clone(), kind, name.clone()));
        self.same(kind.word(), row.map(|row| &row.meta))?;
        // Clusters inherit the labels of places, and any deployment may select those.
        if matches!(kind, ObjectKind::Site | ObjectKind::Region) {
            self.same_deployments(tenant)?;
        }
        Ok(())
    }

    /// A host that was back for a moment is not dead. Only the revision of its row shows that.
    fn still_away(self, tenant: &Name, host: &Name) -> CheckResult {
        let revision = self.state.host(tenant, host).map(|row| row.meta.revision);
        revision.filter(|revision| *revision > self.since).map_or(Ok(()), |revision| {
            Err(outdated(format!("host {host} was in contact or changed after the plan"), revision))
        })
    }

    fn same_jobs(self, tenant: &Name, host: &Name) -> CheckResult {
        let is_new =
            |copy: &crate::Placement| copy.host == *host && copy.assignment.0 > self.since.0;
        let mut jobs = self.state.jobs_on(tenant, host);
        jobs.find(|(_, job)| job.placements.iter().any(is_new)).map_or(Ok(()), |(key, job)| {
            Err(outdated(format!("job {key} came to host {host} after the plan"), job.revision))
        })
    }

    fn same_volumes(self, tenant: &Name, deployment: Option<&Name>) -> CheckResult {
        let mut all = self.state.volumes_of(tenant, deployment);
        all.find(|(_, copy)| copy.used > self.since).map_or(Ok(()), |(key, copy)| {
            let message = format!("volume {key} on host {} got data after the plan", key.host);
            Err(outdated(message, copy.revision))
        })
    }

    /// After a change of another copy, this one may be the last, or the one that its job would use.
    fn same_copies(self, key: &VolumeKey) -> CheckResult {
        let deployment = self.state.deployment(&key.tenant, &key.deployment);
        self.same("deployment", deployment.map(|row| &row.meta))?;
        let mut copies = self.state.copies_of(key.clone());
        copies.find(|(_, copy)| copy.revision > self.since).map_or(Ok(()), |(key, copy)| {
            let message = format!("volume {key} on host {} changed after the plan", key.host);
            Err(outdated(message, copy.revision))
        })
    }
}
