//! Jobs that cannot leave a drained host with their data.

use super::ProblemGroup;
use crate::{FleetView, rows::ListItem};
use api::v1::Health;

impl<'a> FleetView<'a> {
    /// One problem for each drained host whose moves may need a person.
    pub(super) fn of_moves(self) -> Vec<ProblemGroup<'a>> {
        let mut all = Vec::new();
        for row in self.hosts().filter(|row| row.drains_with_data()) {
            let name = &row.meta.name;
            let mut statuses = self.state.move_statuses(self.tenant, name).into_iter();
            // A host that is alone in its cluster is drained only to cordon it.
            let has_others = || {
                let cluster = self.state.cluster_of(self.tenant, name);
                let cluster = cluster.and_then(|own| self.state.cluster(self.tenant, own));
                cluster.is_some_and(|cluster| cluster.spec.members.len() > 1)
            };
            let Some(stuck) = statuses.find(|status| status.is_stuck).filter(|_| has_others())
            else {
                continue;
            };
            let mut found = ProblemGroup::new(format!("drain/{name}"), Health::Degraded, self.now);
            found.add(self, ListItem::Host(row), row.meta.updated_at);
            found.title = format!("The drain of {name} cannot move its data");
            found.text = format!(
                "For now, {}. `muster uncordon {name}` ends the drain.",
                stuck.text.trim_end_matches('.')
            );
            all.extend((!found.cases.is_empty()).then_some(found));
        }
        all
    }
}
