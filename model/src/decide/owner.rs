//! Field ownership (specification 6.5). The API layer has checked roles before. This check is the
//! last one: an operator can never write fields of control or of an agent.

use crate::{
    Caller, Command, InfrastructureCommand, Name, Rejection, VolumeCommand, rejection::Code,
};

/// The owner of the fields that a command writes.
enum Owner<'a> {
    /// Operators. Control may write for them.
    Operators,
    /// Control nodes and their actors.
    Control,
    /// The agent of this host, or the control node that holds its session.
    Agent(&'a Name, &'a Name),
}

/// Rejects a caller that does not own the fields that the command writes.
pub(super) fn check(caller: &Caller, command: &Command) -> Result<(), Rejection> {
    let (owner, field) = owner(command);
    let (allowed, owner) = match (owner, caller) {
        (_, Caller::System | Caller::Node(_)) => return Ok(()),
        // `check_source_caller` allows only a few commands.
        (_, Caller::Source { .. }) => return Ok(()),
        (Owner::Operators, Caller::Operator(_) | Caller::Person { .. }) => return Ok(()),
        (Owner::Agent(t, h), Caller::Agent { tenant, host }) => {
            (t == tenant && h == host, "the agent of the host")
        }
        (Owner::Agent(..), Caller::Operator(_) | Caller::Person { .. }) => {
            (false, "the agent of the host")
        }
        (Owner::Operators, Caller::Agent { .. }) => (false, "operators"),
        (Owner::Control, Caller::Operator(_) | Caller::Person { .. } | Caller::Agent { .. }) => {
            (false, "control nodes")
        }
    };
    if allowed {
        return Ok(());
    }
    Err(Code::FieldOwner
        .reject(format!("{field} is written by {owner} only"))
        .at(field)
        .with("field", field)
        .with("owner", owner))
}

fn owner(command: &Command) -> (Owner<'_>, &'static str) {
    match command {
        Command::SyncJobs { .. } => (Owner::Control, "job.active"),
        Command::AssignJobs { .. } | Command::EvictJobs { .. } | Command::MoveJobs { .. } => {
            (Owner::Control, "job.placements")
        }
        Command::AdvanceRollout { .. } => (Owner::Control, "rollout"),
        Command::ExplainJobs { .. } => (Owner::Control, "job.trouble"),
        Command::AdvanceTime { .. } | Command::ContinueWork { .. } => (Owner::Control, "status"),
        Command::ConnectHost { .. } | Command::LoseHost { .. } => (Owner::Control, "host.contact"),
        Command::EndStopWait(_) => (Owner::Control, "host.contact"),
        Command::Alert(_) => (Owner::Control, "alerts"),
        Command::Source(own) if own.step.guard().is_some() => (Owner::Control, "source.commits"),
        Command::RegisterImage { .. } => (Owner::Control, "image"),
        Command::Catalog(crate::CatalogCommand::Expire(..)) => (Owner::Control, "package.expiry"),
        Command::UseToken { .. } => (Owner::Control, "token.uses_left"),
        Command::ApplyNode { .. } | Command::MarkNode { .. } => (Owner::Control, "node"),
        Command::ReportJobs { tenant, host, .. } => {
            (Owner::Agent(tenant, host), "job.placements.current")
        }
        Command::ReportHost { tenant, host, .. } => (Owner::Agent(tenant, host), "host.facts"),
        Command::Volume(command) => volume_owner(command),
        Command::Task(command) => match &**command {
            crate::TaskCommand::Report { tenant, host, .. } => {
                (Owner::Agent(tenant, host), "tasks")
            }
            _ => (Owner::Operators, "spec"),
        },
        Command::Infrastructure(command) => infrastructure_owner(command),
        Command::Batch(_)
        | Command::BatchSince { .. }
        | Command::InSteps { .. }
        | Command::ApplyTenant { .. }
        | Command::DeleteTenant { .. }
        | Command::ApplyHost { .. }
        | Command::CordonHost { .. }
        | Command::DeclareHostLost { .. }
        | Command::DeleteHost { .. }
        | Command::DistrustHost { .. }
        | Command::ApplyCluster { .. }
        | Command::DeleteCluster { .. }
        | Command::DeleteImage { .. }
        | Command::ApplyPackage { .. }
        | Command::DeletePackage { .. }
        | Command::ApplyDeployment { .. }
        | Command::DeleteDeployment { .. }
        | Command::BindRole { .. }
        | Command::UnbindRole { .. }
        | Command::CreateToken { .. }
        | Command::RevokeToken { .. }
        | Command::RevokePerson { .. }
        | Command::BindPeople(_)
        | Command::ApplyProvider { .. }
        | Command::SetProviderSecret { .. }
        | Command::DeleteProvider { .. }
        | Command::RetryDeployment { .. }
        | Command::RetryJob { .. }
        | Command::ExecJob { .. }
        | Command::ForwardPort(_)
        | Command::Source(_)
        | Command::Release(_)
        | Command::Catalog(_)
        | Command::PauseRollout { .. }
        | Command::ApplyObject { .. }
        | Command::DeleteObject { .. }
        | Command::PutContent { .. }
        | Command::RemoveContent { .. }
        | Command::RemoveNode { .. }
        | Command::RaiseFeatureLevel { .. } => (Owner::Operators, "spec"),
    }
}

fn volume_owner(command: &VolumeCommand) -> (Owner<'_>, &'static str) {
    match command {
        VolumeCommand::Backup(
            key,
            crate::BackupCommand::Report(_) | crate::BackupCommand::Rehearsed(_),
        ) => (Owner::Agent(&key.tenant, &key.host), "backups"),
        VolumeCommand::Report { tenant, host, .. }
        | VolumeCommand::ReportClaims { tenant, host, .. }
        | VolumeCommand::ReportMissing { tenant, host, .. }
        | VolumeCommand::Recheck { tenant, host }
        | VolumeCommand::ReportData(crate::DataReport { tenant, host, .. }) => {
            (Owner::Agent(tenant, host), "volumes")
        }
        VolumeCommand::ReportChangedFiles(key, _) => {
            (Owner::Agent(&key.tenant, &key.host), "volumes")
        }
        VolumeCommand::Move(crate::MoveCommand::Advance { .. }) => (Owner::Control, "host.moves"),
        VolumeCommand::Move(crate::MoveCommand::Report { tenant, host, .. }) => {
            (Owner::Agent(tenant, host), "host.moves")
        }
        VolumeCommand::Restore(own) if matches!(**own, crate::RestoreCommand::Adopt { .. }) => {
            (Owner::Control, "host.agent_key")
        }
        VolumeCommand::Restore(own) if let crate::RestoreCommand::Report { key, .. } = &**own => {
            (Owner::Agent(&key.tenant, &key.host), "volumes")
        }
        _ => (Owner::Operators, "spec"),
    }
}

fn infrastructure_owner(command: &InfrastructureCommand) -> (Owner<'_>, &'static str) {
    match command {
        InfrastructureCommand::Report { tenant, host, .. } => {
            (Owner::Agent(tenant, host), "host.runs")
        }
        InfrastructureCommand::ConfirmRoutes { tenant, host, .. } => {
            (Owner::Agent(tenant, host), "host.routes_at")
        }
        InfrastructureCommand::SetCalendar { .. }
        | InfrastructureCommand::RequestReadmission { .. }
        | InfrastructureCommand::ExpireWaiting { .. }
        | InfrastructureCommand::SetLease { .. }
        | InfrastructureCommand::AdvanceOperation { .. } => (Owner::Control, "status"),
        InfrastructureCommand::UpdateNow { .. }
        | InfrastructureCommand::AcceptBackup { .. }
        | InfrastructureCommand::ConfirmRestore
        | InfrastructureCommand::Promote { .. }
        | InfrastructureCommand::AcceptExposure { .. }
        | InfrastructureCommand::RetireRepository { .. }
        | InfrastructureCommand::Restart { .. }
        | InfrastructureCommand::Pin(_)
        | InfrastructureCommand::RestartJob(_)
        | InfrastructureCommand::SetPrograms(_)
        | InfrastructureCommand::ApproveHost { .. }
        | InfrastructureCommand::RetryOperation { .. } => (Owner::Operators, "spec"),
    }
}
