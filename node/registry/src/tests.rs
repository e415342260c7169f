//! Tests with three nodes in one process, over real TLS on loopback, with one in-memory ledger and
//! a disk each.

mod cluster;
mod containers;
mod deltas;
mod files;
mod outside;
mod pulls;
mod tenants;

pub(crate) use outside::{script, serve_bodies};

use super::{Item, errors};
use api::{status::ClientError, v1};
use artifact::{Digest, defaults::of_app_image};
use cluster::{Client, ThreeNodeCluster, bad_image, config, until};
use consensus::Ledger;
use model::{Command, Resources};
use node_core::testing::{agent, host, image_bytes as image, name, operator, tenant};
use tonic::{Code, Status};

fn reason(status: &Status) -> String {
    ClientError::from(status.clone()).reason
}

async fn begin(client: &mut Client, tenant: &str, bytes: &[u8]) -> Result<v1::Upload, Status> {
    let (tenant, digest) = (tenant.to_owned(), Digest::of(bytes).to_string());
    let size_bytes = bytes.len() as u64;
    let asked = v1::BeginUploadRequest { tenant, digest, size_bytes };
    client.begin_upload(asked).await.map(tonic::Response::into_inner)
}

/// Sends the chunk at `offset` with the digest of `bytes`.
async fn write(
    client: &mut Client,
    upload: &v1::Upload,
    bytes: &[u8],
    offset: u64,
) -> Result<u64, Status> {
    let (tenant, hex) = upload.id.split_once('-').unwrap();
    let end = bytes.len().min(offset as usize + upload.chunk_bytes as usize);
    let asked = v1::WriteChunkRequest {
        tenant: tenant.to_owned(),
        upload_id: upload.id.clone(),
        offset,
        data: bytes[offset as usize..end].to_vec().into(),
        digest: format!("sha256:{hex}"),
    };
    client.write_chunk(asked).await.map(|answer| answer.into_inner().durable_offset)
}

async fn send(client: &mut Client, upload: &v1::Upload, bytes: &[u8]) {
    let mut offset = upload.offset;
    while offset < bytes.len() as u64 {
        offset = write(client, upload, bytes, offset).await.unwrap();
    }
}

async fn finish(
    client: &mut Client,
    upload: &v1::Upload,
) -> Result<v1::FinishUploadResponse, Status> {
    let (tenant, hex) = upload.id.split_once('-').unwrap();
    let asked = v1::FinishUploadRequest {
        tenant: tenant.to_owned(),
        upload_id: upload.id.clone(),
        digest: format!("sha256:{hex}"),
        request_id: String::new(),
    };
    client.finish_upload(asked).await.map(tonic::Response::into_inner)
}

async fn push(client: &mut Client, tenant: &str, bytes: &[u8]) -> v1::Image {
    let upload = begin(client, tenant, bytes).await.unwrap();
    send(client, &upload, bytes).await;
    finish(client, &upload).await.unwrap().image.unwrap()
}

async fn download(
    client: &mut Client,
    tenant: &str,
    digest: Digest,
    offset: u64,
) -> Result<Vec<u8>, Status> {
    let asked = v1::DownloadRequest {
        tenant: tenant.to_owned(),
        digest: digest.to_string(),
        offset,
        ..Default::default()
    };
    let mut chunks = client.download(asked).await?.into_inner();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        assert_eq!(chunk.offset, offset + bytes.len() as u64);
        bytes.extend_from_slice(&chunk.data);
    }
    Ok(bytes)
}

#[tokio::test]
async fn image_missing_on_all_nodes_can_be_pushed_again() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let digest = Digest::of(&bytes);
    let mut client = three.client(1, operator("root"));
    let first = push(&mut client, "acme", &bytes).await;
    // A node without the image may be fetching it from another node at this moment.
    until("no node has it", || async {
        for node in &three.nodes {
            node.images.inner.local.remove(&item("acme", &bytes), false).await.unwrap();
        }
        let mut client = three.client(1, operator("root"));
        let upload = begin(&mut client, "acme", &bytes).await.unwrap();
        (!upload.finished).then_some(())
    })
    .await;
    assert_eq!(push(&mut client, "acme", &bytes).await, first);
    assert!(begin(&mut client, "acme", &bytes).await.unwrap().finished);
    assert!(
        download(&mut three.client(2, agent("acme", "h1")), "acme", digest, 0).await.unwrap()
            == bytes
    );
}

fn item(tenant: &str, bytes: &[u8]) -> Item {
    Item::upload(&name(tenant), Digest::of(bytes), bytes.len() as u64).unwrap()
}

#[tokio::test]
async fn chunk_is_acknowledged_by_majority_and_upload_becomes_image() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let mut client = three.client(1, operator("root"));
    let upload = begin(&mut client, "acme", &bytes).await.unwrap();
    assert_eq!((upload.offset, upload.size_bytes, upload.finished), (0, bytes.len() as u64, false));
    let mut offset = 0;
    let mut chunks = 0;
    while offset < bytes.len() as u64 {
        offset = write(&mut client, &upload, &bytes, offset).await.unwrap();
        chunks += 1;
        let mut holders = 0;
        for node in &three.nodes {
            let held = node.images.stored_part(&item("acme", &bytes)).await.unwrap();
            holders += usize::from(held.durable() >= offset);
        }
        assert!(holders >= 2, "{holders} nodes hold {offset} bytes");
    }
    assert!(chunks > 3, "{chunks}");
    let image = finish(&mut client, &upload).await.unwrap().image.unwrap();
    assert_eq!(image.size_bytes, bytes.len() as u64);
    // A repeated finish has the same result, and an agent can download from any node and any
    // offset.
    assert_eq!(finish(&mut client, &upload).await.unwrap().image.unwrap(), image);
    assert!(begin(&mut client, "acme", &bytes).await.unwrap().finished);
    for node in 1..=3 {
        let mut agent = three.client(node, agent("acme", "h1"));
        let got = download(&mut agent, "acme", Digest::of(&bytes), 0).await.unwrap();
        assert!(got == bytes, "node {node}");
        let rest = download(&mut agent, "acme", Digest::of(&bytes), 700).await.unwrap();
        assert!(rest == bytes[700..], "node {node}");
    }
}

#[tokio::test]
async fn upload_continues_on_another_node_after_last_acknowledged_chunk() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let mut first = three.client(1, operator("root"));
    let upload = begin(&mut first, "acme", &bytes).await.unwrap();
    let one = write(&mut first, &upload, &bytes, 0).await.unwrap();
    let two = write(&mut first, &upload, &bytes, one).await.unwrap();
    // Node 3 lacks the chunks when node 1 dies; node 2 has all acknowledged bytes.
    let behind = item("acme", &bytes);
    for node in [1, 2] {
        until("the chunk is everywhere", || async {
            let held = three.nodes[node].images.stored_part(&behind).await.unwrap();
            (held.sent == two).then_some(())
        })
        .await;
    }
    three.nodes[2].images.inner.local.remove(&behind, false).await.unwrap();
    three.kill(1).await;
    let mut third = three.client(3, operator("root"));
    let asked =
        v1::GetUploadRequest { tenant: "acme".to_owned(), digest: behind.digest.to_string() };
    let found = third.get_upload(asked).await.unwrap().into_inner();
    assert_eq!((found.offset, found.id.clone()), (two, upload.id));
    assert_eq!(three.nodes[2].images.stored_part(&behind).await.unwrap().sent, two);
    send(&mut third, &found, &bytes).await;
    finish(&mut third, &found).await.unwrap();
    let got = download(&mut third, "acme", behind.digest, 0).await.unwrap();
    assert!(got == bytes);
}

#[tokio::test]
async fn next_chunk_may_go_to_another_node() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let mut first = three.client(1, operator("root"));
    let upload = begin(&mut first, "acme", &bytes).await.unwrap();
    let one = write(&mut first, &upload, &bytes, 0).await.unwrap();
    let mut second = three.client(2, operator("root"));
    let two = write(&mut second, &upload, &bytes, one).await.unwrap();
    assert!(two > one);
    let gap = write(&mut second, &upload, &bytes, two + 1).await.unwrap_err();
    assert_eq!((gap.code(), reason(&gap).as_str()), (Code::OutOfRange, "UPLOAD_OFFSET"));
    let repeated = write(&mut first, &upload, &bytes, 0).await.unwrap();
    assert!(repeated >= one, "{repeated}");
    let early = finish(&mut first, &upload).await.unwrap_err();
    assert_eq!(ClientError::from(early).metadata["offset"], two.to_string());
}

#[tokio::test]
async fn no_chunk_is_acknowledged_without_majority() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let mut client = three.client(1, operator("root"));
    let upload = begin(&mut client, "acme", &bytes).await.unwrap();
    three.kill(2).await;
    let one = write(&mut client, &upload, &bytes, 0).await.unwrap();
    three.kill(3).await;
    for _ in 0..2 {
        let refused = write(&mut client, &upload, &bytes, one).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused}");
        assert!(ClientError::from(refused).is_worth_repeating());
    }
    let refused = begin(&mut client, "acme", &bytes).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
}

async fn nothing_is_left(three: &ThreeNodeCluster, bytes: &[u8]) {
    let item = item("acme", bytes);
    for node in &three.nodes {
        until("the rejected upload is removed", || async {
            let held = node.images.stored_part(&item).await.unwrap();
            let stored = node.images.stored_size(&item).await.unwrap();
            (held == super::StoredPart::default() && stored.is_none()).then_some(())
        })
        .await;
    }
    assert_eq!(three.ledger.read(|state| state.images.iter().count()), 0);
}

#[tokio::test]
async fn upload_with_wrong_digest_is_rejected_and_removed() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let mut other = bytes.clone();
    *other.last_mut().unwrap() ^= 1;
    let mut client = three.client(2, operator("root"));
    let upload = begin(&mut client, "acme", &bytes).await.unwrap();
    send(&mut client, &upload, &other).await;
    let refused = finish(&mut client, &upload).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert_eq!(reason(&refused), errors::IMAGE_DIGEST);
    nothing_is_left(&three, &bytes).await;
    // The correct bytes can still be uploaded.
    push(&mut client, "acme", &bytes).await;
}

#[tokio::test]
async fn malformed_image_is_rejected_with_all_violations_and_removed() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = bad_image();
    let mut client = three.client(1, operator("root"));
    let upload = begin(&mut client, "acme", &bytes).await.unwrap();
    send(&mut client, &upload, &bytes).await;
    let refused = finish(&mut client, &upload).await.unwrap_err();
    let refused = ClientError::from(refused);
    assert_eq!((refused.code, refused.reason.as_str()), (Code::InvalidArgument, "IMAGE_LAYOUT"));
    let listed: Vec<String> = refused
        .violations
        .iter()
        .map(|violation| {
            format!("{}: {}", violation.field, violation.description.split_once(' ').unwrap().0)
        })
        .collect();
    let expected = [
        "application.json name: [bad-name]",
        "application.json version: [bad-version]",
        "folder/: [unknown-folder]",
        "stray.txt: [unknown-file-at-root]",
    ];
    for one in expected {
        assert!(listed.iter().any(|line| line == one), "{one} is not in {listed:?}");
    }
    nothing_is_left(&three, &bytes).await;
}

#[tokio::test]
async fn other_tenant_must_upload_the_whole_image_itself() {
    let three = ThreeNodeCluster::start(config()).await;
    let bytes = image();
    let digest = Digest::of(&bytes);
    let mut client = three.client(1, operator("root"));
    push(&mut client, "acme", &bytes).await;
    let mut foreign = three.client(1, agent("other", "h9"));
    let refused = download(&mut foreign, "acme", digest, 0).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::NotFound, "UNKNOWN_TENANT"));
    let refused = download(&mut foreign, "other", digest, 0).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::NotFound, "UNKNOWN_IMAGE"));
    // Knowing the digest is not enough.
    let upload = begin(&mut client, "other", &bytes).await.unwrap();
    assert_eq!((upload.offset, upload.finished), (0, false));
    let refused = finish(&mut client, &upload).await.unwrap_err();
    assert_eq!(reason(&refused), "UPLOAD_OFFSET");
    send(&mut client, &upload, &bytes).await;
    finish(&mut client, &upload).await.unwrap();
    assert!(download(&mut foreign, "other", digest, 0).await.unwrap() == bytes);
}

#[tokio::test]
async fn lost_and_damaged_copies_are_repaired_and_unused_images_removed() {
    let mut config = config();
    config.sweep_ms = 30;
    config.settle_ms = 5;
    config.verify_every_ms = 0;
    config.unused_grace_ms = 0;
    config.upload_idle_ms = 200;
    let three = ThreeNodeCluster::start(config).await;
    for node in &three.nodes {
        drop(node.images.start());
    }
    let bytes = image();
    let digest = Digest::of(&bytes);
    let mut client = three.client(1, operator("root"));
    push(&mut client, "acme", &bytes).await;
    let file = |node: usize, folder: &str| {
        three.nodes[node].context.folders.blobs().join(folder).join(digest.to_hex())
    };
    let is_good = |node: usize| {
        let path = file(node, "blobs/sha256");
        move || std::future::ready((std::fs::read(&path).ok() == Some(image())).then_some(()))
    };
    for node in 0..3 {
        until("every node has a copy", is_good(node)).await;
    }
    std::fs::remove_file(file(1, "blobs/sha256")).unwrap();
    let mut damaged = bytes.clone();
    damaged[100] ^= 1;
    std::fs::write(file(2, "blobs/sha256"), &damaged).unwrap();
    for node in [1, 2] {
        until("the copy is repaired", is_good(node)).await;
    }
    assert!(std::fs::read(file(2, "aside")).unwrap() == damaged);
    let (tenant, wanted) = (name("acme"), model::Digest(*digest.as_bytes()));
    three.decide(Command::DeleteImage { tenant, digest: wanted }).await;
    for node in 0..3 {
        let path = file(node, "blobs/sha256");
        until("the image is removed", || std::future::ready((!path.exists()).then_some(()))).await;
    }
}

#[tokio::test]
async fn damaged_copy_is_never_sent() {
    let mut config = config();
    config.verify_every_ms = 0;
    let three = ThreeNodeCluster::start(config).await;
    let bytes = image();
    let digest = Digest::of(&bytes);
    let mut client = three.client(1, operator("root"));
    push(&mut client, "acme", &bytes).await;
    let path = three.nodes[0].context.folders.blobs().join("blobs/sha256").join(digest.to_hex());
    std::fs::write(path, b"damaged").unwrap();
    assert!(download(&mut client, "acme", digest, 0).await.unwrap() == bytes);
}

#[tokio::test]
async fn uploads_are_limited_in_size_and_number() {
    let mut config = config();
    config.uploads_max = 1;
    config.image_bytes_max = 1 << 20;
    let three = ThreeNodeCluster::start(config).await;
    let mut client = three.client(1, operator("root"));
    let refused = begin(&mut client, "acme", &vec![0; (1 << 20) + 1]).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::InvalidArgument, "FIELD"));
    let upload = begin(&mut client, "acme", b"one").await.unwrap();
    let refused = begin(&mut client, "acme", b"two").await.unwrap_err();
    assert_eq!(
        (refused.code(), reason(&refused).as_str()),
        (Code::ResourceExhausted, "OVERLOADED")
    );
    assert_eq!(begin(&mut client, "acme", b"one").await.unwrap(), upload);
    let refused = begin(&mut client, "nobody", b"one").await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::NotFound, "UNKNOWN_TENANT"));
}

#[test]
fn missing_image_fields_get_defaults() {
    let bytes = image();
    let limits = artifact::ImageLimits::default();
    let valid = artifact::app_image::validate(std::io::Cursor::new(&bytes), &limits).unwrap();
    let mut manifest = valid.manifest;
    manifest.limits = artifact::app_image::ResourceLimits::default();
    manifest.stop_grace_ms = 1_234;
    let application = of_app_image(&manifest, Digest::of(&bytes), &Default::default()).unwrap().0;
    assert_eq!(application.limits, Resources { cpu_millis: 100, memory_bytes: 64 << 20 });
    assert_eq!(application.stop_grace_ms, 1_234);
    assert_eq!(application.name.as_str(), manifest.name);
    let main = model::Digest(*Digest::of(&bytes).as_bytes());
    assert_eq!(application.artifacts.get(&name("main")), Some(&main));
    manifest.limits.memory_bytes = Some(1 << 21);
    let application = of_app_image(&manifest, Digest::of(&bytes), &Default::default()).unwrap().0;
    assert_eq!(application.limits, Resources { cpu_millis: 100, memory_bytes: 1 << 21 });
}

async fn seed(three: &ThreeNodeCluster) {
    for command in [tenant("acme"), tenant("other"), host("acme", "h1"), host("other", "h9")] {
        three.decide(command).await;
    }
}

/// Stores content at node 1 as a client of the registry sends it.
async fn push_content(
    three: &ThreeNodeCluster,
    id: &str,
    bytes: &[u8],
) -> Result<model::Blob, Status> {
    let images = &three.nodes[0].images;
    let mut staging = images.stage(id.parse().unwrap()).await?;
    staging.append(bytes).await.unwrap();
    images.keep_content(&name("acme"), staging).await
}

#[tokio::test]
async fn content_of_a_repository_is_on_a_majority_before_it_is_acknowledged() {
    let three = ThreeNodeCluster::start(config()).await;
    for bytes in [vec![7; 300_000], Vec::new()] {
        let blob = push_content(&three, "one", &bytes).await.unwrap();
        let digest = Digest::of(&bytes);
        assert_eq!(
            blob,
            model::Blob {
                digest: model::Digest(*digest.as_bytes()),
                size_bytes: bytes.len() as u64
            }
        );
        let holders = [&three.nodes[1], &three.nodes[2]]
            .map(async |node| node.images.is_valid(&digest).await.unwrap());
        let [second, third] = holders;
        assert!(second.await || third.await);
    }
    three.kill(2).await;
    push_content(&three, "two", b"two").await.unwrap();
    three.kill(3).await;
    push_content(&three, "three", b"three").await.unwrap_err();
}

#[tokio::test]
async fn one_tenant_cannot_take_all_uploads() {
    let three =
        ThreeNodeCluster::start(node_core::ArtifactsConfig { uploads_max: 4, ..config() }).await;
    let mut client = three.client(1, operator("root"));
    for bytes in [b"1", b"2", b"3"] {
        begin(&mut client, "acme", bytes).await.unwrap();
    }
    assert_eq!(reason(&begin(&mut client, "acme", b"4").await.unwrap_err()), "OVERLOADED");
    begin(&mut client, "other", b"4").await.unwrap();
}
