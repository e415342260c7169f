//! The containers of an application image are stored, shared and deleted like other images of its tenant.

use super::*;
use artifact::archive;
use model::{Role, Scope};
use node_core::testing::packed;
use serde_json::json;
use std::fs;

const LAYER: &[u8] = b"the files of the container";

/// An archive in the format of earlier releases of Docker.
fn saved() -> Vec<u8> {
    let config = json!({
        "architecture": "amd64", "os": "linux", "config": { "ExposedPorts": { "6379/tcp": {} } },
        "rootfs": { "diff_ids": [Digest::of(LAYER)] },
    });
    let (config, list) =
        (config.to_string(), json!([{ "Config": "c", "Layers": ["l"] }]).to_string());
    let mut tar = Vec::new();
    for (path, content) in
        [("c", config.as_bytes()), ("l", LAYER), ("manifest.json", list.as_bytes())]
    {
        let (before, after) = archive::frame(path, content.len() as u64).unwrap();
        tar.extend([before, content.to_vec(), after].concat());
    }
    [tar, archive::END.to_vec()].concat()
}

/// An image whose only module has this payload.
fn with_payload(payload: &[u8]) -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let application = r#"{"schema_version": 1, "name": "shop", "version": "1.0.0"}"#;
    fs::write(folder.path().join("application.json"), application).unwrap();
    let module = folder.path().join("cache");
    fs::create_dir(&module).unwrap();
    fs::write(module.join("package.json"), r#"{"name": "cache", "version": "1.0.0"}"#).unwrap();
    fs::write(module.join("package.container"), payload).unwrap();
    packed(folder.path())
}

async fn refusal(client: &mut Client, tenant: &str, bytes: &[u8]) -> String {
    let upload = begin(client, tenant, bytes).await.unwrap();
    send(client, &upload, bytes).await;
    reason(&finish(client, &upload).await.unwrap_err())
}

#[tokio::test]
async fn archive_becomes_an_image_of_its_tenant_until_nothing_needs_it() {
    let three = ThreeNodeCluster::start(config()).await;
    let mut client = three.client(1, operator("root"));
    let embedding = push(&mut client, "acme", &with_payload(&saved())).await;
    let main = embedding.containers.unwrap().modules.remove(0);
    let container = &main.artifacts["main"];
    assert_eq!(main.ports["tcp-6379"], 6379);
    let mut elsewhere = three.client(2, operator("root"));
    assert_eq!(download(&mut elsewhere, "acme", Digest::of(LAYER), 0).await.unwrap(), LAYER);

    let named = with_payload(container.as_bytes());
    assert_eq!(refusal(&mut client, "other", &named).await, "UNKNOWN_IMAGE");
    assert!(download(&mut client, "other", Digest::of(LAYER), 0).await.is_err());
    let naming = push(&mut client, "acme", &named).await;
    assert_eq!(naming.containers.unwrap().modules[0], main);

    let layer = model::Digest(*Digest::of(LAYER).as_bytes());
    let delete = |digest: &str| Command::DeleteImage {
        tenant: name("acme"),
        digest: digest.parse().unwrap(),
    };
    three.decide(delete(&embedding.digest)).await;
    assert!(three.ledger.read(|state| state.needs_blob(layer)), "the other image names it");
    three.decide(delete(&naming.digest)).await;
    push(&mut client, "acme", &with_payload(&saved())).await;
    three.decide(delete(&embedding.digest)).await;
    assert!(!three.ledger.read(|state| state.needs_blob(layer)));
}

#[tokio::test]
async fn publisher_cannot_make_a_node_fetch_an_image() {
    let three = ThreeNodeCluster::start(config()).await;
    three
        .decide(Command::bind_role(name("ci"), Scope::Tenant(name("acme")), Role::Publisher))
        .await;
    let mut client = three.client(1, operator("ci"));
    let registry = &three.nodes[2].client_addr;
    let named = with_payload(format!("{registry}/cache@{}", Digest::of(b"")).as_bytes());
    assert_eq!(refusal(&mut client, "acme", &named).await, "ROLE");
    push(&mut client, "acme", &with_payload(&saved())).await;
}
