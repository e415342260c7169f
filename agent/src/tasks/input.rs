//! The standard input of tasks. A task starts only when all of it is on this host, so that a broken connection never looks
//! like the end of the input.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::v1;
use model::{Rejection, Uid, rejection::Code};
use nix::sys::statvfs::fstatvfs;
use tonic::Streaming;

use crate::host_files::blocking;

/// An input leaves this much of the disk to the volumes.
const FREE_BYTES_MIN: u64 = 256 << 20;

fn folder(root: &Path) -> PathBuf {
    root.join("inputs")
}

/// The file with the complete input of a target.
pub(super) fn path(root: &Path, target: Uid) -> PathBuf {
    folder(root).join(target.to_string())
}

/// Stores the input of the target with this uid.
pub(crate) async fn receive(
    root: &Path,
    target: &str,
    parts: &mut Streaming<v1::ExecInput>,
) -> Result<(), Rejection> {
    let stored = async {
        if !target.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') {
            return Err(io::Error::other("the target is not valid"));
        }
        let (all, whole) = (folder(root), folder(root).join(target));
        let partial = whole.with_extension("partial");
        let place = partial.clone();
        let mut file = blocking(move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(all)?;
            fs::File::create(place)
        })
        .await?;
        loop {
            let part = parts.message().await.ok().flatten();
            let v1::ExecInput { data, end, .. } = part.ok_or(io::ErrorKind::UnexpectedEof)?;
            file = blocking(move || append(&mut file, &data).map(|()| file)).await?;
            if end {
                return blocking(move || file.sync_all().and_then(|()| fs::rename(partial, whole)))
                    .await;
            }
        }
    };
    stored.await.map_err(|error| {
        let rejection =
            Code::TaskInvalid.reject(format!("the host could not store the input: {error}"));
        Rejection {
            remedy: "check the host's disk, and run the task again".to_owned(),
            ..rejection
        }
    })
}

fn append(file: &mut fs::File, data: &[u8]) -> io::Result<()> {
    let disk = fstatvfs(&*file)?;
    if disk.blocks_available().saturating_mul(disk.fragment_size()) < FREE_BYTES_MIN {
        file.set_len(0)?;
        return Err(io::Error::other("its disk has less than 256 MiB left"));
    }
    file.write_all(data)
}

/// Deletes the inputs of all other targets.
pub(super) fn keep_only(root: &Path, targets: &BTreeSet<String>) {
    for entry in fs::read_dir(folder(root)).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.file_stem().is_none_or(|name| !targets.contains(&*name.to_string_lossy())) {
            // The next task with an input tries again.
            drop(fs::remove_file(path));
        }
    }
}
