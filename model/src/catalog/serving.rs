//! Ports, health probes and number of copies of an application.

use crate::{Added, Name, Process};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The numbers of a copy's ports on its host, by name; `None` without ports.
pub type PortNumbers = Option<Arc<BTreeMap<Name, u16>>>;

/// How an application is reached and watched, and how many copies it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// Ports by name. Without a number muster chooses one that is free on the host.
    pub ports: BTreeMap<Name, Option<u16>>,
    /// Health probes.
    pub probes: Probes,
    /// Copies on a cluster.
    pub copies: ReplicaMode,
}

/// The copies of an application on a cluster.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum ReplicaMode {
    /// One for each partition. Their number is frozen, because each has data of its own.
    #[default]
    Partitions,
    /// As many as the deployment says, at any time.
    Stateless,
    /// One on each host.
    EveryHost,
}

/// Health probes with the meaning that they have in Kubernetes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Probes {
    /// The other probes begin once this one has succeeded. If it fails, the copy is restarted.
    pub startup: Option<Probe>,
    /// Whether the copy counts as running.
    pub readiness: Option<Probe>,
    /// If it fails, the copy is restarted.
    pub liveness: Option<Probe>,
    /// The host asks it before it restarts the copy, and waits while it fails.
    #[serde(default)]
    pub idle: Added<1765, Option<Box<Probe>>>,
    /// See [`Probes::max_defer`]; `None`: the default.
    #[serde(default)]
    pub max_defer_ms: Added<1766, Option<u64>>,
}

impl Probes {
    /// The longest wait for the idle probe, in ms.
    pub fn max_defer(&self) -> u64 {
        self.max_defer_ms.unwrap_or(crate::limits::DEFER_MS)
    }

    /// The probes of its health, with their names.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, &Probe)> {
        let all = [
            ("startup_probe", &self.startup),
            ("readiness_probe", &self.readiness),
            ("liveness_probe", &self.liveness),
        ];
        all.into_iter().filter_map(|(name, probe)| Some((name, probe.as_ref()?)))
    }

    /// All probes.
    pub(crate) fn each(&mut self) -> impl Iterator<Item = &mut Probe> {
        let health = [&mut self.startup, &mut self.readiness, &mut self.liveness];
        health.into_iter().flatten().chain(self.idle.as_deref_mut())
    }
}

/// One health probe.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Probe {
    /// The check.
    pub check: ProbeCheck,
    /// Time from the start of the copy to the first check.
    pub initial_delay_seconds: u32,
    /// Time between checks.
    pub period_seconds: u32,
    /// Longest time of a check.
    pub timeout_seconds: u32,
    /// Successful checks in a row after which the probe succeeds.
    pub success_threshold: u32,
    /// Failed checks in a row after which it fails.
    pub failure_threshold: u32,
    /// Time from the start in which failed checks of a readiness probe do not fail an update; 0: the host chooses it.
    #[serde(default)]
    pub start_period_seconds: Added<1602, u32>,
}

impl Probe {
    /// A probe with the defaults of Kubernetes.
    pub fn new(check: ProbeCheck) -> Self {
        Self {
            check,
            initial_delay_seconds: 0,
            period_seconds: 10,
            timeout_seconds: 1,
            success_threshold: 1,
            failure_threshold: 3,
            start_period_seconds: Added(0),
        }
    }
}

/// The check of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeCheck {
    /// An HTTP GET answers with a status from 200 to 399.
    HttpGet {
        /// Path with query.
        path: String,
        /// Port.
        port: ProbePort,
    },
    /// A TCP port accepts a connection.
    TcpSocket {
        /// Port.
        port: ProbePort,
    },
    /// A command, run as a process of the job, ends with 0.
    Exec {
        /// Program and arguments.
        command: Vec<String>,
    },
}

impl ProbeCheck {
    /// The port that it asks.
    pub fn port(&self) -> Option<&ProbePort> {
        match self {
            Self::HttpGet { port, .. } | Self::TcpSocket { port } => Some(port),
            Self::Exec { .. } => None,
        }
    }

    fn port_mut(&mut self) -> Option<&mut ProbePort> {
        match self {
            Self::HttpGet { port, .. } | Self::TcpSocket { port } => Some(port),
            Self::Exec { .. } => None,
        }
    }
}

/// The port of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbePort {
    /// A port of the application.
    Named(Name),
    /// A number.
    Number(u16),
}

impl ServiceSpec {
    /// The same without the start period, if it has one. Only the verdict on an update depends on that.
    pub fn without_start_period(&self) -> Option<Self> {
        self.probes.readiness.as_ref().filter(|probe| *probe.start_period_seconds > 0)?;
        let mut plain = self.clone();
        plain.probes.readiness.as_mut()?.start_period_seconds.0 = 0;
        Some(plain)
    }

    pub(crate) fn runs_like(&self, other: &Self) -> bool {
        self == other
            || self.without_start_period().as_ref().unwrap_or(self)
                == other.without_start_period().as_ref().unwrap_or(other)
    }

    /// The same with the numbers of a copy's ports in place of their names. Probes ask inside the container's network.
    pub(crate) fn with_numbers(&self, numbers: &BTreeMap<Name, u16>, process: &Process) -> Self {
        let mut serving = self.clone();
        serving.ports =
            numbers.iter().map(|(name, number)| (name.clone(), Some(*number))).collect();
        for probe in serving.probes.each() {
            let Some(port) = probe.check.port_mut() else { continue };
            if let ProbePort::Named(name) = port
                && let Some(number) = numbers.get(name)
            {
                let target = process.published(name).map(|port| port.target);
                *port = ProbePort::Number(target.filter(|target| *target != 0).unwrap_or(*number));
            }
        }
        serving
    }
}
