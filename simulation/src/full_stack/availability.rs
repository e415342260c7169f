//! The oracle `availability`: no job is stopped for its lease if its host could reach a node of a healthy majority
//! throughout that lease. A slow link may cost a lease, so the oracle `slow link` requires only that its host gets one
//! again.
//!
//! It judges by the injected faults, not by what nodes and agents make of them.

use super::{
    faults::ScheduledAction, net::Endpoint, session_stream::client_addr, simulation::FullSimulation,
};
use consensus::Ledger as _;
use model::{HostState, NodeId, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// A host on a slow link has a lease at some time between two breaks.
const WITHOUT_LEASE_MAX: Duration = Duration::from_secs(60);

/// The last time at which each machine and link was seen impaired.
#[derive(Default)]
pub(super) struct Availability {
    /// A machine is entered as the link to itself.
    impaired: BTreeMap<(Endpoint, Endpoint), Instant>,
    /// The incarnation of each machine.
    lives: BTreeMap<Endpoint, u64>,
    voters: Vec<BTreeSet<NodeId>>,
    /// Jobs that the lease of each host had stopped at the last look.
    stops: BTreeMap<usize, u32>,
    /// The last time at which each host was seen with a slow link, and with a lease.
    slow_at: BTreeMap<usize, Instant>,
    leased_at: BTreeMap<usize, Instant>,
}

impl Availability {
    fn is_sound(&self, one: Endpoint, other: Endpoint, since: Instant) -> bool {
        let parts = [(one, one), (other, other), (one, other), (other, one)];
        parts.iter().all(|part| self.impaired.get(part).is_none_or(|at| *at < since))
    }

    /// Whether these nodes belong to a majority that was healthy at the present look.
    pub(super) fn is_in_majority(&self, needed: &[NodeId]) -> bool {
        self.majorities(Instant::now()).any(|nodes| needed.iter().all(|id| nodes.contains(id)))
    }

    /// A majority that was healthy since that time, with a node that the host could reach.
    fn reachable_majority(&self, host: Endpoint, since: Instant) -> Option<Vec<NodeId>> {
        let is_reached = |node: &NodeId| self.is_sound(host, Endpoint::Node(*node), since);
        self.majorities(since).find(|nodes| nodes.iter().any(is_reached))
    }

    /// The majorities that were healthy since that time. There is none while the voters change.
    fn majorities(&self, since: Instant) -> impl Iterator<Item = Vec<NodeId>> {
        let voters = self.voters.iter().filter(|_| self.voters.len() == 1);
        let subsets = voters.flat_map(|voters| {
            let subsets = (0..1_u32 << voters.len()).map(move |mask| {
                let chosen = voters.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
                chosen.map(|(_, id)| *id).collect::<Vec<_>>()
            });
            subsets.filter(move |nodes| nodes.len() > voters.len() / 2)
        });
        subsets.filter(move |nodes| {
            let places = || nodes.iter().map(|id| Endpoint::Node(*id));
            places().all(|one| places().all(|other| self.is_sound(one, other, since)))
        })
    }
}

impl FullSimulation {
    /// Notes the present faults, and judges the hosts whose lease has stopped a job since the last look.
    pub(super) fn judge_availability(&mut self) {
        self.note_impairments();
        self.judge_slow_links();
        let ttl = Duration::from_millis(self.common.config.lease.base_ttl_ms());
        for edge in &self.edges {
            let stops = edge.host.lease_stops();
            let before = self.availability.stops.insert(edge.number, stops).unwrap_or_default();
            // A lease may begin short if its renewal has passed a slow link.
            let was_slow = self.availability.slow_at.get(&edge.number);
            if stops > before
                && was_slow.is_none_or(|at| at.elapsed() > 2 * ttl)
                && let Some(since) = Instant::now().checked_sub(ttl)
                && let Some(nodes) = self.availability.reachable_majority(edge.endpoint(), since)
            {
                let (host, nodes) =
                    (edge.endpoint(), nodes.iter().map(|id| id.0).collect::<Vec<_>>());
                let detail = format!(
                    "the lease of {host} stopped a job, although nodes {nodes:?} were healthy and in reach"
                );
                self.common.recorder.fail("availability", detail);
            }
        }
    }

    fn judge_slow_links(&mut self) {
        let (now, seen) = (Instant::now(), &mut self.availability);
        for edge in self.edges.iter().filter(|edge| self.common.net.slow_links.has(edge.number)) {
            seen.slow_at.insert(edge.number, now);
            let leased_at = seen.leased_at.entry(edge.number).or_insert(now);
            if edge.host.lease_left_ms() > 0 {
                *leased_at = now;
            }
            if now - *leased_at > WITHOUT_LEASE_MAX
                && seen.reachable_majority(edge.endpoint(), now - WITHOUT_LEASE_MAX).is_some()
            {
                let detail = format!("{} has had no lease for a minute", edge.endpoint());
                self.common.recorder.fail("slow link", detail);
            }
        }
    }

    fn note_impairments(&mut self) {
        let net = &self.common.net;
        let ledgers = self.controls.iter().filter_map(|control| control.ledger());
        let Some(ledger) = ledgers.max_by_key(|ledger| ledger.read(|state| state.globals.revision))
        else {
            return self
                .note_machines(self.controls.iter().map(|node| Endpoint::Node(node.id)).collect());
        };
        let voters = ledger.voter_sets();
        let mut machines: Vec<Endpoint> = self.common.fault_points.take_struck();
        machines.extend(self.due.values().filter_map(|action| match action {
            ScheduledAction::Calm(place) | ScheduledAction::Resume(place) => Some(*place),
            _ => None,
        }));
        for node in &self.controls {
            if !node.is_up() || voters != self.availability.voters {
                machines.push(Endpoint::Node(node.id));
            }
        }
        let mut links = net.broken_links();
        for edge in &self.edges {
            let is_entitled = |state: &State| {
                let host = state.host(&edge.at.0, &edge.at.1);
                host.is_some_and(|host| host.state == HostState::Onboarded && !*host.metered)
            };
            if !edge.is_up() || !ledger.read(is_entitled) {
                machines.push(edge.endpoint());
            }
            let known = edge.known_nodes();
            let unknown =
                self.controls.iter().filter(|node| !known.contains(&client_addr(node.id)));
            links.extend(unknown.map(|node| (edge.endpoint(), Endpoint::Node(node.id))));
        }
        let lives = net.incarnations();
        let restarted =
            lives.iter().filter(|(place, life)| self.availability.lives.get(place) != Some(life));
        machines.extend(restarted.map(|(place, _)| *place));
        (self.availability.lives, self.availability.voters) = (lives, voters);
        self.availability.impaired.extend(links.into_iter().map(|link| (link, Instant::now())));
        self.note_machines(machines);
    }

    fn note_machines(&mut self, machines: Vec<Endpoint>) {
        self.availability
            .impaired
            .extend(machines.into_iter().map(|place| ((place, place), Instant::now())));
    }
}
