//! The metrics of one tenant.

use super::*;
use node_core::testing::{cluster, deployment, digest, host, image, package, spec};

async fn series(client: &Client<'_>, path: &str) -> Vec<String> {
    let answer = client.get(path).await;
    assert_eq!(answer.status, 200, "{:?}", answer.body);
    assert_eq!(answer.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let text = String::from_utf8_lossy(&answer.body).into_owned();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

#[tokio::test]
async fn viewer_gets_the_series_of_its_tenant_and_no_others() {
    let node = start().await;
    for (tenant, number) in [("acme", 1), ("other", 2)] {
        node.decide(host(tenant, "h1")).await;
        node.decide(cluster(tenant, "north")).await;
        node.decide(image(tenant, digest(number))).await;
        node.decide(package(tenant, "web", digest(number))).await;
        node.decide(deployment(tenant, "shop", spec("web", "north"))).await;
    }
    let ann = client(&node, "ann", Role::Viewer).await;
    let own = series(&ann, "/metrics?tenant=acme").await;
    assert!(own.iter().all(|line| line.contains("{tenant=\"acme\"")), "{own:?}");
    for wanted in [
        r#"muster_hosts{tenant="acme",contact="new"} 1"#,
        r#"muster_content_bytes{tenant="acme"} 1"#,
        r#"muster_deployment_update_halted{tenant="acme",deployment="shop"} 0"#,
    ] {
        assert!(own.iter().any(|line| line == wanted), "{wanted} in {own:?}");
    }

    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    let all = series(&ann, "/metrics").await;
    for wanted in [r#"muster_hosts{contact="new"} 2"#, "muster_content_bytes 2"] {
        assert!(all.iter().any(|line| line == wanted), "{wanted} in {all:?}");
    }
    assert_eq!(ann.get("/metrics?tenant=missing").await.status, 404);
    for query in ["tenant=", "tenant=Acme", "tenant=acme%22", "tenant=acme&tenant=other"] {
        assert_eq!(ann.get(&format!("/metrics?{query}")).await.status, 400, "{query}");
    }
}

#[tokio::test]
async fn viewer_cannot_tell_which_other_tenants_exist() {
    let node = start().await;
    let ann = client(&node, "ann", Role::Viewer).await;
    let other = ann.get("/metrics?tenant=other").await;
    let missing = ann.get("/metrics?tenant=missing").await;
    assert_eq!((other.status, missing.status), (403, 403));
    assert_eq!(other.body, missing.body);
    let anonymous = Client { node: &node, password: None }.get("/metrics?tenant=acme").await;
    assert_eq!(anonymous.status, 401);
    assert_eq!(anonymous.header(WWW_AUTHENTICATE), "Basic realm=\"muster\"");

    node.decide(Command::DeleteTenant { tenant: name("acme") }).await;
    node.decide(tenant("acme")).await;
    assert_ne!(ann.get("/metrics?tenant=acme").await.status, 200, "the role ended with its tenant");
}

#[tokio::test]
async fn dashboard_needs_only_the_metrics_of_a_tenant() {
    let node = start().await;
    let answer = client(&node, "ann", Role::Viewer).await.get("/metrics?tenant=acme").await;
    let described = String::from_utf8_lossy(&answer.body);
    let words = include_str!("../../../../docs/grafana-dashboard.json")
        .split(|c: char| !c.is_ascii_lowercase() && c != '_');
    for metric in words.filter(|word| word.starts_with("muster_")) {
        assert!(described.contains(&format!("# TYPE {metric} gauge\n")), "{metric}");
    }
}

#[tokio::test]
async fn node_without_a_majority_says_so_beside_its_problems() {
    let node = start().await;
    let ann = client(&node, "ann", Role::Viewer).await;
    node.bind("ann", Scope::Cluster, Role::Viewer).await;
    for id in [1, 2].map(model::NodeId) {
        let (peer_addr, client_addr) = (format!("10.0.0.{id}:1"), format!("10.0.0.{id}:2"));
        let feature_level_max = model::FEATURE_LEVEL_MAX;
        let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
        node.decide_as(model::Caller::Node(id), command).await;
    }
    *node.context.backups.lock() = (Some(node.context.clock.now()), "no space".to_owned());
    crate::vitals::look(&node.context).await;
    let ledger = node.context.memory_ledger();
    let led = *ledger.leadership().borrow();
    for (quorum_at, status, value) in [(led.quorum_at, 200, 1), (None, 503, 0)] {
        ledger.set_leadership(consensus::Leadership { quorum_at, ..led });
        assert_eq!(ann.get("/readyz").await.status, status);
        let mut health = tonic_health::pb::health_client::HealthClient::new(node.client(None));
        let answer = health.check(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
        assert_eq!(answer.get_ref().status().as_str_name() == "SERVING", status == 200);
        let all = series(&ann, "/metrics").await;
        for wanted in [
            &format!("muster_has_leader {value}"),
            &format!("muster_leader {value}"),
            "muster_backup_failing 1",
            r#"muster_node_problem{node="1",kind="backups",health="degraded"} 1"#,
        ] {
            assert!(all.iter().any(|line| line == wanted), "{wanted} in {all:?}");
        }
    }
}
