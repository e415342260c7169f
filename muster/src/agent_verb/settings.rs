//! All settings of an agent, from a file, variables and flags. The rules are those of a control
//! node's settings.

use agent::{
    AgentConfig, Capacity, ContainersConfig, DataGcConfig, GuardsConfig, LogSendConfig,
    MachineConfig, NetworkConfig, SessionConfig, WorkConfig,
    config::{AgentStateConfig, Tuning},
};
use node::config::{AGENT_ENV_PREFIX, ConfigError, foreign, load};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The settings of an agent. Its data folder and servers are flags, not settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AgentSettings {
    /// Resources for jobs. The flags `--cpu-millis` and `--memory-bytes` set the same values.
    capacity: Capacity,
    /// How jobs are reached, and the proxy.
    network: NetworkConfig,
    /// Limits on what containers may use.
    containers: ContainersConfig,
    /// Users of executables. See docs/images.md.
    executables: agent::config::ExecutablesConfig,
    /// Forwarded ports.
    forward: agent::config::ForwardConfig,
    /// Operations on the machine. Commands are run by `/bin/sh`. See docs/infrastructure.md#operations-on-hosts.
    host: MachineConfig,
    /// Measurements. Each interval is between 50 ms and one day. See docs/usage.md.
    usage: agent::config::UsageConfig,
    /// Thresholds of a host's problems.
    problems: agent::config::ProblemsConfig,
    /// Restarts and updates.
    tuning: Tuning,
    /// Contact with control nodes.
    session: SessionConfig,
    /// Jobs and images.
    work: WorkConfig,
    /// Logs sent to control nodes.
    logs: LogSendConfig,
    /// Logs sent to log sinks. See docs/log-sinks.md.
    log_forwarding: agent::config::LogForwardingConfig,
    /// Guard processes. The agent watches each guard over a connection, and uses at most an eighth of its limit of open
    /// files for that. It polls further guards every `work.probe_every_ms`. To watch more, raise `LimitNOFILE` in its
    /// systemd unit. Jobs that run executables inherit that limit.
    guards: GuardsConfig,
    /// Data of stateless jobs.
    #[serde(rename = "leftovers")]
    data_gc: DataGcConfig,
    /// Connections to control nodes. After `connect_timeout_ms` the agent also tries the next node, while the slow
    /// attempt continues.
    #[serde(with = "foreign::Wire")]
    wire: api::network::GrpcConfig,
    /// The cache of images.
    #[serde(with = "foreign::Store")]
    store: artifact::StoreConfig,
    /// Checks of images. The agent validates each image again with these limits. Control nodes and
    /// `muster image validate` use the same defaults.
    #[serde(with = "foreign::ImageLimits")]
    image_limits: artifact::ImageLimits,
    /// The agent's state on disk.
    #[serde(rename = "memory")]
    agent_state: AgentStateConfig,
}

impl AgentSettings {
    /// Reads the file, if there is one, then the environment (`MUSTER_AGENT_<SECTION>__<KEY>`),
    /// then the flags. The last one wins.
    pub(crate) fn load(
        file: Option<&Path>,
        env: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let settings: Self = load(AGENT_ENV_PREFIX, file, env, flags)?;
        let config = settings.clone().into_config(PathBuf::new(), Vec::new());
        config.validate().map_err(|(setting, reason)| ConfigError::Refused {
            setting: setting.to_owned(),
            reason: reason.to_owned(),
        })?;
        Ok(settings)
    }

    /// Like [`Self::load`], above the settings of the host's configurations. Invalid ones of those are left out.
    pub(crate) fn load_managed(
        file: Option<&Path>,
        env: Vec<(String, String)>,
        flags: Vec<(String, String)>,
        managed: &agent::machine::ManagedSettings,
    ) -> Result<Self, ConfigError> {
        let sources = super::managed::LocalSources { file: file.map(Path::to_owned), env, flags };
        Ok(sources.layered(managed)?.settings)
    }

    /// The consents of a data folder as flags, apart from those that the file or a variable decides.
    pub(crate) fn consents(
        data: &Path,
        file: Option<&Path>,
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Vec<(String, String)> {
        // The settings are loaded next, which reports any error.
        let local = load::<toml::Table>(AGENT_ENV_PREFIX, file, env, []).unwrap_or_default();
        let is_set = |name: &str| {
            name.split_once('.').and_then(|(section, key)| local.get(section)?.get(key)).is_some()
        };
        let mut flags = agent::config::consent::flags(data);
        flags.retain(|(name, _)| !is_set(name));
        flags
    }

    /// Whether the host consents to configurations.
    pub(crate) fn is_managed(&self) -> bool {
        self.host.managed
    }

    /// Returns the configuration of an agent with this data folder. Every field is listed here, so
    /// that a new field needs a setting.
    pub(crate) fn into_config(self, data: PathBuf, servers: Vec<String>) -> AgentConfig {
        AgentConfig {
            data,
            servers,
            capacity: self.capacity,
            network: self.network,
            containers: self.containers,
            executables: self.executables,
            forward: self.forward,
            machine: self.host,
            usage: self.usage,
            problems: self.problems,
            kubernetes: None,
            tuning: self.tuning,
            agent_state: self.agent_state,
            wire: self.wire,
            session: self.session,
            store: self.store,
            image_limits: self.image_limits,
            work: self.work,
            logs: self.logs,
            log_forwarding: self.log_forwarding,
            guards: self.guards,
            data_gc: self.data_gc,
            contact: Default::default(),
            managed: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
        list.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn flags_override_variables_and_variables_override_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("agent.toml");
        let text = "[work]\nsteps_max = 3\nfetches_max = 5\n[guards]\ncompile_ms_max = 9000\n";
        std::fs::write(&file, text).unwrap();
        let env = pairs(&[
            ("MUSTER_AGENT_WORK__STEPS_MAX", "4"),
            ("MUSTER_AGENT_MEMORY__BOUNDS__UNSENT_MAX", "77"),
            ("MUSTER_LEASE__TTL_MS", "of a control node on the same machine"),
        ]);
        let flags = pairs(&[
            ("work.fetches_max", "6"),
            ("wire.keepalive_every_ms", "1500"),
            ("memory.bounds.tombstones_max", "88"),
            ("capacity.cpu_millis", "250"),
        ]);
        let settings = AgentSettings::load(Some(&file), env, flags).unwrap();
        let printed = node::config::to_toml(&settings);
        let config = settings.into_config(PathBuf::from("/data"), Vec::new());
        assert_eq!((config.work.steps_max, config.work.fetches_max), (4, 6));
        assert_eq!(config.guards.compile_ms_max, 9_000);
        assert_eq!(config.wire.keepalive_every_ms, 1_500);
        assert_eq!(config.agent_state.bounds.unsent_max, 77);
        assert_eq!(config.agent_state.bounds.tombstones_max, 88);
        assert_eq!(config.capacity.cpu_millis, Some(250));
        assert_eq!(config.work.images_kept, WorkConfig::default().images_kept);

        assert!(printed.contains("[memory.bounds]") && printed.contains("unsent_max = 77"));
        std::fs::write(&file, &printed).unwrap();
        let again = AgentSettings::load(Some(&file), [], []).unwrap();
        assert_eq!(node::config::to_toml(&again), printed, "what is printed is a valid file");
    }

    #[test]
    fn program_has_the_defaults_that_the_agent_is_tested_with() {
        let loaded = |flags| AgentSettings::load(None, [], pairs(flags)).unwrap();
        let [unset, partly] =
            [&[][..], &[("store.uploads_max", "32"), ("wire.streams_max", "256")]]
                .map(|flags| loaded(flags).into_config(PathBuf::new(), Vec::new()));
        let tested = AgentConfig::new(PathBuf::new());
        assert!(tested.store.blob_bytes_max >= 15_000_000_000, "a layer with a large model fits");
        for config in [unset, partly] {
            assert_eq!(format!("{config:?}"), format!("{tested:?}"));
        }
    }

    #[test]
    fn local_refusal_overrides_a_consent() {
        let folder = tempfile::tempdir().unwrap();
        let (data, file) = (folder.path(), folder.path().join("agent.toml"));
        agent::config::consent::give(data, &model::Grant::Managed).unwrap();
        let is_managed = |text: &str, env: &[(&str, &str)]| {
            std::fs::write(&file, text).unwrap();
            let flags = AgentSettings::consents(data, Some(&file), pairs(env));
            AgentSettings::load(Some(&file), pairs(env), flags).unwrap().is_managed()
        };
        assert!(is_managed("[host]\nallow_reboot = false\n", &[]));
        assert!(!is_managed("[host]\nmanaged = false\n", &[]));
        assert!(!is_managed("", &[("MUSTER_AGENT_HOST__MANAGED", "false")]));
    }

    #[test]
    fn example_for_k3s_is_valid() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/k3s/agent.toml");
        let kubernetes = AgentSettings::load(Some(&file), [], []).unwrap().host.kubernetes;
        assert_eq!(kubernetes.kubeconfig, Path::new("/etc/rancher/k3s/k3s.yaml"));
    }

    #[test]
    fn unknown_keys_and_invalid_values_are_rejected_by_name() {
        for (key, value, word) in [
            ("work.stepsmax", "1", "stepsmax"),
            ("works.steps_max", "1", "works"),
            ("memory.bounds.unsent", "1", "unsent"),
            ("wire.keepalive", "1", "keepalive"),
            ("work.steps_max", "many", "work.steps_max"),
            ("work", "1", "section.key"),
            ("work.steps_max", "0", "work.steps_max"),
            ("usage.sample_every_ms", "0", "usage.sample_every_ms"),
            ("usage.history_bytes", "16", "usage.history_bytes"),
            ("problems.disk_full_percent", "101", "problems.disk_full_percent"),
            ("host.kubernetes.install_command", "install", "host.kubernetes.version_command"),
            ("host.kubernetes.kubeconfig", "k3s.yaml", "host.kubernetes.kubeconfig"),
            ("forward.allow", r#"["camera:80"]"#, "not a name"),
            ("executables.user", "", "executables.user"),
            ("forward.connect_ms", "0", "forward.connect_ms"),
        ] {
            let error = AgentSettings::load(None, [], pairs(&[(key, value)])).unwrap_err();
            let text = error.to_string();
            assert!(text.contains(word), "{key}={value}: {text}");
        }
    }
}
