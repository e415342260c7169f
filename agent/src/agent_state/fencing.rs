//! Accepts new orders and rejects outdated ones.

use std::collections::{BTreeMap, BTreeSet};

use model::{JobKey, LostRevisions, NewerJob, Order, PlantedBug, Revision};

use super::{AcceptedOrder, AgentState, Fence, JobUpdate, StateRecord};

/// Orders from control, as of one revision.
#[derive(Clone, Debug, PartialEq)]
pub struct OrderSet {
    /// Revision of the control state that they were read from.
    pub revision: Revision,
    /// Whether the set is complete. Then a job without an entry has no order.
    pub full: bool,
    /// All orders if `full`, otherwise the changed ones.
    pub orders: Vec<Order>,
    /// Jobs whose orders were withdrawn, if not `full`.
    pub gone: Vec<JobKey>,
    /// Jobs that keep the orders that they have, because those are newer than a restored backup.
    pub kept: Vec<JobKey>,
}

impl OrderSet {
    /// A complete set, which keeps no other job.
    pub fn complete(revision: Revision, orders: Vec<Order>) -> Self {
        Self { revision, full: true, orders, gone: Vec::new(), kept: Vec::new() }
    }
}

/// Reasons to reject orders.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaleOrders {
    /// The set is older than an earlier one.
    #[error("orders of revision {revision} are older than the accepted revision {newest}")]
    Set {
        /// Revision of the set.
        revision: Revision,
        /// Revision of the newest earlier set.
        newest: Revision,
    },
    /// The order is older than the newest accepted one for its job.
    #[error("the order {order} for {key} is older than the accepted {newest}")]
    Order {
        /// The job.
        key: JobKey,
        /// The order.
        order: Fence,
        /// The newest accepted order.
        newest: Fence,
    },
}

/// Result of checking an order set. Write and sync `records`, apply them, and log `rejected`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OrderCheck {
    /// Records to write, in this order. Empty when nothing is new.
    pub records: Vec<StateRecord>,
    /// The rejected sets and orders.
    pub rejected: Vec<StaleOrders>,
}

impl AgentState {
    /// The orders whose revisions a restore of the control plane has lost.
    pub fn newer_jobs(&self, lost: &[LostRevisions]) -> Vec<NewerJob> {
        let newer = self.jobs().filter_map(|(key, job)| {
            let order = job.order.as_ref()?;
            let is_lost = lost.iter().any(|lost| lost.contains(order.scheduled.revision));
            NewerJob::of(key, order.assignment, &order.scheduled, &job.update.rules)
                .filter(|_| is_lost)
        });
        newer.collect()
    }

    /// Compares orders with those accepted before. Changes nothing.
    pub fn check_orders(&self, orders: &OrderSet) -> OrderCheck {
        let mut check = OrderCheck::default();
        let unfenced = PlantedBug::SkipOrderFence.is_planted();
        if orders.revision < self.orders_revision && !unfenced {
            let (revision, newest) = (orders.revision, self.orders_revision);
            check.rejected.push(StaleOrders::Set { revision, newest });
            return check;
        }
        let mut named: BTreeMap<&JobKey, Fence> = BTreeMap::new();
        for order in &orders.orders {
            let accepted = AcceptedOrder::from(order);
            let fence = accepted.fence();
            // If a set holds two orders for one job, the newer one counts, in whichever sequence
            // they come.
            let before = named.get(&order.key).copied();
            let newest = before.or_else(|| self.fence(&order.key)).unwrap_or_default();
            let revived =
                before.is_none() && self.job(&order.key).is_none_or(|job| job.order.is_none());
            if fence < newest && !unfenced {
                let key = order.key.clone();
                named.entry(&order.key).or_insert(newest);
                check.rejected.push(StaleOrders::Order { key, order: fence, newest });
                continue;
            }
            named.insert(&order.key, fence);
            let in_force = self.job(&order.key).and_then(|job| job.order.as_ref());
            let known = in_force.and_then(|before| before.deployment);
            // A control node that does not send the deployment leaves the known one in place.
            let accepted = AcceptedOrder { deployment: accepted.deployment.or(known), ..accepted };
            let owner_is_new = before.is_none() && accepted.deployment != known;
            let job = self.job(&order.key);
            let stored = job.map(|job| job.update.clone()).unwrap_or_default();
            // A stop ends a fallback, so that the next start does not bring back an earlier version.
            let mut trial = stored.trial;
            if let Some(trial) =
                trial.as_mut().filter(|_| !order.scheduled.active && !order.rules.standby)
            {
                trial.stage = super::Stage::Preparing;
            }
            let mut update = JobUpdate { rules: order.rules.clone(), trial, ..stored.clone() };
            update.note_database_fields(job, order);
            let mut update = (update != stored).then(|| update.record(&order.key));
            // The rules of a known job come first: without them an order for standby would stop it.
            check.records.extend(update.take_if(|_| job.is_some()));
            if fence > newest || revived || owner_is_new || unfenced {
                check.records.push(accepted.record(order.key.clone()));
            }
            check.records.extend(update);
        }
        let gone: BTreeSet<&JobKey> = orders.gone.iter().collect();
        let kept: BTreeSet<&JobKey> = orders.kept.iter().collect();
        // Control may have rejected the last report, because it did not know the copy.
        let reports = kept.iter().filter_map(|key| self.job(key)?.reported.clone());
        check.records.extend(reports.map(|report| StateRecord::Reported { report }));
        let dropped = |key: &JobKey| {
            !named.contains_key(key) && !kept.contains(key) && (orders.full || gone.contains(key))
        };
        let keeps = PlantedBug::KeepDroppedOrder.is_planted();
        let in_force = self.jobs().filter(|(_, job)| job.order.is_some() && !keeps);
        for (key, _) in in_force.filter(|(key, _)| dropped(key)) {
            check.records.push(StateRecord::Dropped { key: key.clone() });
        }
        if orders.revision > self.orders_revision {
            check.records.push(StateRecord::OrdersReceived { revision: orders.revision });
        }
        check
    }
}
