//! Problems of Git sources whose newest commit is not what the fleet runs. The ids name no commit, so an alert lasts across pushes.

use super::ProblemGroup;
use crate::FleetView;
use api::{json::Schema, v1::Health};
use model::{CommitResult, ManagedKey, Name, SeenCommit, SourceSync, Timestamp};
use std::{mem::discriminant, sync::LazyLock};

/// Loaded when a resource of a source is first changed by hand.
static SCHEMA: LazyLock<Option<Schema>> = LazyLock::new(|| Schema::load().ok());

fn group<'a>(source: &Name, kind: &str, since: Timestamp) -> ProblemGroup<'a> {
    ProblemGroup::new(format!("gitsources/{source}/{kind}"), Health::Degraded, since)
}

/// The problem of the newest commit. It began with the first of the commits in a row that have this result.
fn of_commit<'a>(source: &Name, sync: &SourceSync) -> Option<ProblemGroup<'a>> {
    let newest = sync.commits.first()?;
    let (kind, title) = match newest.result {
        CommitResult::Rejected { .. } => {
            ("rejected", format!("The newest commit of source {source} is rejected"))
        }
        CommitResult::Waiting { .. } if sync.approval.is_none() => {
            ("waiting", format!("A commit of source {source} waits for an approval"))
        }
        _ => return None,
    };
    let is_alike = |seen: &&SeenCommit| discriminant(&seen.result) == discriminant(&newest.result);
    let since = sync.commits.iter().take_while(is_alike).map(|seen| seen.seen_at).min()?;
    Some(ProblemGroup { title, text: newest.to_string(), ..group(source, kind, since) })
}

impl<'a> FleetView<'a> {
    fn of_drift(self, source: &Name, sync: &SourceSync) -> Option<ProblemGroup<'a>> {
        let drifted = sync.inventory.iter().filter_map(|(key, managed)| {
            let (change, schema) = (managed.drift.as_ref()?, SCHEMA.as_ref()?);
            // The failed update has a problem of its own, and a reset would only repeat it.
            if let ManagedKey::Deployment(name) = key
                && change.by == model::Caller::System.to_string()
                && self
                    .state
                    .deployment(self.tenant, name)
                    .is_some_and(|row| row.undone_failure().is_some())
            {
                return None;
            }
            manifest::drift::as_noted(schema, self.state, self.tenant, (key, managed))?;
            Some((change.at, key, &change.by))
        });
        let drifted: Vec<_> = drifted.collect();
        let &(since, key, by) = drifted.iter().min()?;
        let more = match drifted.len() - 1 {
            0 => String::new(),
            others => format!(" (and {others} more)"),
        };
        Some(ProblemGroup {
            title: format!("Source {source} has drift: the fleet differs from Git"),
            text: format!(
                "{by} changed {key} by hand{more}; commit the change, or undo it with `muster source sync {source} --reset`"
            ),
            ..group(source, "drift", since)
        })
    }

    /// A paused source has none, because it would not notice their end.
    pub(super) fn of_sources(self) -> Vec<ProblemGroup<'a>> {
        let mut all = Vec::new();
        for (meta, _) in self.state.git_sources_of(self.tenant).filter(|(_, source)| !source.paused)
        {
            let name = &meta.name;
            let Some(sync) = self.state.source_sync(self.tenant, name) else { continue };
            all.extend(sync.problem.as_ref().map(|problem| ProblemGroup {
                title: format!("Source {name} cannot follow its repository"),
                text: problem.text.clone(),
                ..group(name, "unreadable", problem.since)
            }));
            all.extend(of_commit(name, sync));
            all.extend(self.of_drift(name, sync));
        }
        all
    }
}
