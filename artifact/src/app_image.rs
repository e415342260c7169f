//! The application image: one zip with everything an application runs.
//!
//! ```text
//! application.json            the application: name, version, partitions, defaults
//! <folder>/package.json       a module; the folder's name has no meaning
//! <folder>/package.wasm         its payload: a WASI command module,
//! <folder>/package.exe.<arch>   or an executable for each architecture
//! <folder>/package.lua, .jar    or a file for an interpreter of the host
//! <folder>/package.container    or a container image, by its digest or as an archive
//! <folder>/<folder>/...         templates and static folders may lie in a module's folder
//! <folder>/wstemplate.json    a workspace template and its data files
//! <folder>/static.json        a folder of static files
//! ```
//! [`validate`] lists every violation in an image. [`pack`] makes the zip of a folder, with the
//! same bytes for the same content. [`extract`] writes the files of a validated image. All three
//! read and write synchronously, so async callers run them on a blocking thread.
//! `docs/image-violations.md` explains every code. [`files`] brings a part of an image to a host.

mod application;
mod archive;
mod assemble;
mod container;
mod dependency;
mod descriptor;
mod executable;
mod extract;
pub mod files;
mod lfs;
mod manifest;
mod module;
mod pack;
mod path;
mod serving;
mod template;
mod violation;
mod wasm;

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Seek};

use serde::Serialize;

pub(crate) use self::extract::read_file;
pub use self::{
    application::VERSION_BYTES_MAX,
    container::{ContainerModule, ContainerSource, PACKAGE_CONTAINER},
    extract::{ExtractError, extract},
    lfs::{LFS_POINTER_BYTES_MAX, is_lfs_pointer},
    manifest::{
        Architecture, File, Interpreter, Manifest, Module, Payload, ResourceLimits, StaticFolder,
        Template,
    },
    pack::{PackError, PackedImage, pack, pack_files},
    violation::{Violation, ViolationCode, Warning, WarningCode},
};
use crate::limits::ImageLimits;

/// A valid image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ValidImage {
    /// The manifest derived from the descriptors.
    pub manifest: Manifest,
    /// All files, sorted by path.
    pub index: Vec<File>,
    /// Warnings, sorted by path.
    pub warnings: Vec<Warning>,
}

/// The reason why validation failed.
#[derive(Debug, thiserror::Error)]
pub enum ValidationError {
    /// The image breaks these rules: at least one, sorted by path.
    #[error("the image breaks {} rules", .0.len())]
    Violations(Vec<Violation>),
    /// The reader failed, so the image is neither valid nor invalid.
    #[error("could not read the image")]
    Read(#[source] io::Error),
}

/// Reads and validates a whole image. `limits` bounds the work and the memory for any input.
///
/// # Errors
/// `ValidationError::Violations` with all violations, `ValidationError::Read` if `reader` fails.
pub fn validate<R: Read + Seek>(
    reader: R,
    limits: &ImageLimits,
) -> Result<ValidImage, ValidationError> {
    validate_as(reader, limits, false)
}

/// Like [`validate`], for a package image: its modules may depend on modules that an application adds.
///
/// # Errors
/// As [`validate`].
pub fn validate_package<R: Read + Seek>(
    reader: R,
    limits: &ImageLimits,
) -> Result<ValidImage, ValidationError> {
    validate_as(reader, limits, true)
}

fn validate_as<R: Read + Seek>(
    reader: R,
    limits: &ImageLimits,
    is_package: bool,
) -> Result<ValidImage, ValidationError> {
    let mut source = archive::FallibleReader::new(reader);
    let mut findings = violation::Findings::new(limits.violations_max);
    let scan = archive::scan(&mut source, limits, &mut findings);
    if let Some(error) = source.failed {
        return Err(ValidationError::Read(error));
    }
    let Some(scan) = scan else {
        if findings.count() == 0 {
            let detail = "the zip could not be read a second time";
            findings.add(ViolationCode::NotAZip, "", detail);
        }
        return Err(ValidationError::Violations(findings.finish().err().unwrap_or_default()));
    };
    let manifest = assemble::assemble(&scan, &mut findings);
    if is_package {
        findings.excuse(ViolationCode::DependencyMissing);
    }
    let warnings = findings.finish().map_err(ValidationError::Violations)?;
    let files = scan.files.iter();
    let index = files.filter_map(|(path, scanned)| Some(scanned.as_ref()?.file(path))).collect();
    Ok(ValidImage { manifest, index, warnings })
}
