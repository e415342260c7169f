//! Tests of the image store without control nodes.

use std::io::Cursor;

use artifact::{UploadId, app_image::pack};
use bytes::Bytes;
use storage::disk::real::RealDisk;

use super::*;
use crate::images::import::import;
use crate::images::testing::{TestImage, open, tar};
use std::{fs, path::Path};

fn id(digest: artifact::Digest) -> UploadId {
    digest.to_hex().parse().unwrap()
}

/// Puts an example image into the store, as a download would. Returns its digest.
async fn downloaded(images: &StoredImages<RealDisk>, example: &str) -> Digest {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").join(example);
    let mut zip = Cursor::new(Vec::new());
    let packed = pack(&folder.join("image"), &mut zip, &artifact::ImageLimits::default()).unwrap();
    let (store, id, bytes) = (&images.store, id(packed.digest), Bytes::from(zip.into_inner()));
    store.begin(&id, packed.digest, packed.size_bytes, 0).await.unwrap();
    store.write(&id, 0, bytes, 0).await.unwrap();
    store.finish(&id, 0).await.unwrap();
    Digest(*packed.digest.as_bytes())
}

fn tenant() -> Name {
    Name::new("acme").unwrap()
}

#[tokio::test]
async fn unneeded_downloads_are_dropped_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let digest = |number: u8| artifact::Digest::from_bytes([number; 32]);
    let uploads_max = u8::try_from(AgentConfig::new(PathBuf::new()).store.uploads_max).unwrap();
    let images = open(data.path()).await;
    for number in 0..uploads_max {
        images.store.begin(&id(digest(number)), digest(number), 1_000, 0).await.unwrap();
    }
    drop(images);
    let images = open(data.path()).await;
    let next = digest(uploads_max);
    let busy = images.store.begin(&id(next), next, 1_000, 0).await;
    assert!(matches!(busy, Err(StoreError::Busy { .. })), "{busy:?}");

    images.retain(BTreeSet::from([Digest([3; 32])])).await.unwrap();
    let left: Vec<_> = images.store.uploads().iter().map(|upload| upload.digest).collect();
    assert_eq!(left, [digest(3)], "a job waits for this one");
    images.store.begin(&id(next), next, 1_000, 0).await.unwrap();
}

#[tokio::test]
async fn half_removed_image_is_unpacked_again() {
    let data = tempfile::tempdir().unwrap();
    let images = open(data.path()).await;
    let image = downloaded(&images, "ticker-exec").await;
    images.fetch(&tenant(), image).await.unwrap();
    let module = images.modules(image).await.unwrap().remove(0).path;
    assert!(module.is_file());

    // The state after an interrupted `prune`.
    fs::remove_file(images.manifest_path(image)).unwrap();
    fs::remove_file(&module).unwrap();
    assert_eq!(images.present().await.unwrap(), BTreeSet::new());
    images.fetch(&tenant(), image).await.unwrap();
    assert!(module.is_file(), "it has all its files again");
}

#[tokio::test]
async fn damaged_image_is_unpacked_or_fetched_again() {
    let data = tempfile::tempdir().unwrap();
    let images = open(data.path()).await;
    let image = downloaded(&images, "ticker-exec").await;
    images.fetch(&tenant(), image).await.unwrap();
    let (manifest, program) =
        (images.manifest_path(image), images.modules(image).await.unwrap().remove(0).path);
    for path in [&manifest, &program] {
        fs::write(path, "").unwrap();
        assert!(!images.modules(image).await.unwrap_err().permanent, "{}", path.display());
        assert_eq!(images.present().await.unwrap(), BTreeSet::new());
        images.fetch(&tenant(), image).await.unwrap();
        images.modules(image).await.unwrap();
    }
    let blobs = artifact::blobs_folder(&data.path().join("images"));
    fs::write(blobs.join(hex::encode(image.0)), [0; 512]).unwrap();
    fs::remove_file(&manifest).unwrap();
    assert!(
        !images.fetch(&tenant(), image).await.unwrap_err().permanent,
        "the next try fetches it"
    );
    assert_eq!(images.store.list().await.unwrap(), []);
}

#[cfg(feature = "driver-wasm")]
#[tokio::test]
async fn files_of_unused_images_are_removed() {
    use guard::wasm_cache::{cache_path, digest};

    let data = tempfile::tempdir().unwrap();
    let images = StoredImages { kept: 0, ..open(data.path()).await };
    let wasm = downloaded(&images, "ticker-wasm").await;
    let exec = downloaded(&images, "ticker-exec").await;
    for image in [wasm, exec] {
        images.fetch(&tenant(), image).await.unwrap();
    }
    let module = images.modules(wasm).await.unwrap().remove(0).path;
    let code = |module: &str| {
        let path = cache_path(Path::new(""), module).into_os_string().into_string().unwrap();
        BTreeSet::from([format!("{path}.sha256"), path])
    };
    let (used, stale) = (code(&digest(&module).unwrap()), code(&"9".repeat(64)));
    fs::create_dir_all(&images.compiled).unwrap();
    for name in used.union(&stale) {
        fs::write(images.compiled.join(name), "code").unwrap();
    }
    // An invalid image that was never unpacked.
    let blobs = artifact::blobs_folder(&data.path().join("images"));
    fs::write(blobs.join("7".repeat(64)), "").unwrap();

    let names = |folder: &Path| -> BTreeSet<String> {
        let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
        names.map(|name| name.into_string().unwrap()).collect()
    };
    let both = BTreeSet::from([wasm, exec]);
    assert_eq!(images.retain(both.clone()).await.unwrap(), both);
    assert_eq!(names(&images.compiled), used, "code of a module that is kept");
    let blobs = images.store.list().await.unwrap();
    assert_eq!(blobs.len(), 2, "{blobs:?}");

    let exec = BTreeSet::from([exec]);
    assert_eq!(images.retain(exec.clone()).await.unwrap(), exec);
    assert_eq!(names(&images.compiled), BTreeSet::new());
    assert_eq!(names(&images.unpacked).len(), 2, "a folder and its description");
    assert_eq!(images.store.list().await.unwrap().len(), 1);
}

#[tokio::test]
async fn repair_needs_no_link_and_loses_nothing_when_it_fails() {
    let data = tempfile::tempdir().unwrap();
    let images = open(data.path()).await;
    let image = downloaded(&images, "ticker-exec").await;
    images.fetch(&tenant(), image).await.unwrap();
    let program = images.modules(image).await.unwrap().remove(0).path;
    let content = fs::read(&program).unwrap();
    fs::write(&program, vec![0_u8; content.len()]).unwrap();
    images.repair(&tenant(), image).await.unwrap();
    assert_eq!(fs::read(&program).unwrap(), content);

    images.store.delete(&digest_in_store(image)).await.unwrap();
    fs::write(&program, "altered").unwrap();
    images.repair(&tenant(), image).await.unwrap_err();
    assert_eq!(images.present().await.unwrap(), BTreeSet::from([image]));
    assert!(program.exists());
}

/// An archive as `docker save` writes it, with a layer that is compressed unlike the one in the registry.
fn saved(image: &TestImage) -> Vec<u8> {
    let packed = zstd::encode_all(&image.layer[..], 1).unwrap();
    let name = format!("blobs/sha256/{}", artifact::Digest::of(&packed).to_hex());
    tar(&[(&name, &packed), ("config.json", image.config.as_bytes()), ("manifest.json", b"[]")])
}

fn imported_files(data: &Path) -> usize {
    fs::read_dir(data.join("images/imported")).unwrap().count()
}

#[tokio::test]
async fn import_outlasts_cleanups_and_replaces_the_download() {
    let (data, image) = (tempfile::tempdir().unwrap(), TestImage::new(1));
    let images = open(data.path()).await;
    assert_eq!(import(data.path(), &saved(&image)[..]).unwrap().layers, 1);
    images.retain(BTreeSet::new()).await.unwrap();
    let digest = image.describe(data.path(), 5_000);
    images.fetch(&tenant(), digest).await.unwrap();
    images.retain([digest].into()).await.unwrap();
    assert_eq!(imported_files(data.path()), 1, "only the mark is left");
    drop(images);
    let expected = ImageTransfer { sent_bytes: 0, saved_bytes: 5_000, whole: None };
    assert_eq!(open(data.path()).await.transfer(digest), Some(expected));
}

#[test]
fn bad_archive_is_named_and_leaves_nothing() {
    let (data, image) = (tempfile::tempdir().unwrap(), TestImage::new(1));
    let (good, config) = (saved(&image), ("config.json", image.config.as_bytes()));
    let (mut damaged, foreign) = (good.clone(), image.config.replace("64\"", "\""));
    damaged[530] ^= 1;
    for (archive, reason) in [
        (damaged, "is damaged"),
        (good[..540].to_vec(), "it is truncated"),
        (tar(&[config]), "is missing or damaged"),
        (tar(&[("layer", &image.layer), ("config", foreign.as_bytes())]), "no container image for"),
        (b"not an archive\n".repeat(100), "it is not a tar file"),
    ] {
        let said = import(data.path(), &archive[..]).unwrap_err().to_string();
        assert!(said.contains(reason), "{said}");
        assert_eq!(imported_files(data.path()), 0, "{reason}");
    }
}

#[tokio::test]
async fn image_that_does_not_fit_is_not_downloaded_and_unused_ones_make_room() {
    let (data, small) = (tempfile::tempdir().unwrap(), TestImage::new(1));
    let images = open(data.path()).await;
    import(data.path(), &saved(&small)[..]).unwrap();
    let unused = small.describe(data.path(), 5_000);
    images.fetch(&tenant(), unused).await.unwrap();
    let large = TestImage::new(2).describe(data.path(), 1 << 60);
    for image in [unused, large] {
        images.follow_uses(&mut [("shop/web".to_owned(), image)].into_iter(), &BTreeMap::new());
    }
    images.retain([large].into()).await.unwrap();
    // The previous image is still known after a restart.
    drop(images);
    let images = open(data.path()).await;
    assert!(images.fetch_ahead(&tenant(), large).await.unwrap_err().is_disk_full);
    assert_eq!(images.retain([large].into()).await.unwrap(), [unused].into());
    let error = images.fetch(&tenant(), large).await.unwrap_err();
    assert!(error.message.contains("it takes at least") && !error.permanent, "{error}");
    assert_eq!(images.retain([large].into()).await.unwrap(), BTreeSet::new());
}
