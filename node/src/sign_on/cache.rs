//! A value from another server, which many callers want and one task loads.

use api::BoxFuture;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::{Instant, sleep_until};

/// Shortest time between the end of one load and the start of the next.
pub(super) const PAUSE: Duration = Duration::from_secs(2);

/// The result of the last load. Clones share it.
#[derive(Clone)]
pub(super) struct Cache<T> {
    last: Arc<Mutex<Option<(Instant, T)>>>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { last: Arc::new(Mutex::new(None)), turn: Arc::default() }
    }
}

impl<T: Clone + Send + 'static> Cache<T> {
    /// The last value, and when its load ended.
    pub(super) fn last(&self) -> Option<(Instant, T)> {
        lock(&self.last).clone()
    }

    /// A value that is younger than `age_max`, or whose load has ended after this call began; `None` if the node stops.
    /// The load has a task of its own, so a caller that leaves neither ends it nor makes room for another.
    pub(super) async fn get(&self, age_max: Duration, load: BoxFuture<'static, T>) -> Option<T> {
        let asked = Instant::now();
        let is_young = |(ended, _): &(Instant, T)| *ended + age_max > asked;
        if let Some((_, value)) = self.last().filter(is_young) {
            return Some(value);
        }
        let turn = self.turn.clone().lock_owned().await;
        let start = match self.last() {
            Some(last) if is_young(&last) => return Some(last.1),
            Some((ended, _)) => ended + PAUSE,
            None => asked,
        };
        let last = self.last.clone();
        let task = tokio::spawn(async move {
            sleep_until(start).await;
            let value = load.await;
            *lock(&last) = Some((Instant::now(), value.clone()));
            drop(turn);
            value
        });
        task.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::{sleep, timeout};

    const SECOND: Duration = Duration::from_secs(1);

    fn load(count: &Arc<AtomicU32>) -> BoxFuture<'static, u32> {
        let count = count.clone();
        Box::pin(async move {
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            sleep(SECOND).await;
            number
        })
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_load_until_it_is_too_old() {
        let (cache, count) = (Cache::default(), Arc::new(AtomicU32::new(0)));
        let all = join_all((0..100).map(|_| cache.get(Duration::ZERO, load(&count)))).await;
        assert_eq!(all, [Some(1); 100]);
        sleep(SECOND * 59).await;
        assert_eq!(cache.get(SECOND * 60, load(&count)).await, Some(1));
        sleep(SECOND * 2).await;
        assert_eq!(cache.get(SECOND * 60, load(&count)).await, Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_leave_do_not_raise_the_rate() {
        let (cache, count) = (Cache::default(), Arc::new(AtomicU32::new(0)));
        for _ in 0..290 {
            let _left = timeout(SECOND / 10, cache.get(Duration::ZERO, load(&count))).await;
        }
        assert_eq!(count.load(Ordering::Relaxed), 10, "one in three seconds");
    }
}
