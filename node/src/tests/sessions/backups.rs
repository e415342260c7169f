//! The backup orders of a host, their secrets, and its reports.

use super::{log_sinks::apply, *};
use api::convert::backup::report_to_proto;
use model::{
    BackupCause, BackupCommand, BackupFailure, BackupKey, BackupMethod, BackupPolicy, BackupReport,
    Caller, Component, ObjectKind, ObjectSpec, Schedule, Secret, VolumeCommand, VolumeId,
};

async fn set_secret(fixture: &SessionFixture, secret: &str, values: &[(&str, &str)]) {
    let seal = |(key, value): &(&str, &str)| {
        let path = (&name("acme"), &name(secret), *key);
        ((*key).to_owned(), fixture.context.seal(path, 1, value.as_bytes()).unwrap())
    };
    let spec = Secret { values: values.iter().map(seal).collect(), memory_only: false };
    apply(fixture, secret, ObjectSpec::Secret(spec)).await;
}

/// The orders and the values of secrets that the agent gets before the node has nothing left to do.
async fn news(session: &mut RawSession) -> Vec<String> {
    let mut all = Vec::new();
    let patience = Duration::from_millis(100);
    while let Ok(Some(message)) = tokio::time::timeout(patience, session.next_message()).await {
        match message {
            control_message::Message::Secrets(sent) => {
                let values = sent.secrets.iter().flat_map(|secret| &secret.values);
                all.extend(values.map(|(key, value)| format!("{key}={}", value.escape_ascii())));
            }
            control_message::Message::Orders(v1::Orders { backups: Some(sent), .. }) => {
                let runs = sent.orders.iter().filter(|order| order.run > 0).count();
                // An order without a repository is only about copies before updates.
                let orders = sent.orders.iter().filter(|order| !order.repository.is_empty());
                all.push(format!("{} orders, {runs} to run", orders.count()));
            }
            control_message::Message::Orders(v1::Orders { rehearsals: Some(sent), .. }) => {
                all.push(format!("{} rehearsals", sent.orders.len()));
            }
            _ => {}
        }
    }
    all
}

fn policy() -> ObjectSpec {
    let (time_zone, overlap, catch_up_ms, suspended, site_time) = Default::default();
    let cron = "@daily".to_owned();
    ObjectSpec::BackupPolicy(BackupPolicy {
        deployments: [(name("shop"), BackupMethod::Pause)].into(),
        schedule: Schedule { cron, time_zone, overlap, catch_up_ms, suspended, site_time },
        repository: "rest:https://nas/acme".to_owned(),
        password: name("key"),
        credentials: Some(name("login")),
        retention: None,
        rate: String::new(),
        format: 0.into(),
        before_update: Default::default(),
        host_paths: Default::default(),
        login_per_cluster: Default::default(),
        shared_login: Default::default(),
        rehearse: Default::default(),
        checks: Default::default(),
    })
}

#[tokio::test(start_paused = true)]
async fn host_with_data_gets_only_its_own_password_and_repeated_failures_stay_out_of_the_log() {
    let (fixture, mut session) =
        super::log_sinks::connected_with(Component::BACKUP, Component::RESTIC).await;
    set_secret(&fixture, "key", &[("password", "correct horse\n")]).await;
    set_secret(&fixture, "login", &[("username", "u"), ("password", "p"), ("other", "x")]).await;
    apply(&fixture, "nightly", policy()).await;
    assert!(news(&mut session).await.is_empty(), "the host has no data");

    let (tenant, deployment, cluster) = (name("acme"), name("shop"), name("north"));
    let key = BackupKey { tenant, deployment, cluster, host: name("edge") };
    let change = async |command| {
        fixture.decide(Caller::Operator(name("ann")), Command::Volume(Box::new(command))).await
    };
    change(VolumeCommand::Imported(key.volume(VolumeId::Named(name("data"))))).await;
    // printf north | openssl dgst -sha256 -hmac 'correct horse'
    let password = "backup/north=3d3c8a1cb48853765db332b305b3dfaf6d543ecbdda50b484a61ab2349d1cdf1";
    assert_eq!(
        news(&mut session).await,
        [password, "password=p", "username=u", "1 orders, 0 to run"]
    );
    set_secret(&fixture, "login", &[("username", "u"), ("password", "q")]).await;
    assert_eq!(news(&mut session).await, ["password=q", "username=u"]);
    change(VolumeCommand::Backup(key.clone(), BackupCommand::Run)).await;
    assert_eq!(news(&mut session).await, ["1 orders, 1 to run"]);

    let revision = || fixture.context.ledger.read(|state| state.globals.revision);
    let (before, mut heard) = (revision(), Vec::new());
    for attempt in 0..5 {
        let failure =
            BackupFailure { cause: BackupCause::Unreachable, detail: format!("attempt {attempt}") };
        let report = BackupReport { failure: Some(failure), ran: before, ..Default::default() };
        let report = Box::new(report_to_proto(&key.deployment, &key.cluster, &report));
        session.say(v1::agent_message::Message::BackupReport(report)).await;
        heard.extend(news(&mut session).await);
    }
    assert_eq!((revision().0, heard), (before.0 + 1, vec!["1 orders, 0 to run".to_owned()]));

    for (members, expected) in
        [(Vec::new(), "0 orders, 0 to run"), (vec![name("edge")], "1 orders, 0 to run")]
    {
        let spec = model::ClusterSpec::of(members.into_iter().collect());
        let command = Command::ApplyCluster {
            tenant: name("acme"),
            draft: node_core::testing::draft("north"),
            spec,
        };
        fixture.decide(Caller::Operator(name("ann")), command).await;
        assert_eq!(news(&mut session).await.last().unwrap(), expected);
    }

    let (tenant, kind) = (name("acme"), ObjectKind::BackupPolicy);
    let delete = Command::DeleteObject { tenant, kind, name: name("nightly") };
    fixture.decide(Caller::Operator(name("ann")), delete).await;
    assert_eq!(news(&mut session).await, ["0 orders, 0 to run"]);
}

#[tokio::test(start_paused = true)]
async fn rehearsal_gets_its_secrets_and_a_result_waits_for_its_order() {
    let (fixture, mut session) =
        super::log_sinks::connected_with(Component::BACKUP, Component::RESTIC).await;
    let job = fixture.deploy().await;
    set_secret(&fixture, "login", &[("new", "n"), ("step", "s"), ("other", "x")]).await;
    news(&mut session).await;
    let naming = |key: &str| {
        let mut workload = model::Workload::clone(&fixture.job(&job).unwrap().workload);
        let (key, file, path) = (key.to_owned(), false.into(), Default::default());
        let value = model::Value::SecretRef { name: name("login"), key, file, path };
        workload.env.insert("PASSWORD".to_owned(), value);
        std::sync::Arc::new(workload)
    };
    let step =
        model::RehearsedMigration { name: name("up"), workload: naming("step"), timeout_ms: 1 };
    let planned =
        model::RehearsedJob { key: job.clone(), workload: naming("new"), migrations: vec![step] };
    let plan = Box::new(model::RehearsedVersion { jobs: vec![planned], ..Default::default() });
    let (tenant, deployment, cluster) = (name("acme"), name("shop"), name("north"));
    let key = BackupKey { tenant, deployment, cluster, host: name("edge") };
    let request = VolumeCommand::Backup(key.clone(), BackupCommand::Rehearse(Some(plan)));
    let request = Command::Volume(Box::new(request));
    fixture.asks(request.clone()).await;
    assert_eq!(news(&mut session).await, ["new=n", "step=s", "1 rehearsals"]);

    // The id of an order is the revision of its request.
    let id = fixture.context.ledger.read(|state| state.globals.revision.0) + 1;
    let (kind, outcome) = (v1::rehearsal_entry::Kind::Plan, v1::rehearsal_entry::State::Passed);
    let (kind, outcome) = (kind.into(), outcome.into());
    let result = Some(v1::RehearsalResult { kind, id, outcome, ..Default::default() });
    let report = v1::RehearsalReport { deployment: "shop".into(), cluster: "north".into(), result };
    session.say(agent_message::Message::RehearsalReport(report)).await;
    assert!(news(&mut session).await.is_empty(), "it does not answer the present order");
    fixture.asks(request).await;
    let stored = |state: &model::State| {
        state.backups.get(&key)?.rehearsals.results.values().next().map(|(result, _)| result.id)
    };
    until("it is stored", 1_000, || fixture.context.ledger.read(stored) == Some(id)).await;
    assert_eq!(news(&mut session).await.last().unwrap(), "0 rehearsals");
}
