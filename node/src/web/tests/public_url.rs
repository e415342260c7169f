//! The web port's public address in the install line and in the names of images.

use super::*;

async fn start_at(public_url: &str) -> TestNode {
    let mut config = node_core::Config::default();
    config.web.public_url = public_url.to_owned();
    let node = TestNode::start_with(config).await;
    node.context.web.set("10.0.0.1:7402".to_owned()).unwrap();
    node.decide(tenant("acme")).await;
    node
}

#[tokio::test]
async fn install_line_downloads_from_the_public_url_and_names_it_as_the_last_server() {
    // A tunnel needs the root of its server.
    for (root, has_tunnel) in
        [("https://example.com:8443", true), ("https://example.com/muster", false)]
    {
        let node = start_at(&format!("{root}/ui/")).await;
        let (client, asked) = (
            client(&node, "ann", Role::Operator).await,
            json!({ "tenant": "acme", "locked": true }),
        );
        let answer =
            client.send(("POST", "/v1/Programs/GetInstallLine"), &[], asked.to_string()).await;
        let line = answer.json()["line"].as_str().unwrap().to_owned();
        assert!(
            line.contains(&format!("'{root}/install.sh'")) && !line.contains(":7402"),
            "{line}"
        );
        let last = line.rsplit([' ', ',']).next().unwrap().trim_matches('\'');
        assert_eq!(last.starts_with("https://").then_some(last), has_tunnel.then_some(root));
    }
}

#[tokio::test]
async fn image_is_found_under_the_public_name() {
    let node = start_at("https://muster.invalid").await;
    push_container(&node, ("web", "1"), "files").await;
    let client = client(&node, "ann", Role::Operator).await;
    let resolve = async |reference: &str| {
        let asked = json!({ "tenant": "acme", "reference": reference }).to_string();
        client.send(("POST", "/v1/Artifacts/Resolve"), &[], asked).await.json()
    };
    let found = resolve("muster.invalid/acme/web:1").await;
    assert!(found["image"].is_object(), "{found}");
    let missing = resolve("muster.invalid:443/acme/web:2").await.to_string();
    assert!(missing.contains("has the tags 1"), "{missing}");
}
