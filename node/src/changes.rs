//! Changes that start from the present resource: manifests, patches, `Deploy` and `Scale`.
//!
//! The node that receives the request works out the complete resources on a fork of its state, and
//! proposes them as one batch, each guarded by the revision that it read. If another change came first, it starts
//! again. The crate `manifest` has the rules.
//!
//! `manifests`, `deploy` and `compose` are the calls. `sources` reads the files of a request, `lookup` and `images` find the images
//! that it names, and `warnings` and `required` look at the result. `losses` finds what it takes away, and `consent` checks
//! that the caller intends that. `commit` uses them for Git sources, and `deployer` holds that role to its limits.

pub(crate) mod backups;
mod charts;
mod commit;
mod compose;
pub(crate) mod consent;
mod contents;
pub(crate) mod deleted_releases;
mod deploy;
mod deployer;
mod drafts;
pub(crate) mod drift;
mod dry_run;
pub(crate) mod folder;
mod images;
mod last_host;
mod lookup;
mod losses;
mod manifests;
pub(crate) mod offered_passwords;
mod passwords;
pub(crate) mod people;
pub(crate) mod rehearsals;
pub(crate) mod required;
mod restart;
pub(crate) mod rollback;
pub(crate) mod secrets;
mod signatures;
mod sources;
mod version_keys;
mod versions;
mod warnings;

pub(crate) use commit::{FetchedCommit, PastCommit, PlanOptions, SyncResult};
pub(crate) use compose::{compose_files, owner_of_secret};
pub(crate) use drafts::DraftRequest;
pub(crate) use version_keys::VersionKeys;

use api::{json::Schema, v1};
use consensus::Ledger;
use consent::Consent;
use dry_run::DryRun;
use model::{Command, Outcome, Rejection, RequestId, State, rejection::Code};
use node_core::{NodeContext, access::AuthorizedCall, grpc_status};
use node_registry::Artifacts;
use sha2::{Digest, Sha256};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Status;

/// Most attempts of one request. In each round one of the concurrent changes of a resource wins.
pub(crate) const ATTEMPTS_MAX: u32 = 100;

/// A change whose trial took this long keeps its turn until it is applied, so that its tenant cannot fill the log with
/// such changes.
const COSTLY: Duration = Duration::from_millis(20);

/// Carries out these changes. Clones share all data.
#[derive(Clone)]
pub(crate) struct ChangeApplier {
    context: NodeContext,
    /// The node's registry; a simulated node has none.
    images: Option<Artifacts>,
    /// Loaded at the first request.
    schema: Arc<OnceLock<Option<Schema>>>,
}

/// The options that all these requests have.
#[derive(Clone, Default)]
struct Options {
    validate_only: bool,
    /// With `validate_only`: the sites are asked to rehearse the change.
    rehearse: bool,
    request_id: Option<RequestId>,
    at_revision: u64,
    /// The reason for the changes of deployments.
    reason: String,
    /// Whether their updates ignore windows.
    now: bool,
    /// Whether the caller is only a deployer.
    is_limited: bool,
    /// The losses that it allows; `None` if they are not checked.
    consent: Option<Consent>,
    /// The clusters that get them first.
    canary: Option<model::Targets>,
    /// For `validate_only`: the images that the real request would have registered.
    registrations: Vec<Command>,
    /// Warnings about the images.
    warnings: Vec<v1::Warning>,
}

impl Options {
    /// Whether images and contents are only described. A rehearsal needs them stored.
    fn is_preview(&self) -> bool {
        self.validate_only && !self.rehearse
    }

    fn check_consent(&self, reports: &[v1::DeployReport]) -> Result<(), Status> {
        if self.is_limited {
            model::Deployer::check_not_urgent(self.now).map_err(grpc_status::rejected)?;
            deployer::check_losses(reports)?;
        }
        let checked = self.consent.as_ref().map_or(Ok(()), |consent| consent.check(reports));
        checked.map_err(grpc_status::rejected)
    }
}

/// One kind of request.
trait Plan: Send + Sync + 'static {
    /// Adds the changed resources to a trial.
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status>;

    /// The error for a rejection of the resource at `position`.
    fn error(&self, position: usize, rejection: Rejection) -> Status;
}

impl ChangeApplier {
    pub(crate) fn new(context: NodeContext, images: Option<Artifacts>) -> Self {
        Self { context, images, schema: Arc::default() }
    }

    fn options<T: api::json::Message>(
        &self,
        call: &AuthorizedCall<T>,
        validate_only: bool,
        request_id: &str,
        at_revision: u64,
    ) -> Result<Options, Status> {
        let request_id = call.request_id(&self.context, request_id)?.filter(|_| !validate_only);
        let is_limited = self.is_limited(call);
        Ok(Options { validate_only, request_id, at_revision, is_limited, ..Options::default() })
    }

    fn schema(&self) -> Result<&Schema, Status> {
        self.schema.get_or_init(|| Schema::load().ok()).as_ref().ok_or_else(api::status::fault)
    }

    /// Runs `work` on another thread, because this one serves everybody and manifests may be large.
    async fn compute<T, R: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        work: impl FnOnce(&Self) -> Result<R, Status> + Send + 'static,
    ) -> Result<R, Status> {
        let changes = self.clone();
        self.context.plan(call, move || work(&changes)).await?.0
    }

    /// The answer to an earlier try of the same request, if the log has a final one.
    fn remembered(&self, options: &Options) -> Option<Outcome> {
        self.context.ledger.read(|state| {
            let answers = (0..ATTEMPTS_MAX).map_while(|attempt| answer_in(state, options, attempt));
            answers.last().filter(|outcome| !lost_race(outcome, options))
        })
    }

    /// Carries out a change. If it lacks signatures that have arrived meanwhile, it is tried again.
    async fn commit<T>(
        &self,
        call: &AuthorizedCall<T>,
        mut options: Options,
        plan: impl Plan,
    ) -> Result<v1::ApplyResponse, Status> {
        let plan = Arc::new(plan);
        loop {
            let status = match self.build_and_propose(call, options.clone(), plan.clone()).await {
                Err(status) => status,
                done => return done,
            };
            let mut signed = Box::pin(self.late_signatures(&status, options.validate_only)).await;
            signed.retain(|command| !options.registrations.contains(command));
            if signed.is_empty() {
                return Err(status);
            }
            options.registrations.extend(signed);
        }
    }

    /// Builds the change on the present state, and proposes it until no other change comes first.
    async fn build_and_propose<T>(
        &self,
        call: &AuthorizedCall<T>,
        options: Options,
        plan: Arc<impl Plan>,
    ) -> Result<v1::ApplyResponse, Status> {
        let options = Arc::new(options);
        let (mut attempt, mut sites) = (0, None);
        loop {
            self.context.linearize(call.deadline).await?;
            let state = self.context.ledger.read(State::clone);
            let (outcome, details) = match answer_in(&state, &options, attempt) {
                // The state has the effect of the first try, so a new trial could be rejected.
                Some(outcome) => (outcome, dry_run::DryRunDetails::default()),
                None => {
                    let (own, plan, caller) = (options.clone(), plan.clone(), call.caller.clone());
                    let (changes, deadline) = (self.clone(), call.deadline);
                    let built = self.context.plan(call, move || {
                        let (context, began) = (changes.context.clone(), Instant::now());
                        let mut trial =
                            DryRun::new(context, caller, state, &own.registrations, deadline)?;
                        trial.is_limited = own.is_limited;
                        plan.build(changes.schema()?, &mut trial)?;
                        trial.add_canary(own.canary.as_ref())?;
                        trial.warnings.extend(rehearsals::warnings(&trial, own.rehearse));
                        let sites = own.rehearse.then(|| rehearsals::sites(&trial));
                        let notes = (own.reason.as_str(), own.now);
                        let finished = trial.finish(own.at_revision, own.validate_only, notes);
                        Ok::<_, Status>((finished, sites, began.elapsed()))
                    });
                    let (built, turn) = built.await?;
                    let ((command, outcome, details), planned, took) = built?;
                    sites = planned;
                    let _turn = (took >= COSTLY).then_some(turn);
                    options.check_consent(&details.reports)?;
                    let outcome = match outcome {
                        Some(outcome) => outcome,
                        None => {
                            let id = attempt_id(options.request_id.as_ref(), attempt);
                            self.context
                                .propose(call.caller.clone(), id, command, call.deadline)
                                .await?
                        }
                    };
                    (outcome, details)
                }
            };
            attempt += 1;
            if lost_race(&outcome, &options) && attempt < ATTEMPTS_MAX {
                continue;
            }
            let mut response =
                api::convert::outcome::apply_response(&outcome).map_err(|rejection| {
                    match split_position(api::status::from_the_log(&rejection)) {
                        (Some(position), rejection) => plan.error(position, rejection),
                        (None, rejection) => grpc_status::of_rejection(&rejection),
                    }
                })?;
            details.add_to(&mut response);
            if let Some(sites) = sites {
                let requested = Box::pin(rehearsals::request(&self.context, call, sites));
                response.rehearsed = Some(requested.await?);
            }
            return Ok(self.with_warnings(response, &options));
        }
    }

    fn with_warnings(
        &self,
        mut response: v1::ApplyResponse,
        options: &Options,
    ) -> v1::ApplyResponse {
        if options.is_limited {
            deployer::hide_others(&mut response);
        }
        response.warnings.extend(options.warnings.iter().cloned());
        let of_sources = |state: &State| drift::warnings(state, &response.outcomes);
        let of_sources = self.context.ledger.read(of_sources);
        response.warnings.extend(of_sources);
        response
    }
}

/// Whether a guard rejected the change. If the guard is the user's own, the next trial rejects it too.
fn lost_race(outcome: &Outcome, options: &Options) -> bool {
    !options.validate_only
        && options.at_revision == 0
        && outcome.result.as_ref().is_err_and(is_guard)
}

fn is_guard(rejection: &Rejection) -> bool {
    [Code::Conflict, Code::Exists].iter().any(|code| rejection.code == code.as_str())
}

/// The log remembers a rejection under its request id, so each attempt needs an id of its own. All nodes derive
/// the same ones: a repeated request follows the same attempts, and takes effect once.
pub(crate) fn attempt_id(first: Option<&RequestId>, attempt: u32) -> Option<RequestId> {
    let id = first?.clone();
    if attempt == 0 {
        return Some(id);
    }
    let hash =
        Sha256::new().chain_update(id.unique.to_be_bytes()).chain_update(attempt.to_be_bytes());
    Some(RequestId { unique: u128::from_be_bytes(*hash.finalize().first_chunk()?), ..id })
}

fn answer_in(state: &State, options: &Options, attempt: u32) -> Option<Outcome> {
    state.answer_to(&attempt_id(options.request_id.as_ref(), attempt)?)
}

/// Takes `documents[N]` from the field of a batch's rejection.
fn split_position(mut rejection: Rejection) -> (Option<usize>, Rejection) {
    let parts = rejection.field.strip_prefix("documents[").and_then(|rest| rest.split_once(']'));
    let Some((position, field)) = parts else { return (None, rejection) };
    let position = position.parse().ok();
    rejection.field = field.trim_start_matches('.').to_owned();
    (position, rejection)
}

#[cfg(test)]
mod tests;
