//! All settings of one control node: those of this crate and of the crates it depends on.
//!
//! Sources are a TOML file, environment variables (`MUSTER_<SECTION>__<KEY>`) and flags
//! (`section.key=value`); later sources win. An unknown key or an invalid value is an error.
//! [`Config::to_toml`] prints the result as a valid file.

mod ages;
mod alerts;
mod artifacts;
mod audit;
mod backups;
mod egress;
pub mod foreign;
mod git;
mod last_seen;
mod lease;
mod mail;
mod pages;
mod sessions;
mod source;
mod watch;
mod web;

pub use alerts::AlertsConfig;
pub use artifacts::{ArtifactsConfig, CredentialHelperConfig};
pub use audit::AuditConfig;
pub use backups::BackupsConfig;
pub use egress::EgressConfig;
pub use git::GitConfig;
pub use last_seen::LastSeenConfig;
pub use lease::LeaseConfig;
pub use mail::{MailConfig, MailTls};
pub use pages::PagesConfig;
pub use sessions::SessionsConfig;
pub use source::{load, removed_settings, to_toml};
pub use watch::WatchConfig;
pub use web::{ConsoleFiles, WebConfig};

use api::limits::REQUEST_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::{io, path::PathBuf};

/// Prefix of environment variables for settings of a control node.
const ENV_PREFIX: &str = "MUSTER_";
/// Prefix of environment variables for settings of an agent.
pub const AGENT_ENV_PREFIX: &str = "MUSTER_AGENT_";

/// Settings of one control node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Directory and addresses. The flags `--data`, `--client-addr`, `--peer-addr`, `--advertise-client` and
    /// `--advertise-peer` set the same values. A node keeps the addresses of its first start unless it is given others.
    pub node: NodeConfig,
    /// Calls, connections and tokens.
    pub server: ServerConfig,
    /// Leases of hosts. All control nodes need the same values. See [Leases](#leases).
    pub lease: LeaseConfig,
    /// Sessions of agents.
    pub sessions: SessionsConfig,
    /// Data of absent hosts. The directory `last-seen/` has the last lines of failed jobs and the last usage of lost
    /// hosts. See docs/logs.md#where-the-lines-are-kept.
    pub last_seen: LastSeenConfig,
    /// Images.
    pub artifacts: ArtifactsConfig,
    /// Automatic backups. See docs/backups.md#the-control-plane.
    pub backups: BackupsConfig,
    /// The audit log. Give all control nodes the same values. See docs/audit.md#where-it-is-kept.
    pub audit: AuditConfig,
    /// The pace of alerts. Give all control nodes the same values. See docs/alerting.md.
    pub alerts: AlertsConfig,
    /// Lists.
    pub pages: PagesConfig,
    /// Watches.
    pub watch: WatchConfig,
    /// The web port. It serves the console, the registry, the webhooks of Git sources, `/healthz`, `/readyz` and
    /// `/metrics`.
    pub web: WebConfig,
    /// Requests for tenants. Give all control nodes the same values. See
    /// docs/alerting.md#receivers-in-private-networks.
    pub egress: EgressConfig,
    /// Requests to Git servers. Give all control nodes the same values. See docs/git.md.
    pub git: GitConfig,
    /// Alerts by mail. All tenants share one relay.
    pub mail: MailConfig,
    /// Connections of operators and agents.
    #[serde(with = "foreign::Wire")]
    pub client_wire: api::network::GrpcConfig,
    /// Connections between control nodes.
    #[serde(with = "foreign::Wire")]
    pub peer_wire: api::network::GrpcConfig,
    /// Handshakes. The limits apply to each port separately.
    #[serde(with = "foreign::Accept")]
    pub accept: api::network::AcceptConfig,
    /// Replication. Elections are fair only if all nodes have the same timings. Those of the three that have their
    /// defaults change as far as the others require.
    pub raft: consensus::LedgerConfig,
    /// The Raft log.
    #[serde(with = "foreign::Log")]
    pub log: storage::log::LogConfig,
    /// Reconcilers.
    #[serde(with = "foreign::Actors")]
    pub actors: actors::ActorsConfig,
    /// Lifetimes of certificates. Holders renew them after two thirds of their lifetime, without a restart.
    #[serde(with = "foreign::Certificates")]
    pub certificates: identity::AuthorityConfig,
}

/// Data folder and addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The node keeps its data in this directory.
    pub data: PathBuf,
    /// The node listens on this `host:port` for operators and agents. Port 0 takes a free port.
    pub client_addr: String,
    /// The node listens on this `host:port` for the other control nodes. Port 0 takes a free port.
    pub peer_addr: String,
    /// Operators and agents reach the node at this `host:port`, or at `client_addr` if it is empty. It is required if
    /// the node listens on `0.0.0.0` or `[::]`.
    pub advertise_client: String,
    /// Control nodes reach the node at this `host:port`, or at `peer_addr` if it is empty. It is required if the node
    /// listens on `0.0.0.0` or `[::]`.
    pub advertise_peer: String,
    /// The node tries these peer addresses if none of those that it knows is still valid.
    pub peers: Vec<String>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            data: PathBuf::from("muster-data"),
            client_addr: "127.0.0.1:7400".to_owned(),
            peer_addr: "127.0.0.1:7401".to_owned(),
            advertise_client: String::new(),
            advertise_peer: String::new(),
            peers: Vec::new(),
        }
    }
}

/// Limits for callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerConfig {
    /// A call fails after this time, but a stream has no limit. A large request may take longer to arrive, at 131
    /// kbit/s or more.
    pub call_timeout_ms: u64,
    /// The client port holds this many connections, and closes further ones. 0 means a quarter more than
    /// `sessions.sessions_max`, and at least 1,024 more. The limit of open files may lower it.
    pub client_connections_max: usize,
    /// The peer port holds this many connections, and closes further ones.
    pub peer_connections_max: usize,
    /// A client reconnects after this time, while its running calls finish. At most a sixth of
    /// `certificates.certificate_validity_ms` counts.
    pub connection_age_ms: u64,
    /// Each port serves this many calls of operators and of callers without a certificate at once. Further calls are
    /// rejected as `OVERLOADED`.
    pub calls_max: usize,
    /// One tenant may use this much of `calls_max`, but at most three quarters. The same limit applies to one
    /// operator's calls that concern no tenant, and to all callers without a certificate together.
    pub calls_per_tenant_max: usize,
    /// Each port has this much memory, at least 5 MiB, for requests of operators and of callers without a certificate.
    /// Further requests are rejected as `OVERLOADED`.
    pub request_bytes_max: usize,
    /// The permission of an idle stream is checked again at this interval.
    pub judge_ms: u64,
    /// A join token lasts this long if its request names no lifetime.
    pub token_ttl_ms: u64,
    /// A join token lasts at most this long.
    pub token_ttl_max_ms: u64,
    /// An API token lasts this long if its request names no lifetime. The limit is 366 days.
    pub api_token_ttl_ms: u64,
    /// A stopping node closes its open connections after this time.
    pub stop_ms: u64,
    /// The node pauses this long between attempts to join a control plane.
    pub join_retry_ms: u64,
    /// A read with `--at-least` waits this long for its revision. Then the client asks another node.
    pub at_least_ms: u64,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            call_timeout_ms: 10_000,
            client_connections_max: 0,
            peer_connections_max: 256,
            connection_age_ms: 24 * 60 * 60 * 1_000,
            calls_max: 256,
            calls_per_tenant_max: 192,
            request_bytes_max: 128 << 20,
            judge_ms: 1_000,
            token_ttl_ms: 24 * 60 * 60 * 1_000,
            token_ttl_max_ms: 30 * 24 * 60 * 60 * 1_000,
            api_token_ttl_ms: 90 * 24 * 60 * 60 * 1_000,
            stop_ms: 5_000,
            join_retry_ms: 500,
            at_least_ms: 2_000,
        }
    }
}

/// An error in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("could not read configuration file {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The file, a variable or a flag has invalid syntax, an unknown key or a value of the wrong type.
    #[error("{place} is invalid: {problem}")]
    Malformed {
        /// The source: the file's path, the variable's name or the flag.
        place: String,
        /// The problem.
        problem: String,
    },
    /// A value is invalid.
    #[error("setting {setting} is invalid: {reason}")]
    Refused {
        /// The key, such as `server.calls_max`.
        setting: String,
        /// The reason.
        reason: String,
    },
}

impl Config {
    /// Reads the file, if given, the environment and the flags `(section.key, value)`; later
    /// sources win.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn load(
        file: Option<&std::path::Path>,
        env: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        // These variables are for an agent on the same machine.
        let env = env.into_iter().filter(|(name, _)| !name.starts_with(AGENT_ENV_PREFIX));
        let mut config: Self = load(ENV_PREFIX, file, env, flags)?;
        config.raft = config.raft.with_fitting_times();
        config.validate()?;
        Ok(config)
    }

    /// The configuration as a TOML file.
    pub fn to_toml(&self) -> String {
        to_toml(self)
    }

    /// Checks all values that can be checked before the start.
    ///
    /// # Errors
    /// [`ConfigError::Refused`] for the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.raft
            .validate()
            .map_err(|bad| refused(&format!("raft.{}", bad.setting), &bad.reason))?;
        let positive = [
            ("server.call_timeout_ms", self.server.call_timeout_ms),
            ("server.peer_connections_max", self.server.peer_connections_max as u64),
            ("server.connection_age_ms", self.server.connection_age_ms),
            ("server.calls_max", self.server.calls_max as u64),
            ("server.calls_per_tenant_max", self.server.calls_per_tenant_max as u64),
            ("server.judge_ms", self.server.judge_ms),
            ("server.token_ttl_ms", self.server.token_ttl_ms),
            ("server.join_retry_ms", self.server.join_retry_ms),
            ("server.at_least_ms", self.server.at_least_ms),
            ("artifacts.sweep_ms", self.artifacts.sweep_ms),
            ("artifacts.stall_ms", self.artifacts.stall_ms),
            ("artifacts.uploads_max", self.artifacts.uploads_max as u64),
            ("artifacts.downloads_max", self.artifacts.downloads_max as u64),
            ("pages.forks_max", self.pages.forks_max as u64),
            ("watch.watches_max", self.watch.watches_max as u64),
            ("watch.queue_events_max", self.watch.queue_events_max as u64),
            ("watch.queue_bytes_max", self.watch.queue_bytes_max as u64),
            ("watch.bytes_max", self.watch.bytes_max as u64),
            ("watch.bookmark_ms", self.watch.bookmark_ms),
            ("sessions.hello_ms", self.sessions.hello_ms),
            ("accept.handshakes_max", self.accept.handshakes_max as u64),
            ("accept.handshake_timeout_ms", self.accept.handshake_timeout_ms),
        ];
        if let Some((setting, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(refused(setting, "it must be above 0"));
        }
        if self.server.request_bytes_max < REQUEST_BYTES_MAX {
            let reason =
                format!("it must be at least {REQUEST_BYTES_MAX}, the size of the largest message");
            return Err(refused("server.request_bytes_max", &reason));
        }
        let ttl_ms = self.lease.base_ttl_ms();
        if ttl_ms < 4 || self.lease.renew_every_ms() * 2 > ttl_ms {
            return Err(refused("lease.ttl_ms", "it must be at least 4, and twice renew_every_ms"));
        }
        if self.server.token_ttl_ms > self.server.token_ttl_max_ms {
            return Err(refused("server.token_ttl_ms", "it must not exceed token_ttl_max_ms"));
        }
        self.check_sections()
    }

    fn check_sections(&self) -> Result<(), ConfigError> {
        self.artifacts.credential_helpers.iter().try_for_each(CredentialHelperConfig::check)?;
        self.egress.check()?;
        self.git.check()?;
        self.mail.check()?;
        self.backups.check()?;
        self.alerts.check()?;
        self.audit.check()?;
        self.web.check(&self.node)?;
        self.check_ages()
    }
}

/// The permits for a limit whose 0 follows from the machine. A node inside another program has no limit then.
pub fn permits(max: usize) -> usize {
    let most = tokio::sync::Semaphore::MAX_PERMITS;
    if max == 0 { most } else { max.min(most) }
}

fn refused(setting: &str, reason: &str) -> ConfigError {
    ConfigError::Refused { setting: setting.to_owned(), reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
        list.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn later_source_wins_and_foreign_variables_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("muster.toml");
        std::fs::write(&file, "[lease]\nttl_ms = 1000\n[server]\ncalls_max = 7\n").unwrap();
        let env =
            pairs(&[("MUSTER_LEASE__TTL_MS", "2000"), ("MUSTER_IDENTITY", "x"), ("HOME", "/")]);
        let flags = pairs(&[("node.client_addr", "127.0.0.1:0"), ("node.data", "17")]);
        let config = Config::load(Some(&file), env, flags).unwrap();
        assert_eq!(config.lease.ttl_ms, 2_000);
        assert_eq!(config.server.calls_max, 7);
        assert_eq!(config.node.client_addr, "127.0.0.1:0");
        assert_eq!(config.node.data, PathBuf::from("17"));
    }

    #[test]
    fn unknown_keys_and_invalid_values_are_errors() {
        let load = |key: &str, value: &str| Config::load(None, [], pairs(&[(key, value)]));
        for (key, value) in [
            ("lease.ttl", "1"),
            ("leases.ttl_ms", "1"),
            ("actors.sweeps_ms", "1"),
            ("lease.ttl_ms", "soon"),
            ("lease", "1"),
            ("server.calls_max", "0"),
            ("server.calls_per_tenant_max", "0"),
            ("server.request_bytes_max", "1048576"),
            ("watch.queue_bytes_max", "0"),
            ("watch.bytes_max", "0"),
            ("certificates.backdate_ms", "31536000000"),
            ("raft.heartbeat_ms", "0"),
        ] {
            assert!(load(key, value).is_err(), "{key}={value}");
        }
    }

    #[test]
    fn printed_config_is_a_valid_file_with_same_content() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("muster.toml");
        let flags = pairs(&[("actors.sweep_ms", "4711"), ("peer_wire.streams_max", "9")]);
        let config = Config::load(None, [], flags).unwrap();
        std::fs::write(&file, config.to_toml()).unwrap();
        let again = Config::load(Some(&file), [], []).unwrap();
        assert_eq!(again.to_toml(), config.to_toml());
        assert!(config.to_toml().contains("sweep_ms = 4711"));
    }
}
