//! The log sinks of a host, and their secrets.

use super::*;
use model::{Caller, ClusterSpec, Component, LogSink, LogSinkType, ObjectSpec, Secret};
use node_core::testing::draft;

pub(super) async fn apply(fixture: &SessionFixture, object: &str, spec: ObjectSpec) {
    let (tenant, draft, spec) = (name("acme"), draft(object), Box::new(spec));
    fixture
        .decide(Caller::Operator(name("ann")), Command::ApplyObject { tenant, draft, spec })
        .await;
}

async fn set_token(fixture: &SessionFixture, token: &str) {
    let seal = |key: &str| {
        let path = (&name("acme"), &name("login"), key);
        (key.to_owned(), fixture.context.seal(path, 1, token.as_bytes()).unwrap())
    };
    let secret = Secret {
        values: [seal("token"), seal("Api-Key"), seal("unrelated")].into(),
        memory_only: false,
    };
    apply(fixture, "login", ObjectSpec::Secret(secret)).await;
}

async fn set_environment(fixture: &SessionFixture, environment: &str) {
    let spec = ClusterSpec {
        environment: Some(name(environment)),
        members: [name("edge")].into(),
        ..Default::default()
    };
    let command = Command::ApplyCluster { tenant: name("acme"), draft: draft("north"), spec };
    fixture.decide(Caller::Operator(name("ann")), command).await;
}

/// The sinks and the values of secrets that the agent gets before the node has nothing left to do.
async fn news(session: &mut RawSession) -> Vec<String> {
    let mut all = Vec::new();
    let patience = Duration::from_millis(100);
    while let Ok(Some(message)) = tokio::time::timeout(patience, session.next_message()).await {
        match message {
            control_message::Message::Secrets(sent) => {
                let values = sent.secrets.iter().flat_map(|secret| &secret.values);
                all.extend(values.map(|(key, value)| format!("{key}={}", value.escape_ascii())));
            }
            control_message::Message::Orders(v1::Orders { log_sinks: Some(sent), .. }) => {
                all.push(format!("{} sinks", sent.sinks.len()));
            }
            _ => {}
        }
    }
    all
}

/// A session of an agent that has this component.
pub(super) async fn connected_with(kind: &str, name: &str) -> (SessionFixture, RawSession) {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let mut machine = profile();
    let (kind, name) = (kind.to_owned(), name.to_owned());
    machine.facts.components.push(Component { kind, name, detail: String::new() });
    let session = RawSession::begin(&fixture, "edge", 0, &machine).await;
    until("the host connects", 1_000, || fixture.is_connected()).await;
    (fixture, session)
}

#[tokio::test(start_paused = true)]
async fn sink_and_its_login_follow_the_labels_of_the_cluster() {
    let (fixture, mut session) = connected_with(Component::LOG_FORWARDER, "").await;
    set_token(&fixture, "first").await;
    let sink = LogSink {
        kind: LogSinkType::Otlp,
        address: "https://logs.example.com/v1/logs".to_owned(),
        credentials: Some(name("login")),
        ca: String::new(),
        selector: [("environment".to_owned(), "pilot".to_owned())].into(),
        metered: false,
        deployments: Default::default(),
        headers: Default::default(),
        secret_headers: Default::default(),
        streams: Default::default(),
        pods: Default::default(),
    };
    apply(&fixture, "central", ObjectSpec::LogSink(sink.clone())).await;
    assert!(news(&mut session).await.is_empty(), "the host is not selected");
    set_environment(&fixture, "pilot").await;
    assert_eq!(news(&mut session).await, ["token=first", "1 sinks"]);
    set_token(&fixture, "second").await;
    assert_eq!(news(&mut session).await, ["token=second"]);
    let sink = LogSink { secret_headers: vec!["Api-Key".to_owned()].into(), ..sink };
    apply(&fixture, "central", ObjectSpec::LogSink(sink)).await;
    assert_eq!(news(&mut session).await, ["Api-Key=second", "token=second", "1 sinks"]);
    set_environment(&fixture, "test").await;
    assert_eq!(news(&mut session).await, ["0 sinks"]);
    set_token(&fixture, "third").await;
    assert!(news(&mut session).await.is_empty());
}
