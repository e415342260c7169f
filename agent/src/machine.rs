//! Carries out operations on the machine itself: reboots, updates of the operating system, upgrades of the agent,
//! configurations, and the installation of Kubernetes.
//!
//! The operator runs beside the main loop, so jobs are looked after meanwhile. Its journal is written before each step
//! that may end the agent, so the next start goes on with the same run.

mod commands;
mod host_config;
mod installed;
mod journal;
mod kubernetes;
mod probation;
mod programs;
mod restart;
mod runner;
#[cfg(test)]
mod tests;
mod units;

pub use crate::config::ManagedSettings;
pub(crate) use host_config::used_path;
pub use host_config::{configured_files, edited_files, managed_settings, recover_config};
pub use installed::{INSTALLED_PROGRAM, has_control_node};
pub(crate) use kubernetes::HostKubernetes;
pub use probation::note_orderly_stop;
pub(crate) use programs::{AgentUpgrade, note_new_host};
pub use programs::{is_upgraded, switch_program, upgrade_reads_settings};
pub use restart::adopt_proxy;
pub(crate) use restart::{reap_inherited, restart};
pub(crate) use runner::OperationRunner;
pub use units::pause_after_rejection;

use api::v1;
use model::{HostAction, InstalledKubernetes};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The reason why the operator ends.
pub(crate) enum Handover {
    /// Another program is to take over.
    Upgrade(Box<AgentUpgrade>),
    /// This program has to load its settings again, and to connect anew.
    Restart,
}

/// An ordered run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OperationOrder {
    pub(crate) id: u64,
    pub(crate) action: HostAction,
    /// Whether it may go on, but not begin.
    pub(crate) is_late: bool,
}

/// The knowledge of the main loop.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OperationInput {
    pub(crate) order: Option<OperationOrder>,
    /// The details of that order, if it is about Kubernetes.
    pub(crate) kubernetes: Option<v1::KubernetesOrder>,
    /// The details of that order, if it is about a configuration. They may have secrets.
    pub(crate) config: Option<v1::HostConfigOrder>,
    /// Whether that order is an upgrade to programs that an admin has chosen.
    pub(crate) has_admins_program: bool,
    /// Whether the present session has delivered all orders.
    pub(crate) in_contact: bool,
    /// The ordered jobs that are not ready. Known only while there is an order, or a system on trial.
    pub(crate) unready: BTreeSet<String>,
    /// The other ordered jobs.
    pub(crate) ready: BTreeSet<String>,
    /// When jobs would stop without a further renewal, in ms of `CLOCK_BOOTTIME`; `None` if none would.
    pub(crate) stops_at_ms: Option<u64>,
    /// The time that the last renewal took, in ms. Known only with such jobs.
    pub(crate) round_trip_ms: u64,
    /// Whether a job can defer the order.
    pub(crate) has_idle_probes: bool,
    /// Whether a freeze has begun since the order.
    pub(crate) is_frozen: bool,
    /// The answer to [`OperationOutput::asks_since`], with that time.
    pub(crate) idleness: Option<(u64, crate::reconcile::Idleness)>,
}

/// The knowledge of the operator.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OperationOutput {
    pub(crate) report: Option<v1::HostRunReport>,
    /// Set while it waits for the idle probes: the start of their limits, in ms of `CLOCK_BOOTTIME`.
    pub(crate) asks_since: Option<u64>,
    /// The available updates of the operating system.
    pub(crate) updates: Vec<String>,
    /// Whether the system or a configuration is kept only if its jobs come back.
    pub(crate) is_on_trial: bool,
    /// The image from which this program came, if it is not the installed one.
    pub(crate) program: Option<String>,
    /// The Kubernetes that an operation has installed.
    pub(crate) kubernetes: Option<InstalledKubernetes>,
    /// The stamps of the committed configurations, by their names; `None` on a locked host.
    pub(crate) configs: Option<BTreeMap<String, String>>,
    /// Problems that need a person, each with its detail.
    pub(crate) problems: BTreeMap<&'static str, String>,
}

/// The main loop's end of its connection with the operator.
pub(crate) struct OperationHandle {
    pub(crate) situation: watch::Sender<OperationInput>,
    pub(crate) findings: watch::Receiver<OperationOutput>,
}
