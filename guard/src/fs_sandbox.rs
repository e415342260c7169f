//! Denies an exec job access to the agent's folder, which holds keys, the lease and other jobs'
//! files.
//!
//! Jobs share one user, which may be the agent's, so file modes do not separate them. The job's init
//! process therefore mounts an empty folder over the agent's, for itself and its children. It then mounts
//! the job's own data and images into their usual places. Landlock prevents the job from unmounting
//! the cover, which root could do, and from reading the folder through another process. The rest of
//! the host stays as the user's rights allow, except that the job cannot mount anything or gain
//! rights through a program. An unprivileged job also gets its own temporary folders and IPC.
//!
//! If the kernel rejects mounts, landlock alone blocks the folder. Landlock can only allow paths.
//! So it allows everything that lies beside the agent's folder and its parents when the job starts.
//! Such a job cannot create files in these parent folders or open newer ones there, and it can list
//! file names in the agent's folder.
//!
//! Limits: a job with the agent's user can still make other processes act for it, through a crontab or as root. It may
//! move a parent of the agent's folder if the user may. A second mount of the same files stays
//! accessible.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::iter;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetError,
};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::Uid;
use serde::{Deserialize, Serialize};

use super::exec::{OriginalIds, separate};
use super::host_user::HostUser;
use super::spec::{JobSpec, ModuleSpec};

/// Landlock rights known to this code. Newer kernels have more.
const KNOWN: ABI = ABI::V7;
/// Part of the shortfall of hosts on which jobs may reach the guards of others.
pub(crate) const NO_MOUNTS: &str = "no mounts";
/// Name of the mount that covers the agent's folder.
const COVER: &str = "muster";
/// The places in which every user may leave data, with the file systems that give a job its own. The kernel charges
/// these to the job's memory, and frees them with its last process.
const TEMPORARY: [(&str, &str, &str); 4] = [
    ("/tmp", "tmpfs", "mode=1777"),
    ("/var/tmp", "tmpfs", "mode=1777"),
    ("/dev/shm", "tmpfs", "mode=1777"),
    ("/dev/mqueue", "mqueue", ""),
];
/// Entries allowed in each parent folder if landlock works alone. Further ones are blocked.
const ENTRIES_MAX: usize = 10_000;

/// An exec job's access to the agent's folder.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FsAccess {
    /// The agent's folder.
    folder: PathBuf,
    /// Folders that the job may write.
    data: BTreeSet<PathBuf>,
    /// Folders that it may read and execute.
    images: BTreeSet<PathBuf>,
    /// The file that it sees as `/etc/hosts`.
    #[serde(default)]
    hosts: Option<PathBuf>,
}

/// An open file or folder, and the rights that landlock grants below it.
type Allowed = (File, BitFlags<AccessFs>);

impl FsAccess {
    /// Access to the job's data, the images of its modules, and the routes.
    pub(crate) fn of(spec: &JobSpec, hosts: Option<PathBuf>) -> Self {
        // The lease file lies directly in the agent's folder.
        let folder = spec.lease.parent().map(Path::to_owned).unwrap_or_default();
        // Each image is a folder inside the images' folder.
        let image = |module: &ModuleSpec| {
            let inside = module.path.strip_prefix(&folder).ok()?;
            let image = folder.join(inside.iter().take(2).collect::<PathBuf>());
            (image != module.path).then_some(image)
        };
        let images = spec.modules.iter().filter_map(image).chain([spec.routes_dir()]).collect();
        Self { folder, data: BTreeSet::from([spec.data_dir.clone()]), images, hosts }
    }

    /// No access. Used to test what the host supports.
    pub(crate) fn nothing(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            data: BTreeSet::new(),
            images: BTreeSet::new(),
            hosts: None,
        }
    }

    /// Restricts this process and all processes that it starts. Returns the shortfalls. With
    /// `contained`, which marks the first process of a PID namespace, it also mounts a `/proc` of
    /// its own. Restores `own_ids` after the mounts. `user` is the one that the process will take.
    pub(crate) fn enforce(
        &self,
        contained: bool,
        own_ids: Option<OriginalIds>,
        user: Option<&HostUser>,
    ) -> Vec<String> {
        let separated = separate(CloneFlags::CLONE_NEWNS);
        let own_ids = own_ids.or(separated.ok().flatten());
        let mounts = separated.and_then(|_| Mounts::detach());
        let mut shortfalls = Vec::new();
        if contained && let Err(error) = mounts.and_then(Mounts::show_own_processes) {
            shortfalls.push(format!("the job sees the host's /proc: {error}"));
        }
        if let Some(hosts) = self.hosts.as_deref().filter(|_| mounts.is_ok())
            && let Err(error) = mount(Some(hosts), "/etc/hosts", NONE, MsFlags::MS_BIND, NONE)
        {
            shortfalls.push(format!("the job lacks the site's names in /etc/hosts: {error}"));
        }
        let covered = mounts.map_err(io::Error::from).and_then(|mounts| mounts.cover(self, user));
        if let Some(Err(error)) = own_ids.map(OriginalIds::restore) {
            shortfalls.push(format!("the job sees itself as root: {error}"));
        }
        let restricted = self.allowed(covered.is_ok()).and_then(restrict_to);
        shortfalls.extend(missing(
            covered,
            restricted,
            user.is_none() && Uid::effective().is_root(),
        ));
        shortfalls
    }

    /// Restricts this process like those of the job, whose mounts it shares.
    pub(crate) fn enforce_again(&self) -> io::Result<()> {
        let mounts = crate::mount_table::read()?;
        let mut here = mounts.iter().filter(|mount| mount.path == self.folder);
        let covered = here.any(|mount| mount.source == COVER && mount.kind == "tmpfs");
        match self.allowed(covered).and_then(restrict_to) {
            // Then the job is not restricted either.
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok(()),
            restricted => restricted,
        }
    }

    /// Opens the job's own folders inside the agent's, each with whether it is writable. Skips
    /// missing folders; the start then fails for lack of them.
    fn granted(&self) -> impl Iterator<Item = (&Path, File, bool)> {
        let data = self.data.iter().map(|path| (path, true));
        let images = self.images.iter().map(|path| (path, false));
        let inside = data.chain(images).filter(move |(path, _)| path.starts_with(&self.folder));
        inside.filter_map(|(path, writes)| Some((path.as_path(), open_path(path).ok()?, writes)))
    }

    /// The landlock rules: everything, or everything but the agent's folder if that is not covered.
    fn allowed(&self, covered: bool) -> io::Result<Box<dyn Iterator<Item = Allowed> + '_>> {
        let all = AccessFs::from_all(KNOWN);
        let root = open_path(Path::new("/"))?;
        if covered {
            return Ok(Box::new(iter::once((root, all))));
        }
        // Landlock rights apply recursively, so names inside the agent's folder can be listed too.
        let names: Allowed = (root, AccessFs::ReadDir.into());
        let own = self.granted().map(move |(_, file, writes)| {
            (file, if writes { all } else { AccessFs::from_read(KNOWN) })
        });
        let beside = self.beside()?.map(move |file| (file, all));
        Ok(Box::new(iter::once(names).chain(own).chain(beside)))
    }

    /// Opens everything beside the agent's folder and its parents, one entry at a time.
    fn beside(&self) -> io::Result<impl Iterator<Item = File> + use<>> {
        let folder = fs::canonicalize(&self.folder)?;
        let way = folder.ancestors().map(|dir| inode(&open_path(dir)?));
        let way = way.collect::<io::Result<BTreeSet<_>>>()?;
        let above: Vec<PathBuf> = folder.ancestors().skip(1).map(Path::to_owned).collect();
        // Unreadable and vanished entries are not allowed.
        let listed = above.into_iter().filter_map(|dir| fs::read_dir(dir).ok());
        let entries = listed.flat_map(|entries| entries.flatten().take(ENTRIES_MAX));
        let files = entries.filter_map(|entry| open_path(&entry.path()).ok());
        // Compared by inode, because a parent folder may also be mounted beside itself.
        Ok(files.filter(move |file| inode(file).is_ok_and(|inode| !way.contains(&inode))))
    }
}

/// A mount namespace of this process and its children. Other processes do not see its mounts.
#[derive(Clone, Copy)]
struct Mounts;

const NONE: Option<&str> = None;

impl Mounts {
    /// Later mounts of the host still appear in this process's new namespace, but not the other way
    /// round.
    fn detach() -> nix::Result<Self> {
        mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
        Ok(Self)
    }

    fn show_own_processes(self) -> nix::Result<()> {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("proc"), "/proc", Some("proc"), flags, NONE)
    }

    /// Separates the temporary files and IPC of this job from those of the others with its user.
    fn keep_apart(self) -> nix::Result<()> {
        match unshare(CloneFlags::CLONE_NEWIPC) {
            // The kernel was built without IPC namespaces.
            Ok(()) | Err(Errno::EINVAL) => {}
            Err(error) => return Err(error),
        }
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        for (path, kind, options) in TEMPORARY {
            match mount(Some(kind), path, Some(kind), flags, Some(options)) {
                // The host lacks the folder or the file system.
                Ok(()) | Err(Errno::ENOENT | Errno::ENODEV) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Covers the agent's folder with an empty one, and mounts the job's own folders into it. A folder above it that
    /// is closed to `user` is covered too, because the job could not pass it.
    fn cover(self, access: &FsAccess, user: Option<&HostUser>) -> io::Result<()> {
        // Opened while they are still visible.
        let own: Vec<_> = access.granted().collect();
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        if let Some(user) = user {
            // The agent's folder may lie in a temporary one, or be a link into it.
            let target = fs::canonicalize(&access.folder)?;
            self.keep_apart()?;
            fs::create_dir_all(target)?;
            fs::create_dir_all(&access.folder)?;
            if let Some(closed) = user.closed_above(&access.folder) {
                mount(Some(COVER), closed, Some("tmpfs"), flags, Some("mode=0755"))?;
                fs::create_dir_all(&access.folder)?;
            }
        }
        mount(Some(COVER), &access.folder, Some("tmpfs"), flags, Some("mode=0755"))?;
        let shown = own.iter().try_for_each(|(path, file, writes)| show(path, file, *writes));
        let done = shown.and_then(|()| write_protect(&access.folder));
        if done.is_err() {
            // An incomplete cover would only hide the job's own files.
            umount2(&access.folder, MntFlags::MNT_DETACH)?;
        }
        done
    }
}

/// Mounts a folder, opened before it was covered, at its usual path.
fn show(path: &Path, opened: &File, writes: bool) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let opened = format!("/proc/self/fd/{}", opened.as_raw_fd());
    mount(Some(opened.as_str()), path, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
    if writes { Ok(()) } else { write_protect(path) }
}

fn write_protect(path: &Path) -> io::Result<()> {
    let mut flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    flags |= MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    // Keep the host's `noexec` option.
    if statvfs(path)?.flags().contains(FsFlags::ST_NOEXEC) {
        flags |= MsFlags::MS_NOEXEC;
    }
    Ok(mount(NONE, path, NONE, flags, NONE)?)
}

/// Opens a path without following links, only as a reference.
fn open_path(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(File::from(open(path, flags, Mode::empty())?))
}

/// Device and inode number, which identify a file regardless of its path.
fn inode(file: &File) -> io::Result<(u64, u64)> {
    let metadata = file.metadata()?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Applies the landlock rules to this process and all that it starts.
fn restrict_to(allowed: impl Iterator<Item = Allowed>) -> io::Result<()> {
    restrict(allowed).map_err(|error| match error {
        RulesetError::HandleAccesses(_) => {
            let message = "this kernel has no landlock, or a version older than Linux 5.19";
            io::Error::new(ErrorKind::Unsupported, message)
        }
        error => io::Error::other(format!("landlock: {error}")),
    })
}

fn restrict(allowed: impl Iterator<Item = Allowed>) -> Result<(), RulesetError> {
    // Without the `Refer` right landlock would block all moves between folders.
    let ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::Refer)?;
    let mut rules = ruleset
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(KNOWN))?
        .create()?;
    for (file, access) in allowed {
        rules = rules.add_rule(PathBeneath::new(file, access))?;
    }
    rules.restrict_self()?;
    Ok(())
}

/// The shortfall that an operator must know about, if any.
fn missing(covered: io::Result<()>, restricted: io::Result<()>, is_root: bool) -> Option<String> {
    match (covered, restricted) {
        (Ok(()), Ok(())) if is_root => {
            Some("jobs run as root and can therefore access the agent's folder".to_owned())
        }
        (Ok(()), Ok(())) => None,
        // Only root can remove the cover.
        (Ok(()), Err(error)) => {
            is_root.then(|| format!("a job can uncover the agent's folder: {error}"))
        }
        (Err(error), Ok(())) => Some(format!(
            "a job cannot create files next to the agent's folder, and may reach other jobs' guards: no mounts: \
             {error}"
        )),
        (Err(mounts), Err(error)) => Some(format!(
            "a job can read the agent's key and the secrets and files of other jobs: no mounts: {mounts}; {error}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use serde_json::json;

    use super::*;

    #[test]
    fn job_gets_only_its_data_its_images_and_the_routes() {
        let module = |path: &str| json!({ "name": "main", "path": path });
        let spec: JobSpec = serde_json::from_value(json!({
            "tenant": "acme", "deployment": "shop", "app": "till", "slot": "0", "assignment": 1,
            "driver": "exec", "stop_grace_ms": 1, "data_dir": "/agent/data/acme/0",
            "lease": "/agent/lease.json",
            "modules": [
                module("/agent/unpacked/ab/one/run"), module("/agent/unpacked/ab/two/run"),
                module("/agent/lease.json"), module("/bin/sh"),
            ],
        }))
        .unwrap();
        let paths = |path: &str| BTreeSet::from([PathBuf::from(path)]);
        let wanted = FsAccess {
            folder: "/agent".into(),
            data: paths("/agent/data/acme/0"),
            images: ["/agent/unpacked/ab", "/agent/routes"].map(PathBuf::from).into(),
            hosts: None,
        };
        assert_eq!(FsAccess::of(&spec, None), wanted);
    }

    #[test]
    fn folder_is_not_reachable_through_its_siblings() {
        let root = tempfile::tempdir().unwrap();
        let (folder, other) = (root.path().join("above/agent"), root.path().join("other"));
        for dir in [&folder, &other] {
            fs::create_dir_all(dir).unwrap();
        }
        symlink("/", root.path().join("link")).unwrap();
        let beside = FsAccess::nothing(&folder).beside().unwrap().map(|file| inode(&file).unwrap());
        let beside: BTreeSet<_> = beside.collect();
        assert!(beside.contains(&inode(&File::open(other).unwrap()).unwrap()));
        for dir in folder.ancestors() {
            assert!(!beside.contains(&inode(&File::open(dir).unwrap()).unwrap()), "{dir:?}");
        }
    }
}
