//! The I/O of backups, as two traits: the files of this machine, and the repository. The simulation has its own
//! implementations, so paths are opaque to everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use identity::Secret;
use model::{
    Added, BackupCause, BackupFailure, DataMark, Digest, DriverKind, DumpFiles, Name, Revision,
};
pub use restic::{Damage, Depth, InPlace};

/// The parts with which an agent makes and restores backups.
#[derive(Clone)]
pub struct BackupParts {
    /// The volumes and the local archives.
    pub local: Arc<dyn LocalBackups>,
    /// The way to repositories.
    pub repositories: Arc<dyn BackupRepositories>,
    /// The SHA-256 of this host's key, in hexadecimal.
    pub host_key: String,
}

/// The reason why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BackupError {
    /// Its kind.
    pub cause: BackupCause,
    /// The details for the operator. They may quote a job or a server.
    pub message: String,
}

impl BackupError {
    /// An error of this kind.
    pub fn new(cause: BackupCause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }

    /// The form that control stores.
    pub(super) fn failure(&self) -> BackupFailure {
        BackupFailure { cause: self.cause, detail: self.message.clone() }
    }
}

/// The future of an operation. Dropping it ends the operation.
pub type Outcome<'a, T> = BoxFuture<'a, Result<T, BackupError>>;

/// The data of one deployment on one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataOwner {
    /// Tenant.
    pub tenant: Name,
    /// Deployment.
    pub deployment: Name,
    /// Cluster.
    pub cluster: Name,
}

/// A command in the running job of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobProgram {
    /// The application; `None` if the deployment has only one on this host.
    pub application: Option<Name>,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The pod or workload of a chart. Empty for the only pod that mounts a claim.
    pub pod: String,
}

/// The way to get consistent data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaptureMethod {
    /// Copy the volumes while their users are paused.
    Pause,
    /// Copy the volumes while their users run.
    Live,
    /// Keep the output of a command, and save the files beside it in this way.
    Dump(JobProgram, DumpFiles),
}

/// The part of a capture that one request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CapturePass {
    /// All of it.
    Whole,
    /// It copies the volumes while their users run. The set stays incomplete, and has no archives yet.
    First,
    /// It adds the changes to the set of a first pass. No archive refers to a volume in use.
    Last,
}

/// A request for local archives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureRequest {
    /// The name of the new set: letters, digits and hyphens.
    pub set: String,
    /// The deployment.
    pub owner: DataOwner,
    /// The method.
    pub method: CaptureMethod,
    /// The volumes that have to exist, as `DEPLOYMENT/CLUSTER/NAME`. Others of the deployment are copied too.
    pub required: Vec<String>,
    /// Whether an operator has asked for it. Jobs are then paused although the last pause was in vain.
    pub is_requested: bool,
    /// Whether volumes are saved as folders, and not as tar files.
    pub has_folders: bool,
    /// The part to do. Two passes need folders, and make no dump.
    pub pass: CapturePass,
    /// A set that is no longer needed. A first pass takes its files over, so that it writes only the changes.
    pub base: Option<String>,
    /// The most bytes that a first pass may write. With such a limit it also leaves a fifth of the disk free.
    pub bytes_max: Option<u64>,
}

/// The tar file or the folder of a volume, or a dump.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Archive {
    /// The volume, as `DEPLOYMENT/CLUSTER/NAME`; `None` for a dump.
    pub volume: Option<String>,
    /// Its size. In a folder, the holes of files do not count.
    pub bytes: u64,
    /// Whether the volume has no files.
    pub is_empty: bool,
    /// The digest of its bytes. That of a folder covers only its size, because restic checks the files.
    pub digest: Digest,
    /// The volume's mark.
    pub mark: DataMark,
    /// The driver of the job that owns a data folder. With Helm, the archive's notes have definitions of claims.
    pub driver: Option<DriverKind>,
    /// Whether it is a folder.
    #[serde(default)]
    pub is_folder: Added<1740, bool>,
}

impl Archive {
    /// The digest of a volume that restic has read while its jobs ran.
    pub(super) const UNKNOWN: Digest = Digest([0; 32]);

    /// Whether it is of a claim, or the dump of a chart.
    pub(super) fn is_of_chart(&self) -> bool {
        self.driver == Some(DriverKind::Helm)
    }
}

/// An archive on this machine.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LocalArchive {
    /// Its description.
    pub archive: Archive,
    /// Its file or folder, whose name people see in the repository. A download has a folder for each volume.
    pub path: PathBuf,
    /// The volume that the upload reads in place of an empty folder, with its origin.
    pub live: Added<1741, Option<(PathBuf, String)>>,
}

/// A complete set of local archives, which survives a power cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Captured {
    /// At least one archive.
    pub archives: Vec<LocalArchive>,
    /// For each volume, also with a dump, a text that stays the same through reboots and changes when the volume is
    /// created again, imported or restored.
    pub origins: BTreeMap<String, String>,
    /// The length of the pause.
    pub paused_ms: u64,
    /// The volumes whose data the dump has too.
    pub dumped: Vec<String>,
    /// Whether a restore has to load the dump, because the archives do not have all its data from one instant.
    pub needs_dump: bool,
    /// The reason why files beside the dump are missing.
    pub omission: Option<BackupError>,
}

/// A request to replace volumes with downloaded archives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaceRequest {
    /// The deployment.
    pub owner: DataOwner,
    /// The revision of the order.
    pub revision: Revision,
    /// The archives of all volumes.
    pub archives: Vec<LocalArchive>,
    /// The volumes that become empty, because a dump will fill them or because they are younger than the archives.
    pub emptied: Vec<String>,
    /// Whether volumes with files may be replaced. Their data is kept under another name.
    pub overwrite: bool,
}

/// A request to replace volumes with data that a restore has set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutBackRequest {
    /// The deployment.
    pub owner: DataOwner,
    /// The revision of the order.
    pub revision: Revision,
    /// The volumes.
    pub volumes: Vec<String>,
    /// Those of them that need not have such data.
    pub emptied: Vec<String>,
    /// The data to put back.
    pub data: KeptData,
}

/// Data that a restore has set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptData {
    /// That of the earlier restore of this revision.
    Earlier(Revision),
    /// That of this order, if it was placed. The present data is kept under the name of this revision, or else deleted.
    Undo(Option<Revision>),
}

/// The volumes of this machine, and its sets of local archives.
pub trait LocalBackups: Send + Sync + 'static {
    /// Writes a new set. A failure leaves nothing.
    fn capture<'a>(&'a self, request: &'a CaptureRequest) -> Outcome<'a, Captured>;

    /// Creates an empty set for downloads and returns its folder, if the disk has room for these bytes.
    fn stage<'a>(&'a self, set: &'a str, bytes: u64) -> Outcome<'a, PathBuf>;

    /// Durably copies the folder of a local archive to a path in a staged set.
    fn duplicate<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()>;

    /// Like [`Self::duplicate`], for a folder that is no longer needed where it is. It may be repeated.
    fn take_in<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()> {
        self.duplicate(local, to)
    }

    /// Whether a local archive is as it was written.
    fn is_intact<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, bool>;

    /// The folders of a volume that an upload can read in place of those of its archive, as of now.
    fn in_place<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, Option<InPlace>>;

    /// The names of all sets, complete or not.
    fn sets(&self) -> BoxFuture<'_, Vec<String>>;

    /// Removes a set, if it exists.
    fn discard<'a>(&'a self, set: &'a str) -> BoxFuture<'a, ()>;

    /// Durably removes one archive from its set, if it exists.
    fn remove<'a>(&'a self, local: &'a LocalArchive) -> Outcome<'a, ()>;

    /// Replaces all volumes or none, also across a power cut. Changes nothing if this revision was placed before.
    fn place<'a>(&'a self, request: &'a PlaceRequest) -> Outcome<'a, ()>;

    /// Like [`Self::place`], with data that is on this machine.
    fn put_back<'a>(&'a self, request: &'a PutBackRequest) -> Outcome<'a, ()>;

    /// Whether one of these volumes has files.
    fn has_files<'a>(&'a self, owner: &'a DataOwner, volumes: &'a [String]) -> Outcome<'a, bool>;

    /// Whether the program's job runs, and has passed its health checks.
    fn is_ready<'a>(&'a self, owner: &'a DataOwner, program: &'a JobProgram)
    -> BoxFuture<'a, bool>;

    /// Gives a dump to a command in a running job.
    fn load<'a>(
        &'a self,
        owner: &'a DataOwner,
        program: &'a JobProgram,
        dump: &'a Path,
    ) -> Outcome<'a, ()>;
}

/// The address and the secrets of a cluster's repository.
#[derive(Clone, Debug)]
pub struct RepositoryAccess {
    /// The address, in restic's form.
    pub address: String,
    /// The password.
    pub password: Secret<Vec<u8>>,
    /// The keys and values of the login's secret.
    pub login: BTreeMap<String, Secret<Vec<u8>>>,
    /// This host.
    pub host: Name,
    /// The limit of transfers; 0 for none.
    pub bytes_per_second: u64,
}

/// A set of archives in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSet {
    /// Its id.
    pub id: String,
    /// The host that wrote it.
    pub host: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Its closing record; `None` if it is incomplete.
    pub record: Option<String>,
}

/// A set to upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSet {
    /// Local archives in one folder. They keep their file names.
    pub files: Vec<PathBuf>,
    /// Their size.
    pub bytes: u64,
    /// See [`LocalBackups::in_place`].
    pub in_place: Vec<InPlace>,
    /// Its tags.
    pub tags: Vec<String>,
    /// Whether the repository is known to have had backups, so that it must not be created.
    pub must_exist: bool,
}

/// The result of an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uploaded {
    /// The id of the set.
    pub id: String,
    /// The bytes by which the repository has grown.
    pub added_bytes: u64,
}

/// The ids of files in a repository that hold data.
pub type Packs = BTreeSet<String>;

/// Opens repositories. Each call fails after a time of silence, and deals with stale locks itself.
pub trait BackupRepositories: Send + Sync + 'static {
    /// Stores the files of a set, which is incomplete until it is closed.
    fn save<'a>(&'a self, access: &'a RepositoryAccess, set: &'a NewSet) -> Outcome<'a, Uploaded>;

    /// Completes a set with its closing record.
    fn close<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        record: &'a str,
    ) -> Outcome<'a, ()>;

    /// Looks for damage.
    fn check<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        depth: Depth,
    ) -> Outcome<'a, Option<Damage>>;

    /// Keeps later sets from building on absent packs, or on these corrupt ones. Returns those for which that fails.
    fn repair<'a>(&'a self, access: &'a RepositoryAccess, corrupt: &'a Packs)
    -> Outcome<'a, Packs>;

    /// Whether a set needs data from one of these packs.
    fn needs_packs<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        packs: &'a Packs,
    ) -> Outcome<'a, bool>;

    /// All sets that muster has written. Fails if the repository does not exist.
    fn list<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, Vec<StoredSet>>;

    /// Reads an archive of a set, and returns its digest; `None` if it has got further, and has to be called again. With
    /// `to` it durably writes a dump as that file, and a volume as that folder.
    fn download<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        file: (&'a str, &'a Archive),
        to: Option<&'a Path>,
    ) -> Outcome<'a, Option<Digest>>;

    /// Removes sets.
    fn forget<'a>(&'a self, access: &'a RepositoryAccess, ids: &'a [String]) -> Outcome<'a, ()>;

    /// Frees the space that no set uses.
    fn prune<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, ()>;
}
