//! Tries changed resources one after the other on a fork of the state, and makes one command of them.

mod details;

pub(super) use details::DryRunDetails;

use super::{
    consent, deleted_releases, deployer, people, required, restart, secrets::missing_seeds,
    warnings,
};
use api::{convert::schedule::DraftSchedule, json::Schema, v1};
use manifest::{Change, Present, Target, import::compose::Inputs};
use model::{Caller, Command, Digest, Key, Name, Outcome, Rejection, Revision, RowChange, State};
use node_core::{NodeContext, grpc_status::rejected, validation_time::ValidationTime};
use node_fleet::{affected, forecast, labels};
use std::collections::BTreeSet;
use tokio::time::Instant;
use tonic::Status;

/// The effect of all commands of a trial as one batch.
pub(super) struct Rehearsal {
    pub(super) commands: Vec<Command>,
    /// Its revision is that of the real state.
    pub(super) outcome: Outcome,
    pub(super) details: DryRunDetails,
    pub(super) before: State,
    pub(super) after: State,
    pub(super) rows: Vec<RowChange>,
}

/// The resources of one request so far.
pub(super) struct DryRun {
    pub(super) context: NodeContext,
    caller: Caller,
    /// Whether the caller is only a deployer.
    pub(super) is_limited: bool,
    /// The images that are registered only on the fork.
    described: Vec<Digest>,
    /// The revision of the real state.
    revision: Revision,
    /// The state before the request.
    before: State,
    /// The state with the resources so far.
    after: State,
    commands: Vec<Command>,
    fields: Vec<Vec<v1::FieldChange>>,
    resources: BTreeSet<String>,
    /// The changed rows that can cause losses.
    keys: BTreeSet<Key>,
    pub(super) warnings: Vec<v1::Warning>,
    pub(super) reports: Vec<v1::DeployReport>,
    canary: Option<v1::ClusterNames>,
    time: ValidationTime,
    /// The caller stops waiting at this time.
    pub(super) deadline: Instant,
}

impl DryRun {
    /// Starts from `state`, with the images of `registrations`.
    pub(super) fn new(
        context: NodeContext,
        caller: Caller,
        mut state: State,
        registrations: &[Command],
        deadline: Instant,
    ) -> Result<Self, Status> {
        let (revision, time) = (state.globals.revision, ValidationTime::default());
        let mut described = Vec::new();
        for command in registrations {
            if let Command::RegisterImage { digest, .. } = command {
                described.push(*digest);
            }
            context
                .try_on(&mut state, Caller::Node(context.node_id), command, &time)
                .0
                .result
                .map_err(rejected)?;
        }
        let (commands, fields, resources, warnings) = Default::default();
        Ok(Self {
            context,
            caller,
            is_limited: false,
            described,
            revision,
            before: state.clone(),
            after: state,
            commands,
            fields,
            resources,
            keys: BTreeSet::new(),
            warnings,
            reports: Vec::new(),
            canary: None,
            time,
            deadline,
        })
    }

    /// The state before the request.
    pub(super) fn state(&self) -> &State {
        &self.before
    }

    /// The state with the resources so far.
    pub(super) fn so_far(&self) -> &State {
        &self.after
    }

    /// The resource that a manifest changes: the real one, or that of an earlier manifest of the request.
    pub(super) fn present(&self, schema: &Schema, target: &Target) -> Option<Present> {
        let is_repeated = self.resources.contains(&target.resource);
        let state = if is_repeated { &self.after } else { &self.before };
        let mut present = Present::read(schema, state, target)?;
        if let Caller::Source { tenant, .. } = &self.caller
            && let Ok(key) = api::resource::parse("resource", &target.resource)
            && let Some(key) = model::ManagedKey::of(&key)
        {
            present.drop_drift(schema, state, tenant, &key);
        }
        Some(present)
    }

    /// Adds a resource. A rejected one leaves the trial as it was.
    pub(super) fn add(&mut self, change: Change) -> Result<(), Rejection> {
        // A source also applies a manifest for a changed label, or once more after the restore.
        self.add_change(change, !self.is_of_source())
    }

    /// Adds a resource that muster has generated. A new package version expires once nothing needs it.
    pub(super) fn add_generated(&mut self, mut change: Change) -> Result<(), Rejection> {
        if let Some(v1::document::Draft::Package(draft)) = &mut change.document.draft {
            manifest::deploy::passwords::check_level(&self.after, draft)?;
            draft.annotations.insert(model::EXPIRES_ANNOTATION.to_owned(), String::new());
        }
        self.add(change)
    }

    /// Adds a change of single fields, which chooses no version for jobs that are newer than a restored backup.
    pub(super) fn add_fields(&mut self, change: Change) -> Result<(), Rejection> {
        self.add_change(change, false)
    }

    fn add_change(&mut self, mut change: Change, is_whole: bool) -> Result<(), Rejection> {
        if let Some(v1::document::Draft::Deployment(draft)) = &mut change.document.draft
            && let Ok(Key::Deployment(tenant, name)) =
                api::resource::parse("resource", &draft.resource)
            && let Some(row) = self.after.deployment(&tenant, &name)
            && is_whole
            && self.after.awaits_redeployment(&tenant, row)
        {
            draft.annotations.insert(model::REDEPLOY_ANNOTATION.to_owned(), String::new());
        }
        if !self.is_of_source() {
            manifest::deploy::passwords::check_task(&self.after, &change.document)?;
            manifest::drift::keep_operator_fields(&self.after, &mut change.document);
        }
        let resource =
            Target::of(&change.document).map(|target| target.resource).unwrap_or_default();
        let mut command = api::convert::draft::command(change.document.clone())?;
        restart::check_not_held(&self.after, &command)?;
        if let Some(schedule) = DraftSchedule::of(&mut change.document) {
            schedule.check(&self.after)?;
        }
        self.try_out(&command).map_err(|rejection| change.in_written_order(rejection))?;
        if !self.resources.insert(resource) {
            // Revisions of the fork mean nothing to the log. The first manifest's guard covers the batch.
            change.remove_guard();
            command = api::convert::draft::command(change.document)?;
        }
        self.commands.push(command);
        self.fields.push(change.fields);
        self.warnings.extend(change.warnings);
        Ok(())
    }

    fn try_out(&mut self, command: &Command) -> Result<(), Rejection> {
        let Self { context, after, caller, time, described, .. } = self;
        let rows = if self.is_limited {
            deployer::try_on(context, after, (&*caller, command), (&*time, false), described)?
        } else {
            let (outcome, rows) = context.try_on(after, caller.clone(), command, time);
            outcome.result.map(|_| rows)?
        };
        self.keys.extend(rows.into_iter().map(|row| row.key).filter(consent::is_cause));
        Ok(())
    }

    /// Adds several resources, or none of them.
    pub(super) fn attempt<E>(
        &mut self,
        add: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let kept = (self.after.clone(), self.resources.clone());
        let (commands, warnings) = (self.commands.len(), self.warnings.len());
        let added = add(self);
        if added.is_err() {
            (self.after, self.resources) = kept;
            self.commands.truncate(commands);
            self.fields.truncate(commands);
            self.warnings.truncate(warnings);
        }
        added
    }

    /// The report of the deployment that was added last. `inputs` are those of its Compose project.
    pub(super) fn report(&self, inputs: Option<&Inputs>) -> Option<v1::DeployReport> {
        let (tenant, name) = deployment_of(self.commands.last()?)?;
        Some(manifest::deploy::report([&self.before, &self.after], tenant, name, inputs))
    }

    /// Whether these are the changes of a Git source.
    pub(super) fn is_of_source(&self) -> bool {
        matches!(self.caller, Caller::Source { .. })
    }

    /// The tenants and names of the deployments so far.
    pub(super) fn deployments(&self) -> impl Iterator<Item = (&Name, &Name)> {
        self.commands.iter().filter_map(deployment_of)
    }

    /// The number of commands so far.
    pub(super) fn count(&self) -> usize {
        self.commands.len()
    }

    /// Adds a patched resource.
    pub(super) fn add_patch(&mut self, change: Change) -> Result<(), Rejection> {
        let command = api::convert::draft::command(change.document.clone())?;
        match restart::of_running_versions(&self.after, &command) {
            Some(restart) => self.add_command(restart),
            None => self.add_fields(change),
        }
    }

    /// Adds a resource that has no manifest.
    pub(super) fn add_command(&mut self, command: Command) -> Result<(), Rejection> {
        self.try_out(&command)?;
        self.commands.push(command);
        self.fields.push(Vec::new());
        Ok(())
    }

    /// Gives the deployment that was added last its canary.
    pub(super) fn add_canary(&mut self, wanted: Option<&model::Targets>) -> Result<(), Status> {
        let (Some(wanted), Some(command)) = (wanted, self.commands.last_mut()) else {
            return Ok(());
        };
        let names = api::convert::command::add_canary(command, wanted, &self.before);
        self.canary = Some(v1::ClusterNames { names: names.map_err(rejected)? });
        Ok(())
    }

    /// Adds the secrets with the generated passwords of its databases.
    pub(super) fn add_passwords(&mut self) -> Result<(), Status> {
        let secrets = missing_seeds(&self.context, &self.before, &self.commands)?;
        secrets.into_iter().try_for_each(|command| self.add_command(command)).map_err(rejected)
    }

    fn details(&mut self) -> DryRunDetails {
        // The steps of earlier changes are no effect of this one. They come last, so that the guards have real revisions.
        self.before.finish_work_for(&self.commands);
        self.after.finish_work_for(&self.commands);
        let warnings = self.commands.iter().filter_map(deployment_of);
        let warnings = warnings.flat_map(|(tenant, name)| {
            warnings::of_deployment(&self.before, &self.after, tenant, name)
        });
        let of_clusters = self.commands.iter().filter_map(|command| match command {
            Command::ApplyCluster { tenant, draft, .. } => {
                warnings::of_cluster(&self.before, &self.after, tenant, &draft.name)
            }
            _ => None,
        });
        let routed = self.commands.iter().filter_map(|command| match command {
            Command::ApplyObject { tenant, .. } | Command::ApplyHost { tenant, .. } => Some(tenant),
            other => deployment_of(other).map(|(tenant, _)| tenant),
        });
        let routed: std::collections::BTreeSet<_> = routed.collect();
        let warnings = warnings.chain(
            routed
                .into_iter()
                .flat_map(|tenant| {
                    [warnings::of_routes, warnings::of_places]
                        .map(|of| of(&self.before, &self.after, tenant))
                })
                .flatten(),
        );
        let commands = || self.commands.iter();
        let of_charts = commands()
            .filter_map(|command| deleted_releases::of_change(&self.before, &self.after, command));
        DryRunDetails {
            fields: std::mem::take(&mut self.fields),
            warnings: std::mem::take(&mut self.warnings)
                .into_iter()
                .chain(warnings)
                .chain(labels::warnings(&self.after, &self.commands))
                .chain(node_fleet::grants::warnings(&self.after, &self.commands))
                .chain(labels::waits([&self.before, &self.after], &self.commands))
                .chain(of_clusters)
                .chain(of_charts)
                .chain(commands().filter_map(|command| people::of_change(&self.before, command)))
                .chain(crate::permissions::warnings(&self.after, &self.commands))
                .chain(people::of_tokens([&self.before, &self.after], &self.commands))
                .chain(
                    commands()
                        .flat_map(|command| deleted_releases::of_removal(&self.before, command)),
                )
                .chain(commands().filter_map(warnings::of_metered_label))
                .chain(
                    commands().filter_map(|command| warnings::of_past_window(&self.after, command)),
                )
                .chain(commands().flat_map(|command| warnings::of_schedule(&self.after, command)))
                .chain(
                    commands().flat_map(|command| super::backups::of_change(&self.after, command)),
                )
                .chain(commands().flat_map(|command| required::warnings(&self.after, command)))
                .collect(),
            forecast: None,
            affected: None,
            canary: self.canary.take(),
            reports: std::mem::take(&mut self.reports),
            required: required::changes(
                &self.before,
                &self.after,
                self.commands.iter().filter_map(deployment_of).collect(),
            ),
        }
    }

    fn annotate(&mut self, (reason, now): (&str, bool)) {
        for command in &mut self.commands {
            api::convert::command::add_reason(command, reason);
            if now {
                api::convert::command::add_now(command);
            }
        }
    }

    /// Applies the commands and `last` as one batch, for a caller that judges the result before it proposes them.
    /// `reason` gets the name of each deployment.
    pub(super) fn rehearse(mut self, reason: impl Fn(&Name) -> String, last: Command) -> Rehearsal {
        for command in &mut self.commands {
            if let Some(reason) = deployment_of(command).map(|(_, name)| reason(name)) {
                api::convert::command::add_reason(command, &reason);
            }
        }
        let (mut details, mut after) = (self.details(), self.before.clone());
        let command = Command::Batch(self.commands.iter().cloned().chain([last]).collect());
        let time = ValidationTime::default();
        let (outcome, rows) = self.context.try_on(&mut after, self.caller, &command, &time);
        details.forecast = Some(forecast::to_proto(planner::forecast(&self.before, &after, &rows)));
        let outcome = Outcome { revision: self.revision, ..outcome };
        Rehearsal { commands: self.commands, outcome, details, before: self.before, after, rows }
    }

    /// The command for all resources. With `validate_only`, or if it is too costly for the log, also its outcome.
    pub(super) fn finish(
        mut self,
        at_revision: u64,
        validate_only: bool,
        notes: (&str, bool),
    ) -> (Command, Option<Outcome>, DryRunDetails) {
        self.annotate(notes);
        let mut details = self.details();
        let states = [&self.before, &self.after];
        consent::add_losses(&mut details.reports, states, &self.commands, &self.keys);
        details.affected = (!validate_only).then(|| affected::of_change(states, &self.commands));
        let command = match at_revision {
            0 => Command::Batch(self.commands),
            since => Command::BatchSince { since: Revision(since), commands: self.commands },
        };
        let is_one = matches!(&command, Command::Batch(all) if all.len() == 1);
        if !validate_only && (is_one || !self.after.is_costly(&command)) {
            return (command, None, details);
        }
        let mut after = self.before.clone();
        let (outcome, rows) =
            self.context.try_on(&mut after, self.caller, &command, &ValidationTime::default());
        if !validate_only {
            // Resources that fit the budget one by one may exceed it together.
            let is_over = outcome
                .result
                .as_ref()
                .is_err_and(|rejection| rejection.details.contains_key(model::STEPS_DETAIL));
            return (command, is_over.then_some(outcome), details);
        }
        details.forecast =
            Some(forecast::to_proto(planner::forecast_of(&command, [&self.before, &after], &rows)));
        (command, Some(Outcome { revision: self.revision, ..outcome }), details)
    }
}

fn deployment_of(command: &Command) -> Option<(&Name, &Name)> {
    match command {
        Command::ApplyDeployment { tenant, draft, .. } => Some((tenant, &draft.name)),
        _ => None,
    }
}
