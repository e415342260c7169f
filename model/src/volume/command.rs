//! The commands about volumes.

use super::VolumeKey;
use crate::{ClaimFacts, DataReport, Digest, Name};
use serde::{Deserialize, Serialize};

/// A command about volumes. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VolumeCommand {
    /// Request the deletion of a copy that no job uses.
    Delete(VolumeKey),
    /// Request the deletion of a deployment, if it exists, and of all volumes of its name.
    DeleteWithDeployment {
        /// Tenant.
        tenant: Name,
        /// Deployment.
        deployment: Name,
        /// Do not wait for unreachable hosts to stop the jobs.
        force: bool,
    },
    /// An archive was unpacked into this copy, which becomes the current one.
    Imported(VolumeKey),
    /// An agent's report. Keys of other hosts are ignored. At most 4,096.
    Report {
        /// Tenant.
        tenant: Name,
        /// Reporting host.
        host: Name,
        /// Volumes on its disk that control did not name.
        found: Vec<VolumeKey>,
        /// Volumes that it has deleted as requested.
        deleted: Vec<VolumeKey>,
    },
    /// An agent's report of all its data, after a restore or a change of its machine.
    ReportData(DataReport),
    /// Make this copy the current one, whatever it has.
    Choose(VolumeKey),
    /// This copy was read as an archive with this digest.
    Exported(VolumeKey, Digest),
    /// Like `Imported`, with the digest of the archive.
    ImportedArchive(VolumeKey, Digest),
    /// A request or report about backups.
    Backup(crate::BackupKey, crate::BackupCommand),
    /// An agent's report of volumes that have vanished from its disk. Keys of other hosts are ignored. At most 4,096.
    ReportMissing {
        /// Tenant.
        tenant: Name,
        /// Reporting host.
        host: Name,
        /// The volumes.
        missing: Vec<VolumeKey>,
    },
    /// The agent has forgotten its orders, so it has to confirm its copies.
    Recheck {
        /// Tenant.
        tenant: Name,
        /// Its host.
        host: Name,
    },
    /// Go on without the data that this copy lacks.
    AcceptLoss(VolumeKey),
    /// A step of a restore.
    Restore(Box<crate::RestoreCommand>),
    /// A step of a move.
    Move(crate::MoveCommand),
    /// An agent's report of [`StoredVolume::changed_files`].
    ReportChangedFiles(
        #[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")] VolumeKey,
        Vec<String>,
    ),
    /// An agent's report of the claims of its charts. Keys of other hosts are ignored. At most 4,096.
    ReportClaims {
        /// Tenant.
        #[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")]
        tenant: Name,
        /// Reporting host.
        host: Name,
        /// Claims that are new, or whose facts have changed.
        claims: Vec<(VolumeKey, ClaimFacts)>,
        /// Claims that are no longer muster's. Their rows go without a loss.
        released: Vec<VolumeKey>,
    },
}
