//! Ports and health probes in manifests. Probes have the fields of Kubernetes.

use super::simple::camel_case;
use api::v1;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Ports by name.
pub(super) type Ports = BTreeMap<String, PortNumber>;

/// `auto`, or a number.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct PortNumber(u32);

impl TryFrom<Value> for PortNumber {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let number = match &value {
            Value::String(text) if text == "auto" => return Ok(Self(0)),
            Value::String(text) => text.parse().ok(),
            value => value.as_u64().and_then(|number| u32::try_from(number).ok()),
        };
        let number = number.filter(|number| (1..=65_535).contains(number));
        number.map(Self).ok_or("write auto, or a number from 1 to 65535")
    }
}

/// The port that a probe asks: the name of one, or a number.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
struct ProbePort(String);

impl TryFrom<Value> for ProbePort {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(text) => Ok(Self(text)),
            Value::Number(number) => Ok(Self(number.to_string())),
            _ => Err("write the name of one of the application's ports, or a number"),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct ProbeSpec {
    #[serde(default)]
    http_get: Option<HttpGetSpec>,
    #[serde(default)]
    tcp_socket: Option<TcpSocketSpec>,
    #[serde(default)]
    exec: Option<ExecSpec>,
    #[serde(default)]
    initial_delay_seconds: u32,
    #[serde(default)]
    period_seconds: u32,
    #[serde(default)]
    timeout_seconds: u32,
    #[serde(default)]
    success_threshold: u32,
    #[serde(default)]
    failure_threshold: u32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct HttpGetSpec {
    #[serde(default)]
    path: String,
    port: ProbePort,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TcpSocketSpec {
    port: ProbePort,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExecSpec {
    command: Vec<String>,
}

pub(super) fn ports(ports: Ports) -> BTreeMap<String, u32> {
    ports.into_iter().map(|(name, number)| (name, number.0)).collect()
}

/// Converts a probe to the API, which rejects one without a check.
pub(super) fn probe(spec: ProbeSpec) -> v1::Probe {
    use v1::probe::Check;
    let get = |it: HttpGetSpec| Check::HttpGet(v1::HttpGet { path: it.path, port: it.port.0 });
    let tcp = |it: TcpSocketSpec| Check::TcpSocket(v1::TcpSocket { port: it.port.0 });
    let exec = |it: ExecSpec| Check::Exec(v1::ExecCheck { command: it.command });
    let check = spec.http_get.map(get).or(spec.tcp_socket.map(tcp)).or(spec.exec.map(exec));
    v1::Probe {
        check,
        initial_delay_seconds: spec.initial_delay_seconds,
        period_seconds: spec.period_seconds,
        timeout_seconds: spec.timeout_seconds,
        success_threshold: spec.success_threshold,
        failure_threshold: spec.failure_threshold,
    }
}

/// Ports of the API as manifests have them.
pub(super) fn ports_spec(ports: &Value) -> Value {
    let one = |(name, number): (&String, &Value)| match number.as_u64() {
        Some(0) | None => (name.clone(), "auto".into()),
        Some(_) => (name.clone(), number.clone()),
    };
    ports.as_object().into_iter().flatten().map(one).collect()
}

/// A probe of the API as manifests have it.
pub(super) fn probe_spec(probe: &Value) -> Value {
    match probe {
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| **value != 0);
            set.map(|(name, value)| (camel_case(name), value.clone())).collect()
        }
        _ => Value::Null,
    }
}
