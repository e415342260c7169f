//! Tells the agent the log sinks of its host.

use api::v1;
use model::{LogSink, Meta, Revision, State, Timestamp, Uid};
use node_core::rows::HostKey;

/// Differs when a sink, or the set of its secret keys, has changed.
pub(super) type SinkMark = (Uid, Revision, Vec<String>);

/// The sinks of a host, and their orders unless the agent has them: those of `sent`, or none in `full` orders.
pub(super) fn since(
    state: &State,
    (tenant, host): &HostKey,
    (sent, full): (&[SinkMark], bool),
    now: Timestamp,
) -> (Vec<SinkMark>, Option<v1::LogSinkOrders>) {
    let sinks = state.log_sinks_of_host(tenant, host);
    let marks: Vec<SinkMark> = sinks
        .iter()
        .map(|(meta, sink)| (meta.uid, meta.revision, state.login_keys_of(tenant, sink)))
        .collect();
    let has_news = if full { !marks.is_empty() } else { marks != sent };
    let order = |(meta, sink): (&Meta, &LogSink)| v1::LogSinkOrder {
        name: meta.name.to_string(),
        uid: meta.uid.to_string(),
        spec: Some(api::convert::log_sink::to_proto(sink)),
        keys: state.login_keys_of(tenant, sink),
        age_ms: state.time_at(now).since_ms(meta.created_at),
    };
    let orders =
        has_news.then(|| v1::LogSinkOrders { sinks: sinks.into_iter().map(order).collect() });
    (marks, orders)
}
