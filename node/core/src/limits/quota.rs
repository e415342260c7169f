//! Limits each operator, each tenant and all callers without a certificate to a share of the calls
//! and watches of a node.
//!
//! A call counts for its operator's party until its tenant is known, then for the tenant. A watch lasts
//! long and counts for both: see [`watch_quota`](super::watch_quota).

use model::{Caller, Name, Scope, State};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};
use storage::lock;

/// The party that a slot is charged to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaOwner {
    /// All callers without a certificate.
    Anonymous,
    /// An operator or a person: watches, and calls whose tenant is unknown or that concern no tenant.
    Operator(String),
    /// A tenant.
    Tenant(Name),
}

impl QuotaOwner {
    /// The party of an operator or a person while its request names no tenant: its tenant if it has roles in only one.
    pub fn of_caller(state: &State, caller: &Caller) -> Self {
        if let Caller::Source { tenant, .. } = caller {
            return Self::Tenant(tenant.clone());
        }
        let bindings = state.bindings_of_caller(caller);
        let only = bindings.first().map(|binding| &binding.scope);
        match only.filter(|only| bindings.iter().all(|binding| binding.scope == **only)) {
            Some(Scope::Tenant(tenant)) => Self::Tenant(tenant.clone()),
            _ => caller.author().map_or(Self::Anonymous, Self::Operator),
        }
    }
}

/// The used slots of each owner, and a value that the slots of one owner share.
pub(crate) struct Quotas<T = ()> {
    usage: Mutex<Usage<T>>,
    max: usize,
}

type Usage<T> = BTreeMap<QuotaOwner, (usize, T)>;

impl<T> Quotas<T> {
    /// At most `max` slots for each owner.
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { usage: Mutex::default(), max })
    }

    fn usage(&self) -> MutexGuard<'_, Usage<T>> {
        lock(&self.usage)
    }
}

impl<T: Clone> Quotas<T> {
    /// Takes a slot for `owner` if its quota allows. `begin` makes the shared value for the owner's
    /// first slot.
    pub(crate) fn take_with(
        self: &Arc<Self>,
        owner: QuotaOwner,
        begin: impl FnOnce() -> T,
    ) -> Option<QuotaSlot<T>> {
        let mut usage = self.usage();
        let (count, value) = usage.entry(owner.clone()).or_insert_with(|| (0, begin()));
        if *count >= self.max {
            return None;
        }
        *count += 1;
        let value = value.clone();
        drop(usage);
        Some(QuotaSlot { quotas: self.clone(), owner, value })
    }
}

impl Quotas {
    /// Takes a slot for `owner` if its quota allows.
    pub(crate) fn take(self: &Arc<Self>, owner: QuotaOwner) -> Option<QuotaSlot> {
        self.take_with(owner, || ())
    }
}

/// A used slot, released when dropped.
pub(crate) struct QuotaSlot<T = ()> {
    quotas: Arc<Quotas<T>>,
    owner: QuotaOwner,
    /// The value that all slots of the owner share.
    pub value: T,
}

impl<T> Drop for QuotaSlot<T> {
    fn drop(&mut self) {
        let mut usage = self.quotas.usage();
        if let Some((count, _)) = usage.get_mut(&self.owner) {
            *count -= 1;
            if *count == 0 {
                usage.remove(&self.owner);
            }
        }
    }
}

/// The quota slot of one call. Calls of agents and control nodes have none.
#[derive(Default)]
pub(crate) struct CallQuota(Mutex<Option<QuotaSlot>>);

impl CallQuota {
    pub(crate) fn new(slot: Option<QuotaSlot>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(slot)))
    }

    /// Charges the call to a tenant instead of its operator. False if the tenant's quota is used
    /// up; the call then has no slot.
    pub(crate) fn charge_tenant(&self, tenant: &Name) -> bool {
        let mut slot = lock(&self.0);
        let Some(own) = slot.take() else { return true };
        let quotas = own.quotas.clone();
        drop(own);
        *slot = quotas.take(QuotaOwner::Tenant(tenant.clone()));
        slot.is_some()
    }

    /// Releases the slot at the end of the call, even if clones of this value remain.
    pub(crate) fn release(&self) {
        lock(&self.0).take();
    }
}

impl std::fmt::Debug for CallQuota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CallQuota")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn quota_is_exhausted_released_and_charged_to_tenant() {
        let quotas: Arc<Quotas> = Quotas::new(2);
        let alice = || quotas.take(QuotaOwner::Operator("alice".to_owned()));
        let (first, second) = (CallQuota::new(alice()), CallQuota::new(alice()));
        assert!(alice().is_none(), "her quota is two");
        assert!(quotas.take(QuotaOwner::Anonymous).is_some(), "other owners have their own quota");
        assert!(first.charge_tenant(&name("acme")) && second.charge_tenant(&name("acme")));
        let third = CallQuota::new(alice());
        assert!(third.0.lock().unwrap().is_some(), "her calls are charged to the tenant now");
        assert!(!third.charge_tenant(&name("acme")), "the tenant's quota is used up");
        first.release();
        let fourth = CallQuota::new(alice());
        assert!(fourth.charge_tenant(&name("acme")));
        drop((second, third, fourth));
        assert!(quotas.usage().is_empty(), "all slots are released");
    }
}
