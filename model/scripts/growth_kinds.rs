//! The kinds of commands. A new variant does not compile until it is listed here, and then needs a case in `growth.txt`.

use model::{
    AlertCommand, CatalogCommand, Command, InfrastructureCommand, ObjectSpec, ReleaseCommand,
    SourceStep, TaskCommand, VolumeCommand,
};
use std::collections::BTreeSet;

/// The kinds without a case, each with the reason.
pub(crate) const EXEMPT: &[(&str, &str)] = &[
    ("Command::RaiseFeatureLevel", "it reads all tenants, once for each release"),
    ("InfrastructureCommand::SetLease", "it reads no table"),
    ("InfrastructureCommand::ExpireWaiting", "it removes one host, as `DeleteHost` does"),
    ("InfrastructureCommand::ConfirmRestore", "it reads no table"),
    (
        "InfrastructureCommand::AcceptBackup",
        "it reads the newer jobs of a deployment, once for each restore",
    ),
];

trait Kind {
    fn kind_name(&self) -> &'static str;
}

macro_rules! kinds {
    ($($of:ident: $($variant:ident)*;)*) => {
        /// All kinds.
        pub(crate) const ALL: &[&str] =
            &[$($(concat!(stringify!($of), "::", stringify!($variant)),)*)*];

        $(impl Kind for $of {
            fn kind_name(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => concat!(stringify!($of), "::", stringify!($variant)),)*
                }
            }
        })*
    };
}

kinds! {
    Command: Batch BatchSince InSteps ContinueWork ApplyTenant DeleteTenant ApplyHost CordonHost
        DeclareHostLost DeleteHost ConnectHost LoseHost ReportHost DistrustHost EndStopWait
        ApplyCluster DeleteCluster RegisterImage DeleteImage ApplyPackage DeletePackage
        ApplyDeployment DeleteDeployment RetryDeployment AdvanceRollout PauseRollout SyncJobs
        AssignJobs ExplainJobs EvictJobs MoveJobs ReportJobs RetryJob ExecJob ForwardPort AdvanceTime
        BindRole UnbindRole CreateToken UseToken RevokeToken ApplyNode MarkNode RemoveNode
        RaiseFeatureLevel ApplyObject DeleteObject PutContent RemoveContent ApplyProvider
        SetProviderSecret DeleteProvider BindPeople RevokePerson Release Volume Catalog Task
        Infrastructure Alert Source;
    ObjectSpec: Registry Secret Product Subscription Validator Policy Task Database Route Region Site
        Window Operation Notifier Silence LogSink GitSource BackupPolicy HostConfig;
    ReleaseCommand: Submit Retire Certify Revoke Retry IssueToken Begin Append Report;
    VolumeCommand: Delete DeleteWithDeployment Imported ImportedArchive Exported Choose Backup Report
        ReportData Restore Move ReportMissing Recheck AcceptLoss ReportChangedFiles ReportClaims;
    CatalogCommand: SetSource Sync ReplaceContent Expire Prune;
    TaskCommand: Cancel Retry DropDatabase Report Repeat;
    InfrastructureCommand: SetCalendar UpdateNow AdvanceOperation RetryOperation Report Restart
        ConfirmRoutes SetPrograms RestartJob RequestReadmission ApproveHost AcceptBackup
        SetLease AcceptExposure RetireRepository Promote Pin ConfirmRestore ExpireWaiting;
    AlertCommand: Step RemoveSilences;
    SourceStep: Apply Reject Wait Poll Approve Request;
}

/// Adds the kinds of a command and of its parts.
pub(crate) fn note(command: &Command, seen: &mut BTreeSet<&'static str>) {
    seen.insert(command.kind_name());
    let inner = match command {
        Command::InSteps { command, .. } => return note(command, seen),
        Command::ApplyObject { spec, .. } => spec.kind_name(),
        Command::Release(inner) => inner.kind_name(),
        Command::Volume(inner) => inner.kind_name(),
        Command::Catalog(inner) => inner.kind_name(),
        Command::Task(inner) => inner.kind_name(),
        Command::Infrastructure(inner) => inner.kind_name(),
        Command::Alert(inner) => inner.kind_name(),
        Command::Source(inner) => inner.step.kind_name(),
        _ => return,
    };
    seen.insert(inner);
}
