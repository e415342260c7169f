//! From the log to a receiver, with paused time and a sender that records its messages.

mod control;
mod deferred;

use super::{DISK, MINUTE, apply, connect, mail};
use crate::{
    alerts::{
        deliver::{Attempts, Courier},
        evaluate,
        evaluate::Evaluator,
        message::Message,
        send::{SendError, Sender},
        start,
    },
    changes::secrets::set_command,
    tests::node::TestNode,
};
use api::{BoxFuture, v1};
use consensus::{AnyLedger, Ledger, MemoryLedger};
use model::{
    Caller, Clock, Command, Name, NodeId, Notifier, NotifierType, ObjectKind, ObjectSpec, Revision,
    State, Timestamp,
};
use node_core::{NodeContext, testing::name};
use node_fleet::{FleetView, testing::Fleet};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

struct PausedClock(Timestamp, Instant);

impl Clock for PausedClock {
    fn now(&self) -> Timestamp {
        self.0.plus_ms(u64::try_from(self.1.elapsed().as_millis()).unwrap())
    }
}

/// The receiver of all notifiers. It never answers the notifier `hanging`.
#[derive(Default)]
struct Receiver {
    attempts: Mutex<Vec<(Instant, Message)>>,
    error: Mutex<Option<SendError>>,
}

impl Sender for Receiver {
    fn send<'a>(
        &'a self,
        _: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        if message.notifier.as_str() == "hanging" {
            return Box::pin(std::future::pending());
        }
        self.attempts.lock().unwrap().push((Instant::now(), message.clone()));
        Box::pin(std::future::ready(self.error.lock().unwrap().clone().map_or(Ok(()), Err)))
    }

    fn check<'a>(
        &'a self,
        _: &'a Name,
        notifier: &'a Notifier,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        let is_foreign = notifier.to.iter().any(|to| to.ends_with(".org"));
        let result = if is_foreign { Err(SendError::new("foreign", "correct it")) } else { Ok(()) };
        Box::pin(std::future::ready(result))
    }
}

impl Receiver {
    /// The attempts since the last call.
    fn take(&self) -> (Vec<Instant>, Vec<Message>) {
        self.attempts.lock().unwrap().drain(..).unzip()
    }
}

/// A node whose fleet has just lost `h01`.
struct Plane {
    context: NodeContext,
    receiver: Arc<Receiver>,
}

impl Plane {
    async fn new(notifiers: &[(&str, Notifier)]) -> Self {
        let mut fleet = Fleet::running();
        for (own, notifier) in notifiers {
            let notifier = Notifier { for_ms: 0, ..notifier.clone() };
            fleet.user(apply(own, ObjectSpec::Notifier(notifier)));
        }
        fleet.lose("h01", 0);
        let context = TestNode::start().await.context.clone();
        tokio::time::pause();
        let clock = Arc::new(PausedClock(fleet.now, Instant::now()));
        let context = NodeContext { clock, ..context };
        Self { context, receiver: Arc::default() }.with_state(fleet.state)
    }

    fn with_state(&self, state: State) -> Self {
        let ledger = AnyLedger::Memory(MemoryLedger::with_state(
            NodeId(1),
            self.context.clock.clone(),
            state,
        ));
        // The kept health belongs to the history of one ledger.
        let (stop, health) = (CancellationToken::new(), Default::default());
        let context = NodeContext { ledger, stop, health, ..self.context.clone() };
        Self { context, receiver: Arc::default() }
    }

    fn start(&self) {
        start(&self.context, self.receiver.clone());
    }

    fn state(&self) -> State {
        self.context.fork().0
    }

    async fn must(&self, command: Command) {
        let (caller, deadline) = (Caller::Node(NodeId(1)), self.context.longest());
        self.context.decided(caller, None, command, deadline).await.unwrap();
    }

    fn courier(&self) -> Courier {
        let (tenant, notifier) = (name("acme"), name("ops"));
        let at = (tenant.clone(), ObjectKind::Notifier, notifier.clone());
        let uid = self.state().objects.get(&at).unwrap().meta.uid;
        Courier {
            context: self.context.clone(),
            sender: self.receiver.clone(),
            tenant,
            notifier,
            uid,
        }
    }

    fn has_problem(&self, id: &str) -> bool {
        let ((state, now), tenant) = (self.context.fork(), name("acme"));
        let problems = FleetView::new(&state, &tenant, now).summary(None).problems;
        problems.iter().any(|problem| problem.id == id)
    }
}

async fn minutes(number: u64) {
    sleep(Duration::from_millis(number * MINUTE)).await;
}

/// Whether the alert `lost` fires, in each message that has it.
fn firing(messages: &[Message]) -> Vec<bool> {
    let alerts = messages.iter().flat_map(|message| &message.alerts);
    alerts.filter(|alert| alert.key == "lost").map(|alert| alert.is_firing()).collect()
}

#[tokio::test]
async fn an_owner_may_die_around_each_step_of_a_send() {
    let first = Plane::new(&[("ops", mail())]).await;
    // The steps: commit the alert, commit the message, send it, commit its delivery.
    for steps in 0..=4 {
        let plane = first.with_state(first.state());
        let (courier, mut attempts) = (plane.courier(), Attempts::default());
        if steps > 0 {
            evaluate(&plane.context, &name("acme"), &mut Evaluator::default()).await.unwrap();
        }
        for _ in 1..steps {
            assert!(courier.step(&mut attempts).await.unwrap());
        }
        plane.start();
        minutes(2).await;
        assert!(!courier.step(&mut attempts).await.unwrap(), "the old owner finds nothing to do");
        let (_, messages) = plane.receiver.take();
        assert_eq!(
            firing(&messages),
            vec![true; 1 + usize::from(steps == 3)],
            "after {steps} steps"
        );
        assert_eq!(messages.first(), messages.last());
        assert!(plane.state().alerts.iter().all(|(_, row)| row.is_delivered()));
        plane.context.stop.cancel();
    }
}

#[tokio::test]
async fn an_alert_within_an_outage_of_the_receiver_is_told_and_retries_write_nothing() {
    let plane = Plane::new(&[("ops", mail())]).await;
    *plane.receiver.error.lock().unwrap() = Some(SendError::new("no answer", "check it"));
    plane.start();
    minutes(1).await;
    let revision = plane.state().globals.revision;
    minutes(10).await;
    assert_eq!(plane.state().globals.revision, revision);
    assert!(plane.has_problem("notifiers/ops"));
    let (times, failed) = plane.receiver.take();
    let pauses: Vec<_> = times.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect();
    let expected = [5, 10, 20, 40, 80, 160, 300];
    assert_eq!(pauses.len(), expected.len(), "{pauses:?}");
    assert!(pauses.iter().zip(expected).all(|(is, least)| (least..least + 2).contains(is)));

    plane.must(connect(1, None)).await;
    minutes(11).await;
    plane.receiver.take();
    *plane.receiver.error.lock().unwrap() = None;
    minutes(7).await;
    let (times, told) = plane.receiver.take();
    assert_eq!((firing(&told), &told[0]), (vec![true, false], &failed[0]));
    assert!(times[1] - times[0] >= Duration::from_millis(MINUTE - 1));
    assert!(!plane.has_problem("notifiers/ops"));
}

#[tokio::test]
async fn mail_for_only_some_recipients_is_a_problem_and_is_not_repeated() {
    let plane = Plane::new(&[("ops", mail())]).await;
    let error = SendError { is_partial: true, ..SendError::new("one was rejected", "correct it") };
    *plane.receiver.error.lock().unwrap() = Some(error);
    plane.start();
    minutes(5).await;
    assert_eq!(firing(&plane.receiver.take().1), [true]);
    assert!(plane.has_problem("notifiers/ops"));
    *plane.receiver.error.lock().unwrap() = None;
    plane.must(connect(1, None)).await;
    minutes(12).await;
    assert_eq!(firing(&plane.receiver.take().1), [false]);
    assert!(!plane.has_problem("notifiers/ops"));
}

#[tokio::test]
async fn retry_after_is_kept_until_the_notifier_changes() {
    let plane = Plane::new(&[("ops", mail())]).await;
    let retry_after = Some(Duration::from_millis(30 * MINUTE));
    let error = SendError { retry_after, ..SendError::new("too many requests", "wait") };
    *plane.receiver.error.lock().unwrap() = Some(error);
    plane.start();
    minutes(10).await;
    assert_eq!(plane.receiver.take().1.len(), 1);
    let to = vec!["night@example.com".to_owned()];
    plane.must(apply("ops", ObjectSpec::Notifier(Notifier { to, ..mail() }))).await;
    minutes(1).await;
    assert_eq!(plane.receiver.take().1.len(), 1);
}

#[tokio::test]
async fn alertmanager_gets_repetitions_beside_a_hanging_receiver_but_not_from_a_node_that_is_cut_off()
 {
    let (kind, secret) = (NotifierType::Alertmanager, Some(name("manager")));
    let manager = Notifier { kind, secret, to: Vec::new(), ..mail() };
    let plane = Plane::new(&[("hanging", mail()), ("ops", manager)]).await;
    plane.start();
    sleep(Duration::from_secs(30)).await;
    let revision = plane.state().globals.revision;
    minutes(5).await;
    assert_eq!(firing(&plane.receiver.take().1), [true; 6]);
    assert_eq!(plane.state().globals.revision, revision);
    plane.context.memory_ledger().set_lag(Duration::from_secs(3_600));
    minutes(5).await;
    assert!(plane.receiver.take().1.is_empty());
}

#[tokio::test]
async fn a_restored_control_plane_uses_no_id_again() {
    let plane = Plane::new(&[("ops", mail())]).await;
    let mut backup = plane.state();
    plane.start();
    minutes(1).await;
    backup.begin_history(Revision(
        plane.context.ledger.read(|state| state.globals.revision.0) + 1_000,
    ));
    let restored = plane.with_state(backup);
    restored.start();
    minutes(1).await;
    assert_ne!(plane.receiver.take().1[0].id, restored.receiver.take().1[0].id);
}

#[tokio::test]
async fn a_wrong_setup_is_a_problem_without_an_alert_until_it_is_repaired() {
    let quiet = Notifier { health: [model::AlertHealth::Failing].into(), ..mail() };
    let wrong = Notifier { to: vec!["ops@example.org".to_owned()], ..quiet.clone() };
    let first = Plane::new(&[("ops", wrong)]).await;
    first.start();
    minutes(1).await;
    assert!(first.has_problem("notifiers/ops"));
    let next = first.with_state(first.state());
    next.must(apply("ops", ObjectSpec::Notifier(quiet))).await;
    next.start();
    minutes(1).await;
    assert!(!next.has_problem("notifiers/ops"));
    assert!(first.receiver.take().1.is_empty() && next.receiver.take().1.is_empty());
}

#[tokio::test]
async fn a_webhook_gets_each_incident_alone_and_an_accepted_one_not_again_and_rows_end() {
    let (kind, secret) = (NotifierType::Webhook, Some(name("hook")));
    let plane = Plane::new(&[("ops", Notifier { kind, secret, to: Vec::new(), ..mail() })]).await;
    plane.must(connect(2, Some(DISK))).await;
    evaluate(&plane.context, &name("acme"), &mut Evaluator::default()).await.unwrap();
    let (courier, mut attempts) = (plane.courier(), Attempts::default());
    let refusal = Some(SendError::new("no answer", "check it"));
    for error in [None, None, refusal, None, None] {
        *plane.receiver.error.lock().unwrap() = error;
        assert!(courier.step(&mut attempts).await.unwrap());
        minutes(1).await;
    }
    let (_, messages) = plane.receiver.take();
    let sent: Vec<_> =
        messages.iter().map(|own| (own.alerts.len(), own.alerts[0].key == "lost")).collect();
    assert_eq!(sent, [(1, true), (1, false), (1, false)]);
    assert!(messages[0].id != messages[1].id && messages[1] == messages[2]);

    plane.start();
    plane.must(connect(1, None)).await;
    plane.must(connect(2, None)).await;
    minutes(13).await;
    assert_eq!(firing(&plane.receiver.take().1), [false]);
    tokio::time::advance(Duration::from_millis(24 * 60 * MINUTE)).await;
    minutes(1).await;
    assert!(plane.state().alerts.iter().all(|(_, row)| row.is_firing()));
}

#[tokio::test]
async fn last_lines_are_masked_and_withheld_once_their_secret_has_changed() {
    let (mut fleet, tenant, secret) = (Fleet::running(), name("acme"), name("db"));
    let asking = Notifier { for_ms: 0, log_lines: 2_u32.into(), ..mail() };
    fleet.user(apply("ops", ObjectSpec::Notifier(asking)));
    fleet.settle(|cluster| cluster.meta.name.as_str() == "c01");
    let (key, job) = fleet.state.jobs.iter().next().unwrap();
    let (key, mut job) = (key.clone(), job.clone());
    let (file, path) = Default::default();
    let value =
        model::Value::SecretRef { name: secret.clone(), key: "password".to_owned(), file, path };
    Arc::make_mut(&mut job.workload).env.insert("PASSWORD".to_owned(), value);
    let line = |text: &str| v1::LogLine { text: text.to_owned(), ..Default::default() };
    let mut report = Some(v1::LastLinesReport {
        key: Some(api::convert::job::key_to_proto(&key)),
        spec_revision: job.workload.spec_revision.0,
        lines: ["starting", "login with sesame", "giving up"].map(line).into(),
        ..Default::default()
    });
    fleet.state.jobs.put(key, job);
    let plane = Plane::new(&[]).await.with_state(fleet.state);
    tokio::spawn(plane.context.last_seen.clone().run(plane.context.ledger.clone()));
    for (value, expected) in [("sesame", &["login with ***", "giving up"][..]), ("other", &[][..])]
    {
        let (at, values) = ((&tenant, &secret), [("password", value)]);
        plane.must(set_command(&plane.context, &plane.state(), at, &values).unwrap()).await;
        minutes(1).await;
        if let Some(report) = report.take() {
            let host = (tenant.clone(), name("h01"));
            assert!(node_sessions::last_lines::keep(&plane.context, &host, report).await);
        }
        let sending = plane.with_state(plane.state());
        sending.start();
        minutes(1).await;
        assert_eq!(sending.receiver.take().1[0].alerts[0].log_lines, expected);
    }
}
