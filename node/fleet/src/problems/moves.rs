//! Jobs that cannot leave a host with their data.

use super::ProblemGroup;
use crate::{FleetView, rows::ListItem};
use api::v1::Health;
use model::{Host, JobKey, MoveStatus, Name};

/// The ways to end the deletion of a host, which cannot be cancelled.
fn ways_to_delete(row: &Host, stuck: &MoveStatus) -> String {
    let (name, JobKey { deployment, cluster, .. }) = (&row.meta.name, &stuck.job);
    let drain = format!("drain {name} --without-data");
    let (first, consent) = if !row.is_connected() {
        (format!("Bring {name} back"), format!("host delete {name} --force"))
    } else if stuck.has_failed {
        (format!("Correct that and run `muster drain {name}`"), drain)
    } else {
        (format!("Correct that, or run `muster cluster add-host {cluster} HOST`"), drain)
    };
    format!(
        "{first}. To leave the data on its disk and start empty, run `muster {consent}` \
         and then `muster volume accept-loss {deployment}/{cluster}`"
    )
}

impl<'a> FleetView<'a> {
    /// Whether a host may have data to send. The members of a cluster rarely have, so their jobs are not read.
    fn may_send(self, row: &Host) -> bool {
        let own = self.state.cluster_of(self.tenant, &row.meta.name);
        let mut volumes = self.state.volumes_on(self.tenant, &row.meta.name);
        *row.draining
            || row.meta.deletion.is_some()
            || own.is_none_or(|own| volumes.any(|(key, _)| key.cluster != *own))
    }

    /// One problem for each host whose moves may need a person.
    pub(super) fn of_moves(self) -> Vec<ProblemGroup<'a>> {
        let mut all = Vec::new();
        for row in self.hosts().filter(|row| self.may_send(row)) {
            let name = &row.meta.name;
            let mut statuses = self.state.move_statuses(self.tenant, name).into_iter();
            // A host that is alone in its cluster is drained only to cordon it.
            let has_others = |cluster: &Name| {
                let cluster = self.state.cluster(self.tenant, cluster);
                cluster.is_some_and(|cluster| cluster.spec.members.iter().any(|own| own != name))
            };
            let stuck = statuses.find(|status| {
                status.is_stuck && has_others(&status.job.cluster)
                    || row.stays_for_its_data() && (status.is_stuck || !row.is_connected())
            });
            let Some(stuck) = stuck else { continue };
            let mut found = ProblemGroup::new(format!("drain/{name}"), Health::Degraded, self.now);
            found.add(self, ListItem::Host(row), row.meta.updated_at);
            let way_out = if row.meta.deletion.is_some() {
                found.title = format!("The deletion of {name} waits for its data to move");
                ways_to_delete(row, &stuck)
            } else if *row.draining {
                found.title = format!("The drain of {name} cannot move its data");
                format!("`muster uncordon {name}` ends the drain")
            } else {
                found.title = format!("Jobs cannot leave {name} with their data");
                // Jobs that have failed on the other host would fail there without their data too.
                if stuck.has_failed {
                    format!("They stay on {name} until then")
                } else {
                    format!("`muster drain {name} --without-data` lets them start empty")
                }
            };
            found.text = format!("For now, {}. {way_out}.", stuck.text.trim_end_matches('.'));
            all.extend((!found.cases.is_empty()).then_some(found));
        }
        all
    }
}
