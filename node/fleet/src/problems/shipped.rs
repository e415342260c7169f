//! Sites that have kept their own version of a shipped file.

use super::ProblemGroup;
use crate::{FleetView, cut, rows::ListItem};
use api::v1::Health;
use model::Deployment;

/// Clusters and paths that a text names.
const NAMED_MAX: usize = 5;

fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = if names.len() > NAMED_MAX { " and more" } else { "" };
    Vec::from_iter(names.take(NAMED_MAX)).join(", ") + more
}

impl<'a> FleetView<'a> {
    pub(super) fn of_changed_files(self, row: &'a Deployment) -> Option<ProblemGroup<'a>> {
        let name = &row.meta.name;
        let mut found = ProblemGroup {
            of: Some((row, row.workload_revision)),
            is_dated: false,
            ..ProblemGroup::new(format!("files/{name}"), Health::Idle, row.meta.updated_at)
        };
        let mut paths = std::collections::BTreeSet::new();
        for (key, copy) in self.state.changed_files(self.tenant, row) {
            if found.takes(self, ListItem::Volume(key, copy)) {
                found.add(self, ListItem::Volume(key, copy), row.meta.updated_at);
                paths.extend(copy.changed_files.iter());
            }
        }
        found.title =
            format!("{name} has changed files in place of shipped ones on {}", found.places());
        found.text = format!(
            "the site's own version of {} stays on {}; if you want the shipped one, run `muster volume take-shipped {name}`",
            listed(paths.iter().map(|path| cut(path, 40))),
            listed(found.clusters.iter().map(ToString::to_string)),
        );
        (!found.cases.is_empty()).then_some(found)
    }

    /// Names those sites for a wait.
    pub(crate) fn changed_files_note(self, row: &Deployment) -> Option<String> {
        let view = FleetView::new(self.state, self.tenant, self.now);
        view.of_changed_files(row).map(|found| found.text)
    }
}
