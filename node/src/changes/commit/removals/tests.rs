//! Each way in which a cluster loses something, and changes that only look like one.

use super::{Judge, Verdict};
use model::{
    Application, Caller, CatalogEntry, ClusterSpec, Command, ConcurrencyPolicy, Context,
    DeploymentSpec, Draft, DriverKind, Event, FEATURE_LEVEL_MAX, GitSource, Labels, ObjectKind,
    ObjectSpec, Profile, Requirement, Revision, RolloutPhase, RolloutStep, Route, RowChange,
    Schedule, Site, Stamp, State, Targets, Task, TaskOwner, TaskRules, TaskState, TaskTarget,
    Timestamp, Volume,
};
use node_core::testing::{application, deployment, digest, draft, image, name, spec, tenant};

fn labels(tier: &str) -> Labels {
    Labels::from([("tier".to_owned(), tier.to_owned())])
}

fn host(number: u32, labels: Labels, site: Option<&str>) -> Command {
    let draft = Draft { labels, ..draft(&format!("h{number}")) };
    Command::ApplyHost { tenant: name("acme"), draft, site: site.map(name), zone: None }
}

fn cluster(number: u32, labels: Labels, hosts: &[u32]) -> Command {
    let members = hosts.iter().map(|host| name(&format!("h{host}"))).collect();
    let draft = Draft { labels, ..draft(&format!("c{number}")) };
    let spec = ClusterSpec::of(members);
    Command::ApplyCluster { tenant: name("acme"), draft, spec }
}

fn object(draft: Draft, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name("acme"), draft, spec: Box::new(spec) }
}

fn site(tier: &str) -> Command {
    object(Draft { labels: labels(tier), ..draft("oslo") }, ObjectSpec::Site(Site::default()))
}

fn app(own: &str) -> Application {
    Application { name: name(own), ..application(digest(1)) }
}

fn package(own: &str, version: &str, applications: Vec<Application>, needs: &[&str]) -> Command {
    let requirement = |package: &&str| Requirement {
        package: name(package),
        version: "1".to_owned(),
        profile: None,
        application: None,
    };
    let profile = Profile {
        name: name("default"),
        display_name: String::new(),
        description: String::new(),
        overrides: Default::default(),
        parameters: Vec::new(),
        requires: needs.iter().map(requirement).collect(),
    };
    let catalog = CatalogEntry { profiles: vec![profile], ..Default::default() };
    let (tenant, draft, version) = (name("acme"), draft(own), version.to_owned());
    Command::ApplyPackage {
        tenant,
        draft,
        version,
        applications,
        catalog: Box::new(catalog).into(),
    }
}

fn shop_spec(version: &str, tier: &str) -> DeploymentSpec {
    let targets = Targets::Selector(labels(tier));
    DeploymentSpec { version: version.to_owned(), targets, ..spec("shop", "c0") }
}

fn shop(version: &str, tier: &str) -> Command {
    deployment("acme", "shop", shop_spec(version, tier))
}

/// Stores a version of `shop`, and deploys it.
fn update(version: &str, applications: Vec<Application>, needs: &[&str]) -> Vec<Command> {
    vec![package("shop", version, applications, needs), shop(version, "store")]
}

fn task(tier: &str, schedule: Option<Schedule>) -> Command {
    let task = Task {
        image: digest(1),
        targets: Some(Targets::Selector(labels(tier))),
        hosts: Default::default(),
        every_host: false,
        include_new: false,
        env: Default::default(),
        limits: None,
        process: Default::default(),
        volumes_from: None,
        rules: TaskRules { timeout_ms: 1_000, retries: 0, idempotent: false },
        parallel: 0,
        max_failures: None,
        deadline_ms: 0,
        schedule,
        temporary: false,
        has_input: false.into(),
    };
    object(draft("backup"), ObjectSpec::Task(task))
}

fn delete_shop() -> Command {
    Command::DeleteDeployment { tenant: name("acme"), deployment: name("shop"), force: false }
}

fn delete(kind: ObjectKind, own: &str) -> Command {
    Command::DeleteObject { tenant: name("acme"), kind, name: name(own) }
}

fn apply(state: &mut State, commands: Vec<Command>) -> Vec<RowChange> {
    let (time, feature_level) = (Timestamp(1), FEATURE_LEVEL_MAX);
    let stamp = Stamp { time, feature_level, caller: Caller::System, request_id: None };
    let applied = state.apply(&stamp, &Command::Batch(commands));
    applied.outcome.result.unwrap();
    applied.changes
}

/// `shop` runs on three clusters, whose hosts are all away. `c2` has its label from its site.
fn fleet(applications: Vec<Application>, needs: &[&str]) -> State {
    let mut state = State::default();
    state.globals.feature_level = FEATURE_LEVEL_MAX;
    let mut commands = vec![tenant("acme"), image("acme", digest(1)), site("store")];
    commands.extend([host(0, labels("edge"), None), host(1, labels("edge"), None)]);
    commands.push(host(2, labels("edge"), Some("oslo")));
    commands.extend([cluster(0, labels("store"), &[0]), cluster(1, labels("store"), &[1])]);
    commands.extend([cluster(2, Labels::new(), &[2]), package("db", "1", vec![app("db")], &[])]);
    commands.extend(update("1", applications, needs));
    apply(&mut state, commands);
    state
}

fn verdict(before: &State, commands: Vec<Command>) -> Verdict {
    let mut after = before.clone();
    let rows = apply(&mut after, commands);
    let (tenant, source) = (&name("acme"), &name("stores"));
    Judge { tenant, source, before, after: &after, rows: &rows }.verdict(&[]).unwrap()
}

fn texts(before: &State, commands: Vec<Command>) -> Vec<String> {
    verdict(before, commands).removals.into_iter().map(|removal| removal.text).collect()
}

#[test]
fn every_cause_of_a_lost_application_counts_its_clusters() {
    let state = fleet(vec![app("web"), app("worker")], &[]);
    let changed = |change: fn(&mut DeploymentSpec)| {
        let mut spec = shop_spec("1", "store");
        change(&mut spec);
        vec![deployment("acme", "shop", spec)]
    };
    let mut picky = app("worker");
    picky.process.host_selector.0 = labels("egde");
    let renamed = deployment("acme", "store", shop_spec("1", "store"));
    let only_on_c0 = |spec: &mut DeploymentSpec| {
        let changes = spec.overrides.entry(name("worker")).or_default();
        changes.targets.0 = Some(Targets::Clusters([name("c0")].into()));
    };
    for (cause, commands, clusters) in [
        ("deletion", vec![delete_shop()], 3),
        ("rename", vec![renamed, delete_shop()], 3),
        ("selector", vec![shop("1", "stroe")], 3),
        ("label of a cluster", vec![cluster(1, labels("depot"), &[1])], 1),
        ("label of a site", vec![site("depot")], 1),
        ("last wave of an update", update("2", vec![app("web")], &[]), 3),
        ("host selector", update("2", vec![app("web"), picky], &[]), 3),
        ("own targets", changed(only_on_c0), 2),
        ("stop", changed(|spec| spec.stopped.0 = true), 3),
        ("stop on a cluster", changed(|spec| spec.stopped_on.0.clusters = [name("c1")].into()), 1),
        ("host that leaves", vec![cluster(0, labels("store"), &[])], 1),
    ] {
        let found = verdict(&state, commands);
        assert_eq!((found.clusters, found.risks_data), (clusters, false), "{cause}: {found:?}");
        assert!(found.waits(clusters - 1) && !found.waits(clusters), "{cause}");
    }
}

#[test]
fn updates_additions_and_labels_that_move_together_remove_nothing() {
    let state = fleet(vec![app("web")], &[]);
    let relabelled = vec![
        cluster(0, labels("shop"), &[0]),
        cluster(1, labels("shop"), &[1]),
        site("shop"),
        shop("1", "shop"),
    ];
    let grown = vec![host(3, Labels::new(), None), cluster(0, labels("store"), &[0, 3])];
    for commands in [update("2", vec![app("web"), app("worker")], &[]), relabelled, grown] {
        assert_eq!(texts(&state, commands), Vec::<String>::new());
    }
}

#[test]
fn labels_that_move_ahead_of_their_update_interrupt_the_later_waves() {
    let picky = |tier: &str| {
        let mut web = app("web");
        web.process.host_selector.0 = labels(tier);
        vec![web]
    };
    let state = fleet(picky("edge"), &[]);
    let mut commands = vec![host(0, labels("till"), None), host(1, labels("till"), None)];
    commands.push(host(2, labels("till"), Some("oslo")));
    commands.extend(update("2", picky("till"), &[]));
    let found = texts(&state, commands);
    assert!(found.len() == 1 && found[0].ends_with("until the update arrives"), "{found:?}");
}

#[test]
fn provider_is_lost_with_its_last_user_although_it_stays_for_a_while() {
    let mut state = fleet(vec![app("web")], &["db"]);
    let without = || update("2", vec![app("web")], &[]);
    assert_eq!(texts(&state, without()), ["application db of db is removed from 3 clusters"]);
    let targets = Targets::Clusters([name("c0"), name("c1")].into());
    let other = DeploymentSpec { targets, ..shop_spec("1", "store") };
    apply(&mut state, vec![deployment("acme", "other", other)]);
    assert_eq!(texts(&state, without()), ["application db of db is removed from 1 cluster"]);
}

#[test]
fn held_update_counts_as_the_version_that_runs() {
    let mut state = fleet(vec![app("web"), app("worker")], &[]);
    apply(&mut state, update("2", vec![app("web"), app("broken")], &[]));
    let model::Globals { revision, time, feature_level, .. } = state.globals;
    let context =
        Context { revision, time, feature_level, caller: Caller::System, request_id: None };
    let step = Box::new(RolloutStep::Fail {
        reason: "cluster c0: it crashes".to_owned(),
        halt: None.into(),
    });
    let (tenant, deployment) = (name("acme"), name("shop"));
    model::evolve(&mut state, &context, &Event::RolloutStepped { tenant, deployment, step });
    let rollout = state.deployment(&name("acme"), &name("shop")).unwrap().rollout.0.clone();
    assert_eq!(rollout.unwrap().phase, RolloutPhase::Held);
    assert_eq!(verdict(&state, vec![shop("1", "store")]).clusters, 0, "a revert");
    assert_eq!(verdict(&state, vec![host(0, labels("other"), None)]).clusters, 0);
    let fix = texts(&state, update("3", vec![app("web")], &[]));
    assert_eq!(fix, ["application worker of shop is removed from 3 clusters"]);
}

#[test]
fn data_waits_whatever_the_limit() {
    let with_volume = |own: &str, volume: &str| {
        let mut container = Application { driver: DriverKind::Container, ..app(own) };
        let (path, name) = ("/data".to_owned(), Some(name(volume)).into());
        container.process.volumes.push(Volume { path, name, ..Default::default() });
        vec![container]
    };
    let state = fleet(with_volume("db", "data"), &[]);
    let renamed = deployment("acme", "store", shop_spec("1", "store"));
    let renamed = verdict(&state, vec![renamed, delete_shop()]);
    assert!(renamed.waits(u32::MAX) && renamed.lines().concat().contains("store starts empty"));
    let mistyped = verdict(&state, update("2", with_volume("db", "date"), &[]));
    let line = "volume data of shop is no longer used on 3 clusters; its data stays (c0, c1, c2)";
    assert_eq!((mistyped.lines(), mistyped.risks_data), (vec![line.to_owned()], true));
    assert!(!verdict(&state, update("2", with_volume("postgres", "data"), &[])).risks_data);
    let stopped = DeploymentSpec { stopped: true.into(), ..shop_spec("1", "store") };
    assert!(!verdict(&state, vec![deployment("acme", "shop", stopped)]).risks_data);

    let chart = fleet(vec![Application { driver: DriverKind::Helm, ..app("web") }], &[]);
    assert!(verdict(&chart, vec![delete_shop()]).waits(u32::MAX));
}

#[test]
fn route_is_known_by_its_requests() {
    let mut web = app("web");
    web.serving.ports.insert(name("http"), Some(8080));
    let route = |own: &str, path: &str, port: &str| {
        let route = Route {
            host: "shop.example.com".to_owned(),
            path: path.to_owned(),
            deployment: name("shop"),
            application: Some(name("web")),
            port: name(port),
            strip_prefix: false,
            tls_secret: None,
        };
        object(draft(own), ObjectSpec::Route(route))
    };
    let mut state = fleet(vec![web], &[]);
    apply(&mut state, vec![route("cart", "/cart", "http")]);
    let renamed = vec![delete(ObjectKind::Route, "cart"), route("basket", "/cart", "http")];
    assert_eq!(verdict(&state, renamed).clusters, 0);
    for commands in [
        vec![delete(ObjectKind::Route, "cart")],
        vec![route("cart", "/crat", "http")],
        vec![route("cart", "/cart", "htpp")],
        update("2", vec![app("web")], &[]),
    ] {
        let text = "route cart for shop.example.com/cart is removed from 3 clusters";
        assert_eq!(texts(&state, commands), [text]);
    }
    let mut renamed = app("web");
    renamed.serving.ports.insert(name("public"), Some(8080));
    let both = [update("2", vec![renamed], &[]), vec![route("cart", "/cart", "public")]].concat();
    let found = texts(&state, both);
    assert!(found.len() == 1 && found[0].ends_with("until the update arrives"), "{found:?}");
}

#[test]
fn schedule_is_lost_by_its_deletion_its_targets_or_a_suspension() {
    let backup = |tier: &str, suspended: bool| {
        let schedule = Schedule {
            cron: "30 2 * * *".to_owned(),
            time_zone: String::new(),
            overlap: ConcurrencyPolicy::Skip,
            catch_up_ms: 0,
            suspended,
            site_time: false.into(),
        };
        task(tier, Some(schedule))
    };
    let mut state = fleet(vec![app("web")], &[]);
    apply(&mut state, vec![backup("store", false)]);
    for command in
        [delete(ObjectKind::Task, "backup"), backup("stroe", false), backup("store", true)]
    {
        assert_eq!(verdict(&state, vec![command]).clusters, 3);
    }
}

#[test]
fn plan_id_follows_the_clusters_and_not_the_jobs() {
    let mut state = fleet(vec![app("web")], &[]);
    let id = |state: &State, commit: &str| verdict(state, vec![delete_shop()]).plan_id(commit);
    let first = id(&state, "a");
    let keys = model::expected_jobs(&state, &name("acme"), &name("shop"));
    apply(&mut state, vec![Command::SyncJobs { keys }]);
    assert_eq!(id(&state, "a"), first);
    assert_ne!(id(&state, "b"), first);
    apply(&mut state, vec![cluster(3, labels("store"), &[])]);
    assert_ne!(id(&state, "a"), first);
}

#[test]
fn deleted_one_time_task_waits_and_keeps_its_plan_id_when_it_finishes() {
    let mut state = fleet(vec![app("web")], &[]);
    apply(&mut state, vec![task("store", None)]);
    let deletion = |state: &State| verdict(state, vec![delete(ObjectKind::Task, "backup")]);
    let open = deletion(&state);
    assert!(open.waits(u32::MAX) && open.lines()[0].contains("are cancelled"), "{open:?}");
    let relabelled = texts(&state, vec![cluster(1, labels("depot"), &[1])]);
    assert_eq!(relabelled, ["application web of shop is removed from 1 cluster"]);

    let model::Globals { revision, time, feature_level, .. } = state.globals;
    let context =
        Context { revision, time, feature_level, caller: Caller::System, request_id: None };
    let (before, acme, owner) = (state.clone(), name("acme"), TaskOwner::Task(name("backup")));
    for (key, row) in before.targets_of(&acme, &owner, None) {
        let target = Box::new(TaskTarget { state: TaskState::Succeeded, ..row.clone() });
        model::evolve(&mut state, &context, &Event::TaskStored { key: key.clone(), target });
    }
    let done = deletion(&state);
    assert!(done.waits(2) && !done.waits(3) && done.lines()[0].contains("is removed"), "{done:?}");
    assert_eq!(done.plan_id("a"), open.plan_id("a"));
}

#[test]
fn one_time_task_waits_if_its_source_is_older_than_a_restore() {
    let source = || {
        let url = "https://git.example.com/fleet.git".to_owned();
        object(draft("stores"), ObjectSpec::GitSource(GitSource { url, ..Default::default() }))
    };
    let run = |state: &State| verdict(state, vec![task("store", None)]);
    let mut state = fleet(vec![app("web")], &[]);
    let mut later = state.clone();
    apply(&mut state, vec![source()]);
    let usual = run(&state);
    state.begin_history(Revision(1_000));
    let found = run(&state);
    assert!(!usual.waits(0) && found.waits(u32::MAX) && found.clusters == 0, "{found:?}");
    assert!(found.lines()[0].contains("second time") && found.lines_of_losses().is_empty());
    assert_ne!(found.plan_id("a"), usual.plan_id("a"));
    assert!(!verdict(&state, update("2", vec![app("web")], &[])).waits(0));

    later.begin_history(Revision(1_000));
    apply(&mut later, vec![source()]);
    assert!(!run(&later).waits(0));
}
