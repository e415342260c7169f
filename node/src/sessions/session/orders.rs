//! Sends orders to the agent.

use super::{AgentGone, Session, secrets, volumes};
use api::v1::{self, control_message};
use consensus::Ledger;
use model::{Order, PlantedBug, State};
use std::collections::BTreeMap;
use storage::Failpoint;

impl<L: Ledger> Session<L> {
    /// Sends all orders (`full`), or only those that changed since the last message.
    pub(super) async fn send_orders(&mut self, full: bool) -> Result<(), AgentGone> {
        let (tenant, host) = &self.host;
        let ledger = &self.sessions.context().ledger;
        let (revision, orders, tasks, secrets, delete_volumes) = ledger.read(|state| {
            let orders = state.orders(tenant, host);
            let tasks = state.task_orders(tenant, host);
            let secrets = secrets::named_by(state, &self.host, &orders, &tasks);
            (state.globals.revision, orders, tasks, secrets, volumes::deletions(state, &self.host))
        });
        let table = (full || self.routing.is_due())
            .then(|| ledger.read(State::clone).routing_table(tenant, host));
        let routing = table.and_then(|table| self.routing.replace(table, full));
        let mark =
            |order: &Order| (order.assignment, order.scheduled.revision, order.data_elsewhere);
        let now: BTreeMap<_, _> =
            orders.iter().map(|order| (order.key.clone(), mark(order))).collect();
        let news = |order: &&Order| full || self.sent.get(&order.key) != Some(&mark(order));
        let changed: Vec<_> =
            orders.iter().filter(news).map(api::convert::session::order_to_proto).collect();
        let forgets = full || PlantedBug::ForgetRemovals.is_planted();
        let gone = self.sent.iter().filter(|(key, _)| !forgets && !now.contains_key(key));
        let removed: Vec<_> = gone
            .map(|(key, (assignment, ..))| {
                api::convert::session::removed_to_proto(key, *assignment)
            })
            .collect();
        self.sent = now;
        if full {
            self.secrets_sent.clear();
        }
        // Before the orders, so that the jobs can start at once.
        self.send_secrets(secrets).await?;
        let has_news = tasks != self.tasks_sent || full && !tasks.is_empty();
        self.tasks_sent = tasks;
        let tasks = self.tasks_sent.iter().map(|order| api::convert::task::order_to_proto(order));
        let tasks = has_news.then(|| v1::TaskOrders { orders: tasks.collect() });
        if !full
            && !has_news
            && routing.is_none()
            && changed.is_empty()
            && removed.is_empty()
            && delete_volumes == self.deletions_sent
        {
            return Ok(());
        }
        self.deletions_sent.clone_from(&delete_volumes);
        let failpoints = self.sessions.context().ledger.failpoints();
        failpoints.pass(Failpoint::OrdersBeforeSend).await;
        let orders = v1::Orders {
            full,
            revision: revision.0,
            orders: changed,
            removed,
            delete_volumes,
            tasks,
            routing,
        };
        self.send(control_message::Message::Orders(orders)).await
    }
}
