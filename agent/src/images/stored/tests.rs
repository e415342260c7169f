//! Tests of the image store without control nodes.

use std::io::Cursor;

use api::network::{AddressError, RpcChannel};
use artifact::{UploadId, app_image::pack};
use bytes::Bytes;
use storage::disk::real::{RealDisk, RealDiskConfig};

use super::*;
use std::path::Path;

/// Opens the images of an agent without control nodes.
async fn open(data: &Path) -> StoredImages<RealDisk> {
    let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
    let nowhere =
        |_: &str| -> Result<RpcChannel, AddressError> { unreachable!("no node is known") };
    let control_nodes = Arc::new(ControlNodePool::with_dial(nowhere, (Vec::new(), 1)));
    StoredImages::open(disk, &AgentConfig::new(data.to_owned()), control_nodes).await.unwrap()
}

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
