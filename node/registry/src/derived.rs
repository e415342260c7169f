//! Results that a node derives from its content when the first host asks, and keeps while they are in use.

use super::{Artifacts, Inner, KeyedLocks, agent_downloads::WAIT_MAX};
use api::status::overloaded;
use artifact::Digest;
use node_core::blocking::aside;
use std::{collections::BTreeMap, sync::Mutex};
use storage::lock;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// A result that takes room.
pub(crate) trait Weighed: Clone + Send + 'static {
    /// The room for all of them, in bytes.
    const TOTAL_BYTES_MAX: u64;

    fn bytes(&self) -> u64;

    /// Whether it stands for a failure that may have passed.
    fn is_stale(&self) -> bool {
        false
    }
}

/// The results of one kind.
pub(crate) struct Derived<T> {
    /// Each result, with the time of its last use.
    known: Mutex<BTreeMap<Digest, (T, Instant)>>,
    deriving: KeyedLocks<Digest, ()>,
}

impl<T> Default for Derived<T> {
    fn default() -> Self {
        Self { known: Mutex::default(), deriving: KeyedLocks::default() }
    }
}

impl<T: Weighed> Derived<T> {
    fn get(&self, key: &Digest) -> Option<T> {
        let mut known = lock(&self.known);
        let (result, used) = known.get_mut(key).filter(|(result, _)| !result.is_stale())?;
        *used = Instant::now();
        Some(result.clone())
    }

    /// The last result, also if it is stale.
    pub(crate) fn last(&self, key: &Digest) -> Option<T> {
        lock(&self.known).get(key).map(|(result, _)| result.clone())
    }

    /// Adds a result, and returns the least recently used ones that it leaves no room for.
    pub(crate) fn insert(&self, key: Digest, result: T) -> Vec<T> {
        let (mut known, mut removed) = (lock(&self.known), Vec::new());
        let others: u64 = known.values().map(|(other, _)| other.bytes()).sum();
        let mut bytes = others + result.bytes();
        if bytes > T::TOTAL_BYTES_MAX {
            let mut by_use: Vec<_> = known.iter().map(|(key, (_, used))| (*used, *key)).collect();
            by_use.sort_unstable();
            for (_, oldest) in by_use {
                if bytes > T::TOTAL_BYTES_MAX
                    && let Some((dropped, _)) = known.remove(&oldest)
                {
                    bytes -= dropped.bytes();
                    removed.push(dropped);
                }
            }
        }
        known.insert(key, (result, Instant::now()));
        removed
    }
}

impl Artifacts {
    /// A known result, or else that of `derive`, which runs once however many hosts ask.
    ///
    /// # Errors
    /// `OVERLOADED` if it is not ready soon. The node finishes it meanwhile, and the agent asks again.
    pub(crate) async fn derived<T: Weighed>(
        &self,
        (kind, key): (fn(&Inner) -> &Derived<T>, Digest),
        derive: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<T, Status> {
        let results = kind(&self.inner);
        if let Some(result) = results.get(&key) {
            return Ok(result);
        }
        let deadline = Instant::now() + WAIT_MAX;
        let turn = timeout_at(deadline, results.deriving.of(&key).lock_owned()).await;
        let turn = turn.map_err(|_| overloaded())?;
        if let Some(result) = results.get(&key) {
            return Ok(result);
        }
        let all = self.clone();
        let deriving = self.spawn(async move {
            let result = derive.await?;
            let removed = kind(&all.inner).insert(key, result.clone());
            drop(turn);
            // Closing a large file frees its blocks, which takes time.
            aside(move || drop(removed)).await?;
            Ok(result)
        });
        match timeout_at(deadline, deriving).await {
            Ok(Ok(Some(result))) => result,
            _ => Err(overloaded()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    impl Weighed for u64 {
        const TOTAL_BYTES_MAX: u64 = 10;

        fn bytes(&self) -> u64 {
            *self
        }
    }

    #[tokio::test(start_paused = true)]
    async fn least_recently_used_result_makes_room() {
        let results = Derived::default();
        let [first, second, last] = [1, 2, 3].map(|number| Digest::from_bytes([number; 32]));
        results.insert(first, 4_u64);
        results.insert(second, 4);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(results.get(&first).is_some());
        results.insert(last, 4);
        assert_eq!([first, second, last].map(|key| results.get(&key)), [Some(4), None, Some(4)]);
    }
}
