//! Problems of notifiers that cannot send.

use super::ProblemGroup;
use crate::FleetView;
use api::v1::Health;
use model::{ALERTS_MAX, Name, ObjectKind, Timestamp};

/// The id of a notifier's problem, which is the key of its alert too.
pub fn notifier_key(name: &Name) -> String {
    format!("notifiers/{name}")
}

impl<'a> FleetView<'a> {
    /// Why a notifier cannot send, and since when. A missing secret is known before the first message.
    pub fn failure_of_notifier(self, name: &Name) -> Option<(String, Timestamp)> {
        let (state, tenant) = (self.state, self.tenant);
        let row = state.objects.get(&(tenant.clone(), ObjectKind::Notifier, name.clone()))?;
        let failure = state.delivery(tenant, name).and_then(|delivery| delivery.failure.as_ref());
        let text = state
            .notifier_problem(tenant, state.notifier(tenant, name)?)
            .or_else(|| failure.map(|failure| failure.text.clone()))
            .or_else(|| self.overflow_of_notifier(name))?;
        Some((text, failure.map_or(row.meta.updated_at, |failure| failure.since)))
    }

    /// Why a notifier cannot take new alerts. Delivered resolutions do not count, because they make room.
    fn overflow_of_notifier(self, name: &Name) -> Option<String> {
        let rows = self.state.alerts_of(self.tenant, name);
        let kept = rows.filter(|row| row.is_firing() || !row.is_delivered());
        (self.state.alerts.len() >= ALERTS_MAX && kept.count() >= ALERTS_MAX).then(|| {
            format!(
                "it has reached the limit of {ALERTS_MAX} alerts, so new ones stay pending; \
                 repair their causes, or divide them among notifiers with selectors"
            )
        })
    }

    pub(super) fn of_notifiers(self) -> Vec<ProblemGroup<'a>> {
        let failing = self.state.notifiers(self.tenant).filter_map(|(name, _)| {
            let (text, since) = self.failure_of_notifier(name)?;
            Some(ProblemGroup {
                title: format!("Notifier {name} cannot send alerts"),
                text,
                ..ProblemGroup::new(notifier_key(name), Health::Failing, since)
            })
        });
        failing.collect()
    }

    /// A switch that has never had a heartbeat raises no alarm by itself.
    pub(super) fn of_heartbeats(self) -> Vec<ProblemGroup<'a>> {
        let beating = self.state.notifiers(self.tenant).filter(|(_, own)| own.heartbeat.is_some());
        let failing = beating.filter_map(|(name, _)| {
            let failure = self.state.delivery(self.tenant, name)?.heartbeat_failure.as_ref()?;
            let id = format!("{}/heartbeat", notifier_key(name));
            Some(ProblemGroup {
                title: format!("Notifier {name} cannot send its heartbeat"),
                text: failure.text.clone(),
                ..ProblemGroup::new(id, Health::Degraded, failure.since)
            })
        });
        failing.collect()
    }
}
