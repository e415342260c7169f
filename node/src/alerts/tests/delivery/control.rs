//! Alerts about the control plane, and heartbeats.

use super::*;
use crate::alerts::list::{list, present_cases};
use model::{Silence, is_control_key};
use node_core::vitals::{self, key};

impl Plane {
    /// Lets node 2 be alive or down, with or without a full disk. This node sees the result.
    async fn report(&self, alive: bool, is_full: bool) {
        let id = NodeId(2);
        self.must(Command::MarkNode { id, alive }).await;
        let (id, health) = (key(id, vitals::DISK), v1::Health::Failing.into());
        let full = is_full.then(|| v1::Problem { id, health, ..Default::default() });
        self.context.vitals.lock().reports.insert(NodeId(2), Vec::from_iter(full));
    }

    /// The news about the control plane since the last call.
    fn told(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for message in self.receiver.take().1 {
            let alerts = message.alerts.iter().filter(|alert| is_control_key(&alert.key));
            let line = |key: &str, fires| format!("{} {key} {fires}", message.notifier);
            lines.extend(alerts.map(|alert| line(&alert.key, alert.is_firing())));
        }
        lines
    }

    async fn beats_within(&self, number: u64) -> usize {
        self.receiver.take();
        minutes(number).await;
        let messages = self.receiver.take().1;
        messages.iter().filter(|message| message.alerts[0].key == "heartbeat").count()
    }
}

/// A plane with two nodes, of which this one owns the tenant.
async fn two_nodes(notifiers: &[(&str, Notifier)]) -> Plane {
    let mut plane = Plane::new(notifiers).await;
    let tenant = name("acme");
    let owns = |own: &u64| {
        actors::ownership::tenant_owner(&[NodeId(*own), NodeId(2)], &tenant) != Some(NodeId(2))
    };
    plane.context.node_id = NodeId((3..).find(owns).unwrap());
    for id in [plane.context.node_id, NodeId(2)] {
        let (peer_addr, client_addr) = (format!("10.0.0.{id}:1"), format!("10.0.0.{id}:2"));
        let feature_level_max = model::FEATURE_LEVEL_MAX;
        let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
        let deadline = plane.context.longest();
        plane.context.decided(Caller::Node(id), None, command, deadline).await.unwrap();
    }
    plane
}

#[tokio::test]
async fn only_the_chosen_notifier_and_admins_learn_of_the_control_plane() {
    let chosen = Notifier { control_plane: true.into(), for_ms: 0, ..mail() };
    let plane = two_nodes(&[("ops", mail())]).await;
    plane.must(apply("admins", ObjectSpec::Notifier(chosen))).await;
    let until = Some(plane.context.clock.now().plus_ms(999 * MINUTE));
    let all = Silence { all: true, until, reason: "work".to_owned(), ..Default::default() };
    plane.must(apply("quiet", ObjectSpec::Silence(all))).await;
    plane.report(true, true).await;
    plane.start();
    minutes(3).await;
    assert_eq!(plane.told(), ["admins control/node-2/disk true"]);

    let ((state, now), tenant) = (plane.context.fork(), name("acme"));
    let (view, control) = (FleetView::new(&state, &tenant, now), plane.context.control_problems());
    let of_admin = FleetView { control: Some(&control), ..view };
    for (view, is_admin) in [(view, false), (of_admin, true)] {
        let listed = list(view, &v1::ListAlertsRequest::default()).unwrap();
        let own = &listed.notifiers[0];
        let signs = [
            listed.alerts.iter().any(|alert| is_control_key(&alert.key)),
            own.firing > 0,
            own.last_success_at.is_some(),
            present_cases(view, ("control", "")).is_ok(),
        ];
        assert_eq!(signs, [is_admin; 4]);
    }

    plane.report(false, false).await;
    minutes(30).await;
    assert_eq!(plane.told(), ["admins control/node-2/down true"], "its disk is still full");
    plane.report(true, false).await;
    minutes(15).await;
    let mut told = plane.told();
    told.sort();
    assert_eq!(told, ["admins control/node-2/disk false", "admins control/node-2/down false"]);
}

#[tokio::test]
async fn heartbeat_needs_a_majority_and_a_notifier_that_works() {
    let plane = Plane::new(&[]).await;
    let (heartbeat, health) = (Some(name("switch")).into(), [model::AlertHealth::Failing].into());
    let notifier = Notifier { heartbeat, health, ..mail() };
    plane.must(apply("ops", ObjectSpec::Notifier(notifier.clone()))).await;
    plane.start();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(plane.beats_within(10).await, 10);

    let ledger = plane.context.memory_ledger();
    ledger.set_lag(Duration::from_millis(99 * MINUTE));
    assert_eq!(plane.beats_within(5).await, 0);
    ledger.set_lag(Duration::ZERO);

    for error in [Some(SendError::new("gone", "correct it")), None] {
        let fails = error.is_some();
        *plane.receiver.error.lock().unwrap() = error;
        assert!(plane.beats_within(3).await > 0);
        assert_eq!(plane.has_problem("notifiers/ops/heartbeat"), fails);
    }
    let wrong = Notifier { to: vec!["ops@example.org".to_owned()], ..notifier };
    plane.must(apply("ops", ObjectSpec::Notifier(wrong))).await;
    minutes(1).await;
    assert_eq!(plane.beats_within(5).await, 0);
}

/// Accepts heartbeats, and panics at any other message.
struct Crashing(Arc<Receiver>);

impl Sender for Crashing {
    fn send<'a>(
        &'a self,
        notifier: &'a Notifier,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        assert_eq!(message.alerts[0].key, "heartbeat", "planted panic");
        self.0.send(notifier, message)
    }
}

#[tokio::test]
async fn heartbeat_stops_when_the_courier_keeps_crashing() {
    let plane = Plane::new(&[]).await;
    let notifier = Notifier { heartbeat: Some(name("switch")).into(), for_ms: 0, ..mail() };
    plane.must(apply("ops", ObjectSpec::Notifier(notifier))).await;
    start(&plane.context, Arc::new(Crashing(plane.receiver.clone())));
    assert!(plane.beats_within(13).await > 0);
    assert_eq!(plane.beats_within(2).await, 0);
}
