//! Tests of the limits for calls, watches and request memory.

use super::*;

#[tokio::test]
async fn busy_operators_do_not_block_agents() {
    let mut config = Config::default();
    config.server.calls_max = 1;
    config.sessions.hello_ms = 200;
    let node = TestNode::start_with(config).await;
    let channel = admin(&node).await;
    node.decide(tenant("acme")).await;
    node.decide(host("acme", "h1")).await;
    // A call that waits for a future revision uses the only slot.
    let waiting = v1::GetRequest {
        resource: "tenants/acme".to_owned(),
        at_least: u64::MAX,
        ..Default::default()
    };
    let mut tenants = v1::tenants_client::TenantsClient::new(channel);
    let mut first = tenants.clone();
    let first = tokio::spawn(async move { first.get(waiting).await });
    let again = v1::GetRequest { resource: "tenants/acme".to_owned(), ..Default::default() };
    let until = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    let refused = loop {
        match tenants.get(again.clone()).await {
            Err(status) => break status,
            Ok(_) => assert!(tokio::time::Instant::now() < until, "no call was refused"),
        }
    };
    assert_eq!(
        (refused.code(), reason(&refused).as_str()),
        (Code::ResourceExhausted, "OVERLOADED")
    );
    let agent = node.client(Some(node_core::testing::agent("acme", "h1")));
    let mut agents = v1::agents_client::AgentsClient::new(agent);
    let silent = tokio_stream::pending();
    if let Err(status) = agents.session(silent).await {
        assert_ne!(reason(&status), "OVERLOADED", "{status:?}");
    }
    first.abort();
}

/// Repeats the call until it is rejected as overloaded.
async fn until_overloaded<T>(mut call: impl AsyncFnMut() -> Result<T, Status>) {
    let until = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    loop {
        if let Err(status) = call().await
            && reason(&status) == "OVERLOADED"
        {
            assert_eq!(status.code(), Code::ResourceExhausted);
            assert!(api::status::ClientError::from(status).certainly_not_done);
            return;
        }
        assert!(tokio::time::Instant::now() < until, "no call was refused");
    }
}

/// Creates a tenant and an operator for it.
async fn tenants_operator(node: &TestNode, of: &str) -> Channel {
    node.decide(tenant(of)).await;
    let who = format!("{of}-operator");
    node.bind(&who, Scope::Tenant(name(of)), Role::Operator).await;
    node.client(Some(operator(&who)))
}

#[tokio::test]
async fn slow_reads_of_one_tenant_do_not_block_others() {
    let mut config = Config::default();
    (config.server.calls_max, config.server.calls_per_tenant_max) = (4, 2);
    (config.server.at_least_ms, config.server.call_timeout_ms) = (60_000, 60_000);
    let node = TestNode::start_with(config).await;
    let (acme, beta) =
        (tenants_operator(&node, "acme").await, tenants_operator(&node, "beta").await);
    let root = admin(&node).await;
    let get = |of: &str, at_least| v1::GetRequest {
        resource: format!("tenants/{of}"),
        at_least,
        ..Default::default()
    };
    // More slow reads than the tenant's quota, by two of its operators.
    node.bind("second", Scope::Tenant(name("acme")), Role::Viewer).await;
    let second = node.client(Some(operator("second")));
    let crowd: Vec<_> = [&acme, &acme, &acme, &second, &second, &second]
        .map(|channel| {
            let mut tenants = v1::tenants_client::TenantsClient::new(channel.clone());
            let slow = get("acme", u64::MAX);
            tokio::spawn(async move { tenants.get(slow).await })
        })
        .into();
    let mut tenants = v1::tenants_client::TenantsClient::new(second.clone());
    until_overloaded(async || tenants.get(get("acme", 0)).await).await;
    for (channel, of) in [(&beta, "beta"), (&root, "beta")] {
        let mut tenants = v1::tenants_client::TenantsClient::new(channel.clone());
        tenants.get(get(of, 0)).await.unwrap();
    }
    let mut stranger = v1::tenants_client::TenantsClient::new(beta.clone());
    let denied = stranger.get(get("acme", 0)).await.unwrap_err();
    assert_eq!(
        denied.code(),
        Code::NotFound,
        "a caller without a role uses none of the tenant's quota"
    );
    let until = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    crowd.iter().for_each(tokio::task::JoinHandle::abort);
    while tenants.get(get("acme", 0)).await.is_err() {
        assert!(tokio::time::Instant::now() < until, "the quota is released");
    }
}

#[tokio::test]
async fn watches_of_one_caller_do_not_block_others() {
    let watch = WatchConfig { watches_max: 4, ..WatchConfig::default() };
    let node = TestNode::start_with(Config { watch, ..Config::default() }).await;
    let (root, acme) = (admin(&node).await, tenants_operator(&node, "acme").await);
    let open = async |channel: &Channel, tenant: &str| {
        let asked = v1::WatchRequest { tenant: tenant.to_owned(), ..Default::default() };
        v1::watch_client::WatchClient::new(channel.clone()).watch(asked).await
    };
    let mut held = Vec::new();
    for tenant in ["", "acme", ""] {
        held.push(open(&root, tenant).await.unwrap());
    }
    let refused = open(&root, "").await.unwrap_err();
    assert_eq!(
        (refused.code(), reason(&refused).as_str()),
        (Code::ResourceExhausted, "OVERLOADED")
    );
    let _other = open(&acme, "acme").await.unwrap();
    // The slot of a watch is free when its client disconnects.
    held.pop();
    let until = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    while open(&root, "").await.is_err() {
        assert!(tokio::time::Instant::now() < until, "the quota is released");
    }
}

#[tokio::test]
async fn request_memory_is_limited() {
    let mut config = Config::default();
    config.server.request_bytes_max = api::limits::REQUEST_BYTES_MAX;
    (config.server.at_least_ms, config.server.call_timeout_ms) = (60_000, 60_000);
    let node = TestNode::start_with(config).await;
    let acme = tenants_operator(&node, "acme").await;
    let list = |at_least, bytes| v1::ListRequest {
        tenant: "acme".to_owned(),
        selector: "x".repeat(bytes),
        at_least,
        ..Default::default()
    };
    let mut hosts = v1::hosts_client::HostsClient::new(acme);
    let mut slow = hosts.clone();
    let held = list(u64::MAX, 3 << 20);
    // This request may itself be rejected while the other one is read.
    let held = tokio::spawn(async move {
        while slow.list(held.clone()).await.is_err_and(|status| reason(&status) == "OVERLOADED") {}
    });
    until_overloaded(async || hosts.list(list(0, 3 << 20)).await).await;
    hosts.list(list(0, 0)).await.unwrap();
    held.abort();
    let until = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    loop {
        let refused = hosts.list(list(0, 3 << 20)).await.unwrap_err();
        if reason(&refused) == "FIELD" {
            break;
        }
        assert!(tokio::time::Instant::now() < until, "the quota is released: {refused:?}");
    }
}
