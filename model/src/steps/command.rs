//! The commands that may need steps, and those that have to wait for them.

use crate::{
    Command, InfrastructureCommand, Name, ObjectKind, Outcome, Revision, State, TaskCommand,
    VolumeCommand, rejection::Code,
};

/// The detail of `WORK_PENDING` with `PendingWork::since`. It names no tenant, because the work may be that of another.
pub(crate) const SINCE_DETAIL: &str = "since";

impl Command {
    /// The command inside [`Command::InSteps`], or this one.
    pub fn unwrapped(&self) -> &Self {
        if let Self::InSteps { command, .. } = self { command } else { self }
    }

    /// The commands of a batch, or this one.
    pub fn members(&self) -> &[Self] {
        match self.unwrapped() {
            Self::Batch(commands) | Self::BatchSince { commands, .. } => commands,
            single => std::slice::from_ref(single),
        }
    }

    /// The tenant whose recorded work has to end before this command. Releases and policies may concern several, so
    /// they find out while they are decided.
    pub(crate) fn changed_tenant(&self) -> Option<&Name> {
        let reaches_clusters = |kind: ObjectKind| {
            use ObjectKind::{Database, Operation, Region, Secret, Site, Task};
            matches!(kind, Secret | Region | Site | Task | Database | Operation)
        };
        match self {
            Self::DeleteTenant { tenant }
            | Self::ApplyHost { tenant, .. }
            | Self::DeleteHost { tenant, .. }
            | Self::ApplyCluster { tenant, .. }
            | Self::DeleteCluster { tenant, .. }
            | Self::ApplyDeployment { tenant, .. }
            | Self::DeleteDeployment { tenant, .. }
            | Self::PauseRollout { tenant, .. }
            | Self::RetryDeployment { tenant, .. } => Some(tenant),
            Self::ApplyObject { tenant, spec, .. } => {
                reaches_clusters(spec.kind()).then_some(tenant)
            }
            Self::DeleteObject { tenant, kind, .. } => reaches_clusters(*kind).then_some(tenant),
            Self::Volume(command) => match &**command {
                VolumeCommand::DeleteWithDeployment { tenant, .. } => Some(tenant),
                _ => None,
            },
            Self::Task(command) => match &**command {
                TaskCommand::Cancel { tenant, .. }
                | TaskCommand::Retry { tenant, .. }
                | TaskCommand::DropDatabase { tenant, .. }
                | TaskCommand::Repeat { tenant, .. } => Some(tenant),
                TaskCommand::Report { .. } => None,
            },
            Self::Infrastructure(command) => match &**command {
                InfrastructureCommand::UpdateNow { tenant, .. }
                | InfrastructureCommand::AcceptBackup { tenant, .. }
                | InfrastructureCommand::Promote { tenant, .. }
                | InfrastructureCommand::Pin(crate::PinRequest { tenant, .. })
                | InfrastructureCommand::Restart { tenant, .. } => Some(tenant),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether its work may grow with the fleet.
    fn may_reach_fleet(&self) -> bool {
        self.changed_tenant().is_some()
            || matches!(self, Self::Infrastructure(own) if matches!(**own, InfrastructureCommand::SetCalendar { .. }))
            || matches!(
                self,
                Self::ApplyObject { .. }
                    | Self::DeleteObject { .. }
                    | Self::Release(_)
                    | Self::Task(_)
                    | Self::UseToken { .. }
                    | Self::AdvanceRollout { .. }
                    | Self::AdvanceTime { .. }
            )
    }
}

impl Outcome {
    /// The revision at which the work began that kept this command from being decided, if any did.
    pub fn waits_for_work(&self) -> Option<Revision> {
        let rejection = self.result.as_ref().err()?;
        let since = rejection.details.get(SINCE_DETAIL);
        since.filter(|_| rejection.code == Code::WorkPending.as_str())?.parse().ok().map(Revision)
    }
}

impl State {
    /// Whether a command may write more than `rows`  rows, and so is divided into steps.
    pub fn needs_steps(&self, command: &Command, rows: u32) -> bool {
        let sizes = [self.hosts.len(), self.clusters.len(), self.deployment_clusters.len()];
        sizes.iter().any(|size| *size > rows as usize)
            && !matches!(command, Command::InSteps { .. })
            && command.members().iter().any(Command::may_reach_fleet)
    }

    /// The command inside [`Command::InSteps`] if it needs steps; otherwise the command itself.
    pub fn in_steps(&self, command: Command, rows: u32) -> Command {
        if self.needs_steps(&command, rows) {
            Command::InSteps { rows, command: Box::new(command) }
        } else {
            command
        }
    }
}
