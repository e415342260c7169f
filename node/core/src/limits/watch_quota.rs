//! Limits the number of watches and the memory for their messages.
//!
//! One operator gets at most three quarters of the watches and of the memory, and so does one
//! tenant.
//!
//! A slot is free when its watch ends, even if the client has not read everything. The bytes of a
//! message count from before it is made until its last byte is sent (see
//! [`response_memory`](super::response_memory)), even after the watch ended. So a client that does
//! not read cannot exceed its limit, however much is written.

use super::quota::{QuotaOwner, QuotaSlot, Quotas};
use crate::{WatchConfig, grpc_status};
use model::{Caller, Class, Name};
use std::{mem, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// A limit for reserved bytes.
struct ByteBudget {
    free: Semaphore,
    max: u32,
}

impl ByteBudget {
    fn new(bytes_max: usize) -> Arc<Self> {
        let max = count(bytes_max.clamp(1, Semaphore::MAX_PERMITS));
        Arc::new(Self { free: Semaphore::new(max as usize), max })
    }

    /// The permits for `bytes`: a message over the limit takes all of them.
    fn clamped(&self, bytes: u32) -> u32 {
        bytes.min(self.max)
    }
}

fn count(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The share of one operator or tenant: three quarters.
fn three_quarters(all: usize) -> usize {
    (all.saturating_mul(3) / 4).max(1)
}

/// The watch slots and watch memory of a node.
pub struct WatchQuota {
    watches: Arc<Semaphore>,
    /// Watches by operator and tenant.
    quotas: Arc<Quotas>,
    /// One budget for all watches of an operator, and one for all of a tenant.
    shared_budgets: Arc<Quotas<Arc<ByteBudget>>>,
    budget: Arc<ByteBudget>,
    config: WatchConfig,
}

impl WatchQuota {
    pub fn new(config: &WatchConfig) -> Self {
        let watches = config.watches_max.min(Semaphore::MAX_PERMITS);
        Self {
            watches: Arc::new(Semaphore::new(watches)),
            quotas: Quotas::new(three_quarters(watches)),
            shared_budgets: Quotas::new(usize::MAX),
            budget: ByteBudget::new(config.bytes_max),
            config: config.clone(),
        }
    }

    /// Takes a slot for a watch of `caller`, of one tenant or of everything.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED `OVERLOADED` when the node, the operator or the tenant has reached its
    /// limit.
    pub fn acquire(&self, caller: &Caller, tenant: Option<&Name>) -> Result<WatchSlot, Status> {
        let watch = self.watches.clone().try_acquire_owned();
        let watch = watch.map_err(|_full| full("this node has reached its limit of watches"))?;
        let mut quotas =
            vec![self.quota_slot(QuotaOwner::Operator(caller.to_string()), "you have")?];
        if let Some(tenant) = tenant {
            let who = format!("tenant {tenant} has");
            quotas.push(self.quota_slot(QuotaOwner::Tenant(tenant.clone()), &who)?);
        }
        let (quotas, shared_budgets): (Vec<QuotaSlot>, Vec<QuotaSlot<Arc<ByteBudget>>>) =
            quotas.into_iter().unzip();
        let own =
            ByteBudget::new(self.config.queue_bytes_max.min(three_quarters(self.config.bytes_max)));
        let others = shared_budgets.iter().map(|quota_slot| quota_slot.value.clone());
        let all = [own].into_iter().chain(others).chain([self.budget.clone()]).collect();
        let budgets = Arc::new(WatchBudgets { all, _shared_budgets: shared_budgets });
        Ok(WatchSlot { budgets, _quotas: quotas, _watch: watch })
    }

    /// Takes a slot of `owner`, with the owner's budget.
    fn quota_slot(
        &self,
        owner: QuotaOwner,
        who: &str,
    ) -> Result<(QuotaSlot, QuotaSlot<Arc<ByteBudget>>), Status> {
        let begin = || ByteBudget::new(three_quarters(self.config.bytes_max));
        let shared_budgets = self.shared_budgets.take_with(owner.clone(), begin);
        self.quotas.take(owner).zip(shared_budgets).ok_or_else(|| {
            let max = three_quarters(self.config.watches_max);
            full(&format!("{who} {max} watches on this node, which is the limit"))
        })
    }

    /// Reserved bytes.
    #[cfg(any(test, feature = "testing"))]
    pub fn reserved(&self) -> usize {
        self.budget.max as usize - self.budget.free.available_permits()
    }
}

/// The rejection of a watch over the limit.
fn full(message: &str) -> Status {
    let remedy = "end watches that you no longer read, or watch through another node";
    let code = api::reason::OVERLOADED;
    grpc_status::of_rejection(&grpc_status::rejection(
        Class::ResourceExhausted,
        code,
        message,
        remedy,
    ))
}

/// All budgets that the bytes of one watch count against.
struct WatchBudgets {
    /// The watch's own budget first, the node's budget last. All watches reserve in this order,
    /// which prevents deadlocks.
    all: Vec<Arc<ByteBudget>>,
    /// Keeps the owner's budget until the bytes are sent, so that a caller cannot get a new budget
    /// by ending its watches.
    _shared_budgets: Vec<QuotaSlot<Arc<ByteBudget>>>,
}

/// The slot of one watch, released when dropped. Bytes already handed out do not keep it.
pub struct WatchSlot {
    budgets: Arc<WatchBudgets>,
    _quotas: Vec<QuotaSlot>,
    _watch: OwnedSemaphorePermit,
}

impl WatchSlot {
    /// Memory limit of this watch. A single larger message is allowed.
    pub fn bytes_max(&self) -> usize {
        self.budgets.all.first().map_or(0, |own| own.max as usize)
    }

    /// Reserves `bytes` if all budgets allow it now.
    pub fn try_reserve(&self, bytes: usize) -> Option<ReservedBytes> {
        let mut reserved =
            ReservedBytes { budgets: self.budgets.clone(), bytes: count(bytes), charged: 0 };
        for budget in &self.budgets.all {
            budget.free.try_acquire_many(budget.clamped(reserved.bytes)).ok()?.forget();
            reserved.charged += 1;
        }
        Some(reserved)
    }

    /// Reserves `bytes`, and waits until all budgets allow it.
    pub async fn reserve(&self, bytes: usize) -> ReservedBytes {
        let mut reserved =
            ReservedBytes { budgets: self.budgets.clone(), bytes: count(bytes), charged: 0 };
        for budget in &self.budgets.all {
            // Budgets are never closed, so this does not fail.
            let Ok(taken) = budget.free.acquire_many(budget.clamped(reserved.bytes)).await else {
                break;
            };
            taken.forget();
            reserved.charged += 1;
        }
        reserved
    }
}

/// Reserved memory of a watch, released when dropped.
pub struct ReservedBytes {
    budgets: Arc<WatchBudgets>,
    bytes: u32,
    /// Number of budgets that are charged, from the first on.
    charged: usize,
}

impl ReservedBytes {
    /// Splits off the reservation of one message.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = count(bytes).min(self.bytes);
        self.bytes -= bytes;
        Self { budgets: self.budgets.clone(), bytes, charged: self.charged }
    }

    /// Adds another reservation of the same watch. A message over the watch's limit is never merged
    /// with others, so clamping loses no permits.
    pub fn merge(&mut self, mut other: Self) {
        self.bytes += mem::take(&mut other.bytes);
    }
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        for budget in self.budgets.all.iter().take(self.charged) {
            budget.free.add_permits(budget.clamped(self.bytes) as usize);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;
    use api::status::ClientError;
    use futures::FutureExt;

    fn refused(quota: &WatchQuota, caller: &Caller, tenant: Option<&Name>) -> ClientError {
        ClientError::from(quota.acquire(caller, tenant).err().unwrap())
    }

    #[test]
    fn operator_and_tenant_get_at_most_their_watch_quota() {
        let quota = WatchQuota::new(&WatchConfig { watches_max: 8, ..WatchConfig::default() });
        let [ann, bob] = ["ann", "bob"].map(|operator| Caller::Operator(name(operator)));
        let (acme, beta) = (name("acme"), name("beta"));
        let mut held: Vec<_> = (0..6).map(|_| quota.acquire(&ann, Some(&acme)).unwrap()).collect();
        for tenant in [Some(&acme), Some(&beta), None] {
            let refused = refused(&quota, &ann, tenant);
            assert_eq!(refused.reason, api::reason::OVERLOADED);
            assert_eq!(refused.message, "you have 6 watches on this node, which is the limit");
            assert!(refused.certainly_not_done && !refused.remedy.is_empty());
        }
        let message = refused(&quota, &bob, Some(&acme)).message;
        assert_eq!(message, "tenant acme has 6 watches on this node, which is the limit");
        held.push(quota.acquire(&bob, Some(&beta)).unwrap());
        held.push(quota.acquire(&bob, None).unwrap());
        let message = refused(&quota, &bob, None).message;
        assert_eq!(message, "this node has reached its limit of watches");
        held.truncate(5);
        quota.acquire(&ann, Some(&acme)).unwrap();
    }

    #[test]
    fn operator_uses_at_most_three_quarters_of_watch_memory() {
        let config = WatchConfig { queue_bytes_max: 40, bytes_max: 100, ..WatchConfig::default() };
        let quota = WatchQuota::new(&config);
        let [ann, bob] = ["ann", "bob"].map(|operator| Caller::Operator(name(operator)));
        let watches: Vec<_> = (0..3).map(|_| quota.acquire(&ann, None).unwrap()).collect();
        let mut first = watches[0].try_reserve(40).unwrap();
        assert!(watches[0].try_reserve(1).is_none(), "one watch is limited to its own budget");
        let second = watches[1].try_reserve(35).unwrap();
        assert!(watches[2].try_reserve(1).is_none(), "one operator has three quarters");
        assert!(watches[2].reserve(1).now_or_never().is_none());
        let others = quota.acquire(&bob, None).unwrap().try_reserve(25).unwrap();
        assert_eq!(quota.reserved(), 100);
        // Failed reservations were released.
        drop((second, others));
        assert_eq!(quota.reserved(), 40);
        // One message is sent before the rest.
        drop(first.split(30));
        assert_eq!(quota.reserved(), 10);
        let mut more = watches[0].try_reserve(30).unwrap();
        more.merge(first);
        assert_eq!(quota.reserved(), 40);
        drop(more);
        assert_eq!(quota.reserved(), 0);
        // A single message over the limit gets the whole budget.
        let large = watches[0].try_reserve(1_000).unwrap();
        assert_eq!(quota.reserved(), 100);
        drop(large);
        assert_eq!(quota.reserved(), 0);
    }

    #[test]
    fn watch_slot_is_free_before_its_bytes_are_sent() {
        let config = WatchConfig { watches_max: 1, bytes_max: 100, ..WatchConfig::default() };
        let quota = WatchQuota::new(&config);
        let ann = Caller::Operator(name("ann"));
        let bytes = quota.acquire(&ann, None).unwrap().try_reserve(75).unwrap();
        let next = quota.acquire(&ann, None).unwrap();
        assert!(next.try_reserve(1).is_none(), "her earlier bytes still count");
        drop(bytes);
        assert!(next.try_reserve(75).is_some());
    }
}
