//! Keeps the orders of the last session, so that the next one need not send them again.

use std::collections::BTreeMap;

use api::convert::session::order_digest;
use api::v1::{self, control_message};
use bytes::Bytes;
use prost::Message as _;

/// The encoded orders with their digests, by their encoded jobs.
#[derive(Clone, Default)]
pub(crate) struct KnownOrders(BTreeMap<Vec<u8>, (u64, Bytes)>);

fn encoded(key: Option<&v1::JobKey>) -> Vec<u8> {
    key.map(v1::JobKey::encode_to_vec).unwrap_or_default()
}

impl KnownOrders {
    pub(super) fn digests(&self) -> Vec<u64> {
        self.0.values().map(|(digest, _)| *digest).collect()
    }

    /// Adds the orders to a message that it names by their digests, and notes the result. `false` if one is unknown.
    pub(super) fn complete(&mut self, heard: &mut control_message::Message) -> bool {
        let control_message::Message::Orders(orders) = heard else { return true };
        let named = std::mem::take(&mut orders.known_orders);
        let known = BTreeMap::from_iter(self.0.values().filter(|_| !named.is_empty()).cloned());
        for digest in named {
            let Some(Ok(order)) = known.get(&digest).cloned().map(v1::Order::decode) else {
                self.0.clear();
                return false;
            };
            orders.orders.push(order);
        }
        if orders.full {
            self.0.clear();
        }
        for removed in &orders.removed {
            self.0.remove(&encoded(removed.key.as_ref()));
        }
        for order in &orders.orders {
            let bytes = Bytes::from(order.encode_to_vec());
            self.0.insert(encoded(order.key.as_ref()), (order_digest(order), bytes));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(application: &str, assignment: u64) -> v1::Order {
        let key = v1::JobKey { application: application.to_owned(), ..Default::default() };
        v1::Order { key: Some(key), assignment, ..Default::default() }
    }

    fn hear(known: &mut KnownOrders, orders: v1::Orders) -> Option<Vec<v1::Order>> {
        let mut heard = control_message::Message::Orders(orders);
        let is_complete = known.complete(&mut heard);
        let control_message::Message::Orders(orders) = heard else { panic!("no orders") };
        is_complete.then_some(orders.orders)
    }

    #[test]
    fn only_named_orders_are_added_and_an_unknown_digest_is_never_taken_for_a_removal() {
        let mut known = KnownOrders::default();
        let orders = vec![order("db", 1), order("till", 1), order("web", 1)];
        hear(&mut known, v1::Orders { full: true, orders, ..Default::default() });
        let removed = vec![v1::OrderRemoved { key: order("db", 1).key, ..Default::default() }];
        hear(
            &mut known,
            v1::Orders { orders: vec![order("web", 2)], removed, ..Default::default() },
        );
        assert_eq!(known.digests().len(), 2);

        let naming = |order: v1::Order| {
            let known_orders = vec![order_digest(&order)];
            v1::Orders { full: true, known_orders, ..Default::default() }
        };
        assert_eq!(hear(&mut known, naming(order("web", 2))), Some(vec![order("web", 2)]));
        assert_eq!(hear(&mut known, naming(order("till", 1))), None);
        assert!(known.digests().is_empty());
    }
}
