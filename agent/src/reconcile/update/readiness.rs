//! Finds what an update waits for on this host: orders, downloads, secrets, a copy of its data, and busy applications.

use model::Digest;

use super::defer::Deferring;
use super::{DueCopy, Member, Unit};
use crate::agent_state::Stage;
use crate::reconcile::ReconcilePlan;
use crate::reconcile::pull::awaits_pull;

/// The things that an update waits for.
pub(super) struct Readiness {
    /// The first of them, for people.
    pub(super) obstacle: Option<String>,
    /// The copy that it needs.
    pub(super) due: Option<DueCopy>,
    /// Whether its trial may go on.
    pub(super) is_prepared: bool,
    pub(super) deferring: Deferring,
}

impl Unit<'_> {
    pub(super) fn readiness(&self, is_updating: bool, plan: &mut ReconcilePlan) -> Readiness {
        let lack = is_updating.then(|| self.obstacle()).flatten();
        let may_switch = lack.is_none() && self.can_start();
        let due = may_switch.then(|| self.due_copy(plan)).flatten();
        let is_drafted = due.is_none() || self.copy_rule().is_some_and(|rule| rule.is_drafted);
        let deferring = self.defer(may_switch && is_drafted, plan);
        if due.is_some() && deferring.is_open {
            self.hold_last_pass(plan);
        }
        let mut suspensions =
            self.members.iter().filter_map(|own| self.input.suspended.get(own.key));
        let suspension = suspensions.next().filter(|_| is_updating).cloned();
        let copy =
            due.as_ref().map(|_| match self.copy_rule().and_then(|rule| rule.failure.as_ref()) {
                Some(failure) => format!("waits for the required copy of its data, but {failure}"),
                None => "waits for the copy of its data".to_owned(),
            });
        // The copy and the question for a member whose order has come late belong to the switch, and do not interrupt it.
        let has_switched =
            |own: &Member<'_>| matches!(own.job.stage(), Some(Stage::Switched { .. }));
        let is_late = self.members.iter().any(has_switched)
            && (due.is_some() || may_switch && deferring.is_open && self.is_half_switched());
        let obstacle = suspension.or(lack).or(deferring.holdup.clone()).or(copy);
        Readiness { is_prepared: obstacle.is_none() || is_late, obstacle, due, deferring }
    }

    /// The first thing that the new version lacks on this host.
    fn obstacle(&self) -> Option<String> {
        let is_missing = |image: Digest| !self.input.images.contains(&image);
        let mut awaited = self.version().into_iter().flat_map(|version| &version.members);
        if let Some(name) = awaited.find(|name| !self.has_order_of(name)) {
            return Some(format!("waits until application {name} can be updated on this host"));
        }
        self.current().filter(|member| member.is_pending()).find_map(|member| {
            let name = &member.key.application;
            let mut late = self.version().into_iter().flat_map(|version| &version.late_images);
            let lacks_image = !self.input.has_images(member.ordered());
            if self.awaits_room(lacks_image) {
                Some("waits for free space on the disk".to_owned())
            } else if lacks_image || awaits_pull(self.input, (member.key, member.job), member.order)
            {
                Some(format!("waits for the download of application {name}"))
            } else if let Some(failure) = self.input.unusable_secrets.get(member.key) {
                let is_device = failure.reason == crate::driver::Cause::Device.code();
                let what = if is_device { "CDI device" } else { "secret" };
                Some(format!("waits for a {what} of application {name}"))
            } else {
                late.any(|image| is_missing(*image))
                    .then(|| "waits for the downloads of its group".to_owned())
            }
        })
    }

    /// Whether a full disk puts off the switch. One that has begun goes on, so that it can fail, and so does one that
    /// replaces a broken job.
    fn awaits_room(&self, lacks_image: bool) -> bool {
        let goes_on = |own: &Member<'_>| {
            matches!(own.job.stage(), Some(Stage::Switched { .. }))
                || own.is_changed() && (own.was_unwell() || own.job.update.earlier.attempt > 1)
        };
        self.input.agent_state.is_on_reserve()
            && (lacks_image || self.is_on_trial() && !self.members.iter().any(goes_on))
    }
}
