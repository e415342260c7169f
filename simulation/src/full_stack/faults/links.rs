//! Links that are cut in one or both directions, that are slow, and connections that break.

use super::ScheduledAction;
use crate::{
    full_stack::{
        net::{Endpoint, RepairTime},
        simulation::FullSimulation,
        slow_links::LinkQuality,
    },
    rng::Rng,
};
use std::time::Duration;
use tokio::time::Instant;

/// Time between two breaks of a slow link.
const BREAK_EVERY: Duration = Duration::from_secs(60);

impl FullSimulation {
    /// A random node or edge host.
    pub(super) fn some_endpoint(&self, rng: &mut Rng) -> Endpoint {
        if self.edges.is_empty() || rng.permille(500) {
            return Endpoint::Node(self.controls[self.some_node(rng)].id);
        }
        Endpoint::Edge(rng.index(self.edges.len()))
    }

    /// Schedules the repair of links, and returns its time.
    fn mend_later(&mut self, ms_max: u64, rng: &mut Rng) -> RepairTime {
        let until = Instant::now() + Duration::from_millis(rng.range(50, ms_max));
        self.decide_at(until, ScheduledAction::Mend);
        Some(until)
    }

    pub(super) fn slow_link(&mut self, rng: &mut Rng) {
        let (from, to) = (self.some_endpoint(rng), self.some_endpoint(rng));
        let ms = rng.range(20, 400);
        self.common.recorder.line(format_args!("{from}>{to} is slow by {ms} ms"));
        let until = self.mend_later(8_000, rng);
        self.common.net.slow(from, to, (ms, until));
    }

    /// Gives a host a slow link for some minutes. Half of them are the worst that muster supports.
    pub(super) fn slow_site(&mut self, rng: &mut Rng) {
        if self.edges.is_empty() {
            return;
        }
        let edge = rng.index(self.edges.len());
        if self.common.net.slow_links.has(edge) {
            return;
        }
        let (kbit_per_s, round_trip_ms, queue_ms) = if rng.permille(500) {
            (128, 1_500, 2_000)
        } else {
            (rng.range(128, 1_024), rng.range(300, 1_500), rng.range(0, 2_000))
        };
        let [round_trip, queue] = [round_trip_ms, queue_ms].map(Duration::from_millis);
        let quality = LinkQuality { kbit_per_s, round_trip, queue };
        self.common.recorder.line(format_args!("e{edge} has a slow link: {quality:?}"));
        self.common.net.slow_links.begin(edge, quality);
        let until = Instant::now() + Duration::from_secs(rng.range(30, 300));
        let first = Duration::from_millis(rng.range(1, 30_000));
        self.decide_later(first, ScheduledAction::BreakSlowLink(edge, until));
    }

    pub(super) fn break_slow_link(&mut self, edge: usize, until: Instant) {
        if Instant::now() >= until {
            return self.common.net.slow_links.end(Some(edge));
        }
        self.common.recorder.line(format_args!("the slow link of e{edge} breaks"));
        self.common.net.reset(|(from, _)| *from == Endpoint::Edge(edge));
        let next = until.min(Instant::now() + BREAK_EVERY);
        self.decide_at(next, ScheduledAction::BreakSlowLink(edge, until));
    }

    pub(super) fn isolate_edge(&mut self, rng: &mut Rng) {
        if self.edges.is_empty() {
            return;
        }
        let place = Endpoint::Edge(rng.index(self.edges.len()));
        let ms_max = if rng.permille(500) { 5_000 } else { 50_000 };
        self.isolate(place, ms_max, rng);
    }

    /// Cuts the link from one node to another, in half of the cases in both directions.
    pub(super) fn cut_node(&mut self, rng: &mut Rng) {
        let (one, other) = (self.some_node(rng), self.some_node(rng));
        let (from, to) =
            (Endpoint::Node(self.controls[one].id), Endpoint::Node(self.controls[other].id));
        if one == other {
            return if rng.permille(500) {
                self.isolate(from, 6_000, rng)
            } else {
                self.estrange(from, rng)
            };
        }
        self.common.recorder.line(format_args!("{from}>{to} is cut"));
        let until = self.mend_later(6_000, rng);
        self.common.net.cut(from, to, until);
        if rng.permille(500) {
            self.common.net.cut(to, from, until);
        }
    }

    /// Cuts a node off from the other nodes, or rejects their calls to it. This may last longer than leases.
    /// Hosts still reach the node.
    fn estrange(&mut self, place: Endpoint, rng: &mut Rng) {
        let is_shut = rng.permille(400);
        let how = if is_shut { "cannot be called by" } else { "is cut off from" };
        self.common.recorder.line(format_args!("{place} {how} the other nodes"));
        let until = self.mend_later(40_000, rng);
        let nodes = self.controls.iter().map(|control| Endpoint::Node(control.id));
        for other in nodes.filter(|other| *other != place) {
            if is_shut {
                self.common.net.refuse(other, place, until);
            } else {
                self.common.net.cut(place, other, until);
                self.common.net.cut(other, place, until);
            }
        }
    }

    /// Cuts all links of a machine, in one or both directions.
    pub(in crate::full_stack) fn isolate(&mut self, place: Endpoint, ms_max: u64, rng: &mut Rng) {
        let how = rng.below(4);
        self.common.recorder.line(format_args!("{place} is cut off, {how}"));
        let until = self.mend_later(ms_max, rng);
        let nodes: Vec<Endpoint> =
            self.controls.iter().map(|control| Endpoint::Node(control.id)).collect();
        let edges = self.edges.iter().map(|edge| edge.endpoint());
        for other in nodes.into_iter().chain(edges).filter(|other| *other != place) {
            if how != 1 {
                self.common.net.cut(place, other, until);
            }
            if how != 0 {
                self.common.net.cut(other, place, until);
            }
        }
    }
}
