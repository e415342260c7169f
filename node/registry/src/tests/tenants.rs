//! Two tenants upload the same content. Neither gets it without sending all of it.

use super::*;

/// Nodes 1 and 3 are alive. Only the first has the image of `acme`, as before a repair.
async fn one_node_lacks(bytes: &[u8]) -> ThreeNodeCluster {
    let three = ThreeNodeCluster::start(config()).await;
    three.kill(2).await;
    push(&mut three.client(1, operator("root")), "acme", bytes).await;
    three.nodes[2].images.inner.local.remove(&item("acme", bytes), false).await.unwrap();
    three
}

#[tokio::test]
async fn wrong_bytes_on_a_node_without_the_image_prove_nothing() {
    let bytes = image();
    let three = one_node_lacks(&bytes).await;
    let (mut holder, mut other) =
        (three.client(1, operator("root")), three.client(3, operator("root")));
    let (upload, guess) = (begin(&mut other, "other", &bytes).await.unwrap(), vec![0; bytes.len()]);
    for offset in (0..upload.size_bytes).step_by(upload.chunk_bytes as usize) {
        // The node stores the chunk before it asks the others.
        drop(write(&mut other, &upload, &guess, offset).await);
    }
    assert_eq!(reason(&finish(&mut holder, &upload).await.unwrap_err()), "UPLOAD_OFFSET");
    assert_eq!(reason(&finish(&mut other, &upload).await.unwrap_err()), errors::IMAGE_DIGEST);
    assert_eq!(reason(&finish(&mut holder, &upload).await.unwrap_err()), "UPLOAD_OFFSET");
    push(&mut other, "other", &bytes).await;
}

#[tokio::test]
async fn node_that_catches_up_counts_only_the_bytes_that_the_tenant_has_sent() {
    let bytes = image();
    let three = one_node_lacks(&bytes).await;
    let mut holder = three.client(1, operator("root"));
    let upload = begin(&mut holder, "other", &bytes).await.unwrap();
    write(&mut holder, &v1::Upload { chunk_bytes: 10, ..upload }, &bytes, 0).await.unwrap();
    three.nodes[2].images.inner.local.remove(&item("other", &bytes), true).await.unwrap();
    for call in ["fetches", "finds its own bytes"] {
        let resumed = begin(&mut three.client(3, operator("root")), "other", &bytes).await.unwrap();
        assert_eq!(resumed.offset, 10, "the call that {call}");
    }
}

#[tokio::test]
async fn upload_that_another_tenant_overtakes_can_be_finished() {
    let (three, bytes) = (ThreeNodeCluster::start(config()).await, image());
    let mut client = three.client(1, operator("root"));
    let upload = begin(&mut client, "other", &bytes).await.unwrap();
    write(&mut client, &upload, &bytes, 0).await.unwrap();
    push(&mut client, "acme", &bytes).await;
    push(&mut client, "other", &bytes).await;
}
