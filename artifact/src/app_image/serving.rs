//! Reads the ports, health probes and copies in application.json.
//!
//! ```json
//! {
//!   "ports": {"http": "auto", "admin": 9000},    // auto: muster chooses a free port of the host
//!   "readiness_probe": {"http_get": {"path": "/ready", "port": "http"}, "period_seconds": 5},
//!   "stateless": true,                           // the number of copies may change at any time
//!   "every_host": true                           // instead: one copy on each host of a cluster
//! }
//! ```
//!
//! Probes have the fields and defaults of Kubernetes. The rules about their values are the model's, which packages
//! obey too.

use std::collections::BTreeMap;

use model::{DriverKind, Name, Probe, ProbeCheck, ProbePort, Probes, ReplicaMode, ServiceSpec};

use crate::app_image::{
    descriptor::{Fields, Value},
    violation::{Findings, ViolationCode, printable},
};

/// Takes all fields about ports, probes and copies.
pub(crate) fn read(fields: &mut Fields<'_>, findings: &mut Findings) -> ServiceSpec {
    let mut serving = ServiceSpec {
        ports: ports(fields, findings).unwrap_or_default(),
        probes: probes(fields, findings),
        ..ServiceSpec::default()
    };
    let (stateless, every_host) =
        (fields.flag("stateless", findings), fields.flag("every_host", findings));
    serving.copies = match (stateless, every_host) {
        (_, false) if stateless => ReplicaMode::Stateless,
        (false, true) => ReplicaMode::EveryHost,
        (true, true) => {
            let detail = "the number of copies is fixed when there is one on every host";
            fields.add(ViolationCode::BadCopies, "stateless", detail, findings);
            ReplicaMode::EveryHost
        }
        _ => ReplicaMode::Partitions,
    };
    serving
}

/// Takes the field `ports`.
pub(crate) fn ports(
    fields: &mut Fields<'_>,
    findings: &mut Findings,
) -> Option<BTreeMap<Name, Option<u16>>> {
    let (mut ports, mut all) = (fields.object("ports", findings)?, BTreeMap::new());
    for text in ports.names() {
        let number =
            ports.take(&text).and_then(|value| port_number(&ports, &text, &value, findings));
        if let (Some(name), Some(number)) = (port_name(&ports, &text, &text, findings), number) {
            all.insert(name, number);
        }
    }
    Some(all)
}

/// Takes the fields of the probes.
pub(crate) fn probes(fields: &mut Fields<'_>, findings: &mut Findings) -> Probes {
    Probes {
        startup: probe(fields, "startup_probe", findings),
        readiness: probe(fields, "readiness_probe", findings),
        liveness: probe(fields, "liveness_probe", findings),
        ..Probes::default()
    }
}

/// Applies the model's rules, which depend on the driver of the modules.
pub(crate) fn check(
    serving: &ServiceSpec,
    driver: DriverKind,
    path: &str,
    findings: &mut Findings,
) {
    check_within(serving, driver, (path, ""), findings);
}

/// [`check`] for fields whose names begin with `prefix`.
pub(crate) fn check_within(
    serving: &ServiceSpec,
    driver: DriverKind,
    (path, prefix): (&str, &str),
    findings: &mut Findings,
) {
    if let Err(rejection) = serving.check(driver, &model::Process::default(), "") {
        let code = if rejection.field.starts_with("ports") {
            ViolationCode::BadPort
        } else {
            ViolationCode::BadProbe
        };
        findings.add_field(code, path, &format!("{prefix}{}", rejection.field), rejection.message);
    }
}

fn port_name(
    fields: &Fields<'_>,
    field: &str,
    text: &str,
    findings: &mut Findings,
) -> Option<Name> {
    let name = Name::new(text);
    if name.is_err() {
        let detail = format!("`{}` is not a valid port name", printable(text));
        fields.add(ViolationCode::BadPort, field, detail, findings);
    }
    name.ok()
}

/// The number of a port; `None` inside for `auto`.
fn port_number(
    fields: &Fields<'_>,
    field: &str,
    value: &Value,
    findings: &mut Findings,
) -> Option<Option<u16>> {
    let number = match value {
        Value::Text(text) if text == "auto" => return Some(None),
        Value::Number(number) => u16::try_from(*number).ok(),
        Value::Text(text) => text.parse().ok(),
        _ => None,
    };
    if number.is_none() {
        let detail = "the port is neither auto nor a number from 1 to 65535";
        fields.add(ViolationCode::BadPort, field, detail, findings);
    }
    number.map(Some)
}

fn probe(fields: &mut Fields<'_>, name: &str, findings: &mut Findings) -> Option<Probe> {
    let mut fields = fields.object(name, findings)?;
    let (before, mut checks) = (findings.count(), Vec::new());
    if let Some(mut get) = fields.object("http_get", findings) {
        let path = get.optional_text("path", findings).unwrap_or_else(|| "/".to_owned());
        checks
            .extend(probe_port(&mut get, findings).map(|port| ProbeCheck::HttpGet { path, port }));
        get.finish(findings);
    }
    if let Some(mut tcp) = fields.object("tcp_socket", findings) {
        checks.extend(probe_port(&mut tcp, findings).map(|port| ProbeCheck::TcpSocket { port }));
        tcp.finish(findings);
    }
    if let Some(mut exec) = fields.object("exec", findings) {
        checks.push(ProbeCheck::Exec { command: exec.texts("command", findings) });
        exec.finish(findings);
    }
    let numbers = [
        "initial_delay_seconds",
        "period_seconds",
        "timeout_seconds",
        "success_threshold",
        "failure_threshold",
    ];
    let numbers = numbers.map(|name| {
        let number = fields.optional_number(name, findings);
        number.map(|number| u32::try_from(number).unwrap_or(u32::MAX))
    });
    if checks.len() != 1 && findings.count() == before {
        let detail = format!("the probe has {} valid checks", checks.len());
        fields.add(ViolationCode::BadProbe, "", detail, findings);
    }
    fields.finish(findings);
    let mut probe = Probe::new(checks.pop()?);
    let [delay, period, timeout, success, failure] = numbers;
    probe.initial_delay_seconds = delay.unwrap_or(probe.initial_delay_seconds);
    probe.period_seconds = period.unwrap_or(probe.period_seconds);
    probe.timeout_seconds = timeout.unwrap_or(probe.timeout_seconds);
    probe.success_threshold = success.unwrap_or(probe.success_threshold);
    probe.failure_threshold = failure.unwrap_or(probe.failure_threshold);
    Some(probe)
}

fn probe_port(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<ProbePort> {
    let value = fields.take("port");
    if value.is_none() {
        let detail = "the field is missing: it names a port of the application, or a number";
        fields.add(ViolationCode::MissingField, "port", detail, findings);
        return None;
    }
    let named = match &value {
        Some(Value::Text(text)) if text != "auto" => Name::new(text).ok(),
        _ => None,
    };
    if let Some(name) = named.filter(|name| name.as_str().parse::<u16>().is_err()) {
        return Some(ProbePort::Named(name));
    }
    match port_number(fields, "port", &value.unwrap_or(Value::Null), findings)? {
        Some(number) => Some(ProbePort::Number(number)),
        None => {
            let detail = "a probe names a port of the application, or a number";
            fields.add(ViolationCode::BadProbe, "port", detail, findings);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> (ServiceSpec, Vec<String>) {
        let mut findings = Findings::new(10);
        let mut fields = Fields::parse("application.json", text.as_bytes(), &mut findings).unwrap();
        let serving = read(&mut fields, &mut findings);
        fields.finish(&mut findings);
        check(&serving, DriverKind::Exec, "application.json", &mut findings);
        let all = findings.finish().err().unwrap_or_default().into_iter();
        (serving, all.map(|violation| format!("{} {}", violation.code, violation.field)).collect())
    }

    #[test]
    fn ports_and_probes_are_read_with_the_defaults_of_kubernetes() {
        let (serving, violations) = read_text(
            r#"{"ports": {"http": "auto", "admin": 9000}, "stateless": true,
                "readiness_probe": {"http_get": {"port": "http"}, "period_seconds": 5},
                "liveness_probe": {"tcp_socket": {"port": "9000"}},
                "startup_probe": {"exec": {"command": ["./ready"]}, "failure_threshold": 30}}"#,
        );
        assert_eq!(violations, Vec::<String>::new());
        let [http, admin] = ["http", "admin"].map(|name| Name::new(name).unwrap());
        assert_eq!(serving.ports, [(http.clone(), None), (admin, Some(9000))].into());
        assert_eq!(serving.copies, ReplicaMode::Stateless);
        let get = ProbeCheck::HttpGet { path: "/".into(), port: ProbePort::Named(http) };
        assert_eq!(serving.probes.readiness, Some(Probe { period_seconds: 5, ..Probe::new(get) }));
        let tcp = ProbeCheck::TcpSocket { port: ProbePort::Number(9000) };
        assert_eq!(serving.probes.liveness, Some(Probe::new(tcp)));
        assert_eq!(serving.probes.startup.map(|probe| probe.failure_threshold), Some(30));
    }

    #[test]
    fn wrong_ports_and_probes_are_rejected_with_their_field() {
        let rejected = |text: &str, expected: &[&str]| {
            let (_, violations) = read_text(text);
            assert_eq!(violations, expected, "{text}");
        };
        rejected(r#"{"ports": {"HTTP": "auto"}}"#, &["bad-port ports.HTTP"]);
        rejected(r#"{"ports": {"http": 70000}}"#, &["bad-port ports.http"]);
        rejected(r#"{"ports": {"http": 0}}"#, &["bad-port ports"]);
        rejected(r#"{"ports": {"a": 80, "b": 80}}"#, &["bad-port ports"]);
        rejected(r#"{"stateless": true, "every_host": true}"#, &["bad-copies stateless"]);
        let probe = |probe: &str| format!(r#"{{"liveness_probe": {probe}}}"#);
        rejected(&probe("{}"), &["bad-probe liveness_probe."]);
        rejected(
            &probe(r#"{"grpc": {}}"#),
            &["bad-probe liveness_probe.", "unknown-field liveness_probe.grpc"],
        );
        let unknown = probe(r#"{"http_get": {"port": "http"}}"#);
        rejected(&unknown, &["bad-probe liveness_probe.port"]);
        let never = probe(r#"{"tcp_socket": {"port": 80}, "period_seconds": 0}"#);
        rejected(&never, &["bad-probe liveness_probe.period_seconds"]);
    }
}
