//! Lists of changes, and the changes before a problem.

use super::*;
use model::{ObjectSpec, Region, SealedValue, Secret, Site};
use node_fleet::testing::shop;

fn object(own: &str, label: &str, spec: ObjectSpec) -> Command {
    let mut draft = draft(own);
    draft.labels.insert("tier".to_owned(), label.to_owned());
    Command::ApplyObject { tenant: name("acme"), draft, spec: Box::new(spec) }
}

fn cordon(host: &str) -> Command {
    let (tenant, host) = (name("acme"), name(host));
    Command::CordonHost {
        tenant,
        host,
        cordoned: true,
        drain: Default::default(),
        without_data: false.into(),
    }
}

fn since(revision: Revision) -> v1::ListChangesRequest {
    v1::ListChangesRequest {
        tenant: "acme".into(),
        since: revision.to_string(),
        ..Default::default()
    }
}

fn line(change: &v1::ResourceChange) -> String {
    let fields: Vec<_> = change.changes.iter().map(|field| field.field.as_str()).collect();
    let resource = change.resource.trim_start_matches("tenants/acme/");
    format!("{} {} {resource} {}", change.caller, change.action, fields.join(","))
}

impl World {
    async fn changes(&self, mut request: v1::ListChangesRequest) -> Vec<v1::ResourceChange> {
        let mut all = Vec::new();
        loop {
            let page = self.ask(rpc::history::ListChanges, request.clone()).await.unwrap();
            all.extend(page.changes);
            if page.next_page_token.is_empty() {
                return all;
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn lines(&self, request: v1::ListChangesRequest) -> Vec<String> {
        self.changes(request).await.iter().map(line).collect()
    }
}

#[tokio::test]
async fn one_change_of_a_region_is_one_entry() {
    let world = World::start().await;
    let region = |label| object("north", label, ObjectSpec::Region(Region { parent: None }));
    world.node.decide(region("a")).await;
    let site = Site { region: Some(name("north")), ..Default::default() };
    world.node.decide(object("oslo", "", ObjectSpec::Site(site))).await;
    let begin = world.revision();
    let at_site = |own| Command::ApplyHost {
        tenant: name("acme"),
        draft: draft(own),
        site: Some(name("oslo")),
        zone: None,
    };
    world.node.decide(Command::Batch(["h1", "h2", "h3"].map(at_site).into())).await;
    let created = world.lines(v1::ListChangesRequest { page_size: 2, ..since(begin) }).await;
    assert_eq!(
        created,
        ["h1", "h2", "h3"].map(|own| format!("operator:root created hosts/{own} spec.site"))
    );

    let begin = world.revision();
    let Command::ApplyObject { tenant, mut draft, spec } = region("a") else { unreachable!() };
    draft.labels.insert("ring".to_owned(), "early".to_owned());
    world.node.decide(Command::ApplyObject { tenant, draft, spec }).await;
    world.node.decide_as(Caller::Operator(name("ann")), cordon("h1")).await;
    world
        .node
        .decide(Command::DeleteHost { tenant: name("acme"), host: name("h2"), force: false })
        .await;
    world.node.decide(node_core::testing::tenant("other")).await;
    let expected = [
        "operator:root deleted hosts/h2 ",
        "operator:ann changed hosts/h1 cordoned",
        "operator:root changed regions/north metadata.labels.ring",
    ];
    assert_eq!(world.lines(since(begin)).await, expected);
    assert_eq!(
        world.lines(v1::ListChangesRequest { by: "ann".into(), ..since(begin) }).await,
        expected[1..2]
    );
    let until = begin.next().to_string();
    assert_eq!(world.lines(v1::ListChangesRequest { until, ..since(begin) }).await, expected[2..]);
    let of =
        |name: &str| v1::ListChangesRequest { resources: vec![name.to_owned()], ..since(begin) };
    assert_eq!(world.lines(of("tenants/acme/hosts")).await, expected[..2]);
    assert!(world.lines(of("tenants/acme/hosts/h")).await.is_empty());
    for wrong in ["tenants/other/hosts", "tenants/acme/host", "hosts"] {
        assert_eq!(world.ask(rpc::history::ListChanges, of(wrong)).await.unwrap_err(), "FIELD");
    }
}

#[tokio::test]
async fn a_changed_secret_shows_only_its_keys() {
    let world = World::start().await;
    let secret = |password: u8, key: u32| {
        let value = |number| SealedValue { key, digest: digest(number), sealed: vec![number; 40] };
        let values = [("user".to_owned(), value(1)), ("password".to_owned(), value(password))];
        object(
            "login",
            "a",
            ObjectSpec::Secret(Secret { values: values.into(), memory_only: false }),
        )
    };
    world.node.decide(secret(2, 1)).await;
    let begin = world.revision();
    world.node.decide(secret(3, 1)).await;
    world.user(secret(3, 2)).await;
    let changes = world.changes(since(begin)).await;
    let hidden = v1::FieldChange {
        field: "values.password".into(),
        before: Some("\"(hidden)\"".into()),
        after: Some("\"(new, hidden)\"".into()),
        shown_field: None,
    };
    assert_eq!(changes.into_iter().map(|change| change.changes).collect::<Vec<_>>(), [[hidden]]);
}

#[tokio::test]
async fn a_rolled_back_update_lists_the_change_that_began_it_hours_ago() {
    let world = World::start().await;
    world.open_site(0, "early").await;
    world.user(host("acme", "elsewhere")).await;
    world.node.decide(shop("one")).await;
    world.settle(false).await;
    world.node.decide(shop("two")).await;
    let begun = world.revision();
    world.pass(3 * 3_600_000);
    world.node.decide(cordon("elsewhere")).await;
    world.open_site(0, "late").await;
    world.settle(true).await;

    let problem = |id: &str, page_size| v1::ListChangesRequest {
        tenant: "acme".into(),
        problem: id.to_owned(),
        page_size,
        ..Default::default()
    };
    let all = world.lines(problem("held/shop", 0)).await;
    let has = |text: &str| all.iter().any(|line| line.contains(text));
    assert!(
        has("system changed deployments/shop rollout") && has("clusters/c0 metadata.labels.ring"),
        "{all:?}"
    );
    assert!(!has("elsewhere") && !has("created"), "{all:?}");
    let closest = world.changes(problem("held/shop", 1)).await;
    assert_eq!((closest[0].revision, closest[0].reason.as_str()), (begun.0, "two"));
    assert!(world.changes(problem("held/other", 0)).await.is_empty());

    // The journal of a node that was rebuilt from a snapshot lacks that change.
    let node = world.node.successor(world.state(), false).await;
    let rebuilt =
        World { viewer: node.client(Some(operator("vera"))), node, clock: world.clock.clone() };
    let noted = rebuilt.changes(problem("held/shop", 0)).await;
    assert_eq!(noted.iter().map(line).collect::<Vec<_>>(), [line(&closest[0])]);
}

#[tokio::test]
async fn a_drain_is_the_closest_cause_of_a_failure_long_after_the_deploy() {
    let world = World::start().await;
    world.open_site(0, "early").await;
    world.node.decide(shop("one")).await;
    world.settle(false).await;
    world.pass(3 * 3_600_000);
    let (tenant, host) = (name("acme"), name("h0"));
    let (drain, without_data) = (true.into(), false.into());
    world.user(Command::CordonHost { tenant, host, cordoned: true, drain, without_data }).await;
    let drained = world.revision();
    world.open_site(0, "late").await;
    world.pass(60_000);
    let jobs = world.state().jobs;
    let (key, job) = jobs.iter().next().unwrap();
    world.report(key, &job.placements[0], (true, true)).await;

    let problem = format!("jobs/shop/{}/web/CRASHED", job.workload.spec_revision);
    let asked = v1::ListChangesRequest {
        tenant: "acme".into(),
        problem,
        page_size: 1,
        ..Default::default()
    };
    let closest = world.changes(asked).await;
    assert_eq!(Vec::from_iter(closest.iter().map(|change| change.revision)), [drained.0]);
}

#[tokio::test]
async fn a_new_resource_has_its_author_and_no_empty_fields() {
    let world = World::start().await;
    let begin = world.revision();
    world.node.decide(object("oslo", "", ObjectSpec::Site(Site::default()))).await;
    world.attempt(Caller::Node(NodeId(1)), host("acme", "h1")).await;
    let changes = world.changes(since(begin)).await;
    assert_eq!(changes[0].caller, "agent:acme/h1");
    let empty = changes[1].changes.iter().filter(|field| field.after.as_deref() == Some("\"\""));
    assert!(empty.map(|field| &field.field).all(|field| field == "metadata.labels.tier"));
}

#[tokio::test]
async fn changes_and_events_up_to_a_passed_moment_need_no_leader() {
    let world = World::start().await;
    let begin = world.revision();
    world.user(host("acme", "h1")).await;
    let last = world.revision();
    // No read is confirmed in time.
    world.node.context.memory_ledger().set_lag(Duration::from_secs(3_600));
    let asked = v1::ListChangesRequest { until: last.to_string(), ..since(begin) };
    assert_eq!(world.changes(asked).await.len(), 1);
    let (tenant, up_to_revision) = ("acme".to_owned(), last.0);
    let asked = v1::ListEventsRequest { tenant, up_to_revision, ..Default::default() };
    assert_eq!(world.ask(rpc::events::List, asked).await.unwrap().revision, last.0);

    let later = node_core::past::Moment::Time(world.clock.now().plus_ms(1));
    let failed = world.node.context.reach(later, Instant::now()).await.unwrap_err();
    assert!(failed.message().contains(&format!("is revision {last}, of 20")), "{failed:?}");
    assert_eq!(reason(failed), "NO_LEADER");
    assert_eq!(node_core::past::rough_span(133_073_000), "36 hours");
}
