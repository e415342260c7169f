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

/// All that the tenant `other` hears while it sends `guess` for `bytes`, through nodes 1 and 3 in turn.
async fn answers_to(three: &ThreeNodeCluster, bytes: &[u8], guess: &[u8]) -> Vec<String> {
    let mut clients = [1, 3].map(|node| three.client(node, operator("root")));
    let asked =
        v1::GetUploadRequest { tenant: "other".into(), digest: Digest::of(bytes).to_string() };
    let unknown = clients[0].get_upload(asked).await;
    let mut heard =
        vec![unknown.map_or_else(|status| reason(&status), |found| format!("{found:?}"))];
    let upload = begin(&mut clients[0], "other", bytes).await.unwrap();
    for (turn, offset) in (0..upload.size_bytes).step_by(upload.chunk_bytes as usize).enumerate() {
        let written = write(&mut clients[turn % 2], &upload, guess, offset).await;
        heard.push(format!("{:?}", written.map_err(|status| reason(&status))));
        for client in &mut clients {
            heard.push(begin(client, "other", bytes).await.unwrap().offset.to_string());
        }
    }
    for client in &mut clients {
        heard.push(reason(&finish(client, &upload).await.unwrap_err()));
    }
    heard
}

#[tokio::test]
async fn answers_to_a_guess_do_not_depend_on_the_image_of_another_tenant() {
    let bytes = image();
    let mut nearly_right = bytes.clone();
    *nearly_right.last_mut().unwrap() ^= 1;
    let empty = ThreeNodeCluster::start(config()).await;
    empty.kill(2).await;
    let expected = answers_to(&empty, &bytes, &nearly_right).await;
    assert!(expected.iter().any(|answer| answer == errors::IMAGE_DIGEST), "{expected:?}");
    let three = one_node_lacks(&bytes).await;
    for guess in [vec![0; bytes.len()], nearly_right] {
        assert_eq!(answers_to(&three, &bytes, &guess).await, expected);
    }
    push(&mut three.client(3, operator("root")), "other", &bytes).await;
}

#[tokio::test]
async fn wrong_bytes_do_not_remove_an_image_that_waits_for_its_registration() {
    let (three, bytes) = (ThreeNodeCluster::start(config()).await, image());
    let (mut client, local) =
        (three.client(1, operator("root")), &three.nodes[0].images.inner.local);
    let upload = begin(&mut client, "acme", &bytes).await.unwrap();
    send(&mut client, &upload, &bytes).await;
    local.finish(&item("acme", &bytes)).await.unwrap();
    let upload = begin(&mut client, "other", &bytes).await.unwrap();
    send(&mut client, &upload, &vec![0; bytes.len()]).await;
    assert_eq!(reason(&finish(&mut client, &upload).await.unwrap_err()), errors::IMAGE_DIGEST);
    assert!(local.stored_part(&item("acme", &bytes)).await.unwrap().complete);
}

#[tokio::test]
async fn overlapping_pushes_of_one_image_all_succeed() {
    let (three, bytes) = (ThreeNodeCluster::start(config()).await, image());
    let pushes = [("acme", 1), ("acme", 1), ("acme", 2), ("other", 1), ("other", 3)];
    let pushes = pushes.map(async |(tenant, node)| {
        push(&mut three.client(node, operator("root")), tenant, &bytes).await
    });
    futures::future::join_all(pushes).await;
}

#[tokio::test]
async fn node_that_catches_up_counts_only_the_bytes_that_the_tenant_has_sent() {
    let bytes = image();
    let three = one_node_lacks(&bytes).await;
    let mut holder = three.client(1, operator("root"));
    let upload = begin(&mut holder, "other", &bytes).await.unwrap();
    let sent = write(&mut holder, &upload, &bytes, 0).await.unwrap();
    assert!(sent < upload.size_bytes);
    three.nodes[2].images.inner.local.remove(&item("other", &bytes), true).await.unwrap();
    for call in ["fetches", "finds its own bytes"] {
        let resumed = begin(&mut three.client(3, operator("root")), "other", &bytes).await.unwrap();
        assert_eq!(resumed.offset, sent, "the call that {call}");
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

#[tokio::test]
async fn late_chunk_begins_no_upload_on_a_node_that_had_the_content() {
    let (three, bytes) = (ThreeNodeCluster::start(config()).await, image());
    let (node, late) = (&three.nodes[0].images, item("other", &bytes));
    push(&mut three.client(1, operator("root")), "acme", &bytes).await;
    assert!(node.finish_for_node(&late).await.unwrap());
    assert!(node.take(&late, 0, bytes[..10].to_vec().into()).await.unwrap().complete);
    assert_eq!(node.inner.local.store.uploads(), []);
}
