//! Limits the reports and reconciler commands that a node has in the log, so that reads do not wait long behind them.
//!
//! A read waits until its node has applied all that is committed. The throttle measures that wait, and gives fewer turns
//! while it is too long. Slow disks and distant peers delay the commit itself, so they cost no turns.

use std::{sync::Mutex, time::Duration};
use storage::lock;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// A node that takes longer to apply what is committed is behind its log.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// One large command can exceed that time alone. With fewer turns, entries get so small that they take most of the work.
const TURNS_MIN: usize = 24;
/// More than sessions and actors ask for together.
const TURNS_MAX: usize = 96;

/// The turns of one node, in the order of arrival.
pub struct Throttle {
    turns: Semaphore,
    window: Mutex<Window>,
}

struct Window {
    size: usize,
    /// Turns in use beyond the size. They are not given out again.
    surplus: usize,
    /// The log index for which a read would wait, and since when.
    awaited: Option<(Option<u64>, Instant)>,
}

/// The right to propose a command. Its holder keeps it until this node has applied the command.
pub struct Turn<'a> {
    permit: Option<SemaphorePermit<'a>>,
    window: &'a Mutex<Window>,
}

impl Default for Throttle {
    fn default() -> Self {
        let window = Window { size: TURNS_MAX, surplus: 0, awaited: None };
        Self { turns: Semaphore::new(TURNS_MAX), window: Mutex::new(window) }
    }
}

impl Throttle {
    /// Waits for a turn.
    pub async fn turn(&self) -> Turn<'_> {
        Turn { permit: self.turns.acquire().await.ok(), window: &self.window }
    }

    /// Takes the newest log indexes of this node.
    pub(crate) fn observe(&self, committed: Option<u64>, applied: Option<u64>) {
        let mut window = lock(&self.window);
        if let Some((_, since)) = window.awaited.take_if(|(index, _)| *index <= applied) {
            self.resize(&mut window, since.elapsed());
        }
        if window.awaited.is_none() && committed > applied {
            window.awaited = Some((committed, Instant::now()));
        }
    }

    fn resize(&self, window: &mut Window, waited: Duration) {
        let before = window.size;
        if waited > WAIT_MAX {
            let fitting = before as u128 * WAIT_MAX.as_micros() / waited.as_micros();
            window.size = (fitting as usize).max(before / 2).max(TURNS_MIN);
            window.surplus += before - window.size;
            window.surplus -= self.turns.forget_permits(window.surplus);
        } else if self.turns.available_permits() == 0 {
            // A short wait says nothing about more turns unless all are in use.
            window.size = (before + 1 + before / 8).min(TURNS_MAX);
            let kept = window.surplus.min(window.size - before);
            window.surplus -= kept;
            self.turns.add_permits(window.size - before - kept);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut window = lock(self.window);
        if let Some(permit) = self.permit.take()
            && window.surplus > 0
        {
            window.surplus -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::iter::from_fn;

    fn free_turns(throttle: &Throttle) -> Vec<Turn<'_>> {
        from_fn(|| tokio::task::unconstrained(throttle.turn()).now_or_never()).collect()
    }

    async fn apply_in(throttle: &Throttle, time: Duration) {
        throttle.observe(Some(2), Some(1));
        tokio::time::advance(time).await;
        throttle.observe(Some(2), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn node_that_is_behind_gives_fewer_turns_but_never_none() {
        let throttle = Throttle::default();
        let running = free_turns(&throttle);
        apply_in(&throttle, WAIT_MAX * 4 / 3).await;
        drop(running);
        assert_eq!(free_turns(&throttle).len(), TURNS_MAX * 3 / 4);
        for _ in 0..10 {
            apply_in(&throttle, Duration::from_secs(60)).await;
        }
        assert_eq!(free_turns(&throttle).len(), TURNS_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn turns_return_only_while_all_are_in_use() {
        let throttle = Throttle::default();
        let mut running = free_turns(&throttle);
        apply_in(&throttle, WAIT_MAX * 10).await;
        apply_in(&throttle, WAIT_MAX).await;
        running.clear();
        apply_in(&throttle, WAIT_MAX).await;
        assert_eq!(free_turns(&throttle).len(), 55);
        for _ in 0..10 {
            running.extend(free_turns(&throttle));
            apply_in(&throttle, WAIT_MAX).await;
        }
        assert_eq!(running.len(), TURNS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_commit_costs_no_turns() {
        let throttle = Throttle::default();
        throttle.observe(Some(1), Some(1));
        tokio::time::advance(Duration::from_secs(1)).await;
        apply_in(&throttle, Duration::from_millis(1)).await;
        assert_eq!(free_turns(&throttle).len(), TURNS_MAX);
    }
}
