//! The verdict and the last line of a wait for an update that has finished, and is not final yet.

use super::verdict;
use crate::FleetView;
use api::{
    v1::{AwaitedChange, Verdict, VerdictReason, VerdictState, WaitGoal},
    wording::for_people,
};
use model::{Contact, Deployment, Name};

/// The feature level from which agents count the crashes of an update.
const PROBATION_LEVEL: u32 = 18;

impl FleetView<'_> {
    /// The verdict on an update that runs between its crashes.
    pub(super) fn of_probation(self, row: &Deployment) -> Option<Verdict> {
        let trouble = for_people(&self.state.probation_failure(self.tenant, row)?);
        let text = format!("the update of deployment {} failed on {trouble}", row.meta.name);
        Some(verdict(VerdictState::Failed, VerdictReason::JobFailed, text))
    }

    /// Says what happens if the update crashes later. The change names a cluster if it is an unpin.
    pub(super) fn probation_note(self, row: &Deployment, change: &AwaitedChange) -> Option<String> {
        if matches!(change.goal(), WaitGoal::Pin | WaitGoal::Stop) {
            return None;
        }
        let (state, tenant, name) = (self.state, self.tenant, &row.meta.name);
        let site = Name::new(&change.cluster).ok().filter(|_| change.goal() == WaitGoal::Update);
        let open = state.open_probation((tenant, row), site.as_ref(), self.now)?;
        let has_update = |cluster: &Name| {
            site.as_ref().is_none_or(|site| site == cluster)
                && state.target(tenant, row, cluster).is_some_and(|part| row.follows_updates(part))
        };
        // The level comes first, because it needs no look-up.
        let hosts = |is_old: bool| {
            self.hosts().filter(move |host| {
                (host.agent.feature_level < PROBATION_LEVEL) == is_old
                    && host.contact != Contact::Never
                    && state.cluster_of(tenant, &host.meta.name).is_some_and(has_update)
            })
        };
        let mut old = hosts(true);
        let without = old.next().map(|first| {
            let more = match old.count() {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            format!(
                "no probation on host {}{more}, which needs `muster host upgrade` for that",
                first.meta.name
            )
        });
        if hosts(false).next().is_none() {
            return without.map(|text| format!("the update of {name} has {text}"));
        }
        let outcome = match (open.falls_back, &site) {
            (true, Some(site)) => format!("if it keeps crashing, {site} returns to its pin"),
            (true, None) => {
                "a site where it keeps crashing returns to the earlier version".to_owned()
            }
            (false, _) => {
                "if it keeps crashing, it fails, but stays until you roll back".to_owned()
            }
        };
        let minutes = open.left_ms.div_ceil(60_000);
        let exception = without.map(|text| format!("; it has {text}")).unwrap_or_default();
        Some(format!(
            "the update of {name} stays on probation for {minutes} min: {outcome}{exception}"
        ))
    }
}
