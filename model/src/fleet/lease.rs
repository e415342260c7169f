//! Leases of hosts: which node may grant one, for how long, and when control may treat it as
//! expired.
//!
//! Control nodes keep leases in memory, so these rules are not part of `decide`; the simulation and
//! the control nodes use the same ones. They are safe for the following reasons. Let `t` be the
//! time of the leader's last exchange with node A, or of the leader's election if that is later.
//! When the leader declares a session of A lost and this takes effect, no lease that A granted for
//! the session ends after `t` + TTL, which is before `t` + TTL + grace:
//!
//! 1. A grants leases up to `q` + TTL, where `q` is the start of a confirmation by a majority
//!    ([`LeaseTimes::grant`]). The leader counts a confirmation as an exchange before it answers,
//!    so `q` <= `t` for every confirmation it gave before it declared the loss. A confirmation by
//!    an earlier leader began before the present one was elected.
//! 2. A uses a confirmation only once its state contains every entry that was committed by then. It
//!    grants only while that state has A alive and the session in force ([`State::may_renew`]). So
//!    A has seen every loss older than the confirmation.
//! 3. The leader declares a loss only while its state has A lost, and `decide` rejects the loss
//!    once A is alive again. A can use a later confirmation only after A's state contains its
//!    return. A loss still in flight then either comes before the return, so that A has seen it, or
//!    after it, so that it is rejected. No caller retries a loss for as long as it takes to lose A
//!    once more.
//! 4. The leader sends no lease confirmation to a node that its state has lost
//!    ([`State::is_alive`]). So `t` stands still, and the hosts of such a node do not wait longer.
//!
//! A host may connect to A with a lease that another node granted. That lease ends within the TTL
//! after the leader's state has the new session. So a loss also waits for TTL + grace from that
//! moment.
//!
//! The first message of a session counts as a renewal. Its grant follows 1 and 2, once the state has the session.
//!
//! An agent may open a second session while it keeps the first. Once the log has the second, the
//! first node grants only from older confirmations (2), so this is the case above.
//!
//! Until its next session is admitted, a host may also renew the lease of its last one
//! (`Agents.Renew`). Such a grant follows 1 and 2, so the leader's losses stay safe. The node that
//! held the session declares its loss too, TTL + grace after the last renewal:
//!
//! 5. Each of these renewals counts as the last one.
//! 6. The node grants nothing once it has decided to propose the loss, because a proposal may take
//!    effect at any later time. Renewal and decision exclude each other under one lock.
//! 7. Only the process that began the session renews it, and only for the same key and run of the
//!    agent. A restarted node does not know which losses it has proposed, and session numbers begin
//!    anew when a host is deleted and created again.
//!
//! Another node may pass such a renewal on, with the key that the agent has proved to it. It grants
//! nothing itself, and its delay is harmless, because the agent counts from when it sent the request.
//!
//! In a large fleet the log has a longer TTL ([`FleetLease`](crate::FleetLease)):
//!
//! 8. A node grants that TTL only while its state has it, and reads that state after the
//!    confirmation. A loss names the TTL that it has waited for, and `decide` rejects it if the log
//!    has a longer one. So a loss either waits for a rise, or precedes it in the log. Then a node
//!    that grants the longer lease has seen the loss.
//! 9. After a reduction, the log keeps the longer TTL for losses. By 2, a longer lease counts from
//!    a confirmation that began before the reduction was committed. The leader removes that TTL once
//!    it has seen the reduction for TTL + grace on its monotonic clock.
//! 10. The history that a restore has lost may have granted any default TTL. The leader waits in the
//!     same way for the longest one. Meanwhile losses wait for it too, a host gets no lease before
//!     it has reported, and a host with a `stop` job gets no orders until all hosts of its cluster
//!     have. A reported job is adopted where it runs. That does not cover a job that cannot be
//!     adopted, or a host that the backup lacks, so the operator still has to wait before a restore.
//!
//! A grant may let a quiet host, which has no `stop` job, renew less often. The argument does not depend on the pace:
//! such a grant is no longer than any other, and losses count from the same moments. The leader only waits longer for
//! the hosts of a lost node, and a later loss is always safe.
//!
//! The grace allows for clocks that run at different speeds. `stop_after` extends the argument to
//! jobs that outlive the lease.

use crate::{Contact, Host, HostState, Name, NodeId, PlantedBug, State, limits::REMOVED_NODES_MAX};
use std::time::Duration;

/// Duration of leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// Duration of a lease from the request for its renewal.
    pub ttl: Duration,
    /// Time between the end of a host's last lease and the moment when control declares the host
    /// lost.
    pub grace: Duration,
}

impl LeaseTimes {
    /// The duration that a renewal gets when the last confirmation by a majority began
    /// `confirmed_ago`. `None` below a millisecond, the unit of leases.
    pub fn grant(&self, confirmed_ago: Option<Duration>) -> Option<Duration> {
        let left = self.ttl.saturating_sub(confirmed_ago?);
        (left >= Duration::from_millis(1)).then_some(left)
    }

    /// Whether a host counts as lost after `silence`: its node counts from the last renewal, the
    /// leader from its last exchange with the node.
    pub fn is_over(&self, silence: Duration) -> bool {
        if PlantedBug::LoseHostTooEarly.is_planted() {
            return silence >= self.ttl / 2;
        }
        silence >= self.ttl + self.grace
    }
}

/// The leader's contact with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeats {
    /// Time since the last answer, or since the leader was elected.
    pub silence: Duration,
    /// Whether the node has answered since the election.
    pub heard: bool,
}

impl Heartbeats {
    /// Whether the node is alive; `None` while the leader cannot tell. A node is lost after
    /// `lost_after` without an answer.
    pub fn alive(&self, lost_after: Duration) -> Option<bool> {
        let lost = self.silence >= lost_after;
        (self.heard || lost).then_some(!lost)
    }
}

/// The status of a session in a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStatus {
    /// The state is older than the session.
    Unknown,
    /// It is the host's current session.
    InForce,
    /// A newer session is in force.
    Superseded,
    /// The host is lost or does not exist.
    Lost,
    /// The host is distrusted: it must stop all jobs, and gets no lease.
    Distrusted,
}

/// The status of a session of `node`, by the row of its host.
pub fn session_status(host: Option<&Host>, node: NodeId, session: u64) -> SessionStatus {
    let Some(host) = host else { return SessionStatus::Lost };
    match host.contact {
        Contact::Connected { session: newer, .. } if newer > session => SessionStatus::Superseded,
        Contact::Lost { session: last, .. } if last >= session => SessionStatus::Lost,
        Contact::Connected { node: holder, session: current, .. }
            if holder == node && current == session =>
        {
            match host.state {
                HostState::Untrusted => SessionStatus::Distrusted,
                HostState::Registered | HostState::Onboarded => SessionStatus::InForce,
            }
        }
        Contact::Connected { .. } | Contact::Lost { .. } | Contact::Never => SessionStatus::Unknown,
    }
}

impl State {
    /// Whether a node has a row and is not lost.
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|row| row.alive)
    }

    /// Whether a control node was removed and must not return. The state remembers the newest
    /// [`REMOVED_NODES_MAX`] ids; when it is full, lower ids without a row count as removed too.
    pub fn was_removed(&self, node: NodeId) -> bool {
        let forgotten = || {
            let oldest = self.removed_nodes.iter().next().map(|(id, _)| *id);
            let full = self.removed_nodes.len() >= REMOVED_NODES_MAX;
            full && oldest.is_some_and(|oldest| node < oldest) && !self.nodes.contains(&node)
        };
        self.removed_nodes.contains(&node) || forgotten()
    }

    /// Whether `node` may grant a lease for this session with a host.
    pub fn may_renew(&self, node: NodeId, (tenant, host): (&Name, &Name), session: u64) -> bool {
        self.is_alive(node)
            && session_status(self.host(tenant, host), node, session) == SessionStatus::InForce
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: LeaseTimes =
        LeaseTimes { ttl: Duration::from_secs(20), grace: Duration::from_secs(5) };

    #[test]
    fn a_lease_ends_with_the_quorum_it_was_granted_by() {
        let grant = |ago_ms| TIMES.grant(Some(Duration::from_millis(ago_ms)));
        assert_eq!(TIMES.grant(None), None);
        assert_eq!(grant(0), Some(TIMES.ttl));
        assert_eq!(grant(15_000), Some(Duration::from_secs(5)));
        assert_eq!(grant(20_000), None);
        assert_eq!(grant(25_000), None);
    }

    #[test]
    fn a_host_is_lost_when_its_lease_and_the_grace_are_over() {
        assert!(!TIMES.is_over(Duration::from_millis(24_999)));
        assert!(TIMES.is_over(Duration::from_secs(25)));
    }

    #[test]
    fn a_new_leader_says_nothing_of_a_node_it_has_not_heard_yet() {
        let after = Duration::from_secs(5);
        let of = |s, heard| Heartbeats { silence: Duration::from_secs(s), heard }.alive(after);
        assert_eq!(of(1, false), None);
        assert_eq!(of(1, true), Some(true));
        assert_eq!(of(5, true), Some(false));
        assert_eq!(of(5, false), Some(false));
    }
}
