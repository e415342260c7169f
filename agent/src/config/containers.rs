//! The parts of its host that an agent lets containers use.

use model::{DEFAULT_CAPABILITIES, FURTHER_CAPABILITIES, Privileges, capability_name, limits};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Parts of this host that containers may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ContainersConfig {
    /// Containers may mount these paths and everything below them as volumes and devices, such as
    /// `["/srv/media", "/dev/ttyUSB0"]`.
    pub host_paths: Vec<String>,
    /// Volumes may be imported from these folders of Docker and of Compose projects, such as
    /// `["/var/lib/docker", "/opt/shop"]`. Containers get no access to them: docs/docker.md.
    pub docker_paths: Vec<String>,
    /// Containers may add these capabilities, such as `["NET_ADMIN"]`. `SYS_NICE` also allows higher priorities by
    /// `ulimits`.
    pub capabilities: Vec<String>,
    /// Containers may have these supplementary groups, such as `["dialout"]`.
    pub groups: Vec<String>,
    /// If true, containers may be privileged, which gives them the whole host. It includes all capabilities and groups,
    /// but no CDI devices.
    pub privileged: bool,
    /// Containers may have these CDI devices, such as `["nvidia.com/gpu=all"]`. Their hooks run on this host:
    /// docs/containers.md#gpus.
    pub cdi_devices: Vec<String>,
    /// CDI specifications are read from these folders. A later one wins.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Private networks that name no subnet use this one. Their containers cannot reach addresses of the site that lie
    /// in it.
    pub subnet: String,
}

impl Default for ContainersConfig {
    fn default() -> Self {
        Self {
            host_paths: Vec::new(),
            docker_paths: Vec::new(),
            capabilities: Vec::new(),
            groups: Vec::new(),
            privileged: false,
            cdi_devices: Vec::new(),
            cdi_spec_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            subnet: guard::network::DEFAULT_SUBNET.to_owned(),
        }
    }
}

impl ContainersConfig {
    /// The settings beside paths that control learns.
    pub fn privileges(&self) -> Privileges {
        Privileges {
            capabilities: self.capabilities.iter().map(|name| capability_name(name)).collect(),
            groups: self.groups.iter().cloned().collect(),
            privileged: self.privileged,
            cdi_devices: model::Added(self.cdi_devices.iter().cloned().collect()),
        }
    }

    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let is_known = |name: &String| {
            DEFAULT_CAPABILITIES.iter().chain(&FURTHER_CAPABILITIES).any(|known| known == name)
        };
        if !self.privileges().capabilities.iter().all(is_known) {
            return Err((
                "containers.capabilities",
                "expected Linux capabilities, such as NET_ADMIN",
            ));
        }
        let is_long = |name: &String| name.len() > limits::FACT_MAX_BYTES;
        if self.groups.len() > limits::HOST_PATHS_MAX || self.groups.iter().any(is_long) {
            return Err(("containers.groups", "at most 64 groups are allowed"));
        }
        let is_cdi = |name: &String| model::cdi_name(name).is_some();
        if self.cdi_devices.len() > limits::HOST_PATHS_MAX || !self.cdi_devices.iter().all(is_cdi) {
            let rule = "expected at most 64 CDI names, such as nvidia.com/gpu=all";
            return Err(("containers.cdi_devices", rule));
        }
        if !self.docker_paths.iter().all(|path| path.starts_with('/')) {
            return Err((
                "containers.docker_paths",
                "expected absolute paths, such as /var/lib/docker",
            ));
        }
        if model::parse_subnet(&self.subnet).is_none() {
            let rule =
                "expected an IPv4 subnet with a prefix length from 8 to 29, such as 10.237.84.0/22";
            return Err(("containers.subnet", rule));
        }
        Ok(())
    }
}
