//! The program of a service, its start order, its health check, its limits and its privileges.

use super::{
    report::DIFFERS,
    scalars,
    translate::{Application, replicas, valid_name},
    tree::{Content, Tree},
};
use model::{
    DEFAULT_CAPABILITIES, FURTHER_CAPABILITIES, capability_name,
    limits::{
        PARTITIONS_MAX, PROBE_CHECKS_MAX, PROBE_SECONDS_MAX, START_PERIOD_SECONDS_MAX,
        STOP_GRACE_MAX_MS,
    },
};
use serde_json::{Value, json};

/// The progress deadline of a job.
const START_NS_MAX: i64 = 600_000_000_000;
const COMPLETED: &str = "service_completed_successfully";

pub(super) fn add(application: &mut Application<'_>) {
    add_program(application);
    add_order(application);
    add_restart(application);
    add_probe(application);
    add_idle_probe(application);
    add_migrations(application);
    add_failover(application);
    application.add_lasting_address();
    add_resources(application);
    add_limits(application);
    add_privileges(application);
}

/// A size as a manifest has it.
pub(super) fn size_text(bytes: i64) -> String {
    if bytes % (1 << 20) == 0 { format!("{}MiB", bytes >> 20) } else { format!("{bytes}B") }
}

fn add_program(application: &mut Application<'_>) {
    let service = application.service;
    let (entrypoint, command) = (service.get("entrypoint"), service.get("command"));
    let is_empty = entrypoint.is_set() && entrypoint.texts().concat().is_empty();
    if is_empty && !command.is_on() {
        let message = "an empty `entrypoint` needs a `command`";
        application.report.fail(entrypoint, message, "write the image's CMD as `command`");
    }
    let none = Tree::default();
    let (program, arguments) = if is_empty { (command, &none) } else { (entrypoint, command) };
    let [fixed, filled] = application.program("COMMAND", program.items(), arguments.items());
    application.put_command("command", program, fixed);
    application.put_command("args", arguments.or(program), filled);
    for (field, key) in [("user", "user"), ("workingDir", "working_dir"), ("hostname", "hostname")]
    {
        application.put(field, service.get(key), service.get(key).text());
    }
    for (field, key) in [
        ("init", "init"),
        ("readOnlyRoot", "read_only"),
        ("tty", "tty"),
        ("stdinOpen", "stdin_open"),
    ] {
        application.put(field, service.get(key), service.get(key).is_on());
    }
    let (signal, grace) = (service.get("stop_signal"), service.get("stop_grace_period"));
    application.put("stopSignal", signal, signal.text().to_ascii_uppercase());
    if let Some(ms) = grace.int().map(|ns| ns.unsigned_abs().div_ceil(1_000_000)) {
        if ms > STOP_GRACE_MAX_MS {
            let message =
                format!("a service has at most {} minutes to stop", STOP_GRACE_MAX_MS / 60_000);
            application.report.warn(DIFFERS, grace, &message);
        }
        let ms = ms.clamp(1, STOP_GRACE_MAX_MS);
        application.put(
            "stopGrace",
            grace,
            if ms % 1_000 == 0 { format!("{}s", ms / 1_000) } else { format!("{ms}ms") },
        );
    }
    let at = service.get("scale").or(service.dig("deploy.replicas"));
    if !(1..=i64::from(PARTITIONS_MAX)).contains(&replicas(service)) {
        application.report.fail(
            at,
            "this is not a number of replicas",
            format!("write 0 to {PARTITIONS_MAX}"),
        );
    }
    application.put("numPartitions", at.or(&service.with("")), replicas(service));
}

fn add_order(application: &mut Application<'_>) {
    let (context, all) = (application.context, application.service.get("depends_on"));
    let mut order = serde_json::Map::new();
    for (name, dependency) in all.entries().filter(|(name, _)| context.services.contains_key(name))
    {
        let condition = match dependency.get("condition").text() {
            "service_healthy" => "healthy",
            COMPLETED => "completed",
            _ => "started",
        };
        if dependency.get("restart").is_on() && dependency.field.contains("depends_on") {
            context.ignore_as("depends_on.restart", dependency.get("restart"));
        }
        if dependency.get("required").is_false() && condition != "started" {
            context.ignore_as("depends_on.required", dependency.get("required"));
        }
        order.insert(valid_name(name), condition.into());
    }
    let first = all.entries().next().map_or(all, |(_, dependency)| dependency);
    application.put("dependsOn", if all.line == 0 { first } else { all }, order);
}

fn add_restart(application: &mut Application<'_>) {
    let Application { context, service, service_name, report, .. } = *application;
    let is_awaited_as = |condition: &str| {
        let mut all = context.services.values();
        all.any(|other| {
            other.get("depends_on").get(service_name).get("condition").text() == condition
        })
    };
    let is_awaited = is_awaited_as(COMPLETED);
    let has_check =
        matches!(service.dig("healthcheck.test").texts()[..], ["CMD" | "CMD-SHELL", ..]);
    let is_server = has_check
        || ["ports", "expose"].iter().any(|key| !service.get(key).items().is_empty())
        || is_awaited_as("service_healthy");
    let at = service.dig("deploy.restart_policy.condition").or(service.get("restart"));
    let (policy, attempts) = at.text().split_once(':').unwrap_or((at.text(), ""));
    if !attempts.is_empty() {
        context.ignore_as("the attempts of restart", at);
    }
    let policy = match policy {
        "always" | "unless-stopped" | "any" if is_awaited => {
            let message = "another service waits until this one has completed, which it never does";
            return report.fail(at, message, "write `restart: \"no\"` or `restart: on-failure`");
        }
        "always" | "unless-stopped" | "any" => "always",
        "" if is_awaited => "never",
        // A server that exits with 0, as after printing its usage, must fail its rollout.
        "" if is_server => "always",
        "" | "on-failure" => "on_failure",
        "no" | "none" => "never",
        _ => {
            return report.fail(
                at,
                "the policy is unknown",
                "write \"no\", always, on-failure or unless-stopped",
            );
        }
    };
    application.put("restart", at.or(&service.with("")), policy);
}

/// The probe has the same defaults as that for the `HEALTHCHECK` of an image.
fn add_probe(application: &mut Application<'_>) {
    let check = application.service.get("healthcheck");
    let start = check.get("start_period");
    if start.int().is_some_and(|nanoseconds| nanoseconds > START_NS_MAX) {
        let message = format!(
            "{} is longer than the 10 minutes in which a service has to become healthy, or its update fails",
            start.field
        );
        application.report.warn(DIFFERS, start, &message);
    }
    let test = check.get("test").texts();
    let command = match test[..] {
        _ if check.get("disable").is_on() => Vec::new(),
        [] => {
            if ["interval", "timeout", "retries"].iter().any(|key| check.get(key).is_on()) {
                let message = format!(
                    "{} has no `test`, so the image's HEALTHCHECK runs with its own times",
                    check.field
                );
                application.report.warn(DIFFERS, check, &message);
            }
            return;
        }
        ["CMD", ..] => application.probe_command("CHECK", &check.get("test").items()[1..]),
        ["CMD-SHELL", _, ..] => application.probe_script(&check.get("test").items()[1..]),
        _ => Vec::new(),
    };
    if command.is_empty() {
        application.manifest["readinessProbe"] = Value::Null;
        return;
    }
    let within = |key: &str, unit: u64, default: u64, max: u32| {
        let given = check.get(key).int().filter(|number| *number > 0);
        given.map_or(default, |number| number.unsigned_abs().div_ceil(unit).min(max.into()))
    };
    let mut probe = json!({
        "exec": { "command": command },
        "periodSeconds": within("interval", 1_000_000_000, 30, PROBE_SECONDS_MAX),
        "timeoutSeconds": within("timeout", 1_000_000_000, 30, PROBE_SECONDS_MAX),
        "failureThreshold": within("retries", 1, 3, PROBE_CHECKS_MAX),
    });
    if start.int().is_some() {
        probe["startPeriodSeconds"] =
            within("start_period", 1_000_000_000, 1, START_PERIOD_SECONDS_MAX).into();
    }
    application.put_command("readinessProbe", check.get("test"), probe);
}

fn add_idle_probe(application: &mut Application<'_>) {
    let extension = application.service.get(super::schema::EXTENSION);
    let (probe, limit) = (extension.get("idleProbe"), extension.get("maxDefer"));
    if probe.is_set() && !["httpGet", "tcpSocket", "exec"].iter().any(|key| probe.get(key).is_on())
    {
        let remedy = "add `httpGet`, `tcpSocket` or `exec`";
        return application.report.fail(probe, "the idle probe has no check", remedy);
    }
    for keys in ["httpGet.path", "httpGet.port", "tcpSocket.port"] {
        application.put(&format!("idleProbe.{keys}"), probe.dig(keys), probe.dig(keys).text());
    }
    let command = probe.dig("exec.command");
    let words = application.probe_command("IDLE", command.items());
    application.put_command("idleProbe.exec.command", command, words);
    for key in ["periodSeconds", "timeoutSeconds", "successThreshold"] {
        application.put(&format!("idleProbe.{key}"), probe.get(key), probe.get(key).int());
    }
    application.put("maxDefer", limit, limit.int().map(|ns| format!("{}ms", ns / 1_000_000)));
}

/// Each one runs like `docker compose run` of its service.
fn add_migrations(application: &mut Application<'_>) {
    let (service, mut all) = (application.service, Vec::new());
    let list = service.get(super::schema::EXTENSION).get("migrations");
    for at in list.items() {
        let (mut program, mut arguments) =
            (at.get("entrypoint").items(), at.get("command").items());
        let has_program = !at.get("entrypoint").texts().concat().is_empty();
        if !at.get("name").is_on() || !has_program && arguments.is_empty() {
            let remedy = "write for example {name: schema, command: [migrate, up]}";
            application.report.fail(at, "a migration needs a `name` and a `command`", remedy);
        }
        let entrypoint = at.get("entrypoint").or(service.get("entrypoint"));
        if entrypoint.is_set() && entrypoint.texts().concat().is_empty() {
            program = std::mem::take(&mut arguments);
        } else if application.fixed_words(entrypoint.items()) < entrypoint.items().len() {
            // The application has the rest of its entrypoint among its own arguments.
            program = entrypoint.items();
        }
        let [program, arguments] = application.program("MIGRATION", program, arguments);
        let mut migration = json!({
            "name": valid_name(at.get("name").text()), "command": program, "args": arguments,
            "retries": at.get("retries").int().unwrap_or(0), "idempotent": at.get("idempotent").is_on(),
        });
        if let Some(ns) = at.get("timeout").int() {
            migration["timeout"] = format!("{}ms", ns / 1_000_000).into();
        }
        all.push(migration);
    }
    application.put_command("migrations", list, all);
}

/// `false` is kept too, because it ends an inherited consent.
fn add_failover(application: &mut Application<'_>) {
    let stated = application.service.get(super::schema::EXTENSION).get("failoverWithoutData");
    if let Content::Bool(value) = stated.content {
        application.manifest["failoverWithoutData"] = value.into();
    }
}

/// CPU and memory. A limit alone would reserve its amount in a manifest, so it gets a reservation of 0.
fn add_resources(application: &mut Application<'_>) {
    let service = application.service;
    let of = |keys: &str| service.dig("deploy.resources").dig(keys);
    let period_us = service.get("cpu_period").int().filter(|period| *period > 0).unwrap_or(100_000);
    let millis = |at: &Tree| match at.content {
        Content::Float(cpus) if cpus > 0.0 => {
            format!("{:.0}", (cpus * 1_000.0).max(1.0)).parse().ok().or(Some(i64::MAX))
        }
        Content::Int(quota_us) if quota_us > 0 => {
            let millis = (quota_us * 1_000 / i128::from(period_us)).max(1);
            Some(i64::try_from(millis).unwrap_or(i64::MAX))
        }
        _ => None,
    };
    let mut add =
        |name: &str, at: [&Tree; 2], amounts: [Option<i64>; 2], text: fn(i64) -> String| {
            let [limit, mut reserved] = amounts;
            if limit.is_some() && reserved > limit {
                let message =
                    format!("{} is above the limit, so the limit is reserved", at[1].field);
                application.report.warn(DIFFERS, at[1], &message);
                reserved = limit;
            }
            application.put(&format!("limits.{name}"), at[0], limit.map(text));
            let reserved = reserved.or(limit.map(|_| 0)).map(text);
            application.put(&format!("reservations.{name}"), at[1].or(at[0]), reserved);
        };
    let cpus = service.get("cpus").or(of("limits.cpus")).or(service.get("cpu_quota"));
    let cpu = [cpus, of("reservations.cpus")];
    add("cpu", cpu, cpu.map(millis), |millis| format!("{millis}m"));
    let memory = [
        service.get("mem_limit").or(of("limits.memory")),
        service.get("mem_reservation").or(of("reservations.memory")),
    ];
    add("memory", memory, memory.map(|at| at.int().filter(|bytes| *bytes > 0)), size_text);
}

fn add_limits(application: &mut Application<'_>) {
    let service = application.service;
    let shared = service.get("shm_size");
    application.put("shmSize", shared, shared.int().filter(|bytes| *bytes > 0).map(size_text));
    let pids = service.get("pids_limit").or(service.dig("deploy.resources.limits.pids"));
    let number = pids.int().map(|number| number.clamp(-1, model::ContainerOptions::PIDS_MAX));
    application.put("pidsLimit", pids, number.filter(|number| *number != 0));
    let limit = |(name, limit): (&str, &Tree)| {
        let value = |key| limit.get(key).or(limit).int().unwrap_or_default();
        (name.to_owned(), json!({ "soft": value("soft"), "hard": value("hard") }))
    };
    let (ulimits, sysctls) = (service.get("ulimits"), service.get("sysctls"));
    let limits = ulimits.entries().filter(|(_, limit)| limit.is_set());
    application.put("ulimits", ulimits, limits.map(limit).collect::<serde_json::Map<_, _>>());
    let parameter =
        |(name, value): (&str, &Tree)| (name.replace('/', "."), Value::from(scalars::text(value)));
    application.put(
        "sysctls",
        sysctls,
        sysctls.entries().map(parameter).collect::<serde_json::Map<_, _>>(),
    );
}

fn add_privileges(application: &mut Application<'_>) {
    let service = application.service;
    let [privileged, added, dropped, groups] =
        ["privileged", "cap_add", "cap_drop", "group_add"].map(|key| service.get(key));
    let names = |list: &Tree| {
        let mut names: Vec<String> = list.texts().into_iter().map(capability_name).collect();
        names.sort();
        names.dedup();
        names
    };
    let (mut capabilities, without) = (names(added), names(dropped));
    if capabilities.iter().any(|name| name == "ALL") {
        let all =
            DEFAULT_CAPABILITIES.iter().chain(&FURTHER_CAPABILITIES).map(|name| (*name).to_owned());
        capabilities = all.filter(|name| !without.contains(name)).collect();
    }
    application.put("privileged", privileged, privileged.is_on());
    application.put("capAdd", added, capabilities);
    application.put("capDrop", dropped, without);
    application.put(
        "groups",
        groups,
        groups.texts().into_iter().filter(|group| !group.is_empty()).collect::<Vec<_>>(),
    );
}
