//! The image store of a real agent fetches layers as deltas.

use super::{
    files::{Site, noise, shop},
    *,
};
use ::agent::images::HostImages;
use serde_json::json;
use std::{collections::BTreeSet, fs, path::PathBuf, sync::atomic::Ordering::Relaxed};

const FILE_BYTES: usize = 400_000;
/// Enough for the documents of an image, and a delta without new files.
const OVERHEAD_BYTES: usize = 4_000;

fn layer(files: &[(&str, &[u8])]) -> Vec<u8> {
    let entry = |(path, content): &(&str, &[u8])| {
        let (before, after) = artifact::archive::frame(path, content.len() as u64).unwrap();
        [before, content.to_vec(), after].concat()
    };
    files.iter().flat_map(entry).chain(artifact::archive::END).collect()
}

/// Gives a tenant a container image with these layers. Each part is registered by itself.
async fn store(site: &Site, tenant: &str, layers: &[&[u8]]) -> model::Digest {
    let descriptor = |bytes: &&[u8]| json!({ "digest": Digest::of(bytes), "size": bytes.len() });
    let diff_ids = Vec::from_iter(layers.iter().map(|layer| Digest::of(layer)));
    let config =
        json!({ "architecture": "", "os": "", "rootfs": { "diff_ids": diff_ids } }).to_string();
    let manifest = json!({
        "config": descriptor(&config.as_bytes()), "layers": Vec::from_iter(layers.iter().map(descriptor)),
    });
    let (manifest, images, tenant) =
        (manifest.to_string(), &site.three.nodes[0].images, name(tenant));
    let zip = std::io::Cursor::new(shop(&[]));
    let any = artifact::app_image::validate(zip, &Default::default()).unwrap().manifest;
    for bytes in layers.iter().copied().chain([config.as_bytes(), manifest.as_bytes()]) {
        let blob = images.keep_bytes(&tenant, bytes).await.unwrap();
        let (application, _) = of_app_image(&any, Digest::of(bytes), &Default::default()).unwrap();
        let described = crate::ImageDescription { blob, application, parts: Default::default() };
        images.register_described(&tenant, &described).await.unwrap();
    }
    model::Digest(*Digest::of(manifest.as_bytes()).as_bytes())
}

/// The copies of a file in all layers of the host.
fn copies(site: &Site, path: &str) -> Vec<PathBuf> {
    let layers = fs::read_dir(site.data.path().join("layers")).unwrap();
    layers.map(|layer| layer.unwrap().path().join(path)).filter(|path| path.exists()).collect()
}

fn has(site: &Site, path: &str, content: &[u8]) -> bool {
    copies(site, path).iter().any(|path| fs::read(path).unwrap() == content)
}

/// A site that has an image with one large file, and that file with a small change.
async fn running() -> (Site, model::Digest, Vec<u8>) {
    let (site, mut program) = (Site::start().await, noise(1, FILE_BYTES));
    let first = store(&site, "acme", &[&layer(&[("app", &program)])]).await;
    assert!(site.fetch(first).await.1 > FILE_BYTES);
    program[1_000] ^= 1;
    (site, first, program)
}

#[tokio::test]
async fn update_sends_only_the_change_and_never_a_layer_that_the_host_has() {
    let (site, _, program) = running().await;
    let top = layer(&[("app", &program)]);
    let second = store(&site, "acme", &[&top]).await;
    assert!(site.fetch(second).await.1 < OVERHEAD_BYTES);
    assert!(has(&site, "app", &program));

    site.images.retain([second].into()).await.unwrap();
    let rebased = store(&site, "acme", &[&layer(&[("base", b"patched")]), &top]).await;
    assert!(site.fetch(rebased).await.1 < 2 * OVERHEAD_BYTES);
    assert_eq!(copies(&site, "app").len(), 2);
}

#[tokio::test]
async fn damaged_base_costs_only_the_whole_layer() {
    let (site, _, mut program) = running().await;
    fs::write(&copies(&site, "app")[0], vec![0; FILE_BYTES]).unwrap();
    program[2_000] = program[2_000].wrapping_add(1);
    let next = store(&site, "acme", &[&layer(&[("app", &program)])]).await;
    let (_, bytes) = site.fetch(next).await;
    assert!((FILE_BYTES..FILE_BYTES + 3 * OVERHEAD_BYTES).contains(&bytes), "{bytes}");
    assert!(has(&site, "app", &program));
}

#[tokio::test]
async fn delta_continues_after_breaks_and_a_cleanup() {
    let (site, first, program) = running().await;
    let added = noise(2, FILE_BYTES);
    let second = store(&site, "acme", &[&layer(&[("app", &program), ("added", &added)])]).await;
    let (tenant, link) = (name("acme"), &site.link);
    site.order(second);
    link.resets_after.store(FILE_BYTES / 4, Relaxed);
    // The limit keeps the messages so small that some arrive before each reset.
    site.images.limit_rate(Some(200_000));
    let half = until("half of the delta is here", || async {
        site.images.progress(second).filter(|now| now.received_bytes > FILE_BYTES as u64 * 5 / 8)
    });
    tokio::select! {
        fetched = site.images.fetch(&tenant, second) => panic!("it ended too early: {fetched:?}"),
        _ = half => {}
    }
    site.images.retain(BTreeSet::from([first, second])).await.unwrap();
    link.resets_after.store(0, Relaxed);
    site.images.limit_rate(None);
    let before = link.bytes.swap(0, Relaxed);
    let (_, bytes) = site.fetch(second).await;
    assert!(bytes < FILE_BYTES - 50_000, "{before} and {bytes}");
    assert!(has(&site, "added", &added) && has(&site, "app", &program));
}

#[tokio::test]
async fn whole_layer_has_its_reason_and_its_download_gives_way_to_a_delta() {
    let (site, first, program) = running().await;
    let whole = |image| site.images.transfer(image).unwrap().whole;
    assert_eq!(whole(first), Some(model::WholeLayer::NoBase));
    let second = store(&site, "acme", &[&layer(&[("app", &program)])]).await;
    // Without an order the host knows no base, so it begins with the whole layer.
    site.images.limit_rate(Some(30_000));
    let blobs = || fs::read_dir(site.data.path().join("images/uploads")).unwrap().flatten();
    let begun = until("a part of the layer is on the disk", || async {
        blobs().find(|file| file.metadata().is_ok_and(|own| own.len() > 60_000))
    });
    let tenant = name("acme");
    tokio::select! {
        fetched = site.images.fetch(&tenant, second) => panic!("it ended too early: {fetched:?}"),
        _ = begun => {}
    }
    site.images.limit_rate(None);
    site.link.bytes.store(0, Relaxed);
    assert!(site.fetch(second).await.1 < OVERHEAD_BYTES);
    assert!(has(&site, "app", &program) && whole(second).is_none());

    let other = store(&site, "acme", &[&layer(&[("app", &noise(7, FILE_BYTES))])]).await;
    site.fetch(other).await;
    assert_eq!(whole(other), Some(model::WholeLayer::Different));
}

#[tokio::test]
async fn layer_of_another_tenant_is_no_base() {
    let site = Site::start().await;
    let [theirs, own] = ["a", "b"].map(|path| layer(&[(path, &noise(1, FILE_BYTES))]));
    store(&site, "other", &[&theirs]).await;
    store(&site, "acme", &[&own]).await;
    let asked =
        v1::DeltaRequest { bases: vec![Digest::of(&theirs).to_string()], ..Default::default() };
    let item = Item::copy(&name("acme"), Digest::of(&own), own.len() as u64).unwrap();
    let images = &site.three.nodes[0].images;
    assert!(images.delta((&item, None), &asked).await.unwrap().is_err());
    store(&site, "acme", &[&theirs]).await;
    assert!(images.delta((&item, None), &asked).await.unwrap().is_ok());
}

#[tokio::test]
async fn changed_file_of_an_application_comes_as_a_delta_unless_the_old_one_is_damaged() {
    let (site, mut film) = (Site::start().await, noise(3, FILE_BYTES));
    let (path, mut before) = (format!("web/{}", "long".repeat(40)), None::<PathBuf>);
    for (version, bytes_max) in [(1, 3 * FILE_BYTES), (2, 3 * OVERHEAD_BYTES), (3, 2 * FILE_BYTES)]
    {
        before
            .iter()
            .filter(|_| version == 3)
            .for_each(|old| fs::write(old, noise(4, FILE_BYTES)).unwrap());
        film[version] ^= 1;
        let image = site.push(&shop(&[(&path, &film)])).await;
        let (_, bytes) = site.fetch(image).await;
        let counted = site.images.transfer(image).unwrap().sent_bytes as usize;
        assert!(
            bytes < bytes_max && bytes.abs_diff(counted) < 5 * OVERHEAD_BYTES,
            "{bytes}, {counted}"
        );
        let file = site.paths(image).await.1.join(&path[4..]);
        assert!(fs::read(&file).unwrap() == film);
        before = Some(file);
    }
}

#[tokio::test]
async fn installed_program_is_a_base_if_the_tenant_has_an_image_with_it() {
    let (site, old) = (Site::start().await, noise(3, FILE_BYTES));
    let zip = shop(&[("web/film", &[&old[..], b"more"].concat())]);
    site.push(&zip).await;
    let item = Item::copy(&name("acme"), Digest::of(&zip), zip.len() as u64).unwrap();
    let images = &site.three.nodes[0].images;
    let list = images.file_list(&item).await.unwrap().unwrap();
    let list =
        artifact::app_image::files::FileList::decode(&list.list, &Default::default()).unwrap();
    let film = list.files.iter().position(|listed| listed.file.path == "web/film").unwrap();
    let files = artifact::app_image::files::selection::of(&[film], list.files.len()).into();
    let size = async |program: &[u8]| {
        let asked =
            v1::DeltaRequest { bases: vec![Digest::of(program).to_string()], ..Default::default() };
        let delta = images.delta((&item, Some(&files)), &asked).await.unwrap();
        delta.map(|(delta, _)| delta.size_bytes as usize)
    };
    let theirs = [&old[..], b"theirs"].concat();
    push(&mut site.three.client(1, operator("root")), "other", &shop(&[("web/film", &theirs)]))
        .await;
    site.push(&shop(&[("web/film", &old)])).await;
    assert!(size(&old).await.is_ok_and(|bytes| bytes < OVERHEAD_BYTES));
    assert_eq!(size(&theirs).await, Err(v1::NoDelta::NoBase));
}
