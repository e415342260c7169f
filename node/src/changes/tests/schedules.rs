//! Schedules that are new, and those that an earlier release has stored.

use super::{errors, request, send, start, state};
use crate::tests::node::TestNode;
use api::{
    json::{Schema, flatten_object},
    v1::{self, ApplyMode, apply_client::ApplyClient},
};
use model::{
    Caller, Command, Key, NodeId, ObjectKind, ObjectSpec, Role, Scope, Window, WindowScope,
    WindowTimes,
};
use node_core::testing::{digest, draft, name, operator};

const OLD: &str = "0 3 */2 * MON";

/// Stores the window `night` as an earlier release did.
async fn store(node: &TestNode, cron: &str) {
    let times = WindowTimes::Repeated { cron: cron.to_owned(), duration_ms: 3_600_000 };
    let window =
        Window { place: WindowScope::Tenant, times, time_zone: String::new(), freeze: false };
    let spec = Box::new(ObjectSpec::Window(window));
    node.decide(Command::ApplyObject { tenant: name("acme"), draft: draft("night"), spec }).await;
}

fn stored(node: &TestNode, kind: ObjectKind) -> String {
    state(node).object(&name("acme"), kind, &name("night")).unwrap().cron().unwrap().to_owned()
}

/// The window as the API returns it.
fn shown(node: &TestNode) -> v1::Object {
    let at = (name("acme"), ObjectKind::Window, name("night"));
    api::convert::object::to_proto(&at.0, state(node).objects.get(&at).unwrap())
}

fn window(mode: ApplyMode, spec: &str) -> v1::ApplyManifestsRequest {
    request(mode, &[&format!("kind: Window, metadata: {{name: night}}, spec: {{{spec}}}")])
}

#[tokio::test]
async fn stored_schedule_keeps_its_days_until_its_user_changes_them() {
    use ApplyMode::{Merge, Patch};
    let node = start().await;
    for (mode, spec, expected) in [
        (Merge, "schedule: '0 3 */2 * MON', duration: 1h", OLD),
        (Merge, "schedule: '0 4 */2 * mon', duration: 1h", "0 4 */2 * mon"),
        (Patch, "duration: 2h", OLD),
        (Merge, "schedule: '0 3 */2 * TUE', duration: 1h", "0 3 */2 * +TUE"),
        (Patch, "schedule: '0 3 1-7 * */7'", "0 3 1-7 * +*/7"),
        (Merge, "schedule: '0 3 */2 * +MON', duration: 1h", "0 3 */2 * +MON"),
        (Merge, "schedule: '0 3 */2 * MON', duration: 1h, eitherDay: false", "0 3 */2 * +MON"),
        (Patch, "eitherDay: false", "0 3 */2 * +MON"),
    ] {
        store(&node, OLD).await;
        let answer = send(&node, window(mode, spec)).await.unwrap();
        assert_eq!(stored(&node, ObjectKind::Window), expected, "{spec}");
        let warns = answer.warnings.iter().any(|warning| warning.code == "EITHER_DAY");
        assert_eq!(warns, !expected.contains('+'), "{spec}");
        let again = send(&node, window(mode, spec)).await.unwrap();
        assert!(!again.outcomes[0].changed && again.outcomes[0].changes.is_empty(), "{spec}");
    }
}

#[tokio::test]
async fn export_keeps_the_days_in_another_control_plane() {
    let (node, schema) = (start().await, Schema::load().unwrap());
    for cron in [OLD, "0 3 */2 * +MON"] {
        store(&node, cron).await;
        let json = flatten_object(schema.write(&shown(&node)).unwrap());
        let export = manifest::export(&schema, manifest::Kind::Simple(ObjectKind::Window), &json);
        assert_eq!(export["spec"]["schedule"], OLD);
        for target in [&node, &start().await] {
            let data = export.to_string().into();
            let own = v1::ApplyManifestsRequest { data, ..request(ApplyMode::Merge, &[]) };
            send(target, own).await.unwrap();
            assert_eq!(stored(target, ObjectKind::Window), cron);
        }
    }
}

#[tokio::test]
async fn program_that_does_not_know_the_field_keeps_the_days() {
    let node = start().await;
    store(&node, OLD).await;
    let (schedule, duration) = (OLD.to_owned(), "2h".to_owned());
    let spec = v1::WindowSpec { schedule, duration, ..Default::default() };
    let draft = v1::ObjectDraft {
        resource: "tenants/acme/windows/night".to_owned(),
        spec: Some(v1::ObjectSpec { spec: Some(v1::object_spec::Spec::Window(spec)) }),
        ..Default::default()
    };
    let documents = vec![v1::Document { draft: Some(v1::document::Draft::Object(draft)) }];
    let mut client = ApplyClient::new(node.client(Some(operator("ann"))));
    let answer = client.apply(v1::ApplyRequest { documents, ..Default::default() }).await.unwrap();
    assert!(answer.into_inner().outcomes[0].changed);
    assert_eq!(stored(&node, ObjectKind::Window), OLD);
}

#[tokio::test]
async fn long_step_is_rejected_unless_it_is_stored() {
    let node = start().await;
    let apply = || send(&node, window(ApplyMode::Merge, "schedule: '*/90 * * * *', duration: 1m"));
    assert_eq!(errors(&apply().await.unwrap_err()), [(1, "FIELD".into(), "spec.schedule".into())]);
    store(&node, "*/90 * * * *").await;
    assert_eq!(apply().await.unwrap().warnings[0].code, "UNEVEN_STEP");
}

/// Lets a machine join as a host.
async fn connect(node: &TestNode, host: &str, key: u8) {
    let (tenant, host, key) = (name("acme"), name(host), digest(key));
    let (id, secret_hash) = (host.clone(), "0".repeat(64));
    node.decide(Command::CreateToken {
        id: id.clone(),
        kind: model::TokenKind::Agent { rules: Default::default(), tenant: tenant.clone() },
        secret_hash: secret_hash.clone(),
        expires_at: node.context.clock.now().plus_ms(60_000),
        uses: 1,
    })
    .await;
    let join = Command::UseToken {
        id,
        secret_hash,
        host: Some(host.clone()),
        key,
        machine: Default::default(),
    };
    node.decide_as(Caller::System, join).await;
    let profile = Box::new(node_core::testing::profile());
    let connect = Command::ConnectHost { tenant, host, node: NodeId(1), agent_key: key, profile };
    node.decide_as(Caller::Node(NodeId(1)), connect).await;
}

#[tokio::test]
async fn task_with_site_time_names_the_zone_and_next_run_of_each_host() {
    let node = start().await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Admin).await;
    let places = [
        "kind: Site, metadata: {name: tokyo}, spec: {timeZone: Asia/Tokyo}",
        "kind: Host, metadata: {name: h1}, spec: {site: tokyo}",
        "kind: Host, metadata: {name: h2}",
        "kind: Cluster, metadata: {name: north}, spec: {members: [h1, h2]}",
    ];
    send(&node, request(ApplyMode::Merge, &places)).await.unwrap();
    connect(&node, "h1", 1).await;
    connect(&node, "h2", 2).await;
    let task = format!(
        "kind: Task, metadata: {{name: night}}, spec: {{image: '{}', hosts: [h1, h2], schedule: '{OLD}', timeZone: site}}",
        digest(1)
    );
    let answer = send(&node, request(ApplyMode::Merge, &[&task])).await.unwrap();
    let warning = answer.warnings.iter().find(|warning| warning.code == "NO_TIME_ZONE").unwrap();
    assert!(warning.message.contains("on host h2,"), "{warning:?}");

    let state = state(&node);
    let order =
        api::convert::task::order_to_proto(&state.task_orders(&name("acme"), &name("h1"))[0]);
    let schedule = order.schedule.unwrap();
    assert_eq!((&*schedule.cron, &*schedule.time_zone), ("0 3 */2 * +MON", "Asia/Tokyo"));
    // From 2027-01-01 the next Monday with an odd date is ten days away, and Tokyo is nine hours ahead.
    let start: u64 = 20_819 * 86_400;
    let (now, monday) = (model::Timestamp(start * 1_000), start.cast_signed() + 10 * 86_400);
    let (key, next) =
        (Key::Object(name("acme"), ObjectKind::Task, name("night")), monday + 3 * 3_600);
    let status = api::convert::task::status(&state, &key, now).unwrap();
    assert_eq!(status.next_run_at.unwrap().seconds, next - 9 * 3_600);
    assert!(status.text.contains("1 in UTC"), "{}", status.text);
    let (tenant, owner) = (name("acme"), model::TaskOwner::Task(name("night")));
    let targets: Vec<_> = state
        .targets_of(&tenant, &owner, None)
        .map(|(key, row)| api::convert::task::target_to_proto(&state, key, row, now))
        .map(|target| (target.time_zone, target.next_run_at.unwrap().seconds))
        .collect();
    assert_eq!(targets, [("Asia/Tokyo".to_owned(), next - 9 * 3_600), ("UTC".to_owned(), next)]);
}
