//! Plans and applies the commit of a Git source, with the code of `ApplyManifests` and of Compose deploys.
//!
//! `select` finds the manifests that have changed and the resources that are missing, and checks the source's roles.
//! `files` packs the files that they name, `prepare` finds their images (`stand_ins` without a registry), and `trial` makes
//! one batch. `removals` judges what the clusters lose by it, and `runs` compares their one-time tasks.
//! `errors` gives each failure its file and line, and `step` proposes the result. `causes` finds the commits behind each
//! change, and `versions` stores the packages of a commit that waits for a certificate.
//!
//! `secrets` decrypts files with `sops`, and applies the manifests of secrets.
//!
//! A commit is tried twice. The first trial stores nothing, and is the same as that of a plan. Only if it passes are files
//! and images stored, and the second trial is proposed.

mod causes;
mod errors;
mod files;
mod prepare;
mod removals;
mod runs;
mod secrets;
mod select;
mod sops;
mod stand_ins;
mod step;
mod trial;
mod versions;

pub(crate) use causes::PastCommit;

use super::{ATTEMPTS_MAX, ChangeApplier, folder::Folder, is_guard};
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
    /// The commits since the applied one, the newest first; empty if there is only this one, or they are unknown.
    pub(crate) history: Vec<PastCommit>,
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
    history: Vec<PastCommit>,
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
        let FetchedCommit { tenant, source, guard, info, history, tree, folder } = commit;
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
        let work = Self {
            tenant,
            source,
            guard,
            info,
            history,
            tree,
            options,
            removal_limit,
            approval,
            deadline,
        };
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

/// The selection without the projects that a plan has applied only to hide their passwords, and in which it would undo
/// drift and nothing else. Their files are as in Git, so the commit leaves them alone. `None` if there is none.
fn without_unchanged(
    work: &Work,
    selection: &Selection,
    trial: &Trial,
    drift: &[v1::Drift],
) -> Option<Selection> {
    let only_undoes = |key: &&ManagedKey| {
        let resource = work.resource(key);
        let outcome = trial.response.outcomes.iter().find(|own| own.resource == resource);
        let drift = drift.iter().find(|own| own.resource == resource);
        outcome.zip(drift).is_some_and(|(outcome, drift)| {
            // A manual deploy also writes muster's own annotations, which are no drift.
            let is_record = |field: &str| {
                field.starts_with("metadata.annotations") && field.contains("muster/")
            };
            outcome.changes.iter().filter(|own| !is_record(&own.field)).all(|change| {
                let mut manual = drift.changes.iter();
                manual.any(|own| own.field == change.field && own.before == change.after)
            })
        })
    };
    let unchanged: Vec<&ManagedKey> = selection.hidden.iter().filter(only_undoes).collect();
    (!unchanged.is_empty()).then(|| {
        let mut rest = selection.clone();
        for entry in &mut rest.inventory {
            entry.applied &= !unchanged.contains(&&entry.key);
        }
        rest
    })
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
        let mut tried = self.try_commit(work, &prepared).await;
        while let Err(status) = &tried
            && !Box::pin(self.late_signatures(status, false)).await.is_empty()
        {
            tried = self.try_commit(work, &prepared).await;
        }
        let mut trial = match tried {
            Err(status) if versions::lacks_only_certificates(&status) => {
                Box::pin(self.store_versions(work, &files, &prepared)).await?;
                let state = self.context.ledger.read(State::clone);
                return Err(versions::explained(status, &state, work, &prepared));
            }
            tried => tried?,
        };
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
        let (mut selection, files) = self.select(work, folder, state.clone(), false).await?;
        let mut prepared = Box::pin(self.prepare(work, &selection, &files, Pass::Preview)).await?;
        let mut trial = self.try_commit(work, &prepared).await?;
        let own = work.clone();
        let drift = move |changes: &Self| {
            Ok(manifest::drift::of_source(changes.schema()?, &state, &own.tenant, &own.source))
        };
        let mut overwritten = self.compute(&work.call(()), drift).await?;
        if let Some(rest) = without_unchanged(work, &selection, &trial, &overwritten) {
            selection = Arc::new(rest);
            prepared = Box::pin(self.prepare(work, &selection, &files, Pass::Preview)).await?;
            trial = self.try_commit(work, &prepared).await?;
        }
        overwritten
            .retain(|drift| selection.changed().any(|item| item.target.resource == drift.resource));
        let mut deleted = Vec::new();
        let mut released: Vec<_> =
            selection.released.iter().map(|key| work.resource(key)).collect();
        for (at, missing) in selection.missing.iter().enumerate() {
            let list = if trial.deletes(at) { &mut deleted } else { &mut released };
            list.push(work.resource(&missing.key));
        }
        let Trial { plan_id, needs_approval, verdict, mut response, .. } = trial;
        response.outcomes.retain(|outcome| outcome.changed && !deleted.contains(&outcome.resource));
        let changes = response.outcomes.iter_mut().flat_map(|outcome| &mut outcome.changes);
        for value in changes.filter_map(|change| change.after.as_mut()) {
            for (digest, name) in &prepared.stand_ins {
                *value = value.replace(digest, &name.escape_default().to_string());
            }
        }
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

    /// Finds the changes of a commit, and packs their files. Without `stores` only their descriptions are kept, and nothing
    /// is decrypted.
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
            let mut selection = Selection::new(schema, &state, &own, folder)?;
            selection.check_encrypted(&changes.context, &state, &own)?;
            if stores {
                own.name_operator(&changes.context, &state, &mut selection);
            } else {
                selection.warn_of_encrypted();
            }
            let files = Files::pack((schema, &state), &own, &selection, stores)?;
            Ok((Arc::new(selection), Arc::new(files)))
        };
        let (selection, files) = self.compute(&work.call(()), select).await?;
        if stores {
            Box::pin(self.decrypt(work, &selection)).await?;
        }
        Ok((selection, files))
    }
}

#[cfg(test)]
mod tests;
