//! The modules of an unpacked image, as the driver runs them.

use std::path::Path;

use artifact::app_image::{Architecture, File, Manifest, Module, Payload};
use guard::layout::ContainerImage;
use guard::spec::ModuleSpec;
use serde::{Deserialize, Serialize};

use crate::downloads::ImageError;

/// The description of an unpacked image.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum UnpackedImage {
    Container {
        container: Box<ContainerImage>,
    },
    Chart {
        chart: String,
    },
    /// An image for pods on a host without a mirror. Only its documents are here.
    Documents {
        documents: bool,
    },
    Application(Box<Manifest>),
}

/// The only module of a container image, whose guard reads the rest from the file, or of a chart.
pub(super) fn lone_module(folder: &Path, file: &str) -> ModuleSpec {
    ModuleSpec { name: "main".to_owned(), path: folder.join(file), ..ModuleSpec::default() }
}

/// A module's program, and its description for the driver.
pub(super) fn spec_of<'a>(
    module: &'a Module,
    manifest: &Manifest,
    folder: &Path,
) -> Result<(&'a File, ModuleSpec), ImageError> {
    let file = match &module.payload {
        Payload::Wasm(file) | Payload::Interpreted(_, file) => file,
        Payload::Exec(files) => Architecture::from_name(std::env::consts::ARCH)
            .and_then(|here| files.get(&here))
            .ok_or_else(|| {
                let here = std::env::consts::ARCH;
                ImageError::permanent(format!(
                    "module {} has no executable for {here}",
                    module.name
                ))
            })?,
    };
    let below = format!("{}/", module.folder);
    let inside = manifest.statics.iter().find(|found| found.folder.starts_with(&below));
    let beside = || manifest.statics.iter().find(|found| !found.folder.contains('/'));
    let static_dir = inside.or_else(beside).map(|found| folder.join(&found.folder));
    let interpreter = match &module.payload {
        Payload::Interpreted(interpreter, _) => crate::host::interpreters::command(*interpreter),
        Payload::Wasm(_) | Payload::Exec(_) => Vec::new(),
    };
    let spec = ModuleSpec {
        name: module.name.clone(),
        path: folder.join(&file.path),
        compiled: None,
        static_dir,
        interpreter,
        templates: manifest
            .templates
            .iter()
            .map(|found| (found.name.clone(), folder.join(&found.folder)))
            .collect(),
        args: module.args.clone(),
        env: module.env.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
    };
    Ok((file, spec))
}

/// The digest of a file's content.
pub(super) fn digest_of_file(path: &Path) -> std::io::Result<artifact::Digest> {
    let mut hashed = super::layer::HashingReader::new(std::fs::File::open(path)?);
    std::io::copy(&mut hashed, &mut std::io::sink())?;
    Ok(hashed.finish())
}
