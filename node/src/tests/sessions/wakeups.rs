//! The sessions that a secret or a log sink wakes.

use super::{
    fleet::{deploy, news, operate, south},
    *,
};
use model::{LogSink, LogSinkType, ObjectKind, ObjectSpec, RowChange, Secret, Value};
use node_core::testing::draft;

fn secret(fixture: &SessionFixture, object: &str, token: &str) -> Command {
    let sealed = fixture.context.seal((&name("acme"), &name(object), "token"), 1, token.as_bytes());
    let values = [("token".to_owned(), sealed.unwrap())].into();
    let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only: false }));
    Command::ApplyObject { tenant: name("acme"), draft: draft(object), spec }
}

fn sink(floor: &str) -> Command {
    let spec = Box::new(ObjectSpec::LogSink(LogSink {
        kind: LogSinkType::Otlp,
        address: "https://logs.example.com/v1/logs".to_owned(),
        credentials: Some(name("login")),
        ca: String::new(),
        selector: [("floor".to_owned(), floor.to_owned())].into(),
        metered: false,
        deployments: Default::default(),
        headers: Default::default(),
        secret_headers: Default::default(),
        streams: Default::default(),
        pods: Default::default(),
    }));
    Command::ApplyObject { tenant: name("acme"), draft: draft("central"), spec }
}

/// The hosts that a command wakes for its secrets and sinks, and those whose agents then get a message.
async fn woken_and_told(
    fixture: &SessionFixture,
    sessions: &mut [RawSession],
    command: Command,
) -> [Vec<String>; 2] {
    news(sessions).await;
    let ledger = &fixture.context.ledger;
    // The sessions change their lists as soon as they are woken, so the command is first tried on a fork.
    let mut fork = ledger.read(model::State::clone);
    let model::Globals { time, feature_level, .. } = fork.globals;
    let caller = model::Caller::Operator(name("ann"));
    let stamp = model::Stamp { time, feature_level, caller, request_id: None };
    let applied = fork.apply(&stamp, &command);
    let changes: Vec<&RowChange> = applied.changes.iter().collect();
    let woken = fixture.sessions.users_of_objects(&changes);
    operate(fixture, command).await;
    let told = news(sessions).await.into_iter().enumerate().filter(|(_, own)| !own.is_empty());
    [
        woken.iter().map(|(_, host)| host.to_string()).collect(),
        told.map(|(number, _)| format!("h{number}")).collect(),
    ]
}

#[tokio::test(start_paused = true)]
async fn secret_wakes_only_the_hosts_whose_jobs_name_it() {
    let fixture = SessionFixture::start().await;
    let mut sessions = south(&fixture, 2).await;
    operate(&fixture, secret(&fixture, "login", "first")).await;
    deploy(&fixture, |web| {
        let (key, file, path) = ("token".to_owned(), Default::default(), Default::default());
        web.env
            .insert("TOKEN".to_owned(), Value::SecretRef { name: name("login"), key, file, path });
    })
    .await;
    let host = fixture
        .context
        .ledger
        .read(|state| state.jobs.iter().next().unwrap().1.placements[0].host.to_string());
    let rotation = secret(&fixture, "login", "second");
    assert_eq!(woken_and_told(&fixture, &mut sessions, rotation).await, [[host.as_str()]; 2]);
    let other = secret(&fixture, "other", "first");
    assert!(woken_and_told(&fixture, &mut sessions, other).await.concat().is_empty());
}

#[tokio::test(start_paused = true)]
async fn sink_and_its_login_wake_only_the_hosts_that_get_or_lose_it() {
    let fixture = SessionFixture::start().await;
    let mut sessions = south(&fixture, 3).await;
    for (host, floor) in [("h0", "0"), ("h1", "1")] {
        let mut draft = draft(host);
        draft.labels.insert("floor".to_owned(), floor.to_owned());
        operate(
            &fixture,
            Command::ApplyHost { tenant: name("acme"), draft, site: None, zone: None },
        )
        .await;
    }
    operate(&fixture, secret(&fixture, "login", "first")).await;
    let deletion = Command::DeleteObject {
        tenant: name("acme"),
        kind: ObjectKind::LogSink,
        name: name("central"),
    };
    let cases = [
        (sink("0"), vec!["h0"]),
        (secret(&fixture, "login", "second"), vec!["h0"]),
        (sink("1"), vec!["h0", "h1"]),
        (deletion, vec!["h1"]),
    ];
    for (command, hosts) in cases {
        let [woken, told] = woken_and_told(&fixture, &mut sessions, command).await;
        assert_eq!(woken, hosts);
        assert_eq!(told, hosts);
    }
}
