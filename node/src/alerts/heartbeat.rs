//! Tells dead man's switches that the alerts of a tenant work.
//!
//! A heartbeat needs an evaluation since the last one, a majority, and a notifier that can send. Each owner sends its
//! first at once, so a change of the owner leaves no long gap.

use super::{
    is_owner,
    message::{Alert, Message},
    propose,
    send::Sender,
};
use futures::future::join_all;
use model::{
    AlertCommand, AlertHealth, DeliveryStep, Name, Notifier, NotifierType, ObjectKind, ObjectSpec,
    Uid,
};
use node_core::NodeContext;
use node_fleet::FleetView;
use std::time::Duration;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

const KEY: &str = "heartbeat";
/// A notifier is stuck if an alert waits this much longer than the pause between two messages, in ms.
const STUCK_MS: u64 = 10 * 60_000;

/// A heartbeat that is due.
struct Beat {
    name: Name,
    uid: Uid,
    /// A webhook with the secret of the switch.
    switch: Notifier,
    /// The failure in the log.
    failure: Option<String>,
}

/// Runs until it is dropped. `evaluated` is notified after each evaluation that succeeded.
pub(super) async fn run(
    context: &NodeContext,
    sender: &dyn Sender,
    tenant: &Name,
    evaluated: &Notify,
) {
    loop {
        evaluated.notified().await;
        let next = Instant::now() + Duration::from_millis(context.config.alerts.send_every_ms);
        // The majority may have gone since that evaluation.
        if due(context, tenant).is_empty() || context.linearize(context.longest()).await.is_err() {
            continue;
        }
        let mut sends = Vec::new();
        for beat in due(context, tenant) {
            sends.push(send(context, sender, tenant, beat));
        }
        join_all(sends).await;
        sleep_until(next).await;
    }
}

fn due(context: &NodeContext, tenant: &Name) -> Vec<Beat> {
    let (state, now) = context.fork();
    if !is_owner(&state, context.node_id, tenant) {
        return Vec::new();
    }
    let view = FleetView::new(&state, tenant, now);
    let stuck_ms = STUCK_MS.saturating_add(context.config.alerts.send_every_ms);
    let beats = state.objects_of(tenant, ObjectKind::Notifier).filter_map(|row| {
        let ObjectSpec::Notifier(notifier) = &row.spec else { return None };
        let (name, secret) = (&row.meta.name, Some(notifier.heartbeat.0.clone()?));
        let failure = state.delivery(tenant, name).and_then(|own| own.heartbeat_failure.as_ref());
        can_send(view, (name, notifier), stuck_ms).then(|| Beat {
            name: name.clone(),
            uid: row.meta.uid,
            switch: Notifier { kind: NotifierType::Webhook, secret, ..notifier.clone() },
            failure: failure.map(|failure| failure.text.clone()),
        })
    });
    beats.collect()
}

fn can_send(view: FleetView<'_>, (name, notifier): (&Name, &Notifier), stuck_ms: u64) -> bool {
    let delivery = view.state.delivery(view.tenant, name);
    // A mail that has reached only some recipients is a failure too, but somebody has got it.
    let is_partial = notifier.kind == NotifierType::Mail
        && delivery.is_some_and(|own| {
            own.batch.is_none()
                && own.failure.as_ref().is_some_and(|failure| !failure.is_of_setup())
        });
    // A courier that keeps crashing records no failure.
    let succeeded_at = delivery.and_then(|own| own.succeeded_at).unwrap_or_default();
    let is_stuck = view.state.alerts_of(view.tenant, name).any(|row| {
        let since = row.last.resolved_at.unwrap_or(row.announced_at).max(succeeded_at);
        !row.is_delivered() && view.now.since_ms(since) >= stuck_ms
    });
    !is_stuck && (is_partial || view.failure_of_notifier(name).is_none())
}

async fn send(context: &NodeContext, sender: &dyn Sender, tenant: &Name, beat: Beat) {
    let (Beat { name, uid, switch, failure: known }, now) = (beat, context.clock.now());
    let alert = Alert {
        title: format!("Heartbeat of the notifier {name}"),
        text: "Alerts work for as long as this message is repeated.".to_owned(),
        ..Alert::new(KEY, AlertHealth::Degraded, now)
    };
    let message = Message {
        id: Message::id_of([format!("{KEY}/{}/{uid}/{}", context.cluster_id, now.0)]),
        tenant: tenant.clone(),
        notifier: name.clone(),
        alerts: vec![alert],
    };
    let failure = sender.send(&switch, &message).await.err().map(|error| error.to_string());
    // The log cuts off a long text.
    let is_known = match (&failure, &known) {
        (Some(text), Some(known)) => text.starts_with(known.as_str()),
        (text, known) => text == known,
    };
    if !is_known {
        let (tenant, step) = (tenant.clone(), DeliveryStep::Heartbeat(failure));
        let command = AlertCommand::Step { tenant, notifier: name, uid, step };
        if let Err(error) = Box::pin(propose(context, command)).await {
            tracing::debug!(error = error.message(), "could not record the result of a heartbeat");
        }
    }
}
