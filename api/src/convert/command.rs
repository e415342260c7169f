//! Converts requests other than drafts to commands.

use super::field::{self, FieldResult};
use crate::{reason::bad_field, resource, v1};
use model::{Command, Key};

/// The command for a `Delete` (or `Revoke`) request to the service of `kind`.
///
/// # Errors
/// `FIELD` when the name is malformed or of another kind (a service deletes its own kind only), or
/// when `force` is set for a kind whose deletion does not depend on hosts.
pub fn delete(kind: v1::Kind, request: &v1::DeleteRequest) -> FieldResult<Command> {
    let key = resource::parse("resource", &request.resource)?;
    if resource::kind(&key) != kind {
        return Err(resource::other_kind("resource", kind));
    }
    let force = request.force;
    if request.keep_releases && kind != v1::Kind::Cluster {
        return Err(bad_field(
            "keep_releases",
            "only a cluster keeps releases",
            "omit keep_releases",
        ));
    }
    if request.volumes {
        let Key::Deployment(tenant, deployment) = key else {
            return Err(bad_field("volumes", "only a deployment has volumes", "omit volumes"));
        };
        let command = model::VolumeCommand::DeleteWithDeployment { tenant, deployment, force };
        return Ok(Command::Volume(Box::new(command)));
    }
    let command = match key {
        Key::Tenant(tenant) => Command::DeleteTenant { tenant },
        Key::Host(tenant, host) => return Ok(Command::DeleteHost { tenant, host, force }),
        Key::Cluster(tenant, cluster) => {
            let keep_releases = request.keep_releases.into();
            return Ok(Command::DeleteCluster { tenant, cluster, force, keep_releases });
        }
        Key::Image(tenant, digest) => Command::DeleteImage { tenant, digest },
        Key::Package(tenant, package, version) => {
            Command::DeletePackage { tenant, package, version }
        }
        Key::Deployment(tenant, deployment) => {
            return Ok(Command::DeleteDeployment { tenant, deployment, force });
        }
        Key::Binding(operator, scope) => Command::UnbindRole { operator, scope },
        Key::Token(id) => Command::RevokeToken { id },
        Key::Provider(name) => Command::DeleteProvider { name },
        Key::Node(id) => Command::RemoveNode { id },
        Key::Object(tenant, kind, name) => Command::DeleteObject { tenant, kind, name },
        Key::DeploymentCluster(..)
        | Key::Job(_)
        | Key::Tombstone(..)
        | Key::Request(_)
        | Key::RemovedNode(_)
        | Key::Frozen(..)
        | Key::Alert(_)
        | Key::Delivery(..)
        | Key::Sync(..)
        | Key::Backup(_)
        | Key::ClusterList(..)
        | Key::Volume(_)
        | Key::Task(_)
        | Key::TaskRun(..)
        | Key::Content(..)
        | Key::Release(_)
        | Key::Run(_) => {
            let message = "resource names a derived resource, which cannot be deleted directly";
            return Err(bad_field("resource", message, "delete the deployment that owns it"));
        }
    };
    if force {
        Err(bad_field("force", "force is not supported for this kind", "omit force"))
    } else {
        Ok(command)
    }
}

/// Guards a command by the revision of its plan; 0 means none.
pub fn at_revision(command: Command, revision: u64) -> Command {
    match revision {
        0 => command,
        since => Command::BatchSince { since: model::Revision(since), commands: vec![command] },
    }
}

/// Gives a command that applies a deployment its reason.
pub fn add_reason(command: &mut Command, reason: &str) {
    if let Command::ApplyDeployment { draft, .. } = command
        && !reason.is_empty()
    {
        draft.annotations.insert(model::REASON_ANNOTATION.to_owned(), reason.to_owned());
    }
}

/// Lets the updates and restarts that a command causes ignore windows and freezes.
pub fn add_now(command: &mut Command) {
    match command {
        Command::ApplyDeployment { draft, .. }
        | Command::ApplyCluster { draft, .. }
        | Command::ApplyHost { draft, .. }
        | Command::ApplyObject { draft, .. } => {
            draft.annotations.insert(model::NOW_ANNOTATION.to_owned(), String::new());
        }
        Command::Infrastructure(command) => {
            if let model::InfrastructureCommand::Restart { now, .. } = &mut **command {
                *now = true;
            }
        }
        _ => {}
    }
}

/// Gives a command that applies a deployment its canary. Returns the names of the clusters.
///
/// # Errors
/// `FIELD` for any other command.
pub fn add_canary(
    command: &mut Command,
    wanted: &model::Targets,
    state: &model::State,
) -> FieldResult<Vec<String>> {
    let Command::ApplyDeployment { tenant, draft, spec } = command else {
        return Err(bad_field("canary", "only a deployment has a canary", "omit canary"));
    };
    let names: Vec<String> = if let model::Targets::Clusters(names) = wanted {
        names.iter().map(ToString::to_string).collect()
    } else {
        let parts =
            state.deployment_clusters_of(tenant, &draft.name).filter(|(_, part)| part.targeted);
        let chosen = parts.map(|((.., name), _)| name).filter(|name| {
            state.cluster(tenant, name).is_some_and(|cluster| wanted.includes(name, cluster))
                && !spec.is_stopped_on(name)
        });
        chosen.map(ToString::to_string).collect()
    };
    draft.annotations.insert(model::CANARY_ANNOTATION.to_owned(), names.join(","));
    Ok(names)
}

/// The command for `Hosts.Cordon`.
///
/// # Errors
/// `FIELD` when the name is not a host's.
pub fn cordon(request: &v1::CordonHostRequest) -> FieldResult<Command> {
    let (tenant, host) = host(&request.resource)?;
    Ok(Command::CordonHost {
        tenant,
        host,
        cordoned: request.cordoned,
        drain: request.drain.into(),
        without_data: (request.drain && request.without_data).into(),
    })
}

/// The command for `Hosts.DeclareLost`.
///
/// # Errors
/// `FIELD` when the name is not a host's.
pub fn declare_lost(request: &v1::DeclareHostLostRequest) -> FieldResult<Command> {
    let (tenant, host) = host(&request.resource)?;
    Ok(Command::DeclareHostLost { tenant, host, lost: request.lost })
}

/// The command for `Hosts.Approve`.
///
/// # Errors
/// `FIELD` when the name is not a host's.
pub fn approve_host(request: &v1::ApproveHostRequest) -> FieldResult<Command> {
    let (tenant, host) = host(&request.resource)?;
    let as_host = field::optional_name("as_host", request.as_host.as_deref())?.into();
    let site = field::optional_name("site", request.site.as_deref())?.into();
    let approve = model::InfrastructureCommand::ApproveHost { tenant, host, as_host, site };
    Ok(Command::Infrastructure(Box::new(approve)))
}

/// The command for `Hosts.AcceptExposure`.
///
/// # Errors
/// `FIELD` when the name is not a host's.
pub fn accept_exposure(request: &v1::AcceptExposureRequest) -> FieldResult<Command> {
    let (tenant, host) = host(&request.resource)?;
    let accept = model::InfrastructureCommand::AcceptExposure { tenant, host };
    Ok(Command::Infrastructure(Box::new(accept)))
}

/// The command for `Backups.Retire`.
///
/// # Errors
/// `FIELD` when the name is not a cluster's.
pub fn retire_repository(request: &v1::RetireRepositoryRequest) -> FieldResult<Command> {
    let Key::Cluster(tenant, cluster) = resource::parse("resource", &request.resource)? else {
        return Err(resource::other_kind("resource", v1::Kind::Cluster));
    };
    let retire = model::InfrastructureCommand::RetireRepository { tenant, cluster };
    Ok(Command::Infrastructure(Box::new(retire)))
}

/// The command for `Hosts.Distrust`.
///
/// # Errors
/// `FIELD` when the name is not a host's.
pub fn distrust(request: v1::DistrustHostRequest) -> FieldResult<Command> {
    let (tenant, host) = host(&request.resource)?;
    Ok(Command::DistrustHost { tenant, host, reason: request.reason })
}

/// The command for `Deployments.Retry`.
///
/// # Errors
/// `FIELD` when the name is not a deployment's, or `cluster` is not a valid name.
pub fn retry_deployment(request: &v1::RetryDeploymentRequest) -> FieldResult<Command> {
    let cluster = field::optional_name("cluster", request.cluster.as_deref())?;
    match resource::parse("resource", &request.resource)? {
        Key::Deployment(tenant, deployment) => {
            Ok(Command::RetryDeployment { tenant, deployment, cluster })
        }
        _ => Err(resource::other_kind("resource", v1::Kind::Deployment)),
    }
}

/// The command for `Deployments.PauseRollout`.
///
/// # Errors
/// `FIELD` when the name is not a deployment's.
pub fn pause_rollout(request: &v1::PauseRolloutRequest) -> FieldResult<Command> {
    match resource::parse("resource", &request.resource)? {
        Key::Deployment(tenant, deployment) => {
            let now = model::InfrastructureCommand::UpdateNow {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
            };
            let pause = Command::PauseRollout { tenant, deployment, paused: request.paused };
            Ok(if request.now && !request.paused {
                Command::Infrastructure(Box::new(now))
            } else {
                pause
            })
        }
        _ => Err(resource::other_kind("resource", v1::Kind::Deployment)),
    }
}

/// The command for `Deployments.Promote`.
///
/// # Errors
/// `FIELD` when the name is not a deployment's, or the generation is missing.
pub fn promote(request: &v1::PromoteRequest) -> FieldResult<Command> {
    let Key::Deployment(tenant, deployment) = resource::parse("resource", &request.resource)?
    else {
        return Err(resource::other_kind("resource", v1::Kind::Deployment));
    };
    let generation = field::required("generation", Some(request.generation).filter(|&n| n > 0))?;
    let force = request.force;
    let command = model::InfrastructureCommand::Promote { tenant, deployment, generation, force };
    Ok(Command::Infrastructure(Box::new(command)))
}

/// The command for `Deployments.AcceptBackup`.
///
/// # Errors
/// `FIELD` when the name is not a deployment's.
pub fn accept_backup(request: &v1::AcceptBackupRequest) -> FieldResult<Command> {
    let Key::Deployment(tenant, deployment) = resource::parse("resource", &request.resource)?
    else {
        return Err(resource::other_kind("resource", v1::Kind::Deployment));
    };
    let command = model::InfrastructureCommand::AcceptBackup { tenant, deployment };
    Ok(Command::Infrastructure(Box::new(command)))
}

/// The command for `Jobs.Retry`.
///
/// # Errors
/// `FIELD` when the name is not a job's.
pub fn retry_job(request: &v1::RetryJobRequest) -> FieldResult<Command> {
    match resource::parse("resource", &request.resource)? {
        Key::Job(key) => Ok(Command::RetryJob { key }),
        _ => Err(resource::other_kind("resource", v1::Kind::Job)),
    }
}

/// The command for `Jobs.Restart`.
///
/// # Errors
/// `FIELD` when the name is not a job's.
pub fn restart_job(request: &v1::RestartJobRequest) -> FieldResult<Command> {
    match resource::parse("resource", &request.resource)? {
        Key::Job(key) => {
            Ok(Command::Infrastructure(Box::new(model::InfrastructureCommand::RestartJob(key))))
        }
        _ => Err(resource::other_kind("resource", v1::Kind::Job)),
    }
}

fn host(resource: &str) -> FieldResult<(model::Name, model::Name)> {
    match resource::parse("resource", resource)? {
        Key::Host(tenant, host) => Ok((tenant, host)),
        _ => Err(resource::other_kind("resource", v1::Kind::Host)),
    }
}
