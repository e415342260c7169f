//! Conversions of the ports, health probes and copies of an application.

use super::field::{self, FieldContext, FieldResult};
use crate::{reason::bad_field, v1};
use model::{Name, PortNumbers, Probe, ProbeCheck, ProbePort, Probes, ReplicaMode, ServiceSpec};
use std::{collections::BTreeMap, sync::Arc};

/// The fields of an application's and of a workload's message.
pub(crate) struct ServingFields {
    pub(crate) ports: BTreeMap<String, u32>,
    pub(crate) startup_probe: Option<v1::Probe>,
    pub(crate) readiness_probe: Option<v1::Probe>,
    pub(crate) liveness_probe: Option<v1::Probe>,
    pub(crate) idle_probe: Option<v1::Probe>,
    pub(crate) max_defer_ms: Option<u64>,
    pub(crate) stateless: bool,
    pub(crate) every_host: bool,
}

pub(crate) fn to_proto(serving: &ServiceSpec) -> ServingFields {
    let port =
        |(name, number): (&Name, &Option<u16>)| (name.to_string(), number.map_or(0, u32::from));
    let Probes { startup, readiness, liveness, idle, max_defer_ms } = &serving.probes;
    ServingFields {
        ports: serving.ports.iter().map(port).collect(),
        startup_probe: startup.as_ref().map(probe_to_proto),
        readiness_probe: readiness.as_ref().map(probe_to_proto),
        liveness_probe: liveness.as_ref().map(probe_to_proto),
        idle_probe: idle.as_deref().map(probe_to_proto),
        max_defer_ms: **max_defer_ms,
        stateless: serving.copies == ReplicaMode::Stateless,
        every_host: serving.copies == ReplicaMode::EveryHost,
    }
}

pub(crate) fn from_proto(fields: ServingFields) -> FieldResult<ServiceSpec> {
    let probe = |name: &str, probe: Option<v1::Probe>| {
        probe.map(|probe| probe_from_proto(probe).within(name)).transpose()
    };
    Ok(ServiceSpec {
        ports: field::name_map("ports", fields.ports, |number| match number {
            0 => Ok(None),
            number => port_number("", number).map(Some),
        })?,
        probes: Probes {
            startup: probe("startup_probe", fields.startup_probe)?,
            readiness: probe("readiness_probe", fields.readiness_probe)?,
            liveness: probe("liveness_probe", fields.liveness_probe)?,
            idle: probe("idle_probe", fields.idle_probe)?.map(Box::new).into(),
            max_defer_ms: fields.max_defer_ms.into(),
        },
        copies: match (fields.stateless, fields.every_host) {
            (false, false) => ReplicaMode::Partitions,
            (true, false) => ReplicaMode::Stateless,
            (false, true) => ReplicaMode::EveryHost,
            (true, true) => {
                let message =
                    "the number of copies cannot be set for an application that runs on every host";
                return Err(bad_field(
                    "stateless",
                    message,
                    "set stateless or every_host, not both",
                ));
            }
        },
    })
}

fn port_number(field: &str, number: u32) -> FieldResult<u16> {
    u16::try_from(number)
        .map_err(|_| bad_field(field, format!("{number} is not a valid port"), "use 1 to 65535"))
}

fn probe_to_proto(probe: &Probe) -> v1::Probe {
    let port = |port: &ProbePort| match port {
        ProbePort::Named(name) => name.to_string(),
        ProbePort::Number(number) => number.to_string(),
    };
    let check = match &probe.check {
        ProbeCheck::HttpGet { path, port: at } => {
            v1::probe::Check::HttpGet(v1::HttpGet { path: path.clone(), port: port(at) })
        }
        ProbeCheck::TcpSocket { port: at } => {
            v1::probe::Check::TcpSocket(v1::TcpSocket { port: port(at) })
        }
        ProbeCheck::Exec { command } => {
            v1::probe::Check::Exec(v1::ExecCheck { command: command.clone() })
        }
    };
    v1::Probe {
        check: Some(check),
        initial_delay_seconds: probe.initial_delay_seconds,
        period_seconds: probe.period_seconds,
        timeout_seconds: probe.timeout_seconds,
        success_threshold: probe.success_threshold,
        failure_threshold: probe.failure_threshold,
        start_period_seconds: *probe.start_period_seconds,
    }
}

fn probe_from_proto(probe: v1::Probe) -> FieldResult<Probe> {
    let port = |text: &str| match text.parse::<u16>() {
        Ok(number) => Ok(ProbePort::Number(number)),
        Err(_) => field::name("port", text).map(ProbePort::Named),
    };
    let check = match field::required("http_get", probe.check)? {
        v1::probe::Check::HttpGet(check) => ProbeCheck::HttpGet {
            path: if check.path.is_empty() { "/".to_owned() } else { check.path },
            port: port(&check.port).within("http_get")?,
        },
        v1::probe::Check::TcpSocket(check) => {
            ProbeCheck::TcpSocket { port: port(&check.port).within("tcp_socket")? }
        }
        v1::probe::Check::Exec(check) => ProbeCheck::Exec { command: check.command },
    };
    let default = Probe::new(check);
    let or = |number: u32, default: u32| if number == 0 { default } else { number };
    Ok(Probe {
        initial_delay_seconds: probe.initial_delay_seconds,
        period_seconds: or(probe.period_seconds, default.period_seconds),
        timeout_seconds: or(probe.timeout_seconds, default.timeout_seconds),
        success_threshold: or(probe.success_threshold, default.success_threshold),
        failure_threshold: or(probe.failure_threshold, default.failure_threshold),
        start_period_seconds: probe.start_period_seconds.into(),
        ..default
    })
}

pub(crate) fn numbers_to_proto(numbers: &PortNumbers) -> BTreeMap<String, u32> {
    let numbers = numbers.iter().flat_map(|numbers| numbers.iter());
    numbers.map(|(name, number)| (name.to_string(), (*number).into())).collect()
}

pub(crate) fn numbers_from_proto(numbers: BTreeMap<String, u32>) -> FieldResult<PortNumbers> {
    let numbers = field::name_map("ports", numbers, |number| port_number("", number))?;
    Ok(if numbers.is_empty() { None } else { Some(Arc::new(numbers)) })
}
