//! Makes one batch of the changes of a commit, whatever the order of its files, and judges its removals.

use super::{
    Work, errors,
    prepare::Prepared,
    removals::{Judge, Verdict},
    secrets,
};
use crate::changes::{
    ChangeApplier,
    dry_run::{DryRun, Rehearsal},
    manifests::{Failure, ManifestEntry, status_of},
};
use api::{
    json::Schema,
    v1::{self, document::Draft},
};
use consensus::Ledger;
use manifest::{Kind, deploy::compose::ANNOTATION};
use model::{
    Command, Deployment, ManagedKey, Name, ObjectKind, ObjectSpec, Rejection, Revision, State,
};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::Status;

/// One change, by its position in a list of [`Prepared`].
#[derive(Clone, Copy)]
pub(super) enum Step {
    Manifest(usize),
    Project(usize),
    Delete(usize),
}

/// The failure of a step, or a status that ends the whole trial.
type StepError = Result<Failure, Status>;

/// A judged batch.
pub(super) struct Trial {
    /// The changes and deletions, without the step of the source.
    pub(super) commands: Vec<Command>,
    /// The step of each command.
    pub(super) origins: Vec<Step>,
    /// The revision that was judged, if changes of clusters could change the verdict.
    pub(super) since: Option<Revision>,
    /// Whether such a change has come during the trial.
    pub(super) is_outdated: bool,
    pub(super) verdict: Verdict,
    pub(super) response: v1::ApplyResponse,
    /// This and the next fields are those of the commit with its deletions, so that `keep` needs no other approval.
    pub(super) plan_id: String,
    pub(super) needs_approval: bool,
    /// The removals in words.
    pub(super) asked: Vec<String>,
    /// The positions of the missing routes whose paths other routes take. They are deleted even with `keep`.
    replaced: Vec<usize>,
}

impl Trial {
    /// Whether it deletes the missing resource at this position.
    pub(super) fn deletes(&self, position: usize) -> bool {
        self.origins.iter().any(|step| matches!(step, Step::Delete(at) if *at == position))
    }
}

/// The place of a kind in the batch. Policies and freezes come before the deployments that they are meant for.
fn rank(kind: Option<Kind>) -> u8 {
    match kind {
        Some(Kind::Simple(ObjectKind::Region)) => 2,
        Some(Kind::Simple(ObjectKind::Site)) => 3,
        Some(Kind::Host) => 4,
        Some(Kind::Cluster) => 5,
        Some(Kind::Simple(ObjectKind::Window)) => 6,
        Some(Kind::Package) => 7,
        Some(Kind::Deployment) => 8,
        Some(Kind::Simple(ObjectKind::Database)) => 10,
        Some(Kind::Simple(ObjectKind::Registry)) => 1,
        Some(Kind::Simple(kind)) if kind.is_of_releases() => 1,
        // It restarts the specs that this commit leaves. An update after it would undo that restart.
        Some(Kind::Simple(ObjectKind::Secret)) => 12,
        _ => 11,
    }
}

impl Prepared {
    /// The steps in the order that most commits need. `deletes` has positions of missing resources.
    fn steps(&self, deletes: &[usize]) -> Vec<Step> {
        let manifests = (0..self.manifests.entries.len()).map(Step::Manifest);
        let projects = (0..self.projects.len()).map(Step::Project);
        let mut all: Vec<_> =
            manifests.chain(projects).chain(deletes.iter().copied().map(Step::Delete)).collect();
        all.sort_by_key(|step| self.rank_of(*step));
        all
    }

    fn rank_of(&self, step: Step) -> u8 {
        match step {
            Step::Manifest(at) => rank(self.manifests.entries[at].document.kind()),
            Step::Project(_) => rank(Some(Kind::Deployment)),
            // Its providers stay if a new deployment needs them.
            Step::Delete(at)
                if matches!(self.selection.missing[at].key, ManagedKey::Deployment(_)) =>
            {
                9
            }
            // A freeze that gets another name must not lapse in between.
            Step::Delete(at) if self.selection.missing[at].key.is_rule() => 7,
            // Another route may take its path.
            Step::Delete(_) => 0,
        }
    }

    /// Adds all steps, and returns the step of each command. One that fails is tried again after the others, which may
    /// create what it refers to, or free what it takes. That comes before the next rank, so that no deployment overtakes
    /// its clusters or their freeze.
    fn add_all(
        &self,
        (schema, tenant): (&Schema, &Name),
        trial: &mut DryRun,
        steps: &[Step],
    ) -> Result<Vec<Step>, Status> {
        let (mut origins, mut failed) = (Vec::new(), Vec::<(Step, Failure)>::new());
        for mut fresh in steps.chunk_by(|a, b| self.rank_of(*a) == self.rank_of(*b)) {
            loop {
                let mut open: Vec<Step> = failed.drain(..).map(|(step, _)| step).collect();
                open.extend_from_slice(std::mem::take(&mut fresh));
                for &step in &open {
                    if Instant::now() > trial.deadline {
                        return Err(api::status::overloaded());
                    }
                    match trial.attempt(|trial| self.add((schema, tenant), trial, step)) {
                        Ok(()) => origins.resize(trial.count(), step),
                        Err(failure) => failed.push((step, failure?)),
                    }
                }
                if failed.is_empty() || failed.len() == open.len() {
                    break;
                }
            }
        }
        if failed.is_empty() && self.errors.is_empty() {
            Ok(origins)
        } else {
            Err(self.status_of(failed))
        }
    }

    fn status_of(&self, failed: Vec<(Step, Failure)>) -> Status {
        let (mut errors, mut failures) = (self.errors.clone(), Vec::new());
        for (step, failure) in failed {
            match (step, failure) {
                (Step::Manifest(at), own) => {
                    failures.push((&self.manifests.entries[at].document, own))
                }
                (Step::Project(at), own) => failures.push((&self.project(at).0.document, own)),
                (Step::Delete(_), Failure::Invalid(found)) => errors.extend(found),
                (Step::Delete(at), Failure::Rejected(all)) => {
                    let missing = &self.selection.missing[at];
                    errors.extend(all.into_iter().map(|own| errors::of_deletion(missing, own)));
                }
            }
        }
        errors::explain_swaps(&mut failures);
        status_of(errors, failures)
    }

    fn add(
        &self,
        (schema, tenant): (&Schema, &Name),
        trial: &mut DryRun,
        step: Step,
    ) -> Result<(), StepError> {
        let one = |rejection: Rejection| -> StepError { Ok(Failure::Rejected(vec![rejection])) };
        match step {
            Step::Manifest(at) => {
                let entry = &self.manifests.entries[at];
                match self.selection.secret_of(&entry.document) {
                    Some(secret) => secrets::add(trial, tenant, (&entry.document, secret)),
                    None => self.manifests.add(schema, trial, entry).map_err(Ok),
                }
            }
            Step::Delete(at) => {
                let tenant = tenant.clone();
                let command = match self.selection.missing[at].key.clone() {
                    ManagedKey::Deployment(deployment) => {
                        Command::DeleteDeployment { tenant, deployment, force: false }
                    }
                    ManagedKey::Object(kind, name) => Command::DeleteObject { tenant, kind, name },
                    _ => return Err(Err(api::status::fault())),
                };
                trial.add_command(command).map_err(one)
            }
            Step::Project(at) => {
                let (item, project) = self.project(at);
                let version = project
                    .add_package(schema, trial)
                    .map_err(|status| errors::of_project(item, status).map(Failure::Invalid))?;
                let document = item.with_package(project.name(), &version);
                let entry = ManifestEntry::complete(schema, document, tenant.as_str());
                let mut change =
                    self.manifests.change(schema, trial, &entry).map_err(StepError::Ok)?;
                if let Some(Draft::Deployment(draft)) = &mut change.document.draft {
                    draft.annotations.insert(ANNOTATION.to_owned(), project.choices());
                }
                trial.add(change).map(|()| project.add_report(trial)).map_err(one)
            }
        }
    }
}

impl ChangeApplier {
    /// Tries a commit on the present state.
    pub(super) async fn try_commit(
        &self,
        work: &Arc<Work>,
        prepared: &Arc<Prepared>,
    ) -> Result<Trial, Status> {
        let (own, prepared) = (work.clone(), prepared.clone());
        let make = move |changes: &Self| {
            let state = changes.context.ledger.read(State::clone);
            let all: Vec<usize> = (0..prepared.selection.missing.len()).collect();
            let whole = changes.judged(state.clone(), &own, &prepared, &all)?;
            if !own.options.keep || all.is_empty() {
                return Ok(whole);
            }
            let Trial { plan_id, needs_approval, asked, replaced, .. } = whole;
            let kept = changes.judged(state, &own, &prepared, &replaced)?;
            Ok(Trial { plan_id, needs_approval, asked, ..kept })
        };
        self.compute(&work.call(()), make).await
    }

    fn judged(
        &self,
        state: State,
        work: &Work,
        prepared: &Prepared,
        deletes: &[usize],
    ) -> Result<Trial, Status> {
        let (tenant, last) = (&work.tenant, work.trial_step(&state, &prepared.selection));
        let (context, caller) = (self.context.clone(), work.call(()).caller);
        let registrations = &prepared.options.registrations;
        let mut trial = DryRun::new(context, caller, state, registrations, work.deadline)
            .map_err(errors::of_whole)?;
        let origins =
            prepared.add_all((self.schema()?, tenant), &mut trial, &prepared.steps(deletes))?;
        trial.add_passwords().map_err(errors::of_whole)?;
        let Rehearsal { commands, outcome, details, before, after, rows } =
            trial.rehearse(|name| work.reason(&prepared.selection, name), last);
        let mut response = api::convert::outcome::apply_response(&outcome)
            .map_err(|rejection| errors::of_batch(rejection, &origins, prepared))?;
        response.outcomes.truncate(commands.len());
        details.add_to(&mut response);
        response.warnings.extend(prepared.options.warnings.iter().cloned());
        let data = response.forecast.as_ref().map_or(&[][..], |forecast| &forecast.losses[..]);
        let judge =
            Judge { tenant, source: &work.source, before: &before, after: &after, rows: &rows };
        let mut verdict = judge.verdict(data).map_err(errors::of_commit)?;
        add_dropped_fields(self.schema()?, work, [&before, &after], &commands, &mut verdict);
        add_lost_values(&response.reports, &mut verdict);
        let is_guarded = commands.iter().any(|command| can_remove([&before, &after], command));
        let mut now = self.context.ledger.read(State::clone);
        if is_guarded {
            // The judged state has the result of all steps.
            now.finish_work_for(&commands);
        }
        let is_taken = |at: &usize| {
            is_replaced([&before, &after], tenant, &prepared.selection.missing[*at].key)
        };
        Ok(Trial {
            replaced: deletes.iter().copied().filter(is_taken).collect(),
            is_outdated: is_guarded && has_moved([&before, &now], tenant, &commands),
            since: is_guarded.then_some(outcome.revision),
            plan_id: verdict.plan_id(&work.info.id),
            needs_approval: verdict.waits(work.removal_limit),
            asked: verdict.lines(),
            commands,
            origins,
            verdict,
            response,
        })
    }
}

/// Makes a commit wait for the losses of values that a deploy would need consent for.
fn add_lost_values(reports: &[v1::DeployReport], verdict: &mut Verdict) {
    for report in reports {
        let name = report.resource.rsplit('/').next().unwrap_or_default();
        for loss in report.losses.iter().filter(|loss| loss.consent() == v1::RemovalKind::Variable)
        {
            let text = format!("deployment {name} loses {}", loss.text);
            verdict.add_grave(report.resource.clone(), text);
        }
    }
}

/// Makes a commit wait if it drops manual fields that nobody was warned of. A reset is meant to drop those that are drift.
fn add_dropped_fields(
    schema: &Schema,
    work: &Work,
    states: [&State; 2],
    commands: &[Command],
    verdict: &mut Verdict,
) {
    for command in commands {
        let Command::ApplyDeployment { tenant, draft, .. } = command else { continue };
        let key = ManagedKey::Deployment(draft.name.clone());
        if !work.options.reset || states[0].managed(tenant, &key).is_none() {
            let fields = manifest::drift::dropped_unnoted(schema, states, tenant, &key);
            if !fields.is_empty() {
                let (name, fields) = (&draft.name, fields.join(", "));
                let text =
                    format!("deployment {name} loses fields that its manifest omits: {fields}");
                verdict.add_grave(work.resource(&key), text);
            }
        }
    }
}

/// Whether a resource is a deleted route whose host and path another route has afterwards.
fn is_replaced([before, after]: [&State; 2], tenant: &Name, key: &ManagedKey) -> bool {
    let ManagedKey::Object(kind, name) = key else { return false };
    let Some(ObjectSpec::Route(was)) = before.object(tenant, *kind, name) else { return false };
    after.routes(tenant).any(|(_, is)| is.host == was.host && is.path == was.path)
}

/// Whether a command could remove something from some fleet. Other batches need no guard against changes of clusters,
/// which a plain update would hardly pass while many sites are being set up.
fn can_remove([before, after]: [&State; 2], command: &Command) -> bool {
    match command {
        Command::ApplyPackage { .. } => false,
        Command::ApplyObject { spec, .. } => spec.kind() != ObjectKind::Secret,
        Command::ApplyDeployment { tenant, draft, .. } => {
            let rows = [before, after].map(|state| state.deployment(tenant, &draft.name));
            let [Some(was), Some(is)] = rows else { return false };
            was.rollout.is_some() || !has_same_reach(tenant, (before, was), (after, is))
        }
        _ => true,
    }
}

/// Whether two specs of a deployment bring the same applications to any cluster and host.
fn has_same_reach(tenant: &Name, was: (&State, &Deployment), is: (&State, &Deployment)) -> bool {
    let [was, is] = [was, is].map(|(state, row)| {
        let workloads = state.workloads_of(tenant, &row.meta.name, row.workload_revision);
        let applications = workloads.map(|((.., name), workload)| {
            let own = row.spec.overrides.get(name).and_then(|changes| changes.targets.0.clone());
            (name.clone(), own, workload.zones.clone(), workload.process.host_selector.0.clone())
        });
        let required = state.requirements_of(tenant, &row.spec).into_iter();
        (
            applications.collect::<Vec<_>>(),
            required.map(|requirement| requirement.package.clone()).collect::<Vec<_>>(),
            (row.spec.targets.clone(), row.spec.on_clusters.0.clone()),
            (*row.spec.stopped, row.spec.stopped_on.0.clone()),
        )
    });
    was == is
}

/// Whether the fleet has changed in a way that `BatchSince` does not see, such as by a host that moves to another site: a
/// cluster in use has other labels from its sites, or a deployment that is to be deleted has reached another cluster.
fn has_moved([judged, now]: [&State; 2], tenant: &Name, commands: &[Command]) -> bool {
    let has_spread = |command: &Command| {
        let Command::DeleteDeployment { deployment, .. } = command else { return false };
        let mut parts = now.deployment_clusters_of(tenant, deployment);
        parts.any(|(at, _)| !judged.deployment_clusters.contains(at))
    };
    let mut clusters = node_core::rows::of_tenant(&judged.clusters, tenant, None);
    commands.iter().any(has_spread)
        || clusters.any(|((_, name), was)| {
            now.cluster(tenant, name).is_some_and(|is| is.inherited != was.inherited)
                && judged.deployments_on(tenant, name).next().is_some()
        })
}
