//! The steps of Git sources: commits, polls, approvals and requests.

mod drift;
mod rights;

pub(super) use drift::ManualChanges;

use super::{Decided, Decision, check, check::CheckResult, done};
use crate::{
    Approval, Command, CommitError, CommitInfo, CommitResult, CommitWarning, Event, GitSource,
    InventoryItem, Managed, ManagedKey, Name, ObjectKind, Rejection, SeenCommit, SourceCommand,
    SourceProblem, SourceStep, SourceSync,
    limits::{
        BATCH_MAX, COMMIT_CHANGES_KEPT, COMMIT_NOTES_KEPT, COMMITS_KEPT, INVENTORY_MAX,
        SOURCE_NAME_MAX_BYTES, TEXT_MAX_BYTES,
    },
    rejection::Code,
    source::{meta_of, one_line, short_id},
};
use std::collections::{BTreeMap, BTreeSet};

impl Decision<'_> {
    /// The most commands of this batch. A commit is judged by its guard first, because the other rejections of an outdated
    /// one would look like errors in its manifests.
    pub(super) fn admit_batch(&self, commands: &[Command]) -> Result<usize, Rejection> {
        match commands.last() {
            Some(Command::Source(last)) if last.step.guard().is_some() => {
                self.check_guard(last).map(|()| INVENTORY_MAX + 1)
            }
            _ => Ok(BATCH_MAX),
        }
    }

    fn need_source(&self, tenant: &Name, name: &Name) -> Result<&GitSource, Rejection> {
        self.need_live_tenant(tenant)?;
        let found = self.state.git_source(tenant, name).map(|(_, source)| source);
        found.ok_or_else(|| check::unknown(Code::UnknownObject, "Git source", name, "resource"))
    }

    fn check_guard(&self, command: &SourceCommand) -> CheckResult {
        let SourceCommand { tenant, source, step } = command;
        self.need_source(tenant, source)?;
        if step.guard().is_some_and(|own| Some(own) != self.state.source_guard(tenant, source)) {
            let message = format!("source {source} or its resources have changed since the fetch");
            return Err(Code::Conflict.reject(message).at("guard"));
        }
        Ok(())
    }

    /// Rejects a paused source. A trial of a commit passes, so that a paused source has plans.
    fn check_active(&self, tenant: &Name, name: &Name, is_commit: bool) -> CheckResult {
        if self.need_source(tenant, name)?.paused && !(is_commit && self.matcher.is_some()) {
            let message = format!("source {name} is paused");
            return Err(Code::SourcePaused.reject(message).at("resource"));
        }
        Ok(())
    }

    pub(super) fn source_command(&mut self, command: &SourceCommand) -> Decided {
        let SourceCommand { tenant, source, step } = command;
        self.check_guard(command)?;
        self.check_active(tenant, source, step.guard().is_some())?;
        let mut sync = self.state.source_sync(tenant, source).cloned().unwrap_or_default();
        let text = match step {
            SourceStep::Apply { commit, inventory, removals, approval, warnings, .. } => {
                let inventory = self.take_inventory((tenant, source), &sync, inventory)?;
                let approval = approval.as_deref();
                let result =
                    self.applied(tenant, (&sync, &inventory), commit, removals, approval)?;
                self.note_removed_runs(&mut sync, &inventory);
                (sync.inventory, sync.applied) = (inventory, Some(commit.stored().id));
                (sync.approval, sync.reset) = (None, false);
                self.put_commit(&mut sync, commit, result, warnings)
            }
            SourceStep::Reject { commit, errors, total, .. } => {
                // The error may pass, and the commit is tried again.
                sync.approval.take_if(|approval| approval.commit != commit.id);
                sync.reset = false;
                let errors = errors.iter().take(COMMIT_NOTES_KEPT).map(CommitError::stored);
                let result = CommitResult::Rejected { errors: errors.collect(), total: *total };
                self.put_commit(&mut sync, commit, result, &[])
            }
            SourceStep::Wait { commit, plan_id, removals, warnings, .. } => {
                let is_same = sync.commits.first().is_some_and(|seen| seen.info.id == commit.id);
                sync.reset &= is_same || sync.synced < sync.requested;
                sync.approval = None;
                let plan_id = one_line(plan_id, SOURCE_NAME_MAX_BYTES);
                let result = CommitResult::Waiting { plan_id, removals: first_lines(removals) };
                self.put_commit(&mut sync, commit, result, warnings)
            }
            SourceStep::Poll { problem, .. } => self.put_problem(&mut sync, problem.as_ref()),
            SourceStep::Approve { commit, plan_id, keep } => {
                sync.approval = Some(self.approval(&sync, (commit, plan_id), *keep)?);
                format!("commit {} is approved", short_id(commit))
            }
            SourceStep::Request { reset } => {
                // A plain request takes back a reset that waits for an approval, but none that is still open.
                sync.reset = *reset || sync.reset && sync.synced < sync.requested;
                sync.requested = self.context.revision;
                format!("a {} is requested", if sync.reset { "reset" } else { "fetch" })
            }
        };
        if let Some(guard) = step.guard() {
            sync.synced = sync.requested;
            if !matches!(step, SourceStep::Poll { .. }) {
                (sync.problem, sync.applied_spec) = (None, guard.source);
            }
        }
        // A change of resources has to outdate other fetches, even if it leaves the row as it is.
        let changed = !self.events.is_empty()
            || *self.state.source_sync(tenant, source).unwrap_or(&SourceSync::default()) != sync;
        if changed {
            self.store_sync((tenant, source), sync, text);
        }
        done(format!("tenants/{tenant}/{}/{source}", ObjectKind::GitSource.plural()), changed)
    }

    fn note_removed_runs(&self, sync: &mut SourceSync, next: &BTreeMap<ManagedKey, Managed>) {
        if self.is_before(18) {
            return;
        }
        let is_run = |key: &&ManagedKey| {
            matches!(key, ManagedKey::Object(ObjectKind::Task | ObjectKind::Operation, _))
        };
        let all = &mut sync.removed_runs.0;
        all.extend(sync.inventory.keys().filter(is_run).cloned());
        all.retain(|key| !next.contains_key(key));
        all.drain(..all.len().saturating_sub(INVENTORY_MAX));
    }

    fn store_sync(&mut self, (tenant, source): (&Name, &Name), sync: SourceSync, text: String) {
        let sync = Box::new(SourceSync { revision: self.context.revision, ..sync });
        self.emit(Event::SyncStored { tenant: tenant.clone(), source: source.clone(), sync, text });
    }

    /// The inventory after a commit. A resource whose manifest is not applied keeps its entry, also if it is gone.
    fn take_inventory(
        &self,
        (tenant, source): (&Name, &Name),
        sync: &SourceSync,
        items: &[InventoryItem],
    ) -> Result<BTreeMap<ManagedKey, Managed>, Rejection> {
        if items.len() > INVENTORY_MAX {
            return Err(check::too_many("inventory", items.len(), INVENTORY_MAX));
        }
        let mut inventory = BTreeMap::new();
        for InventoryItem { key, file, fingerprint, applied } in items {
            if !key.is_shared(self.context.feature_level) {
                self.check_manageable((tenant, source), key)?;
            }
            let (file, fingerprint) = (one_line(file, SOURCE_NAME_MAX_BYTES), *fingerprint);
            let entry = match sync.inventory.get(key).filter(|_| !applied) {
                Some(known) => Managed { file, fingerprint, ..known.clone() },
                None => {
                    let row = self.state.row(&key.key(tenant));
                    let Some(meta) = row.as_ref().and_then(meta_of) else {
                        let name = one_line(&key.to_string(), SOURCE_NAME_MAX_BYTES);
                        let code = Code::UnknownObject;
                        return Err(check::unknown(code, "resource", name, "inventory"));
                    };
                    let (uid, generation) = (meta.uid, meta.generation);
                    Managed { file, fingerprint, uid, generation, drift: None }
                }
            };
            if inventory.insert(key.clone(), entry).is_some() {
                let message = format!("{key} is named twice");
                return Err(Code::Duplicate.reject(message).at("inventory"));
            }
        }
        Ok(inventory)
    }

    /// The result of the commit that this batch applies. `plan_id` has to be that of the stored approval.
    fn applied(
        &self,
        tenant: &Name,
        (sync, inventory): (&SourceSync, &BTreeMap<ManagedKey, Managed>),
        commit: &CommitInfo,
        removals: &[String],
        plan_id: Option<&str>,
    ) -> Result<CommitResult, Rejection> {
        let written = self.events.iter().filter_map(drift::written_by);
        let changed: BTreeSet<ManagedKey> = written
            .filter(|(of, _)| *of == tenant)
            .map(|(_, key)| key)
            .filter(|key| inventory.contains_key(key) || sync.inventory.contains_key(key))
            .collect();
        let approval = sync.approval.as_ref().filter(|approval| {
            approval.commit == commit.id && Some(approval.plan_id.as_str()) == plan_id
        });
        if plan_id.is_some() && approval.is_none() {
            let message = format!("this plan of commit {} has no approval", short_id(&commit.id));
            return Err(Code::NotApproved.reject(message).at("approval"));
        }
        let is_deleted = |key: &&ManagedKey| {
            let row = self.state.row(&key.key(tenant));
            row.as_ref().and_then(meta_of).is_none_or(|meta| meta.deletion.is_some())
        };
        // Two routes cannot have one path, so a route that gets another name cannot be kept.
        let is_route = |key: &&ManagedKey| matches!(key, ManagedKey::Object(ObjectKind::Route, _));
        let applies_route = changed.iter().any(|key| is_route(&key) && !is_deleted(&key));
        if approval.is_some_and(|approval| approval.keep)
            && let Some(key) =
                changed.iter().find(|key| is_deleted(key) && !(applies_route && is_route(key)))
        {
            let message = format!("the approval keeps {key}");
            return Err(Code::NotApproved.reject(message).at("approval"));
        }
        // A commit that is only read again, such as after a pause, keeps the record of its changes.
        if let Some(newest) = sync.commits.first()
            && newest.info.id == commit.id
            && changed.is_empty()
            && matches!(newest.result, CommitResult::Applied { .. })
        {
            return Ok(newest.result.clone());
        }
        Ok(CommitResult::Applied {
            revision: self.context.revision,
            changed: changed.into_iter().take(COMMIT_CHANGES_KEPT).collect(),
            removals: first_lines(removals),
            approved_by: approval.map(|approval| approval.by.clone()).unwrap_or_default(),
        })
    }

    /// Makes a commit the newest one, and returns the line about it.
    fn put_commit(
        &self,
        sync: &mut SourceSync,
        commit: &CommitInfo,
        result: CommitResult,
        warnings: &[CommitWarning],
    ) -> String {
        let info = commit.stored();
        let position = sync.commits.iter().position(|seen| seen.info.id == info.id);
        let earlier = position.map(|position| sync.commits.remove(position));
        let seen_at = earlier.map_or(self.context.time, |earlier| earlier.seen_at);
        let warnings = warnings.iter().take(COMMIT_NOTES_KEPT).map(CommitWarning::stored).collect();
        let seen = SeenCommit { info, seen_at, result, warnings };
        let text = seen.to_string();
        sync.commits.insert(0, seen);
        if sync.commits.len() > COMMITS_KEPT {
            // The commit in force stays, however many are rejected after it.
            let applied = sync.applied.as_ref();
            let oldest = sync.commits.iter().rposition(|seen| Some(&seen.info.id) != applied);
            sync.commits.remove(oldest.unwrap_or(COMMITS_KEPT));
        }
        text
    }

    fn put_problem(&self, sync: &mut SourceSync, problem: Option<&(String, String)>) -> String {
        let earlier = sync.problem.take();
        let Some((reason, text)) = problem else { return "no new commit".to_owned() };
        let reason = one_line(reason, SOURCE_NAME_MAX_BYTES);
        let text = one_line(text, TEXT_MAX_BYTES);
        let same = earlier.filter(|earlier| earlier.reason == reason);
        let since = same.map_or(self.context.time, |earlier| earlier.since);
        // A reset must not take effect hours later, when the server is back.
        sync.reset = false;
        sync.problem = Some(SourceProblem { reason, text: text.clone(), since });
        text
    }

    /// The plan may be newer than the one that the commit waits with, so only the node that applies it compares the ids.
    fn approval(
        &self,
        sync: &SourceSync,
        (commit, plan_id): (&String, &String),
        keep: bool,
    ) -> Result<Approval, Rejection> {
        let waits = sync.commits.first().is_some_and(|newest| {
            newest.info.id == *commit && matches!(newest.result, CommitResult::Waiting { .. })
        });
        if !waits {
            let message = format!("commit {} does not wait for an approval", short_id(commit));
            return Err(Code::NotWaiting.reject(message).at("commit"));
        }
        let (commit, plan_id) = (commit.clone(), one_line(plan_id, SOURCE_NAME_MAX_BYTES));
        Ok(Approval { commit, plan_id, keep, by: self.context.caller.to_string() })
    }
}

fn first_lines(texts: &[String]) -> Vec<String> {
    texts.iter().take(COMMIT_NOTES_KEPT).map(|text| one_line(text, TEXT_MAX_BYTES)).collect()
}
