//! Divides something that callers hold for as long as they like, such as uploads and streams. Nobody waits for it.

use super::QuotaOwner;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};
use storage::lock;

/// Whether a party that has `own` may take more while `free` is left. Alone it gets three quarters, the next one three
/// quarters of the rest, and so on.
pub fn is_fair(own: u64, free: u64) -> bool {
    own < free.saturating_mul(3)
}

/// An amount, and the parts of it that are in use.
pub struct FairPool(Mutex<Usage>);

struct Usage {
    free: usize,
    by_party: BTreeMap<QuotaOwner, usize>,
}

impl FairPool {
    pub fn new(amount: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Usage { free: amount, by_party: BTreeMap::new() })))
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        lock(&self.0)
    }

    /// An empty share. One without a party may grow to all that is free.
    pub fn open(self: &Arc<Self>, party: Option<QuotaOwner>) -> PoolShare {
        PoolShare { of: self.clone(), party, amount: 0 }
    }

    /// One unit for a tenant.
    pub fn one_for(self: &Arc<Self>, tenant: &model::Name) -> Result<PoolShare, tonic::Status> {
        let mut share = self.open(Some(QuotaOwner::Tenant(tenant.clone())));
        if share.grow(1) { Ok(share) } else { Err(api::status::overloaded()) }
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> usize {
        self.usage().free
    }
}

/// A part of the amount, released when dropped.
pub struct PoolShare {
    of: Arc<FairPool>,
    party: Option<QuotaOwner>,
    amount: usize,
}

impl PoolShare {
    /// Takes more, if that is fair. The only share of a party may grow to all that is free.
    pub fn grow(&mut self, more: usize) -> bool {
        let mut usage = self.of.usage();
        let own =
            self.party.as_ref().and_then(|party| usage.by_party.get(party)).copied().unwrap_or(0);
        if more > usage.free || own > self.amount && !is_fair(own as u64, usage.free as u64) {
            return false;
        }
        usage.free -= more;
        self.amount += more;
        if let Some(party) = &self.party {
            usage.by_party.insert(party.clone(), own + more);
        }
        true
    }

    /// Gives everything back.
    pub fn release(&mut self) {
        let (mut usage, amount) = (self.of.usage(), std::mem::take(&mut self.amount));
        usage.free += amount;
        if let Some(party) = &self.party
            && let Some(own) = usage.by_party.remove(party).filter(|own| *own > amount)
        {
            usage.by_party.insert(party.clone(), own - amount);
        }
    }
}

impl Drop for PoolShare {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn each_tenant_leaves_a_part_for_the_next() {
        let shares = FairPool::new(64);
        let all = |tenant| std::iter::from_fn(|| shares.one_for(&name(tenant)).ok()).collect();
        let taken: [Vec<PoolShare>; 4] = ["a", "b", "c", "d"].map(all);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3, 1]);
        drop(taken);
        assert!(shares.free() == 64 && shares.usage().by_party.is_empty());
    }
}
