//! Holds the requests of a deployer to the rules of [`model::Deployer`], and keeps other deployments out of its answers.

use super::{
    ChangeApplier, Plan,
    manifests::{ApplyCall, Manifests, rejection_of},
};
use api::v1::{self, RemovalKind};
use consensus::Ledger;
use manifest::Kind;
use model::{Caller, Command, Deployer, Digest, Name, Rejection, RowChange, State};
use node_core::{
    NodeContext,
    access::AuthorizedCall,
    grpc_status::{of_decision, rejected},
    validation_time::ValidationTime,
};
use tonic::Status;

/// Applies a deployer's command to a fork, and judges it. After a refusal the fork is as it was.
/// `described` is the content that a dry run has only as a stand-in.
pub(super) fn try_on(
    context: &NodeContext,
    fork: &mut State,
    (caller, command): (&Caller, &Command),
    (time, is_rollback): (&ValidationTime, bool),
    described: &[Digest],
) -> Result<Vec<RowChange>, Rejection> {
    let tenant = command.members().first().and_then(tenant_of);
    let tenant = tenant.ok_or_else(|| Deployer::refusal("kind", "make this kind of change"))?;
    let deployer = context.deployer(fork, tenant, caller);
    deployer.iter().try_for_each(|own| own.check_command(command, is_rollback))?;
    let mut named =
        command.members().iter().flat_map(content_of).filter(|digest| !described.contains(digest));
    named.try_for_each(|digest| context.check_content((tenant, caller), digest))?;
    let mut after = State::clone(fork);
    let (outcome, rows) = context.try_on(&mut after, caller.clone(), command, time);
    outcome.result?;
    deployer.into_iter().try_for_each(|own| own.check_rows(&rows))?;
    *fork = after;
    Ok(rows)
}

/// The content that a command names. Only a package can, and its artifacts include shipped files and stored values.
fn content_of(command: &Command) -> Vec<Digest> {
    let Command::ApplyPackage { applications, catalog, .. } = command else { return Vec::new() };
    let overrides = catalog.profiles.iter().flat_map(|profile| profile.overrides.values());
    let values = overrides
        .flat_map(|changes| changes.process.values.iter().chain(changes.process.set.values()));
    let images = applications.iter().flat_map(|application| {
        application.artifacts.values().copied().chain(application.process.further_images())
    });
    images.chain(values.filter_map(|text| text.parse::<Digest>().ok())).collect()
}

fn tenant_of(command: &Command) -> Option<&Name> {
    use model::InfrastructureCommand::{Promote, UpdateNow};
    match command {
        Command::ApplyDeployment { tenant, .. }
        | Command::ApplyPackage { tenant, .. }
        | Command::DeletePackage { tenant, .. }
        | Command::ApplyObject { tenant, .. }
        | Command::DeleteObject { tenant, .. }
        | Command::PauseRollout { tenant, .. }
        | Command::RetryDeployment { tenant, .. } => Some(tenant),
        Command::Infrastructure(inner) => match &**inner {
            Promote { tenant, .. } | UpdateNow { tenant, .. } => Some(tenant),
            _ => None,
        },
        _ => None,
    }
}

/// Rejects a deployment that is not among those of `deployer`, if the caller is one.
pub(super) fn check_name(
    context: &NodeContext,
    (state, deployer): (&State, Option<&Caller>),
    (tenant, name): (&Name, &Name),
) -> Result<(), Status> {
    let own = deployer.and_then(|caller| context.deployer(state, tenant, caller));
    own.map_or(Ok(()), |own| own.deployment(name.as_str()).map(drop).map_err(rejected))
}

/// Rejects the losses to which only an operator may consent, also in a plan.
pub(super) fn check_losses(reports: &[v1::DeployReport]) -> Result<(), Status> {
    let needs_operator = |loss: &&v1::DeployLoss| match loss.consent() {
        RemovalKind::Unspecified
        | RemovalKind::Service
        | RemovalKind::Variable
        | RemovalKind::Edit => false,
        RemovalKind::Cluster
        | RemovalKind::Volume
        | RemovalKind::Frozen
        | RemovalKind::Password => true,
    };
    let first = reports.iter().flat_map(|report| &report.losses).find(needs_operator);
    first.map_or(Ok(()), |loss| {
        Err(rejected(Deployer::refusal("allow_removal", &format!("remove {}", loss.text))))
    })
}

/// Keeps only the parts of an answer that are about the resources of its request.
pub(super) fn hide_others(response: &mut v1::ApplyResponse) {
    let own = Vec::from_iter(response.outcomes.iter().map(|outcome| &outcome.resource));
    // These are about its own resources, but name other packages, deployments or clusters.
    let names_others = ["REQUIREMENT_UNMET", "NO_MATCHING_CLUSTER"];
    response.warnings.retain(|warning| {
        own.contains(&&warning.resource) && !names_others.contains(&warning.code.as_str())
    });
    response.reports.retain(|report| own.contains(&&report.resource));
    if let Some(affected) = &mut response.affected {
        affected.deployments.retain(|resource| own.contains(&resource));
    }
    response.required.clear();
}

/// Lets a command wait for windows and freezes.
fn remove_urgency(command: &mut Command) {
    match command {
        Command::ApplyDeployment { draft, .. } => {
            draft.annotations.remove(model::NOW_ANNOTATION);
        }
        Command::Batch(all) | Command::BatchSince { commands: all, .. } => {
            all.iter_mut().for_each(remove_urgency);
        }
        _ => {}
    }
}

impl ChangeApplier {
    /// The command of a rollback. A deployer's waits like an update, or two updates and a rollback would evade any window.
    pub(crate) fn rollback_command(
        &self,
        call: &AuthorizedCall<v1::RollbackDeploymentRequest>,
        state: &State,
    ) -> Result<Command, Rejection> {
        let mut command = node_fleet::rollback::command(state, &call.request)?;
        if self.is_limited(call) {
            remove_urgency(&mut command);
        }
        Ok(command)
    }

    /// Rejects a deployer's request for a deployment that is not its own, before an error could tell of that.
    pub(crate) async fn check_deployment<T>(
        &self,
        call: &AuthorizedCall<T>,
        name: &str,
    ) -> Result<(), Status> {
        self.check_as_deployer(call, |own| own.deployment(name).map(drop)).await
    }

    pub(crate) async fn check_as_deployer<T>(
        &self,
        call: &AuthorizedCall<T>,
        check: impl FnOnce(&Deployer<'_>) -> Result<(), Rejection>,
    ) -> Result<(), Status> {
        let Some(tenant) = call.tenant().filter(|_| self.is_limited(call)) else { return Ok(()) };
        self.context.linearize(call.deadline).await?;
        let (state, _) = self.context.fork();
        let checked = self.context.deployer(&state, tenant, &call.caller).map(|own| check(&own));
        checked.unwrap_or(Ok(())).map_err(|refusal| call.denied(&self.context, rejected(refusal)))
    }

    pub(super) fn is_limited<T>(&self, call: &AuthorizedCall<T>) -> bool {
        self.context.ledger.read(|state| call.limits(state).is_some())
    }

    /// Judges a command of a deployer that is proposed without a plan. An invalid one is rejected later.
    pub(crate) async fn check_command<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        command: &Result<Command, Rejection>,
        request_id: &str,
    ) -> Result<(), Status> {
        let (Ok(command), true) = (command, self.is_limited(call)) else { return Ok(()) };
        self.context.linearize(call.deadline).await?;
        let (mut fork, _) = self.context.fork();
        let id = call.request_id(&self.context, request_id)?;
        let is_repeated = id.is_some_and(|id| fork.answer_to(&id).is_some());
        let (caller, command) = (call.caller.clone(), command.clone());
        // Only a rollback applies a deployment without a plan.
        let trial = move |changes: &Self| {
            let how = (&ValidationTime::default(), true);
            match try_on(&changes.context, &mut fork, (&caller, &command), how, &[]) {
                // The state has the effect of the first try, whose answer the log repeats.
                Err(rejection)
                    if !is_repeated || rejection.class == model::Class::PermissionDenied =>
                {
                    Err(of_decision(&rejection))
                }
                _ => Ok(()),
            }
        };
        Box::pin(self.compute(call, trial)).await
    }

    /// Checks that the caller may apply each manifest. Returns whether it is only a deployer for some.
    pub(super) async fn authorize_manifests(
        &self,
        call: &ApplyCall,
        manifests: &Manifests,
    ) -> Result<bool, Status> {
        let ((state, _), mut is_limited) = (self.context.fork(), false);
        for (position, entry) in manifests.entries.iter().enumerate() {
            let Ok((target, _)) = &entry.read else { continue };
            let name = target.resource.split('/').nth(3).unwrap_or_default();
            let as_deployer = api::resource::tenant(&target.resource).and_then(|tenant| {
                let own = self.context.deployer(&state, &tenant, &call.caller);
                let own = own.filter(Deployer::is_bound)?;
                match target.kind {
                    Kind::Deployment => Some(own.deployment(name).map(drop)),
                    Kind::Package => Some(own.check_package(name)),
                    _ => None,
                }
            });
            is_limited |= as_deployer.is_some();
            let checked = match as_deployer {
                Some(own) => own.map_err(|refusal| {
                    call.denied(&self.context, rejected(refusal.at("metadata.name")))
                }),
                None => self.require_applying(call, target.kind.api_kind(), &target.resource).await,
            };
            if let Err(status) = checked {
                return Err(manifests.error(position, rejection_of(status)?));
            }
        }
        Ok(is_limited)
    }
}
