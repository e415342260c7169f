//! Plans and applies the commit of a Git source, with the code of `ApplyManifests` and of Compose deploys.
//!
//! `select` finds the manifests that have changed and the resources that are missing, and checks the source's roles.
//! `files` packs the files that they name, `prepare` finds their images (`stand_ins` without a registry), and `trial` makes
//! one batch. `removals` compares the `holdings` of the clusters before and after it, and `runs` their one-time tasks.
//! `errors` gives each failure its file and line, and `step` proposes the result.
//!
//! A commit is tried twice. The first trial stores nothing, and is the same as that of a plan. Only if it passes are files
//! and images stored, and the second trial is proposed.

mod errors;
mod files;
mod holdings;
mod prepare;
mod removals;
mod runs;
mod select;
mod stand_ins;
mod step;
mod trial;

use super::{ATTEMPTS_MAX, ChangeApplier, drift::drift_of, folder::Folder, is_guard};
use api::{status::manifest_errors, v1};
use artifact::tree::Tree;
use consensus::Ledger;
use files::Files;
use model::{
    Approval, CommitInfo, Key, ManagedKey, Name, ObjectKind, SourceGuard, State, rejection::Code,
};
use node_core::{access::AuthorizedCall, grpc_status::rejected, rows::unknown};
use prepare::Pass;
use select::Selection;
use std::sync::Arc;
use tokio::time::Instant;
use tonic::Status;
use trial::Trial;

/// A commit whose folder was read.
pub(crate) struct FetchedCommit {
    pub(crate) tenant: Name,
    pub(crate) source: Name,
    /// From before the fetch.
    pub(crate) guard: SourceGuard,
    pub(crate) info: CommitInfo,
    pub(crate) tree: Arc<Tree>,
    pub(crate) folder: Result<Folder, manifest::Errors>,
}

/// The state in which a commit is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncResult {
    Applied,
    Waiting,
    Rejected,
}

/// The options of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PlanOptions {
    /// Release the resources that the commit lacks, instead of deleting them.
    pub(crate) keep: bool,
    /// Also apply the manifests of resources with drift.
    pub(crate) reset: bool,
    /// The files are the caller's own: contact no registry, and compare no password.
    pub(crate) offline: bool,
}

/// One plan or one sync of a commit.
struct Work {
    tenant: Name,
    source: Name,
    guard: SourceGuard,
    info: CommitInfo,
    tree: Arc<Tree>,
    options: PlanOptions,
    removal_limit: u32,
    /// The approval of this commit, for whichever plan.
    approval: Option<Approval>,
    deadline: Instant,
}

impl Work {
    /// Reads the settings of the source. With `options.offline` its requests and approvals do not count.
    fn new(
        state: &State,
        commit: FetchedCommit,
        mut options: PlanOptions,
        deadline: Instant,
    ) -> Result<(Self, Result<Folder, Status>), Status> {
        let FetchedCommit { tenant, source, guard, info, tree, folder } = commit;
        let Some((_, spec)) = state.git_source(&tenant, &source) else {
            return Err(rejected(unknown(&Key::Object(tenant, ObjectKind::GitSource, source))));
        };
        let sync = state.source_sync(&tenant, &source).filter(|_| !options.offline);
        // A reset that waits with one commit must not undo a rollback with the next one.
        options.reset |= sync.is_some_and(|sync| {
            let is_newest = sync.commits.first().is_some_and(|seen| seen.info.id == info.id);
            sync.reset && (is_newest || sync.synced < sync.requested)
        });
        let approval = sync.and_then(|sync| sync.approval.clone());
        let approval = approval.filter(|approval| approval.commit == info.id);
        let removal_limit = spec.removal_limit;
        let work =
            Self { tenant, source, guard, info, tree, options, removal_limit, approval, deadline };
        Ok((work, folder.map_err(|errors| manifest_errors::status(errors, None))))
    }

    /// A call of the source.
    fn call<T>(&self, request: T) -> AuthorizedCall<T> {
        let source = (&self.tenant, &self.source);
        AuthorizedCall::of_source(source, &self.info.id, request, self.deadline)
    }

    fn resource(&self, key: &ManagedKey) -> String {
        format!("tenants/{}/{key}", self.tenant)
    }

    /// Rejects a state in which the result of this fetch would be outdated.
    fn check_guard(&self, state: &State) -> Result<(), Status> {
        if state.source_guard(&self.tenant, &self.source) == Some(self.guard) {
            return Ok(());
        }
        let message =
            format!("source {} or its resources have changed since the fetch", self.source);
        Err(rejected(Code::Conflict.reject(message).at("guard")))
    }

    fn is_approved(&self, trial: &Trial) -> bool {
        self.approval.as_ref().is_some_and(|approval| approval.plan_id == trial.plan_id)
    }

    fn has_to_wait(&self, trial: &Trial) -> bool {
        trial.needs_approval && !self.is_approved(trial)
    }
}

impl ChangeApplier {
    /// Applies a commit, or records that it waits or is rejected.
    ///
    /// # Errors
    /// Nothing is recorded, and the caller fetches again: at once after `CONFLICT`. Also after an unknown outcome, because the
    /// guard lets only one of the batches pass.
    pub(crate) async fn sync_commit(
        &self,
        commit: FetchedCommit,
        deadline: Instant,
    ) -> Result<SyncResult, Status> {
        self.context.linearize(deadline).await?;
        let state = self.context.ledger.read(State::clone);
        let (mut work, folder) = Work::new(&state, commit, PlanOptions::default(), deadline)?;
        work.check_guard(&state)?;
        work.options.keep = work.approval.as_ref().is_some_and(|approval| approval.keep);
        let work = Arc::new(work);
        let result = match folder {
            Ok(folder) => Box::pin(self.apply_commit(&work, folder, state)).await,
            Err(status) => Err(status),
        };
        match result.as_ref().err().and_then(manifest_errors::read) {
            Some(errors) => self.record_rejection(&work, errors).await,
            None => result,
        }
    }

    async fn apply_commit(
        &self,
        work: &Arc<Work>,
        folder: Folder,
        state: State,
    ) -> Result<SyncResult, Status> {
        let (selection, files) = self.select(work, folder, state, true).await?;
        let mut prepared = Box::pin(self.prepare(work, &selection, &files, Pass::Preview)).await?;
        let mut trial = self.try_commit(work, &prepared).await?;
        if !work.has_to_wait(&trial) && (prepared.has_previews() || !files.is_empty()) {
            self.store_commit_files(work, &files, &prepared).await?;
            prepared = Box::pin(self.prepare(work, &selection, &files, Pass::Real)).await?;
            trial = self.try_commit(work, &prepared).await?;
        }
        drop(files);
        for _ in 0..ATTEMPTS_MAX {
            if work.has_to_wait(&trial) {
                return self.record_waiting(work, &trial).await;
            }
            if !trial.is_outdated {
                match self.propose_commit(work, &selection, &mut trial).await? {
                    Ok(()) => return Ok(SyncResult::Applied),
                    Err(rejection) if is_guard(&rejection) => {}
                    Err(rejection) => {
                        return Err(errors::of_batch(rejection, &trial.origins, &prepared));
                    }
                }
            }
            self.context.linearize(work.deadline).await?;
            self.context.ledger.read(|state| work.check_guard(state))?;
            trial = self.try_commit(work, &prepared).await?;
        }
        Err(api::status::overloaded())
    }

    /// The plan of a commit, as the source would apply it. Stores nothing. The caller needs only to read the tenant.
    ///
    /// # Errors
    /// Those of the commit have `ManifestErrors` among their details.
    pub(crate) async fn plan_commit<T>(
        &self,
        call: &AuthorizedCall<T>,
        commit: FetchedCommit,
        options: PlanOptions,
    ) -> Result<v1::SourcePlan, Status> {
        self.context.linearize(call.deadline).await?;
        let state = self.context.ledger.read(State::clone);
        let (work, folder) = Work::new(&state, commit, options, call.deadline)?;
        let work = Arc::new(work);
        Box::pin(self.plan_of(&work, folder?, state)).await
    }

    async fn plan_of(
        &self,
        work: &Arc<Work>,
        folder: Folder,
        state: State,
    ) -> Result<v1::SourcePlan, Status> {
        let (selection, files) = self.select(work, folder, state.clone(), false).await?;
        let prepared = Box::pin(self.prepare(work, &selection, &files, Pass::Preview)).await?;
        let trial = self.try_commit(work, &prepared).await?;
        let (own, chosen) = (work.clone(), selection.clone());
        let overwritten = move |changes: &Self| {
            let mut drift = drift_of(changes.schema()?, &state, &own.tenant, &own.source);
            drift.retain(|drift| {
                chosen.changed().any(|item| item.target.resource == drift.resource)
            });
            Ok(drift)
        };
        let overwritten = self.compute(&work.call(()), overwritten).await?;
        let mut deleted = Vec::new();
        let mut released: Vec<_> =
            selection.released.iter().map(|key| work.resource(key)).collect();
        for (at, missing) in selection.missing.iter().enumerate() {
            let list = if trial.deletes(at) { &mut deleted } else { &mut released };
            list.push(work.resource(&missing.key));
        }
        let Trial { plan_id, needs_approval, verdict, mut response, .. } = trial;
        response.outcomes.retain(|outcome| outcome.changed && !deleted.contains(&outcome.resource));
        Ok(v1::SourcePlan {
            commit: work.info.id.clone(),
            plan_id,
            changes: Some(response),
            deleted,
            released,
            removals: verdict.removals,
            clusters_losing: verdict.clusters,
            waits: needs_approval,
            unchanged: removals::small(selection.items.len() - selection.changed().count()),
            overwritten,
            missing: Vec::new(),
        })
    }

    /// Finds the changes of a commit, and packs their files. Without `stores` only their descriptions are kept.
    async fn select(
        &self,
        work: &Arc<Work>,
        folder: Folder,
        state: State,
        stores: bool,
    ) -> Result<(Arc<Selection>, Arc<Files>), Status> {
        let own = work.clone();
        let select = move |changes: &Self| {
            let schema = changes.schema()?;
            let selection = Selection::new(schema, &state, &own, folder)?;
            let files = Files::pack((schema, &state), &own, &selection, stores)?;
            Ok((Arc::new(selection), Arc::new(files)))
        };
        self.compute(&work.call(()), select).await
    }
}

#[cfg(test)]
mod tests;
