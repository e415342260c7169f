//! `decide`: rejects a command or returns its events. One match, one line per variant; the bodies
//! are in `decide/<noun>.rs`.
//!
//! A decision works on a fork of the state. Each event changes the fork at once, so later steps of
//! the same command see it; a rejection drops the fork. At the end `derive` adds the events that
//! follow from the others: derived rows, finished deletions, new summaries.

mod access;
mod advance_time;
mod alert;
mod approval;
mod backup;
mod catalog;
mod chart;
pub(crate) mod check;
mod cluster;
mod content;
mod deletion;
mod deployment;
mod derive;
mod download;
mod flag;
mod follow;
mod forward;
mod gate;
mod host;
mod infrastructure;
mod job;
mod labels;
mod newer;
mod node;
mod object;
mod owner;
mod package;
mod partitions;
mod people;
mod pin;
mod product;
mod prune;
mod reason;
mod rehearsal;
mod release;
mod report;
mod restart;
mod retry;
mod rollout;
mod run;
mod secret;
mod serving;
mod source;
mod steps;
mod strategy;
mod sync;
mod targets;
pub(crate) mod task;
mod tenant;
mod theft;
mod unchanged;
mod volume;

use crate::{
    Command, Context, Event, FIRST_LEVEL, Rejection, Reply, State, Uid, VolumeCommand, evolve,
    limits::ITEMS_MAX, rejection::Code,
};
use std::{cell::RefCell, collections::BTreeMap};

pub use catalog::parameters::{PARAMETER_DETAIL, ParameterProblem};
pub use catalog::work::{Matcher, STEPS_DETAIL};
pub(crate) use deletion::waiting_on;
pub use job::{is_evictable, is_placeable};
pub(crate) use secret::NewValues;
pub(crate) use sync::allowance_without;
pub use sync::rollout_allowance;
pub(crate) use volume::DELETES_VOLUMES;

/// An answer or a rejection.
type Decided = Result<Reply, Rejection>;

/// Rejects `command` or returns its events. Pure.
///
/// # Errors
/// The first reason for a rejection.
pub fn decide(
    state: &State,
    context: &Context,
    command: &Command,
) -> Result<Vec<Event>, Rejection> {
    let (_, events, reply) = Decision::new(state.clone(), context).run(command);
    reply.map(|_| events)
}

/// A decision in progress.
pub(crate) struct Decision<'a> {
    /// The state with all events so far: a fork, unless the command cannot fail after its first event.
    pub(crate) state: State,
    pub(crate) context: &'a Context,
    events: Vec<Event>,
    ordinal: u32,
    /// Length of the chain of required deployments that are being applied.
    depth: u32,
    /// The work of its checks so far, by tenant.
    work: RefCell<BTreeMap<crate::Name, catalog::work::CheckBudget<'a>>>,
    /// In a trial, the function that runs validators.
    pub(crate) matcher: Option<Matcher<'a>>,
    manual: source::ManualChanges,
    flags: flag::OutdatedFlags,
    steps: steps::StepBudget,
    earlier_values: labels::EarlierValues,
    /// Whether the command is a batch of several documents.
    has_many_documents: bool,
}

impl<'a> Decision<'a> {
    /// Starts a decision on `state`, a fork.
    pub(crate) fn new(state: State, context: &'a Context) -> Self {
        Self {
            manual: source::ManualChanges::new(&state, context),
            has_many_documents: false,
            state,
            context,
            events: Vec::new(),
            ordinal: 0,
            depth: 0,
            work: RefCell::default(),
            matcher: None,
            flags: flag::OutdatedFlags::default(),
            steps: steps::StepBudget::default(),
            earlier_values: labels::EarlierValues::default(),
        }
    }

    /// See [`Context::is_before`].
    pub(crate) fn is_before(&self, level: u32) -> bool {
        self.context.is_before(level)
    }

    /// Decides `command` and returns the fork, the events and the answer. After a rejection the events are void.
    pub(crate) fn run(mut self, command: &Command) -> (State, Vec<Event>, Decided) {
        let reply = self.check_signed_in().and_then(|()| self.in_steps(command));
        if reply.is_ok() {
            self.follow_roles();
            self.note_drift();
        }
        (self.state, self.events, reply)
    }

    /// Decides a batch or a single command.
    fn whole(&mut self, command: &Command) -> Decided {
        match command {
            Command::Batch(commands) => self.batch(commands),
            Command::BatchSince { since, commands } => {
                self.check_unchanged(*since, commands).and_then(|()| self.batch(commands))
            }
            single => self.single(single),
        }
    }

    /// Records an event and applies it to the fork.
    fn emit(&mut self, event: Event) {
        self.prepare_steps(&event);
        self.note_values(&event);
        if self.manual.is_watched {
            self.watch_for_drift(&event);
        }
        evolve(&mut self.state, self.context, &event);
        self.events.push(event);
    }

    /// The uid of the next resource this command creates.
    fn next_uid(&mut self) -> Uid {
        let uid = Uid { revision: self.context.revision, ordinal: self.ordinal };
        self.ordinal += 1;
        uid
    }

    /// Applies all commands or none. The first rejection, with the position of its command, is that
    /// of the batch.
    fn batch(&mut self, commands: &[Command]) -> Decided {
        let max = self.admit_batch(commands)?;
        if commands.len() > max {
            return Err(too_many("documents", commands.len(), max));
        }
        self.has_many_documents = commands.len() > 1;
        let mut replies = Vec::with_capacity(commands.len());
        for (position, command) in commands.iter().enumerate() {
            self.flags.more_follow = commands.get(position + 1).is_some_and(flag::changes_clusters);
            self.finish_work_before(command);
            let reply = self.single(command);
            replies.push(
                reply.map_err(|rejection| rejection.within(&format!("documents[{position}]")))?,
            );
        }
        Ok(Reply::Batch(replies))
    }

    fn single(&mut self, command: &Command) -> Decided {
        owner::check(&self.context.caller, command)?;
        self.check_source_caller(command)?;
        let items = items_of(command);
        if items > ITEMS_MAX {
            return Err(too_many("items", items, ITEMS_MAX));
        }
        let reply = self.command(command)?;
        self.derive();
        Ok(reply)
    }

    #[rustfmt::skip]
    fn command(&mut self, command: &Command) -> Decided {
        match command {
            Command::Batch(_) | Command::BatchSince { .. } | Command::InSteps { .. } => Err(Code::NestedBatch.reject("a batch holds no batches")),
            Command::ContinueWork { tenant, step, rows } => self.continue_work(tenant, *step, *rows),
            Command::ApplyTenant { draft, display_name } => self.apply_tenant(draft, display_name),
            Command::DeleteTenant { tenant } => self.delete_tenant(tenant),
            Command::ApplyHost { tenant, draft, site, zone } => self.with_urgency((tenant, draft), labels::Labelled::Host, |decider, draft| decider.apply_host(tenant, draft, site.as_ref(), zone.as_ref())),
            Command::CordonHost { tenant, host, cordoned, drain, without_data } => self.cordon_host(tenant, host, volume::moves::Cordon { cordoned: *cordoned, drain: **drain, without_data: **without_data }),
            Command::AdvanceRollout { tenant, deployment } => self.advance_rollout(tenant, deployment),
            Command::PauseRollout { tenant, deployment, paused } => self.pause_rollout(tenant, deployment, *paused),
            Command::MoveJobs { items } => self.move_jobs(items),
            Command::DeclareHostLost { tenant, host, lost } => self.declare_host_lost(tenant, host, *lost),
            Command::DeleteHost { tenant, host, force } => self.delete_host(tenant, host, *force),
            Command::ConnectHost { tenant, host, node, agent_key, profile } => self.connect_host((tenant, host), *node, *agent_key, profile),
            Command::LoseHost { tenant, host, session, lease_ms } => self.require_session_holder((tenant, host), *session).and_then(|()| self.lose_host((tenant, host), *session, **lease_ms)),
            Command::EndStopWait(wait) => self.end_stop_wait(wait),
            Command::ReportHost { tenant, host, profile } => self.report_host(tenant, host, profile),
            Command::ApplyCluster { tenant, draft, spec } => self.with_urgency((tenant, draft), labels::Labelled::Cluster, |decider, draft| decider.apply_cluster(tenant, draft, spec)),
            Command::DeleteCluster { tenant, cluster, force, keep_releases } => self.delete_cluster(tenant, cluster, *force, **keep_releases),
            Command::RegisterImage { tenant, digest, size_bytes, application, parts } => self.register_image(tenant, (*digest, *size_bytes), application, parts),
            Command::PutContent { tenant, repository, items } => self.put_content(tenant, repository, items),
            Command::RemoveContent { tenant, repository, names, unused_since } => self.remove_content(tenant, repository, (names, *unused_since)),
            Command::DeleteImage { tenant, digest } => self.delete_image(tenant, *digest),
            Command::ApplyPackage { tenant, draft, version, applications, catalog } => self.apply_package(tenant, draft, version, applications, catalog),
            Command::DeletePackage { tenant, package, version } => self.delete_package(tenant, package, version),
            Command::ApplyDeployment { tenant, draft, spec } => self.apply_with_notes(tenant, draft, spec),
            Command::DeleteDeployment { tenant, deployment, force } => self.delete_deployment(tenant, deployment, *force),
            Command::SyncJobs { keys } => self.sync_jobs(keys),
            Command::AssignJobs { items } => self.assign_jobs(items),
            Command::ExplainJobs { items } => self.explain_jobs(items),
            Command::EvictJobs { items } => self.evict_jobs(items),
            Command::ReportJobs { tenant, host, first, items } => {
                self.report_jobs(tenant, host, *first, items)
            },
            Command::AdvanceTime { tenant } => self.advance_time(tenant),
            Command::BindRole { operator, scope, role, more_roles, limit } => {
                self.bind_role(operator, scope, (*role, more_roles), limit)
            }
            Command::UnbindRole { operator, scope } => self.unbind_role(operator, scope),
            Command::CreateToken { id, kind, secret_hash, expires_at, uses } => self.create_token(id, kind, secret_hash, (*expires_at, *uses)),
            Command::UseToken { id, secret_hash, host, key, machine } => self.use_token(id, secret_hash, host.as_ref(), *key, machine.0),
            Command::RevokeToken { id } => self.revoke_token(id),
            Command::ApplyProvider { draft, spec } => self.apply_identity_provider(draft, spec),
            Command::SetProviderSecret { name, issuer, client_id, secret } => self.set_provider_secret(name, (issuer.as_str(), client_id.as_str()), secret),
            Command::DeleteProvider { name } => self.delete_identity_provider(name),
            Command::BindPeople(binding) => self.bind_people(binding),
            Command::RevokePerson { person, provider } => self.revoke_person(person, provider.as_ref()),
            Command::ApplyNode { id, peer_addr, client_addr, feature_level_max } => self.apply_node(*id, peer_addr, client_addr, *feature_level_max),
            Command::MarkNode { id, alive } => self.mark_node(*id, *alive),
            Command::RemoveNode { id } => self.remove_node(*id),
            Command::RaiseFeatureLevel { level } => self.raise_feature_level(*level),
            Command::DistrustHost { tenant, host, reason } => self.distrust_host(tenant, host, reason),
            Command::RetryDeployment { tenant, deployment, cluster } => self.retry_deployment(tenant, deployment, cluster.as_ref()),
            Command::RetryJob { key } => self.retry_job(key),
            Command::Release(command) => self.release_command(command),
            Command::Volume(command) => self.volume_command(command),
            Command::Catalog(command) => self.catalog_command(command),
            Command::Source(command) => self.source_command(command),
            Command::Alert(command) => self.alert_command(command),
            Command::Task(command) => self.task_command(command),
            Command::Infrastructure(command) => self.infrastructure_command(command),
            Command::ExecJob { key, host, command } => self.exec_job(key, host, command),
            Command::ForwardPort(forward) => self.forward_port(forward),
            Command::ApplyObject { tenant, draft, spec } => self.apply_urgent_object(tenant, draft, spec),
            Command::DeleteObject { tenant, kind, name } => self.delete_object(tenant, *kind, name),
        }
    }
}

/// The answer of a command about `resource`.
fn done(resource: impl Into<String>, changed: bool) -> Decided {
    Ok(Reply::Done { resource: resource.into(), changed })
}

fn too_many(field: &str, number: usize, max: usize) -> Rejection {
    Code::TooMany
        .reject(format!("a command has at most {max} {field}, not {number}"))
        .at(field)
        .with("max", max)
}

/// Whether a command is rejected only before its first event, so that it needs no fork to return to. These are the
/// commands that a fleet causes by the thousand: after a fork, a write copies a path of each tree that it touches.
pub(crate) fn needs_no_fork(command: &Command) -> bool {
    matches!(
        command,
        Command::SyncJobs { .. }
            | Command::AssignJobs { .. }
            | Command::ExplainJobs { .. }
            | Command::EvictJobs { .. }
            | Command::ReportJobs { .. }
            | Command::AdvanceTime { .. }
            | Command::ConnectHost { .. }
            | Command::ReportHost { .. }
            | Command::CordonHost { .. }
            | Command::LoseHost { .. }
    )
}

/// Number of items with an answer of their own.
pub(crate) fn items_of(command: &Command) -> usize {
    match command {
        Command::Batch(commands) | Command::BatchSince { commands, .. } => {
            commands.iter().map(items_of).sum()
        }
        Command::InSteps { command, .. } => items_of(command),
        Command::SyncJobs { keys } => keys.len(),
        Command::AssignJobs { items } => items.len(),
        Command::ExplainJobs { items } => items.len(),
        Command::EvictJobs { items } | Command::MoveJobs { items } => items.len(),
        Command::ReportJobs { items, .. } => items.len(),
        Command::PutContent { items, .. } => items.len(),
        Command::RemoveContent { names, .. } => names.len(),
        Command::Volume(command) => match &**command {
            VolumeCommand::Report { found, deleted, .. } => found.len() + deleted.len(),
            VolumeCommand::ReportClaims { claims, released, .. } => claims.len() + released.len(),
            VolumeCommand::ReportMissing { missing, .. } => missing.len(),
            _ => 0,
        },
        _ => 0,
    }
}

impl Command {
    /// The lowest feature level at which this command may be proposed. Control nodes below that level cannot decode it,
    /// so callers check this first. A new variant names its level here; new fields do so by [`Added`](crate::Added).
    pub fn feature_level_min(&self) -> u32 {
        match self {
            Self::InSteps { command, .. } => command.feature_level_min(),
            Self::Batch(commands) | Self::BatchSince { commands, .. } => {
                commands.iter().map(Self::feature_level_min).fold(FIRST_LEVEL, u32::max)
            }
            Self::DeleteObject { kind: crate::ObjectKind::HostConfig, .. } => 18,
            Self::ApplyObject { spec, .. } if spec.kind() == crate::ObjectKind::HostConfig => 18,
            Self::Infrastructure(command) => match **command {
                crate::InfrastructureCommand::Pin(_)
                | crate::InfrastructureCommand::ExpireWaiting { .. }
                | crate::InfrastructureCommand::ConfirmRestore => 18,
                _ => FIRST_LEVEL,
            },
            _ => FIRST_LEVEL,
        }
    }
}
