//! The settings of the driver.

use super::CACHE;
use crate::config::GuardsConfig;
use sha2::{Digest, Sha256};
use std::path::PathBuf;

/// Location of the guards, and timeouts.
#[derive(Clone, Debug)]
pub struct GuardedConfig {
    /// The agent's folder.
    pub root: PathBuf,
    /// The program to run as `guard --dir`. By default this program itself.
    pub program: PathBuf,
    /// Name of the jobs' common parent control group, unique for this folder.
    pub cgroup_parent: String,
    /// Timeout for starting all modules.
    pub start_ms_max: u64,
    /// Timeout for a guard's answer.
    pub answer_ms_max: u64,
    /// Time beyond its grace period after which a stop kills the guard itself.
    pub stop_extra_ms_max: u64,
    /// Timeout for compiling one module.
    pub compile_ms_max: u64,
    /// Maximum size of one read from a log.
    pub log_bytes_max: usize,
    /// Paths of this host that containers may use, with everything below them.
    pub host_paths: Vec<String>,
    /// The privileges that containers may have.
    pub privileges: model::Privileges,
    /// The subnet of private networks that name none.
    pub subnet: String,
}

impl GuardedConfig {
    /// Default settings for an agent with the folder `root`.
    pub fn new(root: PathBuf) -> Self {
        let digest = Sha256::digest(root.as_os_str().as_encoded_bytes());
        let bounds = GuardsConfig::default();
        Self {
            root,
            program: PathBuf::from("/proc/self/exe"),
            cgroup_parent: format!("muster-{}", hex::encode(&digest[..4])),
            start_ms_max: bounds.start_ms_max,
            answer_ms_max: bounds.answer_ms_max,
            stop_extra_ms_max: bounds.stop_extra_ms_max,
            compile_ms_max: bounds.compile_ms_max,
            log_bytes_max: bounds.log_bytes_max,
            host_paths: Vec::new(),
            privileges: model::Privileges::default(),
            subnet: guard::network::DEFAULT_SUBNET.to_owned(),
        }
    }

    /// Whether `name` is the default `cgroup_parent` of some agent.
    pub(super) fn is_cgroup_parent(name: &str) -> bool {
        let digest = name.strip_prefix("muster-").and_then(|digest| hex::decode(digest).ok());
        digest.is_some_and(|digest| digest.len() == 4)
    }

    /// Replaces the timeouts.
    #[must_use]
    pub fn bounded_by(self, bounds: &GuardsConfig) -> Self {
        Self {
            start_ms_max: bounds.start_ms_max,
            answer_ms_max: bounds.answer_ms_max,
            stop_extra_ms_max: bounds.stop_extra_ms_max,
            compile_ms_max: bounds.compile_ms_max,
            log_bytes_max: bounds.log_bytes_max,
            ..self
        }
    }

    pub(crate) fn jobs(&self) -> PathBuf {
        self.root.join(crate::host::naming::JOBS)
    }

    pub(super) fn cache(&self) -> PathBuf {
        self.root.join(CACHE)
    }

    pub(super) fn lease(&self) -> PathBuf {
        self.root.join("lease.json")
    }
}
