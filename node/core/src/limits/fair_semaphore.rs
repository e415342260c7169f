//! Turns for work that takes a thread or much memory, and that ends by itself. A party waits for its own share first, so
//! its backlog delays nobody else.
//!
//! Work never waits for a client or another registry while it has a turn for files, and never takes a second turn of the
//! same kind.

use super::{
    FairPool, QuotaOwner,
    quota::{QuotaSlot, Quotas},
};
use std::sync::Arc;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tonic::Status;

/// Memory for the parsed documents of one party, in bytes.
pub const MEMORY_SHARE: usize = 128 << 20;
/// A text of more than 16 MiB can take nearly two shares, so a node parses only one at a time.
const HUGE: usize = BYTES_PER_BYTE * (16 << 20);
/// Memory of JSON or YAML as values, at worst, for each byte of its text.
const BYTES_PER_BYTE: usize = 100;
/// Memory for the bodies of REST calls and OCI manifests that are arriving, in bytes.
const BODIES_BYTES: usize = 64 << 20;

/// The turns and shares that all services of a node have in common.
pub struct WorkLimits {
    /// Threads that read manifests and try changes.
    pub plans: FairSemaphore,
    /// Threads that compute views of a fleet.
    pub views: FairSemaphore,
    /// Threads that read lists and deployments of a large fleet. These are short, and a view may wait for another node.
    pub lists: FairSemaphore,
    /// Calls that propose the steps of a change: one for each tenant.
    pub steps: FairSemaphore,
    /// The thread that rebuilds earlier states.
    pub(crate) rewinds: FairSemaphore,
    /// Its last results.
    pub(crate) past: super::past_states::PastStates,
    /// Places in the queue for the validation of images.
    pub images: FairSemaphore,
    /// Memory for parsed requests. A request may need a turn for files while it has this one.
    pub requests: FairSemaphore,
    /// Memory for parsed files: metadata of npm, charts and test results.
    pub files: FairSemaphore,
    /// Requests to Git servers.
    pub fetches: FairSemaphore,
    /// Requests to Git servers that ran out of time when they were last asked.
    pub hung_fetches: FairSemaphore,
    /// Memory for the files of commits.
    pub commits: FairSemaphore,
    pub bodies: Arc<FairPool>,
}

impl Default for WorkLimits {
    fn default() -> Self {
        Self {
            plans: FairSemaphore::new(3, 2),
            views: FairSemaphore::new(3, 2),
            lists: FairSemaphore::new(3, 2),
            steps: FairSemaphore::new(64, 1),
            rewinds: FairSemaphore::new(1, 1),
            past: Default::default(),
            images: FairSemaphore::new(64, 1),
            requests: FairSemaphore::new(2 * MEMORY_SHARE, MEMORY_SHARE),
            files: FairSemaphore::new(2 * MEMORY_SHARE, MEMORY_SHARE),
            fetches: FairSemaphore::new(16, 6),
            hung_fetches: FairSemaphore::new(8, 2),
            commits: FairSemaphore::new(3 * MEMORY_SHARE, 2 * MEMORY_SHARE),
            bodies: FairPool::new(BODIES_BYTES),
        }
    }
}

/// The memory that a text of this size may take when it is parsed.
pub fn parsed_size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX).saturating_mul(BYTES_PER_BYTE)
}

/// An amount of which each party has a share at most.
pub struct FairSemaphore {
    all: Arc<Semaphore>,
    parties: Arc<Quotas<Arc<Semaphore>>>,
    share: usize,
    huge: Arc<Semaphore>,
}

/// A turn, which ends when it is dropped.
pub struct WorkPermit {
    permits: [OwnedSemaphorePermit; 2],
    _huge: OwnedSemaphorePermit,
    _party: QuotaSlot<Arc<Semaphore>>,
}

impl WorkPermit {
    /// Gives back all memory but `amount`, and a tiny amount too: a request that needs a whole share would wait for it.
    pub fn shrink(&mut self, amount: usize) {
        let amount = if amount <= MEMORY_SHARE / 128 { 0 } else { amount };
        for permit in &mut self.permits {
            drop(permit.split(permit.num_permits().saturating_sub(amount)));
        }
    }
}

impl FairSemaphore {
    fn new(all: usize, share: usize) -> Self {
        let [all, huge] = [all, 1].map(|amount| Arc::new(Semaphore::new(amount)));
        Self { all, parties: Quotas::new(usize::MAX), share, huge }
    }

    /// Waits for an amount. More than a share counts as a whole one, and a tiny one only for the party's own.
    ///
    /// # Errors
    /// `OVERLOADED` at the deadline.
    pub async fn wait(
        &self,
        party: &QuotaOwner,
        amount: usize,
        deadline: Instant,
    ) -> Result<WorkPermit, Status> {
        let is_huge = amount > HUGE;
        let amount = u32::try_from(amount.min(self.share)).unwrap_or(u32::MAX);
        let common = if amount as usize <= self.share / 64 { 0 } else { amount };
        let turn = async {
            let party =
                self.parties.take_with(party.clone(), || Arc::new(Semaphore::new(self.share)))?;
            let own = party.value.clone().acquire_many_owned(amount).await.ok()?;
            let huge = self.huge.clone().acquire_many_owned(is_huge.into()).await.ok()?;
            let common = self.all.clone().acquire_many_owned(common).await.ok()?;
            Some(WorkPermit { permits: [own, common], _huge: huge, _party: party })
        };
        let turn = timeout_at(deadline, turn).await.ok().flatten();
        if turn.is_some() && amount as usize >= MEMORY_SHARE / 2 {
            crate::blocking::aside(storage::release_free_memory).await?;
        }
        turn.ok_or_else(api::status::overloaded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;
    use futures::FutureExt;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn backlog_of_one_tenant_delays_no_other() {
        let (turns, deadline) = (FairSemaphore::new(3, 2), Instant::now() + Duration::from_secs(9));
        let [busy, other] = ["busy", "other"].map(|tenant| QuotaOwner::Tenant(name(tenant)));
        let _whole_share = turns.wait(&busy, usize::MAX, deadline).await.unwrap();
        let mut backlog = Box::pin(turns.wait(&busy, 1, deadline));
        assert!(backlog.as_mut().now_or_never().is_none());
        assert!(turns.wait(&other, 1, deadline).now_or_never().is_some_and(|turn| turn.is_ok()));
        assert!(backlog.await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn small_requests_pass_while_large_ones_have_all_memory() {
        let (turns, deadline) =
            (FairSemaphore::new(256, 128), Instant::now() + Duration::from_secs(9));
        let [a, b, c] = ["a", "b", "c"].map(|tenant| QuotaOwner::Tenant(name(tenant)));
        let mut first = turns.wait(&a, 128, deadline).await.unwrap();
        let _second = turns.wait(&b, 128, deadline).await.unwrap();
        let mut large = Box::pin(turns.wait(&c, 100, deadline));
        assert!(large.as_mut().now_or_never().is_none());
        turns.wait(&c, 2, deadline).await.unwrap();
        first.shrink(20);
        large.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_huge_text_is_parsed_at_a_time() {
        let (turns, deadline) =
            (FairSemaphore::new(256, 128), Instant::now() + Duration::from_secs(9));
        let [a, b] = ["a", "b"].map(|tenant| QuotaOwner::Tenant(name(tenant)));
        let _first = turns.wait(&a, HUGE + 1, deadline).await.unwrap();
        drop(turns.wait(&b, HUGE, deadline).await.unwrap());
        assert!(turns.wait(&b, HUGE + 1, deadline).await.is_err());
    }
}
