//! Removes the folders of unused images and the compiled code of their modules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use artifact::app_image::Payload;
use model::Digest;

use super::container::prune_layers;
use super::modules::UnpackedImage;
use crate::downloads::local::digest_of;
use crate::host_files::load;

/// Suffix of a folder into which an image is being unpacked.
const PARTIAL: &str = ".partial";

/// Removes the folders of all images but the `kept` ones, and compiled code that no remaining image needs. `layers` are
/// those of images that are being fetched. Returns the remaining images. Do not unpack images meanwhile.
pub(super) fn prune(
    unpacked: &Path,
    compiled: &Path,
    kept: &BTreeSet<Digest>,
    mut layers: BTreeSet<String>,
) -> io::Result<BTreeSet<Digest>> {
    let mut left = BTreeMap::new();
    for entry in fs::read_dir(unpacked)? {
        let entry = entry?;
        let name = entry.file_name().into_string().unwrap_or_default();
        if name.strip_suffix(PARTIAL).and_then(digest_of).is_some() {
            fs::remove_dir_all(entry.path())?;
        }
        let Some(image) = digest_of(&name) else { continue };
        if kept.contains(&image) {
            left.insert(image, load::<UnpackedImage>(&entry.path().with_extension("json")).ok());
        } else {
            remove(unpacked, image)?;
        }
    }
    let mut modules = Vec::new();
    for description in left.values().flatten() {
        match description {
            UnpackedImage::Application(manifest) => modules.extend(&manifest.modules),
            UnpackedImage::Container { container } => layers.extend(container.layers.clone()),
            UnpackedImage::Chart { .. } | UnpackedImage::Documents { .. } => {}
        }
    }
    if let Some(data) = unpacked.parent() {
        prune_layers(data, &layers)?;
    }
    let wasm = modules.into_iter().filter_map(|module| match &module.payload {
        Payload::Wasm(file) => Some(file.digest.to_hex()),
        Payload::Exec(_) | Payload::Interpreted(..) => None,
    });
    prune_code(compiled, &wasm.collect())?;
    Ok(left.into_keys().collect())
}

fn remove(unpacked: &Path, image: Digest) -> io::Result<()> {
    let folder = unpacked.join(hex::encode(image.0));
    // Remove the description first and sync: without it the folder does not count as an image.
    match fs::remove_file(folder.with_extension("json")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => File::open(unpacked)?.sync_all()?,
    }
    fs::remove_dir_all(&folder)
}

#[cfg(feature = "driver-wasm")]
fn prune_code(compiled: &Path, modules: &BTreeSet<String>) -> io::Result<()> {
    guard::wasm_cache::retain(compiled, modules)
}

/// This build compiles no modules.
#[cfg(not(feature = "driver-wasm"))]
fn prune_code(_compiled: &Path, _modules: &BTreeSet<String>) -> io::Result<()> {
    Ok(())
}
