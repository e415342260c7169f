//! Copies the data of a stopped Docker Compose project into volumes.
//!
//! `containers` reads what Docker has stored about its containers, and `plan` pairs their mounts with those of the jobs.
//! Each volume is then packed and unpacked as by an export and an import, and all are put in place together. Nothing is
//! read outside of the paths that the host's settings allow, and nothing of Docker's is written.

mod containers;
mod plan;

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use api::v1;
use model::{Name, Rejection, Revision, VolumeKey, rejection::Code};
use nix::libc::{O_DIRECTORY, O_PATH};

use self::containers::Container;
use self::plan::{Filling, Plan};
use super::exchange::{self, Exchange, Purpose};
use super::tasks::{failed, rejection_of};
use super::{Temporary, VolumeError, VolumeStore, archive};
use crate::host::mounts::check_folder;

/// Bytes between two reports of progress.
const PROGRESS_BYTES: u64 = 16 << 20;

/// Tells the operator of the progress, and returns whether to go on. For `copied` that takes a confirmation.
type Progress<'a> = &'a dyn Fn(v1::DockerImport) -> bool;

fn unreadable(path: &Path, error: &io::Error) -> Rejection {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "run the agent as root, or let its user read these files",
        _ => "check this path on the host",
    };
    failed(format!("cannot read {}: {error}", path.display()), remedy)
}

/// The remedy for paths that the host does not allow.
fn allow(paths: &[String]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let words = paths.iter().map(|path| {
        if path.chars().all(is_plain) {
            format!("docker_paths={path}")
        } else {
            format!("'docker_paths={}'", path.replace('\'', r"'\''"))
        }
    });
    let words = Vec::from_iter(words).join(" ");
    format!(
        "run `muster host allow {words} --host HOST`; on a locked host, run `muster agent allow {words}`, and restart the agent"
    )
}

fn of_volume(key: &VolumeKey, error: &VolumeError) -> Rejection {
    let rejection = rejection_of(error);
    Rejection { message: format!("{key}: {}", rejection.message), ..rejection }
}

/// The paths that may be read, without links.
struct Allowed {
    paths: Vec<PathBuf>,
    /// The agent's folder, which has its keys and the data of other deployments.
    own: [PathBuf; 2],
}

impl Allowed {
    fn of(store: &VolumeStore) -> Self {
        let paths = store.docker_paths.iter().filter_map(|path| fs::canonicalize(path).ok());
        let own = [store.root.clone(), store.root.join("data")];
        Self {
            paths: paths.collect(),
            own: own.map(|path| fs::canonicalize(&path).unwrap_or(path)),
        }
    }

    fn has(&self, real: &Path) -> bool {
        self.paths.iter().any(|path| real.starts_with(path)) && !self.is_own(real)
    }

    fn is_own(&self, real: &Path) -> bool {
        self.own.iter().any(|own| real.starts_with(own) || own.starts_with(real))
    }
}

/// Carries out a task. The result has all but the host.
pub(super) fn import(
    store: &VolumeStore,
    (tenant, task, revision): (&Name, &v1::DockerTask, Revision),
    progress: Progress<'_>,
) -> Result<v1::DockerImport, Rejection> {
    let allowed = Allowed::of(store);
    let all = containers::read(&allowed)?;
    let mut plan = Plan::new(&all, (tenant, task), &allowed)?;
    let users = plan.users(&all);
    if let Some(user) = users.iter().find(|user| user.is_running) {
        let message = format!("container {} still runs under Docker", user.name);
        if !task.validate_only {
            let remedy = if user.project == plan.project {
                format!("run `docker compose -p {} stop` on the host", plan.project)
            } else {
                format!("it writes to the project's data: run `docker stop {}`", user.name)
            };
            return Err(Rejection { remedy, ..Code::InUse.reject(message) });
        }
        plan.warnings.push(message);
    }
    measure(store, &mut plan, task.replace)?;
    let mut copied_bytes = 0;
    if !task.validate_only {
        let (mut new, mut folders) = (Vec::new(), Vec::new());
        for (key, filling) in &plan.volumes {
            let copied = copy(store, (key, filling), (&mut copied_bytes, progress))?;
            new.push(exchange::Filling {
                key: key.clone(),
                driver: None,
                new: Some(copied.0.clone()),
            });
            folders.push(copied);
        }
        // A silent link proves nothing: the operator may have given up long ago.
        if !progress(v1::DockerImport { copied_bytes, copied: true, ..Default::default() }) {
            return Err(failed("the import was cancelled".to_owned(), "repeat it"));
        }
        let now = containers::read(&allowed)?;
        if !plan
            .users(&now)
            .into_iter()
            .map(Container::run)
            .eq(users.into_iter().map(Container::run))
        {
            let message = "Docker started or removed a container of the project during the copy";
            return Err(failed(message.to_owned(), "stop the project, and repeat the import"));
        }
        let terms = Exchange { purpose: Purpose::Import, revision, replace: task.replace };
        store.exchange(new, terms, folders).map_err(|error| rejection_of(&error))?;
    }
    let Plan { mounts, warnings, .. } = plan;
    Ok(v1::DockerImport { copied_bytes, done: true, mounts, warnings, ..Default::default() })
}

/// Checks the volumes and adds their sizes. A copy that cannot fit must not fill the disk of a host in service.
fn measure(store: &VolumeStore, plan: &mut Plan, replace: bool) -> Result<(), Rejection> {
    let mut needed = 0;
    for (key, filling) in &plan.volumes {
        store.check_can_fill(key, replace).map_err(|error| of_volume(key, &error))?;
        let mut bytes = 0;
        for source in filling.parts.values() {
            let size = check_folder(&store.root, source).and_then(|()| archive::disk_usage(source));
            bytes += size.map_err(|error| unreadable(source, &error))?;
        }
        let name = key.to_string();
        let rows = plan.mounts.iter_mut().filter(|row| row.volume == name);
        rows.for_each(|row| row.size_bytes = bytes);
        needed += bytes;
    }
    let free = store.spare_bytes().map_err(|error| unreadable(&store.root, &error))?;
    if needed > free {
        let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
        let message =
            format!("the copy needs {needed} MiB, but the agent's disk can spare {free} MiB");
        return Err(failed(message, "make room on that disk"));
    }
    Ok(())
}

/// Copies the parts of a volume into a temporary folder.
fn copy(
    store: &VolumeStore,
    (key, filling): (&VolumeKey, &Filling),
    (copied, progress): (&mut u64, Progress<'_>),
) -> Result<Temporary, Rejection> {
    let (mut folders, mut parts) = (Vec::new(), Vec::new());
    for (inner, source) in &filling.parts {
        let (folder, at) = pin(source).map_err(|error| unreadable(source, &error))?;
        folders.push(folder);
        parts.push((Path::new(".").join(inner), at));
    }
    let on_disk = |error: VolumeError| {
        let (VolumeError::Archive(cause) | VolumeError::Disk(cause)) = &error else {
            return of_volume(key, &error);
        };
        let remedy = "check the host's disk, and repeat the import; no volume has changed";
        failed(format!("cannot write {key}: {cause}"), remedy)
    };
    let (pipe, to) = io::pipe().map_err(|error| on_disk(error.into()))?;
    let (packed, unpacked) = std::thread::scope(|scope| {
        let pack = || archive::pack(&parts, BufWriter::with_capacity(64 << 10, to));
        let packer = std::thread::Builder::new().spawn_scoped(scope, pack);
        let unpacked = store.unpack(key, Counted { pipe, copied, progress });
        let panicked = |_| Err(io::Error::other("the copy ended unexpectedly"));
        (packer.and_then(|packer| packer.join().unwrap_or_else(panicked)), unpacked)
    });
    // A failure at one end of the pipe causes one at the other.
    if let Some(error) = packed.err().filter(|error| error.kind() != ErrorKind::BrokenPipe) {
        let source = filling.parts.values().next().map_or(Path::new(""), PathBuf::as_path);
        return Err(unreadable(source, &error));
    }
    let (new, _) = unpacked.map_err(on_disk)?;
    if !filling.content.is_empty() {
        // The site's files then count as a container's changes of the shipped ones, and stay. On a file system without
        // attributes, they stay too, but are reported.
        let name = guard::layout::content_attribute(nix::unistd::geteuid().is_root());
        drop(xattr::set(&new.0, name, filling.content.as_bytes()));
    }
    Ok(new)
}

/// Opens the folder of a checked path, and returns a path through it. A link that replaces one of the folders after the
/// check can then no longer lead elsewhere.
fn pin(real: &Path) -> io::Result<(File, PathBuf)> {
    let (above, name) = real.parent().zip(real.file_name()).ok_or(ErrorKind::InvalidInput)?;
    let folder = File::options().read(true).custom_flags(O_PATH | O_DIRECTORY).open(above)?;
    let through = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    if fs::read_link(&through)? != above || fs::symlink_metadata(through.join(name))?.is_symlink() {
        return Err(io::Error::other("it was moved during the import"));
    }
    Ok((folder, through.join(name)))
}

/// Reports the bytes that are read, and fails when the operator has gone.
struct Counted<'a> {
    pipe: io::PipeReader,
    copied: &'a mut u64,
    progress: Progress<'a>,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (count, before) = (self.pipe.read(buffer)?, *self.copied);
        *self.copied += count as u64;
        let state = v1::DockerImport { copied_bytes: *self.copied, ..Default::default() };
        if before / PROGRESS_BYTES < *self.copied / PROGRESS_BYTES && !(self.progress)(state) {
            return Err(io::Error::other("the import was cancelled"));
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
