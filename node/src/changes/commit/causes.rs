//! Finds the commits that have changed the files of each resource. The newest commit may be about something else.

use super::{Work, select::Selection};
use crate::changes::folder::Item;
use api::{
    json::Schema,
    v1::{self, document::Draft},
};
use model::{
    Added, CommitCause, CommitInfo, Key, ManagedKey, Name, ObjectKind, Revision, Row, State,
    limits::REASON_MAX_BYTES,
};
use node_core::{
    NodeContext,
    journal::{JournalReader, JournalScope},
};
use std::collections::BTreeSet;

/// Most requests that are read to find the one that began a reset.
const REQUESTS_MAX: usize = 8;

/// A commit since the applied one.
#[derive(Clone, Debug, Default)]
pub(crate) struct PastCommit {
    pub(crate) info: CommitInfo,
    /// The files that it has changed, from the top of the repository.
    pub(crate) files: Vec<String>,
    /// Whether the applied commit is one of its parents.
    pub(crate) follows_applied: bool,
}

impl PastCommit {
    /// A history that could not be read: it has more than one commit, and their files are unknown.
    pub(crate) fn unread() -> Vec<Self> {
        vec![Self::default(); 2]
    }

    fn touches(&self, paths: &BTreeSet<&str>) -> bool {
        let mut files = self.files.iter();
        files.any(|file| {
            let mut folders = file.match_indices('/').map(|(end, _)| &file[..end]);
            paths.contains(file.as_str()) || folders.any(|folder| paths.contains(folder))
        })
    }
}

fn paths_of(item: &Item) -> impl Iterator<Item = &str> {
    item.paths.iter().map(String::as_str).chain([item.document.file()])
}

/// The package that a deployment names, if the folder has it.
fn package_of<'a>(
    schema: &Schema,
    (tenant, selection): (&Name, &'a Selection),
    item: &Item,
) -> Option<&'a Item> {
    let Draft::Deployment(v1::DeploymentDraft { spec: Some(spec), .. }) =
        item.document.draft(schema, tenant.as_str()).ok()?.draft?
    else {
        return None;
    };
    let wanted = ManagedKey::Package(Name::new(&spec.package).ok()?, spec.version);
    selection.items.get(selection.inventory.iter().position(|entry| entry.key == wanted)?)
}

/// The causes of all changes, the newest first.
pub(super) fn of(schema: &Schema, work: &Work, selection: &Selection) -> Vec<CommitCause> {
    // A history without the applied commit, as after a force push, may go back to changes that were applied long ago.
    let is_whole = work.history.iter().any(|past| past.follows_applied);
    let most = if is_whole { usize::MAX } else { 1 };
    let mut all: Vec<_> = work.history.iter().map(|past| past.info.as_cause()).collect();
    let mut add = |key: &ManagedKey, paths: BTreeSet<&str>| {
        let touching = work.history.iter().zip(&mut all).filter(|(past, _)| past.touches(&paths));
        touching.take(most).for_each(|(_, cause)| cause.resources.push(key.clone()));
    };
    for (_, item, key) in selection.chosen() {
        if work.history.is_empty() || selection.undone.contains(key) {
            continue;
        }
        let is_deployment = matches!(key, ManagedKey::Deployment(_));
        let package = is_deployment.then(|| package_of(schema, (&work.tenant, selection), item));
        add(key, paths_of(item).chain(package.flatten().into_iter().flat_map(paths_of)).collect());
    }
    for missing in &selection.missing {
        add(&missing.key, BTreeSet::from([missing.file.as_str()]));
    }
    let has_cause = |key: &ManagedKey| all.iter().any(|cause| cause.resources.contains(key));
    let mut touched = all.iter().flat_map(|cause| &cause.resources);
    let has_secret = touched.any(|key| matches!(key, ManagedKey::Object(ObjectKind::Secret, _)));
    // The change of any other resource is in a merge, or in a commit that was not read.
    let is_known = |key: &ManagedKey| match key {
        _ if has_cause(key) || selection.undone.contains(key) => true,
        ManagedKey::Package(name, _) => has_cause(&ManagedKey::Deployment(name.clone())),
        ManagedKey::Deployment(_) => is_whole && has_secret,
        _ => false,
    };
    let mut unknown = work.info.unknown_cause();
    if work.history.len() > 1 {
        let removed = selection.missing.iter().map(|missing| &missing.key);
        let changed = selection.chosen().map(|(.., key)| key).chain(removed);
        unknown.resources = changed.filter(|key| !is_known(key)).cloned().collect();
    }
    let reset = CommitCause {
        id: work.info.id.clone(),
        subject: "reset of manual changes".to_owned(),
        author: String::new(),
        resources: selection.undone.iter().cloned().collect(),
    };
    let all = [reset].into_iter().chain(all).chain([unknown]);
    all.filter(|cause| !cause.resources.is_empty()).collect()
}

impl Work {
    /// Makes the operator who asked for a reset the author of its cause, which is the first one.
    pub(super) fn name_operator(
        &self,
        context: &NodeContext,
        state: &State,
        selection: &mut Selection,
    ) {
        if !selection.undone.is_empty()
            && let Some(reset) = selection.causes.first_mut()
        {
            reset.author = self.operator_of_reset(context, state).unwrap_or_default();
        }
    }

    /// `None` if the journal lacks the request.
    fn operator_of_reset(&self, context: &NodeContext, state: &State) -> Option<String> {
        let scope = JournalScope::of(state, &self.call(()), Some(&self.tenant));
        let key = Key::Sync(self.tenant.clone(), self.source.clone());
        let mut request = state.source_sync(&self.tenant, &self.source)?.requested;
        for _ in 0..REQUESTS_MAX {
            let after = Revision(request.0.checked_sub(1)?);
            let mut reader = JournalReader::open(&context.ledger, scope.clone(), after).ok()?;
            let entry = reader.try_next()?.ok().filter(|entry| entry.revision == request)?;
            match &entry.changes.iter().find(|change| change.key == key)?.before {
                // A plain request leaves an open reset in place.
                Some(Row::Sync(was)) if was.reset && was.synced < was.requested => {
                    request = was.requested;
                }
                _ => return entry.caller.operator(),
            }
        }
        None
    }

    /// The reason in the history of a deployment.
    pub(super) fn reason(&self, selection: &Selection, deployment: &Name) -> String {
        let commit = CommitInfo { causes: Added(selection.causes.clone()), ..self.info.clone() };
        let causes = commit.causes_of(&ManagedKey::Deployment(deployment.clone()));
        let mut reason = Vec::from_iter(causes.iter().map(CommitCause::to_string)).join("; ");
        reason.truncate(reason.floor_char_boundary(REASON_MAX_BYTES));
        reason
    }

    /// The commit with its causes, unless it is the only one.
    pub(super) fn with_causes(&self, selection: &Selection) -> CommitInfo {
        let has_others = !selection.undone.is_empty()
            || selection
                .causes
                .iter()
                .any(|cause| cause.id != self.info.id || cause.author.is_empty());
        let causes = if has_others { selection.causes.clone() } else { Vec::new() };
        CommitInfo { causes: Added(causes), ..self.info.clone() }.stored()
    }
}
