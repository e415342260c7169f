//! Restores that have failed, or that jobs wait for.

use super::ProblemGroup;
use crate::{FleetView, rows::ListItem};
use api::v1::Health;
use model::{BackupKey, Deployment, Name, RestoreSet};
use std::collections::BTreeMap;

/// The ways on from a restore that has failed and ended. They touch no other site.
fn next_attempt(set: &RestoreSet<'_>) -> String {
    let (BackupKey { deployment, cluster, host, .. }, source) = (&set.key, &set.restore.source);
    let command = format!("muster volume restore {deployment}/{cluster} --host {host}");
    let from = source.options.from.as_ref().map(|name| format!(" --from {name}"));
    let (from, dump) =
        (from.unwrap_or_default(), if source.options.uses_dump { " --dump" } else { "" });
    let again = match source.id.as_str() {
        _ if source.options.kept.is_some() => "`muster volume use` tries again".to_owned(),
        "" => format!(
            "`muster backup list {deployment}/{cluster}` shows the ids for `{command} --backup ID`"
        ),
        id => format!("`{command} --backup {id}{from}{dump}` tries again"),
    };
    format!("{again}, and `{command} --cancel` ends this problem.")
}

impl<'a> FleetView<'a> {
    /// For each deployment one problem about its failed restores, and one about the others.
    pub(super) fn of_restores(self, only: Option<&'a Deployment>) -> Vec<ProblemGroup<'a>> {
        let mut groups: BTreeMap<(&Name, bool), ProblemGroup<'a>> = BTreeMap::new();
        for set in self.state.restores_of(self.tenant, only.map(|row| &row.meta.name)) {
            let Some(&first) = set.volumes.first() else { continue };
            let (name, has_failed) = (&first.deployment, set.restore.failure.is_some());
            let found = groups.entry((name, has_failed)).or_insert_with(|| {
                let (id, health) = if has_failed {
                    (format!("restore/{name}/failed"), Health::Failing)
                } else {
                    (format!("restore/{name}"), Health::Degraded)
                };
                let of = self
                    .state
                    .deployment(self.tenant, name)
                    .map(|row| (row, row.workload_revision));
                ProblemGroup { of, ..ProblemGroup::new(id, health, self.now) }
            });
            for &key in &set.volumes {
                let Some(copy) = self.state.volumes.get(key) else { continue };
                found.add(self, ListItem::Volume(key, copy), set.restore.since);
            }
            if found.needs_text_of(&first.cluster) {
                let BackupKey { cluster, host, .. } = &set.key;
                let remedy = if set.has_ended {
                    next_attempt(&set)
                } else if set.restore.step == model::RestoreStep::Undo {
                    format!(
                        "Its jobs then start again. If the host is away, `muster volume restore {name}/{cluster} --cancel` ends the wait."
                    )
                } else if has_failed {
                    format!(
                        "The host keeps trying until `muster volume restore {name}/{cluster} --cancel`; --backup takes another backup."
                    )
                } else if self
                    .state
                    .host(self.tenant, host)
                    .is_some_and(|row| row.replaced.is_some())
                {
                    format!("`muster host replace {host}` prints a new install line.")
                } else {
                    "Its jobs start on that data once it is in place.".to_owned()
                };
                let text = self.state.restore_text(&set);
                found.text = format!(
                    "T{}. {remedy}",
                    text.get(1..).unwrap_or_default().trim_end_matches('.')
                );
            }
        }
        let titled = |((name, has_failed), found): ((&Name, bool), ProblemGroup<'a>)| {
            let title = if has_failed {
                format!("The restore of {name} failed on {}", found.places())
            } else {
                format!("{name} is being restored on {}", found.places())
            };
            ProblemGroup { title, ..found }
        };
        groups.into_iter().filter(|(_, found)| !found.cases.is_empty()).map(titled).collect()
    }
}
