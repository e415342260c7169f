//! The mirror, asked as containerd asks it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use storage::disk::real::RealDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::images::HostImages;
use crate::images::testing::{TestImage, open};

/// Fetches an image for pods whose layer an import has brought. Returns its name, which has the tag 1.
async fn fetched(
    images: &StoredImages<RealDisk>,
    data: &Path,
    image: &TestImage,
    all: &mut Vec<model::Digest>,
) -> String {
    let digest = image.describe(data, image.layer.len() as u64);
    fs::create_dir_all(&images.local.imported).unwrap();
    fs::write(
        images.local.layer(&Digest::of(&image.layer)),
        zstd::encode_all(&image.layer[..], 1).unwrap(),
    )
    .unwrap();
    all.push(digest);
    images.follow_uses(
        &mut all.iter().map(|digest| ("shop/web@web#1".to_owned(), *digest)),
        &BTreeMap::new(),
    );
    images.fetch(&model::Name::new("acme").unwrap(), digest).await.unwrap();
    format!("web:1@{digest}")
}

#[tokio::test]
async fn mirror_serves_only_the_images_that_it_is_told_to() {
    let (data, mut all) = (tempfile::tempdir().unwrap(), Vec::new());
    let mut images = open(data.path()).await;
    images.mirror.is_enabled = true;
    let (images, [old, new]) = (Arc::new(images), [1, 2].map(TestImage::new));
    let old_name = fetched(&images, data.path(), &old, &mut all).await;
    let new_name = fetched(&images, data.path(), &new, &mut all).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(images.clone().accept(listener));
    let ask = async |verb: &str, path: &str, header: &str| {
        let (mut socket, mut answer) = (TcpStream::connect(address).await.unwrap(), Vec::new());
        socket
            .write_all(format!("{verb} /v2/{path} HTTP/1.0\r\n{header}\r\n").as_bytes())
            .await
            .unwrap();
        socket.read_to_end(&mut answer).await.unwrap();
        let body = answer
            .split_off(answer.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4);
        (String::from_utf8_lossy(&answer[9..12]).into_owned(), body)
    };
    let (tag, layer) =
        ("library/web/manifests/1", format!("library/web/blobs/{}", Digest::of(&old.layer)));
    assert_eq!(ask("GET", tag, "").await.0, "404");

    for names in [[&old_name, &new_name], [&new_name, &old_name]] {
        images.serve(names.map(String::clone).into());
        let served = Digest::of(&ask("GET", tag, "").await.1).to_string();
        assert_eq!(
            Some(served),
            images.pod_image(names[0]).await.mirrored,
            "the first has the tag"
        );
    }
    assert!(ask("GET", &layer, "").await == ("200".to_owned(), old.layer.clone()));
    assert!(
        ask("GET", &layer, "Range: bytes=9-\r\n").await
            == ("206".to_owned(), old.layer[9..].to_vec())
    );
    assert_eq!(ask("DELETE", &layer, "").await.0, "405");
    for other in [format!("{tag}?ns=example.com"), tag.replace("web", "db"), tag.replace('1', "2")]
    {
        assert_eq!(ask("GET", &other, "").await.0, "404", "{other}");
    }
    for (version, status) in [("v1.7.27", "404"), ("v2.1.4-k3s1", "307"), ("2.1.9", "307")] {
        let client = format!("User-Agent: containerd/{version}\r\n");
        assert_eq!(ask("HEAD", "db/manifests/1?ns=example.com", &client).await.0, status);
    }

    let has_missed = || images.layer_missed().now_or_never().is_some();
    assert_eq!([has_missed(), has_missed()], [true, false], "once after the start");
    images.serve(vec![new_name]);
    assert_eq!(ask("GET", &layer, "").await.0, "404");
    assert!(has_missed());
}

#[tokio::test]
async fn host_without_a_mirror_keeps_only_the_documents() {
    let (data, mut all) = (tempfile::tempdir().unwrap(), Vec::new());
    let mut images = open(data.path()).await;
    let name = fetched(&images, data.path(), &TestImage::new(1), &mut all).await;
    let described = images.pod_image(&name).await;
    assert_eq!((described.digests.len(), described.mirrored), (2, None));
    assert_eq!(fs::read_dir(&images.layers).unwrap().count(), 0);
    assert_eq!(images.present().await.unwrap(), BTreeSet::from([all[0]]));
    images.mirror.is_enabled = true;
    assert_eq!(images.present().await.unwrap(), BTreeSet::new());
}
