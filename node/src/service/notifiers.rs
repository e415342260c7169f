//! Sends test alerts.

use crate::alerts::{
    message::{Alert, Message, TEST_KEY},
    send::{SendError, network_sender},
};
use api::{
    reason::{NOTIFIER_FAILED, TOO_MANY_TESTS, bad_field},
    v1::{self, notifiers_server::Notifiers as Service},
};
use consensus::Ledger;
use model::{AlertCommand, AlertHealth, Caller, Class, DeliveryStep, Key, Name, ObjectKind};
use node_core::{
    NodeContext,
    grpc_status::{rejected, rejection},
    rows::unknown,
};
use std::{sync::Mutex, time::Duration};
use storage::lock;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

/// Tests of one tenant within [`TESTS_PERIOD`]. More would flood a mailbox, or scan a network.
const TESTS_MAX: usize = 10;
const TESTS_PERIOD: Duration = Duration::from_secs(60);

pub(crate) struct Notifiers {
    context: NodeContext,
    recent: RecentTests,
}

/// The tenant and the time of each test of the last period.
#[derive(Default)]
struct RecentTests(Mutex<Vec<(Name, Instant)>>);

impl RecentTests {
    fn admits(&self, tenant: &Name) -> bool {
        let mut tests = lock(&self.0);
        tests.retain(|(_, at)| at.elapsed() < TESTS_PERIOD);
        let has_room = tests.iter().filter(|(of, _)| of == tenant).count() < TESTS_MAX;
        if has_room {
            tests.push((tenant.clone(), Instant::now()));
        }
        has_room
    }
}

impl Notifiers {
    pub(crate) fn new(context: NodeContext) -> Self {
        Self { context, recent: RecentTests::default() }
    }

    /// Ends a failure that no retry would end, such as that of a mail which reached only some recipients.
    async fn end_failure(
        &self,
        tenant: &Name,
        notifier: &Name,
        deadline: Instant,
    ) -> Result<(), Status> {
        let uid = self.context.ledger.read(|state| {
            let delivery = state.delivery(tenant, notifier)?;
            let at = (tenant.clone(), ObjectKind::Notifier, notifier.clone());
            let uid = state.objects.get(&at)?.meta.uid;
            (delivery.failure.is_some() && delivery.batch.is_none()).then_some(uid)
        });
        let Some(uid) = uid else { return Ok(()) };
        let (tenant, notifier) = (tenant.clone(), notifier.clone());
        let step = DeliveryStep::Succeed { batch: None };
        let command = AlertCommand::Step { tenant, notifier, uid, step };
        self.context.decided(Caller::System, None, command.into(), deadline).await.map(drop)
    }

    fn message(&self, tenant: &Name, notifier: &Name) -> Message {
        let (now, node) = (self.context.clock.now(), self.context.node_id.0);
        let alert = Alert {
            title: format!("Test of the notifier {notifier}"),
            text: "An operator asked for this message. Nothing is wrong.".to_owned(),
            ..Alert::new(TEST_KEY, AlertHealth::Degraded, now)
        };
        Message {
            id: Message::id_of([format!("{TEST_KEY}/{tenant}/{notifier}/{node}/{}", now.0)]),
            tenant: tenant.clone(),
            notifier: notifier.clone(),
            alerts: vec![alert],
        }
    }
}

#[tonic::async_trait]
impl Service for Notifiers {
    async fn test(
        &self,
        request: Request<v1::TestNotifierRequest>,
    ) -> Result<Response<v1::TestNotifierResponse>, Status> {
        let context = &self.context;
        let send_time = Duration::from_millis(context.config.egress.send_timeout_ms);
        let deadline = context.extended_deadline(request.metadata().as_ref(), send_time);
        let call = context.granted_in_tenant(request).await?;
        let key = api::resource::parse("resource", &call.request.resource).map_err(rejected)?;
        let Key::Object(tenant, ObjectKind::Notifier, name) = &key else {
            let remedy = "write tenants/TENANT/notifiers/NAME";
            return Err(rejected(bad_field("resource", "the resource is not a notifier", remedy)));
        };
        // The secret may have been set a moment ago, at another node.
        context.linearize(call.deadline).await?;
        let notifier = context.ledger.read(|state| state.notifier(tenant, name).cloned());
        let notifier = notifier.ok_or_else(|| rejected(unknown(&key)))?;
        if *notifier.control_plane && context.control_problems_for(&call.caller).is_none() {
            let message = format!("notifier {name} sends the alerts of the control plane");
            let remedy = "ask an admin of the whole control plane to test it".to_owned();
            let denied = model::rejection::Code::ControlAlerts.reject(message).at("resource");
            return Err(rejected(model::Rejection { remedy, ..denied }));
        }
        if !self.recent.admits(tenant) {
            let text = format!("the tenant has had {TESTS_MAX} tests within a minute");
            let remedy = "wait a minute";
            return Err(rejected(rejection(
                Class::ResourceExhausted,
                TOO_MANY_TESTS,
                &text,
                remedy,
            )));
        }
        let entry = node_core::audit::Entry::new("notifier.test", &call.request.resource);
        node_core::audit::note(context, &call.caller, entry);
        let (sender, message) = (network_sender(context), self.message(tenant, name));
        let sent = timeout_at(deadline, sender.send(&notifier, &message)).await;
        let sent = sent.unwrap_or_else(|_| {
            let text = "the receiver did not answer in time, but the message may have arrived";
            Err(SendError::new(text, "raise --timeout, or check that the control nodes reach it"))
        });
        sent.map_err(|error| {
            let text = format!("notifier {name} failed: {}", error.text);
            rejected(rejection(Class::FailedPrecondition, NOTIFIER_FAILED, &text, &error.remedy))
        })?;
        Box::pin(self.end_failure(tenant, name, deadline)).await?;
        let node_id = context.node_id.0;
        Ok(Response::new(v1::TestNotifierResponse { message_id: message.id, node_id }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_core::testing::name;

    #[tokio::test(start_paused = true)]
    async fn each_tenant_has_ten_tests_a_minute() {
        let (recent, acme) = (RecentTests::default(), name("acme"));
        assert_eq!((0..20).filter(|_| recent.admits(&acme)).count(), TESTS_MAX);
        assert!(recent.admits(&name("east")));
        tokio::time::advance(TESTS_PERIOD).await;
        assert!(recent.admits(&acme));
    }
}
