//! Hosts: edge machines, their capabilities and contact with them.

use crate::{
    Added, Digest, HostProfile, Meta, Name, NodeId, Privileges, Revision, Status, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The runtime of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DriverKind {
    /// Native executables.
    Exec,
    /// WASI command modules.
    Wasm,
    /// Container images.
    #[serde(serialize_with = "crate::added_variant::<7, _>")]
    Container,
    /// Helm charts, on a Kubernetes cluster.
    #[serde(serialize_with = "crate::added_variant::<8, _>")]
    Helm,
}

impl DriverKind {
    /// The driver's word in every interface: `exec`, `wasm`, `container`, `helm`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Wasm => "wasm",
            Self::Container => "container",
            Self::Helm => "helm",
        }
    }
}

impl fmt::Display for DriverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Countable resources of a host, or those that a job reserves.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub cpu_millis: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
}

impl Resources {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }

    /// These without the other's.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
        }
    }
}

/// Facts that the agent found on the machine. A component is identified by `(kind, name)`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Facts {
    /// CPU architecture, as printed by `uname -m`.
    pub arch: String,
    /// Operating system name and version.
    pub os: String,
    /// Kernel release.
    pub kernel: String,
    /// CPU model name.
    pub cpu_model: String,
    /// Number of CPUs.
    pub cpu_count: u32,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// The machine's own host name.
    pub hostname: String,
    /// Changes with each boot.
    pub boot_id: String,
    /// Version of the agent.
    pub agent_version: String,
    /// Disks, NICs and other components.
    pub components: Vec<Component>,
}

/// A component of a machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Component {
    /// `disk`, `nic`, `usb`, or one of the constants below.
    pub kind: String,
    /// Device name: the identity of the component.
    pub name: String,
    /// Free text: size, address, state.
    pub detail: String,
}

impl Component {
    /// Kind of a problem that needs a person. The name says which.
    pub const PROBLEM: &str = "problem";
    /// Kind and name of the agent's data folder. The detail differs between copies of a folder.
    pub const FOLDER: &str = "agent-folder";
    /// Kind of the machine's [fingerprint](crate::MachineId::fingerprint), which is the name.
    pub const FINGERPRINT: &str = "fingerprint";
    /// Kind of a program that runs modules, such as `java`. The detail is its path.
    pub const INTERPRETER: &str = "interpreter";
    /// Kind and name of the fact that the agent lacks the rights to add addresses.
    pub const NO_ADDRESSES: &str = "no-addresses";
    /// Kind of the available updates of the operating system. The name is their number.
    pub const UPDATES: &str = "updates";
    /// Name of the problem of a host whose Kubernetes does not answer, or whose node is not ready.
    pub const KUBERNETES_DOWN: &str = "its Kubernetes is not ready";
    /// The name of the problem of a host whose agent cannot write for lack of space.
    pub const DISK_FULL: &str = "the disk is full";
    /// The name of the problem of a host whose file system takes no writes.
    pub const DISK_READ_ONLY: &str = "the disk is read-only";
}

/// Knowledge and offers of a host's agent, beside its runtimes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AgentCapabilities {
    /// The highest feature level that it knows; 0 for agents that do not say.
    pub feature_level: u32,
    /// Addresses at which its jobs are reached, the usual one first.
    pub addresses: Vec<String>,
    /// The first port that muster may give to jobs; 0: the default range.
    pub port_from: u16,
    /// The last one.
    pub port_to: u16,
    /// Paths of the host that its operator lets jobs use, with everything below them.
    pub paths: Added<804, Vec<String>>,
    /// The privileges that its operator lets containers have.
    pub privileges: Added<1005, Privileges>,
}

/// Contact with a host. Lease renewals stay in memory; only these changes are in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Contact {
    /// No agent has connected yet.
    #[default]
    Never,
    /// An agent has a session with this control node, under a live lease.
    Connected {
        /// The control node that holds the session.
        node: NodeId,
        /// Number of the session, counted per host: later sessions are higher.
        session: u64,
        /// Start of the session.
        since: Timestamp,
    },
    /// The lease expired.
    Lost {
        /// When control declared it lost.
        since: Timestamp,
        /// Last session number seen.
        session: u64,
    },
}

impl Contact {
    /// The last session number seen, 0 if never.
    pub fn session(&self) -> u64 {
        match *self {
            Self::Never => 0,
            Self::Connected { session, .. } | Self::Lost { session, .. } => session,
        }
    }
}

/// Registration and trust of a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HostState {
    /// Registered; no agent has joined yet.
    #[default]
    Registered,
    /// Its agent has joined.
    Onboarded,
    /// Distrusted: rejected until it is replaced or deleted.
    Untrusted,
}

/// An edge machine with its agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Host {
    /// The envelope.
    pub meta: Meta,
    /// Site, for people and for spreading jobs.
    pub site: Option<Name>,
    /// Failure zone, for constraints and for spreading jobs.
    pub zone: Option<Name>,
    /// Whether its agent has joined and is trusted.
    pub state: HostState,
    /// Whether it gets no new placements; running ones stay.
    pub cordoned: bool,
    /// Whether an operator declared it lost: its `keep_running` jobs may be replaced.
    pub declared_lost: bool,
    /// Whether the grace after the loss of contact has ended: `replace` jobs may get a second copy.
    pub replaceable: bool,
    /// SHA-256 of the public key of the only agent that may speak for it; `None` until one joined
    /// or connected.
    pub agent_key: Option<Digest>,
    /// Contact.
    pub contact: Contact,
    /// Resources for jobs; 0 in a field means none.
    pub capacity: Resources,
    /// Revision at which the capacity last shrank. Only older placements may exceed it.
    pub capacity_revision: Revision,
    /// Runtimes the agent offers.
    pub drivers: BTreeSet<DriverKind>,
    /// Whether the agent can make a job die with its guard; without that the host gets no `stop`
    /// jobs.
    pub fenced: bool,
    /// Facts about the machine.
    pub facts: Box<Facts>,
    /// Status for people. While contact is lost, facts and jobs are outdated.
    pub status: Status,
    /// Knowledge and offers of its agent.
    pub agent: Added<611, AgentCapabilities>,
    /// Whether its jobs move to other hosts.
    pub draining: Added<612, bool>,
    /// The labels of its site and regions.
    pub inherited: Added<1305, crate::InheritedLabels>,
    /// Operations on its machine, oldest first.
    pub runs: Added<1306, Vec<crate::HostRun>>,
    /// Whether its last session began as a metered one.
    pub metered: Added<1401, bool>,
    /// Time that has certainly passed since its loss, in ms. It is counted only for `stop` jobs that need it.
    pub waited_ms: Added<1502, u64>,
    /// The restore after which it has last reported its data: see [`Globals::restored_at`](crate::Globals).
    pub reported_for: Added<1505, Revision>,
    /// The ports that its jobs have given up, and that a proxy may still know.
    pub freed_ports: Added<1521, Vec<crate::FreedPort>>,
    /// The revision of the last routing table that it has confirmed. It confirms only while ports wait for that.
    pub routes_at: Added<1522, Revision>,
    /// The recent forwards of ports through it, oldest first.
    pub forwards: Added<1590, Vec<crate::ForwardRecord>>,
    /// The [fingerprint](crate::MachineId::fingerprint) of the machine that has joined.
    pub fingerprint: Added<1672, u64>,
    /// The request of its machine for a new certificate, after the last one has expired.
    pub readmission: Added<1674, Option<crate::Readmission>>,
    /// Its last losses of contact, except for those during an operation.
    pub outages: Added<1603, crate::Streak>,
    /// Set from the replacement of its machine until a new one connects.
    pub replaced: Added<1681, Option<crate::Replaced>>,
    /// Set if its machine has changed after a restore of the control plane.
    pub succession: Added<1685, Option<Box<crate::Succession>>>,
    /// Its jobs whose orders a restore of the control plane has lost, by key.
    pub newer_jobs: Added<1659, Vec<crate::NewerJob>>,
    /// Whether its drain takes the volumes along.
    pub sends_data: Added<1727, bool>,
    /// The moves of volumes from and to it, oldest first.
    pub moves: Added<1728, Vec<std::sync::Arc<crate::DataMove>>>,
    /// The id of the token with which its machine has joined, from feature level 17 on.
    pub joined_with: Added<1792, Option<Name>>,
    /// Whether the rules treat its agent as [outdated](Self::has_outdated_agent). It is stored, so that indexes depend
    /// on the row alone.
    pub is_outdated: Added<1801, bool>,
}

impl Host {
    /// Whether its agent has a session under a live lease. Its jobs then run, so none is taken from it.
    pub fn is_connected(&self) -> bool {
        matches!(self.contact, Contact::Connected { .. })
    }

    /// The reason why it is not [in contact](crate::in_contact), to follow "the host is".
    pub fn absence(&self) -> &'static str {
        if self.is_connected() { "waiting for an upgrade of its agent" } else { "out of contact" }
    }

    /// Whether it was replaced without a spare, and its new machine has yet to connect.
    pub fn is_waiting_for_machine(&self) -> bool {
        self.replaced.as_ref().is_some_and(|replaced| replaced.by.is_none())
    }

    /// The profile that its agent reported last.
    pub fn profile(&self) -> HostProfile {
        HostProfile {
            facts: (*self.facts).clone(),
            capacity: self.capacity,
            drivers: self.drivers.clone(),
            fenced: self.fenced,
            agent: self.agent.clone(),
        }
    }

    /// Whether the host stayed in contact since `before`, and only its session is another. No plan depends on that.
    pub fn differs_only_in_session(&self, before: &Self) -> bool {
        let (Contact::Connected { .. }, Contact::Connected { .. }) = (before.contact, self.contact)
        else {
            return false;
        };
        let mut same = Self { contact: self.contact, ..before.clone() };
        (same.meta.revision, same.meta.updated_at) = (self.meta.revision, self.meta.updated_at);
        same == *self
    }
}
