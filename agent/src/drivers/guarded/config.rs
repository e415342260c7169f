//! The settings of the driver.

use crate::config::{ContainersConfig, ExecutablesConfig, GuardsConfig};
use crate::driver::JobSpec;
use crate::host::naming::CACHE;
use guard::files;
use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Location of the guards, and timeouts.
#[derive(Clone, Debug)]
pub struct GuardedConfig {
    /// The agent's folder.
    pub root: PathBuf,
    /// The program to run as `guard --dir`. By default this program itself.
    pub program: PathBuf,
    /// The time that guards get for their work.
    pub limits: GuardsConfig,
    /// The longest pause of a job for a backup.
    pub pause_ms_max: u64,
    /// The parts of this host that containers may use.
    pub containers: ContainersConfig,
    /// The users of executables.
    pub executables: ExecutablesConfig,
}

impl GuardedConfig {
    /// Default settings for an agent with the folder `root`.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            program: PathBuf::from("/proc/self/exe"),
            limits: GuardsConfig::default(),
            pause_ms_max: guard::pause::PAUSE_MS_MAX,
            containers: ContainersConfig::default(),
            executables: ExecutablesConfig::default(),
        }
    }

    /// The parent control group of new jobs. The path alone would not do: agents in containers can share the
    /// host's control groups and have one path for different folders.
    pub(super) fn cgroup_parent(&self) -> String {
        let folder = fs::metadata(&self.root).map_or((0, 0), |found| (found.dev(), found.ino()));
        let digest = Sha256::new()
            .chain_update(self.root.as_os_str().as_encoded_bytes())
            .chain_update(folder.0.to_le_bytes())
            .chain_update(folder.1.to_le_bytes())
            .finalize();
        format!("muster-{}", hex::encode(&digest[..4]))
    }

    /// The parent control group of the job in `dir`. An earlier release may have chosen it.
    pub(crate) fn cgroup_parent_of(&self, dir: &Path) -> String {
        let stored = files::read_json::<JobSpec>(&dir.join(files::SPEC)).map(|spec| spec.cgroup);
        stored.ok().filter(|parent| !parent.is_empty()).unwrap_or_else(|| self.cgroup_parent())
    }

    /// Whether `name` is the `cgroup_parent` of some agent.
    pub(super) fn is_cgroup_parent(name: &str) -> bool {
        let digest = name.strip_prefix("muster-").and_then(|digest| hex::decode(digest).ok());
        digest.is_some_and(|digest| digest.len() == 4)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_folders_at_one_path_have_different_control_groups() {
        let above = tempfile::tempdir().unwrap();
        let config = GuardedConfig::new(above.path().join("data"));
        fs::create_dir(&config.root).unwrap();
        let first = config.cgroup_parent();
        fs::write(config.root.join("file"), "").unwrap();
        assert_eq!(config.cgroup_parent(), first);
        assert!(GuardedConfig::is_cgroup_parent(&first));

        fs::rename(&config.root, above.path().join("other")).unwrap();
        fs::create_dir(&config.root).unwrap();
        assert_ne!(config.cgroup_parent(), first);
    }
}
