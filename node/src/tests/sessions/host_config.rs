//! The orders of a host that is being configured.

use super::{
    log_sinks::{apply, connected_with},
    *,
};
use model::{
    Component, ConfigContent, ConfigFile, HostConfig, InfrastructureCommand, ObjectKind,
    ObjectSpec, Secret,
};

/// The orders that the agent gets before the node has nothing left to do. It stores no secret.
async fn news(session: &mut RawSession) -> Vec<v1::Orders> {
    let mut all = Vec::new();
    let patience = Duration::from_millis(100);
    while let Ok(Some(message)) = tokio::time::timeout(patience, session.next_message()).await {
        assert!(!matches!(message, control_message::Message::Secrets(_)));
        if let control_message::Message::Orders(orders) = message {
            all.push(orders);
        }
    }
    all
}

async fn configure(fixture: &SessionFixture) {
    fixture.asks(Command::bind_role(name("ann"), Scope::Tenant(name("acme")), Role::Admin)).await;
    let sealed = fixture.context.seal((&name("acme"), &name("proxy"), "word"), 1, b"hunter2");
    let values = [("word".to_owned(), sealed.unwrap())].into();
    apply(fixture, "proxy", ObjectSpec::Secret(Secret { values, memory_only: false })).await;
    let file = |path: &str, text: &str| {
        (path.to_owned(), ConfigFile { text: text.to_owned(), ..Default::default() })
    };
    let content = ConfigContent {
        settings: [("network.no_proxy".to_owned(), "${host.name}".to_owned())].into(),
        files: [file("/etc/a", "plain"), file("/etc/b", "word=${secret.proxy.word}")].into(),
        ..Default::default()
    };
    let config = HostConfig { content, parallel: 1, ..Default::default() };
    apply(fixture, "tills", ObjectSpec::HostConfig(config)).await;
}

#[tokio::test(start_paused = true)]
async fn new_host_gets_its_configuration_before_any_job() {
    let (fixture, mut session) = connected_with(Component::MANAGED, Component::MANAGED_NEW).await;
    configure(&fixture).await;
    fixture.deploy().await;
    // The first step queues the run, and the second begins it.
    for _ in 0..2 {
        let (tenant, operation) = (name("acme"), name("config-tills"));
        let advance = InfrastructureCommand::AdvanceOperation { tenant, operation };
        fixture.decide(model::Caller::System, Command::Infrastructure(Box::new(advance))).await;
    }
    let all = news(&mut session).await;
    assert!(all.iter().all(|orders| orders.orders.is_empty()), "{all:?}");
    let config = all.into_iter().find_map(|orders| orders.machine?.config).unwrap();
    assert!(config.has_secrets && config.error.is_empty(), "{config:?}");
    assert_eq!(config.settings["network.no_proxy"], "edge");
    let files = Vec::from_iter(config.files.iter().map(|file| (file.content.to_vec(), file.mode)));
    assert_eq!(files, [(b"plain".to_vec(), 0o644), (b"word=hunter2".to_vec(), 0o600)]);

    let (tenant, kind) = (name("acme"), ObjectKind::HostConfig);
    fixture.asks(Command::DeleteObject { tenant, kind, name: name("tills") }).await;
    assert!(news(&mut session).await.iter().any(|orders| orders.orders.len() == 1));
}

#[tokio::test(start_paused = true)]
async fn configuration_takes_back_no_order() {
    let (fixture, mut session) = connected_with(Component::MANAGED, Component::MANAGED_NEW).await;
    let key = fixture.deploy().await;
    assert!(news(&mut session).await.iter().any(|orders| orders.orders.len() == 1));
    configure(&fixture).await;
    // This wakes the session, whose host still counts as new.
    fixture.undeploy(&key).await;
    let all = news(&mut session).await;
    assert!(all.iter().any(|orders| orders.orders.len() == 1), "the stop is ordered: {all:?}");
}
