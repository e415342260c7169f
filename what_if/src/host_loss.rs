//! When control nodes declare a host lost: a lease and its grace period after the last lease that
//! may have been granted (`node::sessions`, `model::fleet::lease`).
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
        let it = &self.hosts[host];
        let (tenant, name) = it.at.clone();
        let contact = self.state.host(&tenant, &name).map(|row| row.contact);
        let Some(Contact::Connected { node, session: number, .. }) = contact else { return };
        if number != session || it.renewing || self.now < it.renewed_at + self.timings.lost_ms() {
            return;
        }
        if self.control.leader.is_none() {
            return self.check_loss_later(host, session);
        }
        let holder = self.control.place(node).map(|place| &self.control.nodes[place]);
        let silent_from = holder.map_or(0, |holder| holder.silent_from);
        let (caller, from) = match holder.is_some_and(|holder| holder.up) {
            true => (Caller::Node(node), silent_from),
            false => (Caller::System, silent_from.max(self.control.led_since)),
        };
        let at = from + self.timings.lost_ms();
        if at > self.now {
            return self.schedule(at, Event::LossCheck { host, session });
        }
        self.propose_without_reply(caller, Command::LoseHost { tenant, host: name, session });
    }
}
