//! Supervises the children of an actor and delays their restart after crashes.
//!
//! The delay doubles with each crash. After `steady_ms` without a crash it starts at
//! `restart_min_ms` again. ractor's registry and process groups are global to the process, and one
//! process may run several control nodes, so this module does not use them.

use crate::ActorsConfig;
use model::retry::Backoff;
use ractor::{ActorCell, ActorRef, Message};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

struct Child<M: Message> {
    actor: ActorRef<M>,
    since: Instant,
}

/// The children of one actor.
pub(crate) struct Children<K: Ord, M: Message> {
    live: BTreeMap<K, Child<M>>,
    /// Consecutive crashes by child, running or waiting for a restart.
    crashes: BTreeMap<K, u32>,
}

impl<K: Ord + Clone, M: Message> Children<K, M> {
    pub(crate) fn new() -> Self {
        Self { live: BTreeMap::new(), crashes: BTreeMap::new() }
    }

    pub(crate) fn get(&self, name: &K) -> Option<&ActorRef<M>> {
        self.live.get(name).map(|child| &child.actor)
    }

    /// Names of running children and of those that wait for a restart.
    pub(crate) fn names(&self) -> BTreeSet<K> {
        self.live.keys().chain(self.crashes.keys()).cloned().collect()
    }

    /// Number of running children.
    pub(crate) fn len(&self) -> usize {
        self.live.len()
    }

    pub(crate) fn put(&mut self, name: K, actor: ActorRef<M>) {
        self.live.insert(name, Child { actor, since: Instant::now() });
    }

    /// Whether the child waits for a restart after a crash.
    pub(crate) fn waits(&self, name: &K) -> bool {
        !self.live.contains_key(name) && self.crashes.contains_key(name)
    }

    /// Stops a child and cancels its pending restart.
    pub(crate) fn stop(&mut self, name: &K) {
        self.crashes.remove(name);
        if let Some(child) = self.live.remove(name) {
            child.actor.stop(None);
        }
    }

    /// Stops all children in order.
    pub(crate) fn stop_all(&mut self) {
        for name in self.names() {
            self.stop(&name);
        }
    }

    fn take(&mut self, cell: &ActorCell) -> Option<(K, Child<M>)> {
        let id = cell.get_id();
        let name = self.live.iter().find(|(_, child)| child.actor.get_id() == id)?.0.clone();
        self.live.remove_entry(&name)
    }

    /// Removes a child that ended normally, and returns its name. `None` if the child had been stopped on purpose.
    pub(crate) fn ended(&mut self, cell: &ActorCell) -> Option<K> {
        let (name, _) = self.take(cell)?;
        self.crashes.remove(&name);
        Some(name)
    }

    /// Records a crash and returns the child's name and restart delay. `None` if the child had been
    /// stopped on purpose.
    pub(crate) fn crashed(
        &mut self,
        cell: &ActorCell,
        config: &ActorsConfig,
    ) -> Option<(K, Duration)> {
        let (name, child) = self.take(cell)?;
        if child.since.elapsed() >= Duration::from_millis(config.steady_ms) {
            self.crashes.remove(&name);
        }
        let delay = self.count(&name, config);
        Some((name, delay))
    }

    /// Records a crash or a failed start and returns the delay before the next start.
    pub(crate) fn count(&mut self, name: &K, config: &ActorsConfig) -> Duration {
        let crashes = self.crashes.entry(name.clone()).or_insert(0);
        let delay =
            Backoff::from_millis(config.restart_min_ms, config.restart_max_ms).pause(*crashes);
        *crashes = crashes.saturating_add(1);
        delay
    }
}
