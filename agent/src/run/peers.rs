//! Connects the main loop with the peers of this host.

use std::time::Duration;

use api::v1;
use model::{Component, Facts, RoutingTable};
use storage::Disk;
use tokio::sync::watch;
use tokio::time::Instant;

use super::AgentLoop;
use crate::host::add_component;
use crate::peers::{ListedPeer, Peers, SiteView};
use crate::routes::{Corrections, PeerNews};

const LIST_FILE: &str = "peers.json";
/// The time in which control learns what a peer has told this host.
const CONTROL_LAG: Duration = Duration::from_secs(2);

/// The peers as the main loop knows them.
pub(super) struct PeerWork {
    views: Option<watch::Receiver<SiteView>>,
    view: SiteView,
    /// `None` if the host's cluster has no `peers`.
    list: Option<Vec<ListedPeer>>,
    /// The port of this run, or else of the last one. Control unlists a host that names none.
    port: Option<u16>,
    /// The text of the port and the list on the disk.
    saved: Vec<u8>,
    /// The last message of the present session.
    pub(super) control_heard_at: Option<Instant>,
}

impl PeerWork {
    pub(super) fn new(peers: Option<&Peers>) -> Self {
        let (views, view, saved) =
            (peers.map(Peers::view), SiteView::default(), b"[null,null]".to_vec());
        Self { views, view, list: None, port: None, saved, control_heard_at: None }
    }

    pub(super) fn has_peers(&self) -> bool {
        self.list.is_some()
    }

    /// Waits for news of the site. `None` without peers.
    pub(super) async fn changed(&mut self) -> Option<()> {
        self.views.as_mut()?.changed().await.ok()
    }

    pub(super) fn accept(&mut self, ordered: Option<&v1::HostPeers>) {
        let before = self.list.take().unwrap_or_default();
        let listed = |peer: &v1::HostPeer| {
            let own = ListedPeer::of(peer)?;
            let was_heard = before.iter().any(|old| old.key == own.key && old.was_heard);
            Some(ListedPeer { was_heard, ..own })
        };
        self.list = ordered.map(|peers| peers.hosts.iter().filter_map(listed).collect());
    }

    /// Control's table holds for a peer if control is in contact with both hosts, and has had time to learn the same.
    fn corrections(&self) -> Corrections {
        let news = self.list.iter().flatten().filter_map(|peer| {
            let state = self.view.peers.get(&peer.name)?;
            let has_vouched = peer.in_contact
                && self.control_heard_at.is_some_and(|at| at >= state.since + CONTROL_LAG);
            let news = match &state.replicas {
                Some(_) if has_vouched => return None,
                Some(all) if self.control_heard_at.is_some() => PeerNews::AtMost(all.clone()),
                Some(all) => PeerNews::Ready(all.clone()),
                None if has_vouched => PeerNews::Doubtful,
                None => PeerNews::Dead,
            };
            Some((peer.name.clone(), news))
        });
        let addresses = self.view.addresses.clone();
        Corrections { addresses, peers: news.collect(), ..Default::default() }
    }

    pub(super) fn add_facts(&self, facts: &mut Facts) {
        if let Some(port) = self.port {
            add_component(facts, Component::PEER_PORT, &port.to_string(), "");
        }
        let all =
            self.list.iter().flatten().filter(|peer| self.view.unreached.contains(&peer.name));
        let named = |peer: &ListedPeer| {
            format!(
                "{} at {}",
                peer.name,
                peer.addresses.first().map_or("no address", String::as_str)
            )
        };
        let unreached = Vec::from_iter(all.map(named));
        if !unreached.is_empty() {
            let detail = format!("allow TCP from this host to {}", unreached.join(", "));
            add_component(facts, Component::PROBLEM, "it cannot reach a peer", &detail);
        }
    }
}

impl<D: Disk> AgentLoop<D> {
    /// Reads the list of the last run, because a site may start without its uplink.
    pub(super) async fn restore_peers(&mut self) {
        if self.deps.peers.is_none() {
            return;
        }
        if let Ok(text) = self.deps.disk.read_file(&self.config.data.join(LIST_FILE), 1 << 20).await
        {
            (self.peers.port, self.peers.list) = serde_json::from_slice(&text).unwrap_or_default();
            self.peers.saved = text.to_vec();
        }
        self.refresh_profile();
    }

    /// Takes the news of the site. Call it before the routes are written.
    pub(super) fn hear_peers(&mut self) {
        let Some(views) = &mut self.peers.views else { return };
        let view = views.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.peers.view, view);
        let work = &mut self.peers;
        let port = work.view.port.or(work.port).filter(|_| work.list.is_some());
        if std::mem::replace(&mut work.port, port) != port
            || before.addresses.first() != work.view.addresses.first()
            || before.unreached != work.view.unreached
        {
            self.refresh_profile();
        }
        let mut corrections = self.peers.corrections();
        if self.peers.list.is_some() {
            let workloads = self.log.state().jobs().flat_map(|(_, job)| job.workloads());
            let bound = workloads.flat_map(|own| {
                own.serving.ports.keys().filter_map(|port| own.process.bound_address(port))
            });
            corrections.bound = bound.map(|address| address.to_string()).collect();
        }
        self.routes.correct(corrections);
    }

    pub(super) fn announce_replicas(&self, table: &RoutingTable) {
        if let Some(peers) = &self.deps.peers {
            peers.announce(self.routes.corrections.own_replicas(&self.deps.host, table));
        }
    }

    /// Passes the list on, and saves it. The replicas have to be announced first, or peers would drop them.
    pub(super) async fn follow_peers(&mut self) {
        let (Some(peers), work) = (&self.deps.peers, &mut self.peers) else { return };
        for peer in work.list.iter_mut().flatten() {
            peer.was_heard |=
                work.view.peers.get(&peer.name).is_some_and(|own| own.replicas.is_some());
        }
        peers.follow(&self.deps.host, work.list.as_deref());
        let text = serde_json::to_vec(&(work.port, &work.list)).unwrap_or_default();
        if text == work.saved {
            return;
        }
        let path = self.config.data.join(LIST_FILE);
        match self.deps.disk.replace_file(&path, text.clone().into()).await {
            Ok(()) => work.saved = text,
            // The next tick repeats it.
            Err(_) => self.rest.has_work_left = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::PeerState;

    #[test]
    fn silent_peer_stays_only_if_control_has_vouched_for_it_since() {
        let (since, name) = (Instant::now(), "h1".to_owned());
        let news = |in_contact, control_heard_at| {
            let peer = v1::HostPeer {
                name: name.clone(),
                key: vec![1; 32].into(),
                in_contact,
                ..Default::default()
            };
            let mut work = PeerWork { control_heard_at, ..PeerWork::new(None) };
            work.accept(Some(&v1::HostPeers { hosts: vec![peer] }));
            let state = PeerState { replicas: None, since };
            work.view.peers.insert(model::Name::new(&name).unwrap(), state);
            work.corrections().peers.into_values().next()
        };

        assert_eq!(news(true, Some(since + CONTROL_LAG)), Some(PeerNews::Doubtful));
        for (in_contact, heard_at) in
            [(true, Some(since)), (true, None), (false, Some(since + CONTROL_LAG))]
        {
            assert_eq!(news(in_contact, heard_at), Some(PeerNews::Dead));
        }
    }
}
