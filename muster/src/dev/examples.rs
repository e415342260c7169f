//! The two example applications and the example package, embedded in the program.

use anyhow::{Context, Result};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// An example: the files of its image, and its deployment.
#[derive(Debug)]
pub(crate) struct Example {
    /// Name of the deployment.
    pub(crate) name: &'static str,
    /// Number of partitions.
    pub(crate) partitions: usize,
    /// Paths and contents of the image's files.
    pub(crate) files: &'static [(&'static str, &'static [u8])],
}

/// Number of partitions of all examples.
pub(crate) const PARTITIONS: usize = 8;

/// The examples.
pub(crate) const ALL: &[Example] = &[
    Example {
        name: "ticker-wasm",
        partitions: 6,
        files: &[
            (
                "application.json",
                include_bytes!("../../../examples/ticker-wasm/image/application.json"),
            ),
            (
                "ticker/package.json",
                include_bytes!("../../../examples/ticker-wasm/image/ticker/package.json"),
            ),
            (
                "ticker/package.wasm",
                include_bytes!("../../../examples/ticker-wasm/image/ticker/package.wasm"),
            ),
        ],
    },
    Example {
        name: "ticker-exec",
        partitions: 2,
        files: &[
            (
                "application.json",
                include_bytes!("../../../examples/ticker-exec/image/application.json"),
            ),
            (
                "ticker/package.json",
                include_bytes!("../../../examples/ticker-exec/image/ticker/package.json"),
            ),
            (
                "ticker/package.exe.x86_64",
                include_bytes!("../../../examples/ticker-exec/image/ticker/package.exe.x86_64"),
            ),
            (
                "ticker/package.exe.aarch64",
                include_bytes!("../../../examples/ticker-exec/image/ticker/package.exe.aarch64"),
            ),
        ],
    },
];

impl Example {
    /// Writes the files of the image below `folder`, and returns the folder to push.
    pub(crate) fn unpack(&self, folder: &Path) -> Result<PathBuf> {
        let image = folder.join(self.name).join("image");
        for (path, bytes) in self.files {
            let file = image.join(path);
            let parent = file.parent().context("a file has a folder")?;
            fs::create_dir_all(parent).with_context(|| format!("create {}", parent.display()))?;
            fs::write(&file, bytes).with_context(|| format!("write {}", file.display()))?;
        }
        Ok(image)
    }
}

/// Writes the manifest of the example package beside the unpacked images, and returns its path.
pub(crate) fn unpack_catalog(folder: &Path) -> Result<PathBuf> {
    let file = folder.join("catalog/ticker.yaml");
    fs::create_dir_all(folder.join("catalog"))
        .and_then(|()| fs::write(&file, include_str!("../../../examples/catalog/ticker.yaml")))
        .with_context(|| format!("write {}", file.display()))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_all_examples_add_up() {
        assert_eq!(ALL.iter().map(|example| example.partitions).sum::<usize>(), PARTITIONS);
    }
}
