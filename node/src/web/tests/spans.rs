//! The tenant and the request id in log lines.

use super::*;
use api::v1::{ListRequest, hosts_client::HostsClient};
use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt};

#[tokio::test]
async fn log_lines_of_every_kind_of_call_have_its_tenant_and_id() {
    // With only one dispatcher, `tracing` would remember that the threads of other tests log nothing.
    let _second =
        tracing::Dispatch::new(tracing_subscriber::registry().with(EnvFilter::new("off")));
    let log = tempfile::NamedTempFile::new().unwrap();
    let file = Arc::new(log.reopen().unwrap());
    let subscriber = tracing_subscriber::registry()
        .with(EnvFilter::new("info,node::web=debug,node_core::access::layer=debug"))
        .with(fmt::layer().with_ansi(false).with_writer(file.clone()))
        .with(fmt::layer().json().with_writer(file));
    let _default = tracing::subscriber::set_default(subscriber);

    let node = super::hooks::start().await;
    let ann = client(&node, "ann", Role::Viewer).await;
    for (id, call) in [
        ("rest", ("GET", "/v1/tenants/acme/hosts")),
        ("registry", ("GET", "/v2/acme/shop/tags/list")),
        ("npm", ("GET", "/npm/acme/shop")),
        ("hook", ("POST", "/hooks/git/acme/stores")),
        ("\" forged", ("GET", "/v1/tenants/acme/hosts")),
    ] {
        ann.send(call, &[("x-request-id", id)], "").await;
    }
    let mut request =
        tonic::Request::new(ListRequest { tenant: "acme".into(), ..Default::default() });
    request.metadata_mut().insert("x-request-id", "grpc".parse().unwrap());
    let channel = node.client(Some(node_core::testing::operator("ann")));
    HostsClient::new(channel).list(request).await.unwrap();

    let lines = std::fs::read_to_string(log.path()).unwrap();
    for id in ["rest", "registry", "npm", "hook", "grpc"] {
        assert!(
            lines.contains(&format!(r#"request{{id="{id}" tenant="acme"}}: "#)),
            "{id}: {lines}"
        );
        assert!(lines.contains(&format!(r#""id":"{id}","tenant":"acme""#)), "{id}: {lines}");
    }
    assert!(!lines.contains("forged"), "{lines}");
}
