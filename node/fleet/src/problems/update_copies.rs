//! Updates without a copy of their data, and copies that hosts have restored by themselves.

use super::ProblemGroup;
use crate::FleetView;
use model::Deployment;
use std::collections::BTreeMap;

impl<'a> FleetView<'a> {
    pub(super) fn of_update_copies(self, row: &'a Deployment) -> Vec<ProblemGroup<'a>> {
        let mut groups = BTreeMap::<&str, ProblemGroup<'a>>::new();
        for note in self.copy_notes(row) {
            let id = format!("copies/{}/{}", row.meta.name, note.kind);
            let found = groups.entry(note.kind).or_insert_with(|| ProblemGroup {
                of: Some((row, row.workload_revision)),
                ..ProblemGroup::new(id, note.health, self.now)
            });
            found.add_cluster(self, &note.key.cluster, note.since);
            if found.needs_text_of(&note.key.cluster) {
                (found.title, found.text) = (note.title, note.text);
            }
        }
        let titled = |found: ProblemGroup<'a>| ProblemGroup {
            title: format!("{} on {}", found.title, found.places()),
            ..found
        };
        groups.into_values().filter(|found| !found.cases.is_empty()).map(titled).collect()
    }
}
