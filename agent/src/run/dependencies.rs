//! The parts that an agent gets from its caller, and the errors that it returns.

use std::sync::Arc;

use identity::{Entropy, SealingKey};
use model::{Clock, HostProfile, Name};
use storage::{Disk, Fault};

use crate::control::nodes::ControlNodePool;
use crate::credentials::rejoin::AcceptanceNotice;
use crate::downloads::ImageError;
use crate::driver::{Driver, DriverError};
use crate::images::HostImages;

/// Reasons for the agent to exit by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The state file or the agent's folder failed. The agent must not act on orders it could
    /// forget.
    #[error("could not use the agent's folder")]
    Disk(#[from] Fault),
    /// Other users can read the agent's folder, and the agent cannot change its mode.
    #[error("could not set mode 0700 on {}", path.display())]
    Folder {
        /// The folder.
        path: std::path::PathBuf,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// The agent has no identity.
    #[error(transparent)]
    Enrol(#[from] crate::credentials::enrol::EnrolError),
    /// TLS does not accept the agent's certificate.
    #[error("could not configure TLS")]
    Tls(#[from] identity::TlsError),
    /// The driver cannot be opened.
    #[error("could not open the driver")]
    Driver(#[from] DriverError),
    /// The images of this host cannot be listed.
    #[error("could not list the images of this host")]
    Images(#[from] ImageError),
}

/// Everything an agent needs from its surroundings.
pub struct AgentDependencies<D: Disk> {
    /// Holds the state file. Its folder must exist.
    pub disk: D,
    /// Runs the jobs.
    pub driver: Arc<dyn Driver>,
    /// Images on this host.
    pub images: Arc<dyn HostImages>,
    /// Known control nodes.
    pub control_nodes: Arc<ControlNodePool>,
    /// Reads the machine's hardware and capacity. Called every `work.discover_every_ms`.
    pub profile: Arc<dyn Fn() -> HostProfile + Send + Sync>,
    /// Wall clock, for schedules and for times that people read.
    pub clock: Arc<dyn Clock>,
    /// The tenant that owns this host.
    pub tenant: Name,
    /// This host's name.
    pub host: Name,
    /// Encrypts the file with the secrets of this host's jobs.
    pub secrets: (Arc<SealingKey>, Arc<dyn Entropy>),
    /// Distinguishes this run of the agent from other runs on the same host.
    pub run_id: u64,
    /// The list of this host's volumes; `None` if its driver's jobs have none.
    pub volumes: Option<Arc<dyn crate::volumes::VolumeInventory>>,
    /// The means for backups; `None` if this host makes none.
    pub backups: Option<crate::backups::BackupParts>,
    /// The means to move volumes; `None` if this host cannot.
    pub mover: Option<Arc<dyn crate::moves::VolumeMover>>,
    /// The other hosts of its cluster; `None` if this host cannot talk to any.
    pub peers: Option<crate::peers::Peers>,
}

/// The parts that a simulated agent lacks.
#[derive(Default)]
pub(crate) struct HostParts {
    /// Receives whether control accepts this machine as its host.
    pub(crate) notices: Option<tokio::sync::mpsc::Sender<AcceptanceNotice>>,
    pub(crate) link: Option<crate::machine::OperationHandle>,
    pub(crate) usage: Option<crate::usage::UsageHandle>,
    pub(crate) volumes: Option<crate::backups::DiskBackups>,
    pub(crate) moves: Option<crate::moves::DiskMoves>,
    pub(crate) scratch: Option<Arc<crate::rehearsals::Scratch>>,
}
