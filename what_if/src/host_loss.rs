//! When control nodes declare a host lost: a lease and its grace period after the last lease that
//! may have been granted (`node_sessions`, `model::fleet::lease`).
//!
//! A node counts from the last renewal in its session, or from the time when the log had the
//! session, if that is later. A restarted node knows no sessions, and counts from its start. For a
//! node that is down the leader counts: from its last exchange with that node, or from its own
//! election.

use super::engine::{Engine, Event};
use model::{Caller, Command, Contact};

impl Engine {
    /// Schedules a check for the time when a lease that begins now has certainly ended.
    pub(super) fn check_loss_later(&mut self, host: usize, session: u64) {
        self.schedule(self.now + self.timings.lost_ms(), Event::LossCheck { host, session });
    }

    /// Declares a host lost if its last lease has ended.
    pub(super) fn check_host_lost(&mut self, host: usize, session: u64) {
        let edge = &self.hosts[host];
        let (tenant, name) = edge.at.clone();
        if let Some(wait) = self.state.next_stop_wait(&tenant, &name) {
            return self.check_stop_wait(host, session, wait);
        }
        let contact = self.state.host(&tenant, &name).map(|row| row.contact);
        let Some(Contact::Connected { node, session: number, .. }) = contact else { return };
        if number != session || edge.renewing || self.now < edge.renewed_at + self.timings.lost_ms()
        {
            return;
        }
        if self.control.leader.is_none() {
            return self.check_loss_later(host, session);
        }
        let holder = self.control.place(node).map(|place| &self.control.nodes[place]);
        let silent_from = holder.map_or(0, |holder| holder.silent_from);
        let (caller, from) = if holder.is_some_and(|holder| holder.up) {
            (Caller::Node(node), silent_from)
        } else {
            (Caller::System, silent_from.max(self.control.led_since))
        };
        let at = from + self.timings.lost_ms();
        if at > self.now {
            return self.schedule(at, Event::LossCheck { host, session });
        }
        let waits = self
            .state
            .jobs_on(&tenant, &name)
            .any(|(_, job)| job.placements.iter().any(|copy| copy.stop_after_ms() > 0));
        let lease_ms = self.state.globals.lease.longest_ms.into();
        self.propose_without_reply(
            caller,
            Command::LoseHost { tenant, host: name, session, lease_ms },
        );
        if waits {
            self.check_loss_later(host, session);
        }
    }

    /// Ends the wait for the `stop` jobs of a lost host when it is due. A new leader counts anew.
    fn check_stop_wait(&mut self, host: usize, session: u64, wait: model::StopWait) {
        if wait.session != session {
            return;
        }
        let lost_at = self.hosts[host].renewed_at + self.timings.lost_ms();
        let at = lost_at.max(self.control.led_since) + wait.due_after_ms();
        if at > self.now {
            return self.schedule(at, Event::LossCheck { host, session });
        }
        if self.control.leader.is_some() {
            self.propose_without_reply(Caller::System, Command::EndStopWait(Box::new(wait)));
        }
        self.check_loss_later(host, session);
    }
}
