//! Log sinks: servers to which agents send the output of their jobs.

use crate::{
    Added, Component, Contact, DriverKind, Facts, Host, HostState, Labels, Meta, Name, ObjectKind,
    ObjectSpec, Rejection, Secret, State,
    decide::check,
    limits::{ADDRESS_MAX_BYTES, LOG_SINK_CA_MAX_BYTES, LOG_SINK_DEPLOYMENTS_MAX, SELECTOR_MAX},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv6Addr,
};

const HEADERS_MAX: usize = 16;
const HEADER_VALUE_MAX_BYTES: usize = 1_024;
/// The beginnings of the headers that describe the body or the connection.
const RESERVED_HEADERS: [&str; 9] = [
    "connection-",
    "content-",
    "expect-",
    "host-",
    "keep-alive-",
    "proxy-",
    "te-",
    "transfer-",
    "upgrade-",
];
/// A header with one of these in its name is taken for a login.
const SECRET_WORDS: [&str; 8] =
    ["auth", "cookie", "dsn", "honeycomb-team", "key", "password", "secret", "token"];

/// The protocol of a log sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogSinkType {
    /// OTLP over HTTP.
    Otlp,
    /// RFC 5424 over TCP or TLS.
    Syslog,
}

/// The lines that form one stream at an OTLP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogSinkStreams {
    /// All lines of a host.
    Host,
    /// The lines of one job on one host.
    Job,
}

/// A log sink.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogSink {
    /// Its protocol.
    pub kind: LogSinkType,
    /// `http[s]://HOST[:PORT]/PATH`, or for syslog `tcp://HOST[:PORT]` or `tls://HOST[:PORT]`.
    pub address: String,
    /// The secret with its token, or its user name and password.
    pub credentials: Option<Name>,
    /// Certificates in PEM that are trusted for it, beside those of the system.
    #[serde(default)]
    pub ca: String,
    /// Labels that a host or its cluster must have.
    #[serde(default)]
    pub selector: Labels,
    /// Whether metered hosts send their logs too.
    #[serde(default)]
    pub metered: bool,
    /// The deployments whose logs are sent; empty for all.
    #[serde(default)]
    pub deployments: BTreeSet<Name>,
    /// Headers of each request.
    #[serde(default)]
    pub headers: Added<1639, BTreeMap<String, String>>,
    /// Further headers, whose names are keys of the secret too.
    #[serde(default)]
    pub secret_headers: Added<1642, Vec<String>>,
    /// `None` leaves the choice to [`LogSink::chosen_streams`].
    #[serde(default)]
    pub streams: Added<1643, Option<LogSinkStreams>>,
    /// Whether the output of pods is sent too. A stored sink has `None` only if it is from before feature level 18.
    #[serde(default)]
    pub pods: Added<1804, Option<bool>>,
}

/// The server in the address of a log sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSinkServer<'a> {
    /// Whether the connection has TLS.
    pub has_tls: bool,
    /// A name or an IP address. An IPv6 address is in brackets.
    pub host: &'a str,
    /// The port, or the default of the scheme.
    pub port: u16,
}

impl LogSink {
    /// The first words of each problem that an agent reports about a sink.
    pub const PROBLEM_START: &str = "log sink ";

    /// The server in its address; `None` if the address breaks the rules of its type.
    pub fn server(&self) -> Option<LogSinkServer<'_>> {
        let (scheme, rest) = self.address.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (has_tls, default_port) = match (self.kind, scheme) {
            (LogSinkType::Otlp, "https") if path.len() > 1 => (true, 443),
            (LogSinkType::Otlp, "http") if path.len() > 1 => (false, 80),
            (LogSinkType::Syslog, "tls") if path.is_empty() => (true, 6514),
            (LogSinkType::Syslog, "tcp") if path.is_empty() => (false, 514),
            _ => return None,
        };
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) if !port.starts_with('+') => (host, port.parse::<u16>().ok()?),
            Some(_) => return None,
            None => (authority, default_port),
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => {
                host.starts_with(|c: char| c.is_ascii_alphanumeric())
                    && host.bytes().all(|c| c.is_ascii_alphanumeric() || b".-_".contains(&c))
            }
        };
        // Viewers read the address, so it has no place for a token.
        let is_path = path.bytes().all(|c| c.is_ascii_graphic() && !b"?#@\\".contains(&c));
        (is_host && is_path && port > 0).then_some(LogSinkServer { has_tls, host, port })
    }

    /// Its streams. Loki limits their number, whereas other servers show each application as a service.
    pub fn chosen_streams(&self) -> LogSinkStreams {
        let is_loki = self.address.trim_end_matches('/').ends_with("/otlp/v1/logs");
        self.streams.0.unwrap_or(if is_loki { LogSinkStreams::Host } else { LogSinkStreams::Job })
    }

    /// Whether it gets the output of pods.
    pub fn gets_pods(&self) -> bool {
        *self.pods == Some(true)
    }

    /// The keys of its secret that it sends: a login, and its secret headers.
    pub fn keys_in(&self, secret: &Secret) -> Vec<String> {
        let has = |key: &&str| secret.values.contains_key(*key);
        let logins: [&[&str]; 2] = [&["token"], &["username", "password"]];
        let login = logins.into_iter().find(|keys| keys.iter().all(has)).unwrap_or_default();
        let headers = self.secret_headers.iter().map(String::as_str).filter(has);
        login.iter().copied().chain(headers).map(str::to_owned).collect()
    }

    /// The keys that its secret lacks, in words. Secret headers may take the place of a login.
    pub(crate) fn missing_in(&self, secret: &Secret) -> Option<&str> {
        if self.secret_headers.is_empty() {
            return self.keys_in(secret).is_empty().then_some("token, or username and password");
        }
        self.secret_headers.iter().find(|key| !secret.values.contains_key(*key)).map(String::as_str)
    }

    /// Whether the agent of a host can serve it. An older one would leave out the headers, which may choose the tenant.
    pub fn is_served_by(&self, host: &Host) -> bool {
        let has_headers = !(self.headers.is_empty() && self.secret_headers.is_empty());
        host.facts.forwards_logs() && (!has_headers || host.agent.feature_level >= 16)
    }

    /// The beginning of each problem that an agent reports about the sink of this name.
    pub fn problem_prefix(name: &Name) -> String {
        format!("{}{name}: ", Self::PROBLEM_START)
    }

    pub(super) fn check(&self) -> Result<(), Rejection> {
        let invalid = |field: &str, rule: &str| {
            Err(Code::ObjectField.reject(rule).at(format!("spec.{field}")))
        };
        let Some(server) = self.server().filter(|_| self.address.len() <= ADDRESS_MAX_BYTES) else {
            let rule = match self.kind {
                LogSinkType::Otlp => {
                    "address is not http[s]://HOST[:PORT]/PATH of up to 255 bytes, such as \
                     https://logs.example.com/v1/logs, without a login or a query"
                }
                LogSinkType::Syslog => "address is not tls://HOST[:PORT] or tcp://HOST[:PORT]",
            };
            return invalid("address", rule);
        };
        if self.kind == LogSinkType::Syslog && self.credentials.is_some() {
            return invalid("credentials", "syslog has no login");
        }
        let is_pem =
            self.ca.contains("-----BEGIN CERTIFICATE-----") && !self.ca.contains("PRIVATE KEY");
        if !self.ca.is_empty() && (!is_pem || self.ca.len() > LOG_SINK_CA_MAX_BYTES) {
            let rule = "ca is not up to 32 KiB of certificates in PEM, without a private key";
            return invalid("ca", rule);
        }
        if !self.ca.is_empty() && !server.has_tls {
            return invalid("ca", "ca needs an address with https:// or tls://");
        }
        if self.deployments.len() > LOG_SINK_DEPLOYMENTS_MAX {
            let number = self.deployments.len();
            return Err(check::too_many("spec.deployments", number, LOG_SINK_DEPLOYMENTS_MAX));
        }
        if self.kind == LogSinkType::Syslog && self.streams.is_some() {
            return invalid("streams", "only otlp has streams");
        }
        self.check_headers()?;
        check::labels(&self.selector, "spec.selector", SELECTOR_MAX)
    }

    /// The errors quote neither a value nor an invalid name, which may be a mistyped `NAME: VALUE`.
    fn check_headers(&self) -> Result<(), Rejection> {
        let plain = self.headers.iter().map(|(name, value)| ("spec.headers", name, Some(value)));
        let secret = self.secret_headers.iter().map(|name| ("spec.secret_headers", name, None));
        let mut seen = BTreeSet::new();
        for (field, name, value) in plain.chain(secret) {
            let lower = name.to_ascii_lowercase() + "-";
            let is_value = |value: &String| {
                (1..=HEADER_VALUE_MAX_BYTES).contains(&value.trim().len())
                    && value.trim() == value
                    && value.bytes().all(|c| c == b' ' || c.is_ascii_graphic())
            };
            let rule = if self.kind == LogSinkType::Syslog {
                "syslog has no headers".to_owned()
            } else if seen.len() >= HEADERS_MAX {
                format!("a sink has at most {HEADERS_MAX} headers, including secret ones")
            } else if !check::label_word(name) {
                "the name of a header is up to 63 letters, digits and inner - _ or .".to_owned()
            } else if RESERVED_HEADERS.iter().any(|start| lower.starts_with(start)) {
                format!("only the agent sets the header {name}")
            } else if value.is_some() && SECRET_WORDS.iter().any(|word| lower.contains(word)) {
                format!("viewers would see the value of {name}, so it belongs in secretHeaders")
            } else if !value.is_none_or(is_value) {
                format!(
                    "the value of {name} is not 1 to 1,024 printable ASCII characters without outer spaces"
                )
            } else if value.is_none() && self.credentials.is_none() {
                format!("the value of {name} needs a secret in credentials")
            } else if !seen.insert(lower) {
                format!("the header {name} is named twice")
            } else {
                continue;
            };
            return Err(Code::ObjectField.reject(rule).at(field));
        }
        Ok(())
    }
}

impl Component {
    /// The kind of the component by which an agent says that it forwards logs.
    pub const LOG_FORWARDER: &str = "log-forwarder";
}

impl Facts {
    /// Whether the agent forwards logs to sinks.
    pub fn forwards_logs(&self) -> bool {
        self.components.iter().any(|component| component.kind == Component::LOG_FORWARDER)
    }
}

impl State {
    /// The log sinks of a tenant.
    pub fn log_sinks<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a Meta, &'a LogSink)> {
        self.objects_of(tenant, ObjectKind::LogSink).filter_map(|row| match &row.spec {
            ObjectSpec::LogSink(sink) => Some((&row.meta, sink)),
            _ => None,
        })
    }

    /// The sinks to which a host has to send its logs.
    pub fn log_sinks_of_host<'a>(
        &'a self,
        tenant: &'a Name,
        host: &Name,
    ) -> Vec<(&'a Meta, &'a LogSink)> {
        let applies = |sink: &LogSink| {
            self.host(tenant, host)
                .is_some_and(|row| sink.is_served_by(row) && self.selects(tenant, sink, row))
        };
        self.log_sinks(tenant).filter(|(_, sink)| applies(sink)).collect()
    }

    /// The hosts that a sink selects, whether their agents can forward logs or not.
    pub fn hosts_of_log_sink<'a>(
        &'a self,
        tenant: &'a Name,
        sink: &'a LogSink,
    ) -> impl Iterator<Item = &'a Host> {
        let rows = self.hosts.range((tenant.clone(), Name::first())..);
        let own = rows.take_while(move |((of, _), _)| of == tenant).map(|(_, row)| row);
        own.filter(move |row| self.selects(tenant, sink, row))
    }

    fn selects(&self, tenant: &Name, sink: &LogSink, host: &Host) -> bool {
        let cluster =
            self.cluster_of(tenant, &host.meta.name).and_then(|name| self.cluster(tenant, name));
        let has = |(key, value): (&String, &String)| {
            host.label(key) == Some(value.as_str())
                || cluster.is_some_and(|cluster| cluster.label(key) == Some(value.as_str()))
        };
        // An agent that only installs charts needs a sink and its secret only for the output of pods.
        let has_only_charts = host.drivers.len() == 1 && host.drivers.contains(&DriverKind::Helm);
        host.state == HostState::Onboarded
            && (!has_only_charts || sink.gets_pods() && !host.agent_lacks(18))
            && (sink.metered || !host.has_metered_label())
            && sink.selector.iter().all(has)
    }

    /// The keys of its secret that the hosts of a sink get.
    pub fn login_keys_of(&self, tenant: &Name, sink: &LogSink) -> Vec<String> {
        let secret = sink.credentials.as_ref().and_then(|name| self.secret(tenant, name));
        secret.map(|secret| sink.keys_in(secret)).unwrap_or_default()
    }

    /// The reason why a sink does not get all logs, if one is known.
    pub fn log_sink_problem(&self, tenant: &Name, name: &Name, sink: &LogSink) -> Option<String> {
        if let Some(secret) = &sink.credentials
            && let Some(keys) =
                sink.missing_in(self.secret(tenant, secret).unwrap_or(&Secret::default()))
        {
            return Some(format!("the secret {secret} needs {keys}"));
        }
        let hosts: Vec<&Host> = self.hosts_of_log_sink(tenant, sink).collect();
        if hosts.is_empty() {
            return Some("no host matches".to_owned());
        }
        let prefix = LogSink::problem_prefix(name);
        let connected =
            hosts.iter().filter(|host| matches!(host.contact, Contact::Connected { .. }));
        let causes: Vec<&str> = connected
            .filter_map(|host| {
                if !sink.is_served_by(host) || host.has_outdated_agent() {
                    return Some("the agent is too old");
                }
                let problems =
                    host.facts.components.iter().filter(|part| part.kind == Component::PROBLEM);
                problems.map(|part| &part.name).find_map(|text| text.strip_prefix(prefix.as_str()))
            })
            .collect();
        let first = causes.first()?;
        let number = causes.iter().filter(|cause| *cause == first).count();
        Some(format!("{first} ({number} of {} hosts)", hosts.len()))
    }
}
