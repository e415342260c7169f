//! Turns the changes of a routing table into whole tables, so that the main loop sees only those.

use api::v1::{self, agent_message, control_message};
use tokio::sync::mpsc;

use crate::control::message;

/// The table that control has last sent in this session.
#[derive(Default)]
pub(super) struct ReceivedTable(Option<v1::RoutingTable>);

impl ReceivedTable {
    /// Replaces the changes in a message with their result. If they do not fit, the agent keeps its files and asks for
    /// the whole table. `false` if it cannot ask, so that only a new session brings the table.
    pub(super) fn complete(
        &mut self,
        heard: &mut control_message::Message,
        out: &mpsc::Sender<v1::AgentMessage>,
    ) -> bool {
        let control_message::Message::Orders(orders) = heard else { return true };
        if let Some(changes) = orders.routing_changes.take() {
            let before = self.0.take();
            orders.routing =
                before.and_then(|table| api::convert::route::changes::apply(table, *changes));
            if orders.routing.is_none() {
                tracing::warn!("could not apply a change of the routes: requesting all routes");
                let request = agent_message::Message::RoutesRequest(v1::RoutesRequest {});
                return out.try_send(message(request)).is_ok();
            }
        }
        if orders.full || orders.routing.is_some() {
            self.0.clone_from(&orders.routing);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(revision: u64) -> v1::Orders {
        let routing = Some(v1::RoutingTable { revision, ..Default::default() });
        v1::Orders { routing, ..Default::default() }
    }

    fn changes(base_revision: u64, revision: u64) -> v1::Orders {
        let changes = v1::RoutingChanges { base_revision, revision, ..Default::default() };
        v1::Orders { routing_changes: Some(Box::new(changes)), ..Default::default() }
    }

    #[test]
    fn changes_that_do_not_fit_leave_the_routes_alone_and_request_the_table() {
        let (out, mut said) = mpsc::channel(1);
        let mut table = ReceivedTable::default();
        let mut hear = |orders: v1::Orders| {
            let mut heard = control_message::Message::Orders(orders);
            let is_served = table.complete(&mut heard, &out);
            let control_message::Message::Orders(orders) = heard else { panic!("no orders") };
            (is_served, orders.routing.map(|table| table.revision))
        };
        assert_eq!(hear(whole(3)), (true, Some(3)));
        assert_eq!(hear(v1::Orders::default()), (true, None));
        assert_eq!(hear(changes(3, 5)), (true, Some(5)));
        assert!(said.try_recv().is_err());

        assert_eq!(hear(changes(4, 6)), (true, None));
        assert_eq!(hear(changes(5, 7)), (false, None), "the queue is full");
        let request = said.try_recv().unwrap().message;
        assert!(matches!(request, Some(agent_message::Message::RoutesRequest(_))));
        assert_eq!(hear(whole(8)), (true, Some(8)));
        assert_eq!(hear(changes(8, 9)), (true, Some(9)));
    }
}
