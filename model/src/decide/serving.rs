//! Rules for the ports and health probes of an application.

use super::check;
use crate::{
    DriverKind, Probe, ProbeCheck, ProbePort, Process, Rejection, ServiceSpec,
    job::ports::Sockets,
    limits::{
        ARTIFACTS_MAX, DEFER_MAX_MS, ENV_MAX_BYTES, PORTS_MAX, PROBE_CHECKS_MAX, PROBE_SECONDS_MAX,
        PUBLISHED_PORTS_MAX, START_PERIOD_SECONDS_MAX,
    },
    rejection::Code,
};

type CheckResult = Result<(), Rejection>;

impl ServiceSpec {
    /// Rejects ports and probes that break the rules, or that the driver cannot offer.
    pub fn check(&self, driver: DriverKind, process: &Process, prefix: &str) -> CheckResult {
        if driver == DriverKind::Helm && *self != Self::default() {
            let message = "a chart describes its ports, probes and copies itself".to_owned();
            return Err(Code::PortInvalid.reject(message).at(format!("{prefix}ports")));
        }
        check_ports(self, driver, process, &format!("{prefix}ports"))?;
        let idle = self.probes.idle.as_deref().map(|probe| ("idle_probe", probe));
        if let Some(limit_ms) = *self.probes.max_defer_ms {
            let message = match idle {
                None => "maxDefer needs an idleProbe".to_owned(),
                Some(_) => format!("maxDefer must be between 1s and {}h", DEFER_MAX_MS / 3_600_000),
            };
            if idle.is_none() || !(1_000..=DEFER_MAX_MS).contains(&limit_ms) {
                return Err(Code::ProbeInvalid.reject(message).at(format!("{prefix}max_defer_ms")));
            }
        }
        for (name, probe) in self.probes.named().chain(idle) {
            if *probe.start_period_seconds > 0 && name != "readiness_probe" {
                let message = "only a readiness probe has a start period; use initialDelaySeconds";
                let field = format!("{prefix}{name}.start_period_seconds");
                return Err(Code::ProbeInvalid.reject(message).at(field));
            }
            check_probe(self, driver, probe, &format!("{prefix}{name}"))?;
        }
        Ok(())
    }
}

fn check_ports(
    serving: &ServiceSpec,
    driver: DriverKind,
    process: &Process,
    at: &str,
) -> CheckResult {
    let ports = &serving.ports;
    if driver == DriverKind::Wasm && !ports.is_empty() {
        let message = "a wasm application cannot listen on ports".to_owned();
        return Err(Code::PortInvalid.reject(message).at(at.to_owned()));
    }
    let max = if process.network.is_some() { PUBLISHED_PORTS_MAX } else { PORTS_MAX };
    if ports.len() > max {
        return Err(check::too_many(at, ports.len(), max));
    }
    let mut numbers = Sockets::default();
    for (name, number) in ports {
        if number.is_some_and(|number| number == 0 || !numbers.insert(process, name, number)) {
            let message = format!("port {name} has a number that is 0 or another port's");
            return Err(Code::PortInvalid.reject(message).at(at.to_owned()));
        }
    }
    Ok(())
}

fn check_probe(
    serving: &ServiceSpec,
    driver: DriverKind,
    probe: &Probe,
    field: &str,
) -> CheckResult {
    let invalid = |message: String, part: &str| {
        Err(Code::ProbeInvalid.reject(message).at(format!("{field}.{part}")))
    };
    let seconds = [
        ("initial_delay_seconds", probe.initial_delay_seconds, 0, PROBE_SECONDS_MAX),
        ("period_seconds", probe.period_seconds, 1, PROBE_SECONDS_MAX),
        ("timeout_seconds", probe.timeout_seconds, 1, PROBE_SECONDS_MAX),
        ("success_threshold", probe.success_threshold, 1, PROBE_CHECKS_MAX),
        ("failure_threshold", probe.failure_threshold, 1, PROBE_CHECKS_MAX),
        ("start_period_seconds", *probe.start_period_seconds, 0, START_PERIOD_SECONDS_MAX),
    ];
    for (name, number, min, max) in seconds {
        check::range(number.into(), min, max.into(), &format!("{field}.{name}"))?;
    }
    match probe.check.port() {
        Some(ProbePort::Named(name)) if !serving.ports.contains_key(name) => {
            return invalid(format!("the application has no port {name}"), "port");
        }
        Some(ProbePort::Number(0)) => return invalid("port 0 does not exist".into(), "port"),
        Some(ProbePort::Named(_) | ProbePort::Number(_)) | None => {}
    }
    match &probe.check {
        ProbeCheck::HttpGet { path, .. } => {
            let plain = path.starts_with('/') && path.bytes().all(|c| c.is_ascii_graphic());
            if !plain || path.len() > 2_048 {
                let message = "a path begins with / and has at most 2,048 printable characters";
                return invalid(message.into(), "http_get.path");
            }
        }
        ProbeCheck::Exec { command } => {
            let bytes: usize = command.iter().map(String::len).sum();
            let long = command.len() > ARTIFACTS_MAX || bytes > ENV_MAX_BYTES;
            if command.first().is_none_or(String::is_empty)
                || long
                || command.concat().contains('\0')
            {
                let message =
                    "a command has a program, and at most 100 parts of 64 KiB without NUL";
                return invalid(message.into(), "exec.command");
            }
            if driver == DriverKind::Wasm {
                let message = "a wasm application runs no commands";
                return invalid(message.into(), "exec");
            }
        }
        ProbeCheck::TcpSocket { .. } => {}
    }
    Ok(())
}
