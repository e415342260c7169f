//! The action, the resource and the details of each command.
//!
//! Commands hold secrets and values of variables, so each detail is named here, and no match has a wildcard.

mod catalog;

use super::entry::{Entry, Verdict};
use catalog::catalog;
use model::{
    BackupCommand, BackupKey, Command, CommitInfo, DeploymentSpec, Draft, ExecRecord,
    ForwardTarget, InfrastructureCommand, JobKey, Name, ObjectKind, ObjectSpec, PeopleBinding,
    PortForward, REASON_ANNOTATION, ReleaseCommand, Repository, Role, Scope, SourceCommand,
    SourceStep, TaskCommand, TaskOwner, VolumeCommand, VolumeKey,
};
use std::{fmt::Display, iter::once};

/// The record of a command; `None` for the work of actors and agents.
#[rustfmt::skip]
pub(crate) fn describe(command: &Command) -> Option<Entry> {
    Some(match command {
        Command::ApplyTenant { draft, .. } => Entry::new("tenant.apply", format!("tenants/{}", draft.name)),
        Command::DeleteTenant { tenant } => Entry::new("tenant.delete", format!("tenants/{tenant}")),
        Command::ApplyHost { tenant, draft, site, .. } => applied("host", (tenant, "hosts"), draft).with_all("site", site),
        Command::CordonHost { tenant, host, cordoned: false, .. } => of("host.uncordon", (tenant, "hosts"), host),
        Command::CordonHost { tenant, host, drain, without_data, .. } => of(if **drain { "host.drain" } else { "host.cordon" }, (tenant, "hosts"), host).with_flag("without_data", **without_data),
        Command::DeclareHostLost { tenant, host, lost } => of("host.declare-lost", (tenant, "hosts"), host).with("lost", lost),
        Command::DeleteHost { tenant, host, force } => of("host.delete", (tenant, "hosts"), host).with_flag("force", *force),
        Command::DistrustHost { tenant, host, reason } => of("host.distrust", (tenant, "hosts"), host).with("reason", reason),
        Command::ApplyCluster { tenant, draft, spec } => applied("cluster", (tenant, "clusters"), draft).with_all("hosts", &spec.members),
        Command::DeleteCluster { tenant, cluster, force, .. } => of("cluster.delete", (tenant, "clusters"), cluster).with_flag("force", *force),
        Command::DeleteImage { tenant, digest } => of("image.delete", (tenant, "images"), digest),
        Command::ApplyPackage { tenant, draft, version, .. } => of("package.apply", (tenant, "packages"), format!("{}/versions/{version}", draft.name)),
        Command::DeletePackage { tenant, package, version } => of("package.delete", (tenant, "packages"), format!("{package}/versions/{version}")),
        Command::ApplyDeployment { tenant, draft, spec } => deployment(tenant, draft, spec),
        Command::DeleteDeployment { tenant, deployment, force } => of("deployment.delete", (tenant, "deployments"), deployment).with_flag("force", *force),
        Command::RetryDeployment { tenant, deployment, cluster } => of("deployment.retry", (tenant, "deployments"), deployment).with_all("cluster", cluster),
        Command::PauseRollout { tenant, deployment, paused } => of(if *paused { "deployment.pause" } else { "deployment.resume" }, (tenant, "deployments"), deployment),
        Command::RetryJob { key } => job("job.retry", key),
        Command::ExecJob { key, host, command } => exec(key, command).with("host", host),
        Command::ForwardPort(forward) => forwarded(forward),
        Command::ApplyObject { tenant, draft, spec } => object(tenant, draft, spec),
        Command::DeleteObject { tenant, kind, name } => of(&format!("{}.delete", kind.word()), (tenant, kind.plural()), name),
        Command::PutContent { tenant, repository, .. } => content("repository.push", tenant, repository),
        Command::RemoveContent { tenant, repository, names, .. } => content("repository.delete", tenant, repository).with_all("names", names),
        Command::BindRole { operator, scope, role, more_roles, limit } => granted(operator, scope, (*role, more_roles), limit),
        Command::BindPeople(binding) => people(binding),
        Command::UnbindRole { operator, scope } => Entry::new("role.revoke", binding(operator, scope)),
        Command::CreateToken { id, .. } => Entry::new("token.create", format!("tokens/{id}")),
        Command::UseToken { id, .. } => Entry::new("token.use", format!("tokens/{id}")),
        Command::RevokeToken { id } => Entry::new("token.revoke", format!("tokens/{id}")),
        Command::RevokePerson { person, provider } => Entry::new("person.revoke", "").with("person", person).with_all("provider", provider),
        Command::ApplyProvider { draft, spec } => Entry::new("provider.apply", format!("providers/{}", draft.name)).with("issuer", &spec.issuer),
        Command::SetProviderSecret { name, .. } => Entry::new("provider.set-secret", format!("providers/{name}")),
        Command::DeleteProvider { name } => Entry::new("provider.delete", format!("providers/{name}")),
        Command::ApplyNode { id, peer_addr, .. } => Entry::new("node.apply", format!("nodes/{id}")).with("address", peer_addr),
        Command::RemoveNode { id } => Entry::new("node.remove", format!("nodes/{id}")),
        Command::RaiseFeatureLevel { level } => Entry::new("control.raise-level", "").with("level", level),
        Command::Release(command) => release(command)?,
        Command::Volume(command) => volume(command)?,
        Command::Catalog(command) => catalog(command)?,
        Command::Task(command) => task(command)?,
        Command::Infrastructure(command) => infrastructure(command)?,
        Command::Source(command) => source(command)?,
        // The log has no author for an upload, so the serving node records it.
        Command::RegisterImage { .. }
        | Command::Batch(_) | Command::BatchSince { .. } | Command::ConnectHost { .. } | Command::LoseHost { .. }
        | Command::ReportHost { .. } | Command::SyncJobs { .. } | Command::AssignJobs { .. } | Command::ExplainJobs { .. }
        | Command::EvictJobs { .. } | Command::ReportJobs { .. } | Command::MoveJobs { .. } | Command::AdvanceTime { .. }
        | Command::AdvanceRollout { .. } | Command::MarkNode { .. } | Command::EndStopWait(_) | Command::Alert(_)
        | Command::InSteps { .. } | Command::ContinueWork { .. } => return None,
    })
}

fn of(action: &str, (tenant, plural): (&Name, &str), name: impl Display) -> Entry {
    Entry::new(action, format!("tenants/{tenant}/{plural}/{name}"))
}

fn applied(word: &str, place: (&Name, &str), draft: &Draft) -> Entry {
    of(&format!("{word}.apply"), place, &draft.name)
        .with_all("reason", draft.annotations.get(REASON_ANNOTATION))
}

fn deployment(tenant: &Name, draft: &Draft, spec: &DeploymentSpec) -> Entry {
    applied("deployment", (tenant, "deployments"), draft)
        .with("package", format!("{}@{}", spec.package, spec.version))
        .with_flag("stopped", *spec.stopped)
}

fn object(tenant: &Name, draft: &Draft, spec: &ObjectSpec) -> Entry {
    let entry = applied(spec.kind().word(), (tenant, spec.kind().plural()), draft);
    match spec {
        ObjectSpec::Task(task) => entry.with("image", task.image),
        ObjectSpec::Operation(operation) => {
            entry.with("action", operation.action.as_str()).with_all("hosts", &operation.hosts)
        }
        ObjectSpec::HostConfig(config) => entry
            .with_all("hosts", &config.hosts)
            .with_all("allow", &config.content.allow)
            .with_all("settings", config.content.settings.keys())
            .with_all("files", config.content.files.keys()),
        ObjectSpec::GitSource(source) => entry
            .with("url", &source.url)
            .with("ref", &source.reference)
            .with("path", &source.path)
            .with_all("roles", source.roles())
            .with_flag("paused", source.paused),
        // The other kinds have no details.
        _ => entry,
    }
}

fn job(action: &str, key: &JobKey) -> Entry {
    of(action, (&key.tenant, "jobs"), key)
}

fn exec(key: &JobKey, command: &str) -> Entry {
    let program = ExecRecord::program_of(command.split(' '));
    let mut words = program.split_whitespace().peekable();
    let mut entry = job("job.exec", key);
    for flag in ExecRecord::FLAGS {
        entry = entry.with_all(&flag[2..], words.next_if_eq(&flag).and_then(|_| words.next()));
    }
    entry.with_all("program", words.next())
}

fn forwarded(forward: &PortForward) -> Entry {
    match &forward.target {
        ForwardTarget::Job { jobs, .. } => of("job.forward", (&forward.tenant, "jobs"), jobs)
            .with_all("pod", Some(forward.pod.as_str()).filter(|pod| !pod.is_empty())),
        ForwardTarget::Device { host, .. } => of("host.forward", (&forward.tenant, "hosts"), host),
    }
}

fn content(action: &str, tenant: &Name, repository: &Repository) -> Entry {
    match repository.npm_package() {
        Some(package) => of(action, (tenant, "npm"), package),
        None => of(action, (tenant, "repositories"), repository),
    }
}

fn binding(name: &Name, scope: &Scope) -> String {
    match scope {
        Scope::Cluster => format!("bindings/{name}"),
        Scope::Tenant(tenant) => format!("tenants/{tenant}/bindings/{name}"),
    }
}

fn granted(
    name: &Name,
    scope: &Scope,
    (role, more): (Role, &[Role]),
    limit: &model::BindingLimit,
) -> Entry {
    let entry =
        Entry::new("role.grant", binding(name, scope)).with_all("roles", once(&role).chain(more));
    match limit.as_deref() {
        Some(limit) => entry.with("limit", limit),
        None => entry,
    }
}

fn people(binding: &PeopleBinding) -> Entry {
    let PeopleBinding { name, scope, role, more_roles, people, limit } = binding;
    granted(name, scope, (*role, more_roles), limit)
        .with("provider", &people.provider)
        .with_all("claims", people.claims.iter().map(|(claim, value)| format!("{claim}={value}")))
}

fn release(command: &ReleaseCommand) -> Option<Entry> {
    Some(match command {
        ReleaseCommand::Submit { key, .. } => Entry::new("release.submit", key.resource()),
        ReleaseCommand::Retire { key, reason } => {
            Entry::new("release.retire", key.resource()).with("reason", reason)
        }
        ReleaseCommand::Certify { key, reason, overrides, .. } => {
            Entry::new("release.certify", key.resource())
                .with("reason", reason)
                .with_flag("override", *overrides)
        }
        ReleaseCommand::Revoke { key, reason, .. } => {
            Entry::new("release.revoke", key.resource()).with("reason", reason)
        }
        ReleaseCommand::Retry { key, validator } => {
            Entry::new("release.retry", key.resource()).with("validator", validator)
        }
        ReleaseCommand::IssueToken { tenant, validator, id, .. } => {
            of("validator.token", (tenant, ObjectKind::Validator.plural()), validator)
                .with("token", id)
        }
        ReleaseCommand::Begin { tenant, product, version, .. } => {
            of("run.begin", (tenant, "products"), product).with_all("version", version)
        }
        ReleaseCommand::Report { key, report } => {
            let phase = report.phase.filter(|phase| phase.is_final())?;
            Entry::new("run.end", key.resource()).with("result", phase.as_str())
        }
        ReleaseCommand::Append { .. } => return None,
    })
}

/// The record of an action on one copy of a volume.
pub fn of_volume(action: &str, key: &VolumeKey) -> Entry {
    of(action, (&key.tenant, "volumes"), key).with("host", &key.host)
}

fn volume(command: &VolumeCommand) -> Option<Entry> {
    Some(match command {
        VolumeCommand::Delete(key) => of_volume("volume.delete", key),
        VolumeCommand::DeleteWithDeployment { tenant, deployment, force } => {
            let entry = of("deployment.delete", (tenant, "deployments"), deployment);
            entry.with_flag("volumes", true).with_flag("force", *force)
        }
        VolumeCommand::Restore(command) => return restore(command),
        VolumeCommand::Choose(key) => of_volume("volume.use", key),
        VolumeCommand::Backup(key, command) => {
            let action = match command {
                BackupCommand::Report(_) | BackupCommand::Rehearsed(_) => return None,
                BackupCommand::Rehearse(None) => "backup.rehearse",
                BackupCommand::Rehearse(Some(_)) => "deployment.rehearse",
                BackupCommand::Run => "backup.run",
                BackupCommand::Verify { .. } => "backup.verify",
                BackupCommand::Forget => "backup.forget",
            };
            of_set(action, key)
        }
        VolumeCommand::Imported(key) | VolumeCommand::ImportedArchive(key, _) => {
            of_volume("volume.import.finish", key)
        }
        VolumeCommand::Exported(key, _) => of_volume("volume.export.finish", key),
        VolumeCommand::AcceptLoss(key) => of_volume("volume.accept-loss", key),
        VolumeCommand::Report { .. }
        | VolumeCommand::ReportChangedFiles(..)
        | VolumeCommand::ReportClaims { .. }
        | VolumeCommand::ReportData(_)
        | VolumeCommand::ReportMissing { .. }
        | VolumeCommand::Move(_)
        | VolumeCommand::Recheck { .. } => return None,
    })
}

fn of_set(action: &str, key: &BackupKey) -> Entry {
    let entry = of(action, (&key.tenant, "deployments"), &key.deployment);
    entry.with("cluster", &key.cluster).with("host", &key.host)
}

fn restore(command: &model::RestoreCommand) -> Option<Entry> {
    use model::{RestoreCommand, RestoreProgress};
    Some(match command {
        RestoreCommand::ReplaceHost(request) => {
            of("host.replace", (&request.tenant, "hosts"), &request.host)
                .with_all("spare", &request.spare)
                .with_all("empty", &request.empty)
                .with_flag("overwrite", request.overwrite)
                .with_flag("allow_newer", request.allow_newer)
                .with_flag("powered_off", request.powered_off)
        }
        RestoreCommand::Begin { key, backup, allow_newer, options } => {
            of_set("volume.restore", key)
                .with_all("backup", backup)
                .with_all("from", &options.from)
                .with_flag("dump", options.uses_dump)
                .with_flag("allow_newer", *allow_newer)
        }
        RestoreCommand::Adopt { tenant, host, .. } => of("host.adopt", (tenant, "hosts"), host),
        RestoreCommand::ReturnCopies(request) => {
            let named = request.copies.iter();
            let copies = named.map(|(cluster, host, id)| format!("{cluster}/{host}/{id}"));
            of("volume.restore", (&request.tenant, "deployments"), &request.deployment)
                .with_all("copies", copies)
        }
        RestoreCommand::Cancel(key) => of_set("volume.restore.cancel", key),
        RestoreCommand::Report { key, progress, .. } => match progress {
            RestoreProgress::Fetched { backup, .. } => {
                of_set("volume.restore.fetch", key).with("backup", backup)
            }
            RestoreProgress::Done => of_set("volume.restore.finish", key),
            RestoreProgress::Undone => of_set("volume.restore.undo", key),
            _ => return None,
        },
    })
}

fn task(command: &TaskCommand) -> Option<Entry> {
    let of_owner = |verb: &str, tenant: &Name, owner: &TaskOwner| {
        let (word, plural) = match owner {
            TaskOwner::Task(_) => ("task", "tasks"),
            TaskOwner::Database(_) => ("database", "databases"),
            TaskOwner::Deployment(_) => ("migration", "deployments"),
        };
        of(&format!("{word}.{verb}"), (tenant, plural), owner.name())
    };
    Some(match command {
        TaskCommand::Cancel { tenant, owner } => of_owner("cancel", tenant, owner),
        TaskCommand::Retry { tenant, owner, cluster } => {
            of_owner("retry", tenant, owner).with_all("cluster", cluster)
        }
        TaskCommand::DropDatabase { tenant, name } => {
            of("database.drop", (tenant, "databases"), name)
        }
        TaskCommand::Repeat { tenant, deployment, cluster, migration } => {
            of("migration.repeat", (tenant, "deployments"), deployment)
                .with_all("cluster", cluster)
                .with_all("migration", migration)
        }
        TaskCommand::Report { .. } => return None,
    })
}

fn infrastructure(command: &InfrastructureCommand) -> Option<Entry> {
    Some(match command {
        InfrastructureCommand::UpdateNow { tenant, deployment } => {
            of("deployment.update-now", (tenant, "deployments"), deployment)
        }
        InfrastructureCommand::Promote { tenant, deployment, .. } => {
            of("deployment.promote", (tenant, "deployments"), deployment)
        }
        InfrastructureCommand::AcceptBackup { tenant, deployment } => {
            of("deployment.accept-backup", (tenant, "deployments"), deployment)
        }
        InfrastructureCommand::RetryOperation { tenant, operation } => {
            of("operation.retry", (tenant, "operations"), operation)
        }
        InfrastructureCommand::Restart { tenant, deployment, scope, now } => {
            of("deployment.restart", (tenant, "deployments"), deployment)
                .with_all("cluster", scope.cluster.iter().chain(&*scope.among))
                .with_all("application", &scope.application)
                .with_flag("now", *now)
        }
        InfrastructureCommand::Pin(request) => {
            let (verb, generation, now) = match request.action {
                model::PinAction::Keep => ("deployment.pin", None, false),
                model::PinAction::RollBack(to) => ("deployment.pin", Some(to), false),
                model::PinAction::Lift { now } => ("deployment.unpin", None, now),
            };
            of(verb, (&request.tenant, "deployments"), &request.deployment)
                .with_all("cluster", [&request.cluster])
                .with_all("generation", generation)
                .with_flag("now", now)
        }
        InfrastructureCommand::ConfirmRestore => Entry::new("token.confirm", ""),
        InfrastructureCommand::RestartJob(key) => job("job.restart", key),
        InfrastructureCommand::ApproveHost { tenant, host, as_host, site } => {
            of("host.approve", (tenant, "hosts"), host)
                .with_all("as", &as_host.0)
                .with_all("site", &site.0)
        }
        InfrastructureCommand::AcceptExposure { tenant, host } => {
            of("host.accept-exposure", (tenant, "hosts"), host)
        }
        InfrastructureCommand::RetireRepository { tenant, cluster } => {
            of("backup.retire", (tenant, "clusters"), cluster)
        }
        InfrastructureCommand::SetPrograms(programs) => Entry::new("control.set-programs", "")
            .with_all("image", programs.as_ref().map(|programs| programs.image)),
        InfrastructureCommand::SetCalendar { .. }
        | InfrastructureCommand::AdvanceOperation { .. }
        | InfrastructureCommand::RequestReadmission { .. }
        | InfrastructureCommand::ExpireWaiting { .. }
        | InfrastructureCommand::SetLease { .. }
        | InfrastructureCommand::Report { .. }
        | InfrastructureCommand::ConfirmRoutes { .. } => return None,
    })
}

fn source(command: &SourceCommand) -> Option<Entry> {
    let place = (&command.tenant, ObjectKind::GitSource.plural());
    let of_source = |action: &str| of(action, place, &command.source);
    let of_commit = |action: &str, commit: &CommitInfo| {
        of_source(action)
            .with("commit", &commit.id)
            .with("subject", &commit.subject)
            .with("author", &commit.author)
            .with_all("changed_by", commit.causes.iter())
    };
    Some(match &command.step {
        SourceStep::Apply { commit, removals, approval, .. } => of_commit("commit.apply", commit)
            .with_all("removals", removals)
            .with_all("approved_plan", approval),
        SourceStep::Wait { commit, plan_id, removals, .. } => {
            of_commit("commit.wait", commit).with("plan", plan_id).with_all("removals", removals)
        }
        // The message of an error may quote a value.
        SourceStep::Reject { commit, errors, total, .. } => Entry {
            outcome: Verdict::Rejected,
            reason: errors.first().map(|error| error.reason.clone()).unwrap_or_default(),
            ..of_commit("commit.reject", commit)
                .with("errors", total)
                .with_all("file", errors.first().map(|error| &error.file))
        },
        SourceStep::Approve { commit, plan_id, keep } => of_source("commit.approve")
            .with("commit", commit)
            .with("plan", plan_id)
            .with_flag("keep", *keep),
        SourceStep::Request { reset } => of_source("gitsource.sync").with_flag("reset", *reset),
        SourceStep::Poll { .. } => return None,
    })
}

/// The media type of npm metadata from another registry.
pub const COPIED: &str = "application/vnd.muster.npm.copied+json";
