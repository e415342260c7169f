//! Tells the agent the log sinks of its host.

use api::v1;
use model::{LogSink, LogSinkStreams, Meta, Name, Revision, State, Timestamp, Uid};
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
        age_ms: state.time_at(now).since_ms(meta.created_at),
        ..order_of(state, tenant, meta, sink)
    };
    let orders =
        has_news.then(|| v1::LogSinkOrders { sinks: sinks.into_iter().map(order).collect() });
    (marks, orders)
}

/// The sinks that an agent with the orders of this revision already has. It knows their age.
pub(super) fn unchanged_since(
    state: &State,
    (tenant, host): &HostKey,
    revision: Revision,
) -> v1::LogSinkOrders {
    let sinks = state.log_sinks_of_host(tenant, host).into_iter();
    let known = sinks.filter(|(meta, _)| meta.spec_revision <= revision);
    v1::LogSinkOrders {
        sinks: known.map(|(meta, sink)| order_of(state, tenant, meta, sink)).collect(),
    }
}

fn order_of(state: &State, tenant: &Name, meta: &Meta, sink: &LogSink) -> v1::LogSinkOrder {
    v1::LogSinkOrder {
        name: meta.name.to_string(),
        uid: meta.uid.to_string(),
        spec: Some(api::convert::log_sink::to_proto(&ordered(state, meta.uid, sink))),
        keys: state.login_keys_of(tenant, sink),
        age_ms: 0,
    }
}

/// A sink as agents get it. One from before feature level 16 keeps a stream for each job, because queries depend on its labels.
fn ordered(state: &State, uid: Uid, sink: &LogSink) -> LogSink {
    let is_earlier = uid.revision < *state.globals.pinned_since;
    let default = if is_earlier { LogSinkStreams::Job } else { sink.chosen_streams() };
    LogSink { streams: sink.streams.0.or(Some(default)).into(), ..sink.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loki_sink_of_an_earlier_release_keeps_its_labels() {
        let (credentials, ca, selector, metered, deployments) = Default::default();
        let (headers, secret_headers, streams, pods) = Default::default();
        let (kind, address) = (model::LogSinkType::Otlp, "https://loki/otlp/v1/logs".to_owned());
        let sink = LogSink {
            kind,
            address,
            credentials,
            ca,
            selector,
            metered,
            deployments,
            headers,
            secret_headers,
            streams,
            pods,
        };
        let created_at = |state: &State, revision| {
            ordered(state, Uid { revision: Revision(revision), ordinal: 0 }, &sink)
                .streams
                .0
                .unwrap()
        };
        let mut state = State::default();
        state.globals.pinned_since.0 = Revision(9);
        assert_eq!(created_at(&state, 5), LogSinkStreams::Job);
        assert_eq!(created_at(&state, 10), LogSinkStreams::Host);
    }
}
