//! `show <what>`: parts of the state, in short.

use crate::infrastructure::show as fleet;
use crate::{
    ScriptRunner,
    parse::{ParseResult, ScriptWords},
};
use model::{Contact, ContentValue, Job, Key, Meta, Placement, Row};
use std::fmt::Write as _;

/// Answers `show ..`; `None` for other verbs.
pub(crate) fn show(world: &ScriptRunner, words: &mut ScriptWords) -> ParseResult<Option<String>> {
    if words.verb() != "show" {
        return Ok(None);
    }
    let (state, mut out) = (&world.state, String::new());
    match words.next()?.as_str() {
        "orders" => out = orders(state, words)?,
        what @ ("config" | "labels" | "runs-of" | "admission" | "progress" | "obstacle"
        | "hosts-of" | "loss" | "download-rate" | "prefetch" | "peers") => {
            out = fleet(state, what, words)?
        }
        "urls" => out = crate::group::urls(state, words)?,
        "accepted" => out = accepted(state, words)?,
        "updates" => out = crate::group::update_rules(state, words)?,
        "sizes" => out = crate::group::sizes(state, words)?,
        "users" => out = crate::group::users(state, words)?,
        "names" => out = crate::group::names(state, words)?,
        "addresses" => out = crate::group::addresses(state, words)?,
        "needs" => out = crate::group::needs(state, words)?,
        "variables" => out = crate::catalog::variables(state, words)?,
        "summary" => out = crate::catalog::summary(state, words)?,
        "generations" => out = crate::catalog::generations(state, words)?,
        "routing" => out = routing(state, words)?,
        "backups" => out = crate::backup::show(state, words)?,
        "sinks" => out = log_sinks(state, words)?,
        "sign-ins" => out = crate::people::show(state, world.time)?,
        "secret-values" => out = secret_values(state, words)?,
        "upcoming" => {
            let (tenant, deployment) = words.pair()?;
            let upcoming = state.upcoming(&tenant);
            let parts = state.deployment_clusters_of(&tenant, &deployment);
            let parts = parts.map(|((_, _, cluster), _)| Some(cluster));
            for cluster in std::iter::once(None).chain(parts) {
                let model::UpcomingChanges { next_retry_at, stabilizing, rolled_back, .. } =
                    upcoming.of(&deployment, cluster);
                let place = cluster.map_or("all".to_owned(), ToString::to_string);
                // A hash spreads retries: whole seconds.
                let again = next_retry_at.map(|at| (at.since_ms(world.time) + 500) / 1_000);
                let again = again.map_or("never".to_owned(), |s| format!("in about {s} s"));
                let model::StabilizingJobs { jobs, until } = stabilizing;
                let until = until.since_ms(world.time);
                let back = if rolled_back > 0 { ", some rolled back" } else { "" };
                writeln!(
                    out,
                    "{place}: tried again {again}, {jobs} stabilize within {until} ms{back}"
                )?;
            }
        }
        "remaining" => out = remaining(state, words)?,
        "due" => match state.next_due(&words.name()?) {
            Some(at) => writeln!(out, "in {} ms", at.since_ms(world.time))?,
            None => writeln!(out, "nothing")?,
        },
        "rows" => writeln!(out, "{} rows", state.rows().count() - state.nodes.len())?,
        "requests" => writeln!(out, "{} answers", state.requests.len())?,
        "usage" => {
            let (tenant, host) = words.pair()?;
            let usage = state.usage(&tenant, &host);
            writeln!(out, "cpu {} memory {}M", usage.cpu_millis, usage.memory_bytes >> 20)?;
        }
        what => {
            for (key, row) in state.rows() {
                let line = line(&key, &row);
                if line.starts_with(what.trim_end_matches('s')) {
                    writeln!(out, "{line}")?;
                }
            }
        }
    }
    Ok(Some(out))
}

/// The routes that a host gets, each with its backends and its problem.
fn routing(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let table = state.routing_table(&tenant, &host);
    let mut out = format!("applications: {}\n", table.applications.len());
    for (name, route) in &table.routes {
        let backends: Vec<_> =
            table.backends(route).into_iter().map(|(_, address)| address).collect();
        let problem = state.route_problem(&tenant, route).map(|text| format!(" ({text})"));
        writeln!(out, "{name} -> [{}]{}", backends.join(", "), problem.unwrap_or_default())?;
    }
    Ok(out)
}

/// The orders of a host, with their variables and the single values of charts.
fn orders(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let mut out = String::new();
    let (tenant, host) = words.pair()?;
    for order in state.orders(&tenant, &host) {
        let what = verb(&order.scheduled);
        let of = order.deployment.map(|uid| format!(" of {uid}")).unwrap_or_default();
        let data = if order.data_elsewhere { ", data elsewhere" } else { "" };
        let (key, since) = (order.key, order.scheduled.revision);
        writeln!(out, "{what} {key}{of} under {} since {since}{data}", order.assignment)?;
        for (name, value) in &order.scheduled.workload.env {
            if let model::Value::Literal(text) = value {
                writeln!(out, "  {name}={text}")?;
            }
        }
        for (path, json) in &order.scheduled.workload.process.chart.set {
            writeln!(out, "  value {path}: {json}")?;
        }
    }
    Ok(out)
}

/// The log sinks of a host, each with its problem.
fn log_sinks(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let mut out = String::new();
    let (tenant, host) = words.pair()?;
    for (meta, sink) in state.log_sinks_of_host(&tenant, &host) {
        let problem = state.log_sink_problem(&tenant, &meta.name, sink);
        writeln!(out, "{}: {}", meta.name, problem.as_deref().unwrap_or("works"))?;
    }
    Ok(if out.is_empty() { "no sinks\n".to_owned() } else { out })
}

/// The values that the jobs of a host get.
fn secret_values(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let mut out = String::new();
    let (tenant, host) = words.pair()?;
    let jobs = state
        .orders(&tenant, &host)
        .into_iter()
        .map(|order| (order.key.to_string(), order.scheduled.workload.clone()));
    let tasks = state
        .tasks_on(&tenant, &host)
        .filter_map(|(key, row)| Some((key.target(), row.order.as_ref()?.workload.clone())));
    for (key, workload) in jobs.chain(tasks) {
        for secret in model::named_secrets(workload.env.values()) {
            let value =
                state.secret_value(&tenant, secret, workload.spec_revision).ok_or("no value")?;
            writeln!(out, "{key}: {}", String::from_utf8_lossy(&value.sealed))?;
        }
    }
    Ok(out)
}

/// Attempts that failed, if any.
fn tried(status: &model::Status) -> String {
    match (status.attempt, status.retryable) {
        (0, _) => String::new(),
        (attempt, true) => format!(" (attempt {attempt}, tried again)"),
        (attempt, false) => format!(" (attempt {attempt}, final)"),
    }
}

fn line(key: &Key, row: &Row) -> String {
    match row {
        Row::Tenant(row) => format!("{key}: {}{}", row.status.text, meta(&row.meta)),
        Row::Host(row) => format!("{key}: {}", host(row)),
        Row::Cluster(row) => {
            let members: Vec<&str> = row.spec.members.iter().map(model::Name::as_str).collect();
            format!("{key}: [{}] {}{}", members.join(" "), row.status.text, meta(&row.meta))
        }
        Row::Deployment(row) => format!(
            "{key}: {} generation {}, {:?}: {}{}{}",
            row.state.as_str(),
            row.meta.generation,
            row.status.indicator,
            row.status.text,
            tried(&row.status),
            meta(&row.meta)
        ),
        Row::DeploymentCluster(row) => format!(
            "{key}: {} {}/{} pending {} unknown {} failed {}",
            row.state.as_str(),
            row.counts.running,
            row.counts.total,
            row.counts.pending,
            row.counts.unknown,
            row.counts.failed
        ),
        Row::Job(row) => format!("{key}: {}", job(row)),
        Row::Binding(row) => {
            let roles: Vec<_> = row.roles().map(|role| format!("{role:?}")).collect();
            let limit = row.limit.as_deref().map(|limit| format!(" for {limit}"));
            format!("{key}: {}{}", roles.join(", "), limit.unwrap_or_default())
        }
        Row::Token(row) => format!("{key}: {} uses left", row.uses_left),
        Row::Provider(row) => {
            format!("{key}: {}, secret {}", row.spec.issuer, row.secret.is_some())
        }
        Row::Node(row) => format!("{key}: {}", node(row)),
        Row::Volume(row) => format!("{key}: {}", crate::volume::line(row)),
        Row::Task(row) => crate::task::line(key, row),
        Row::TaskRun(row) => format!("{key}: {} by {}", row.progress.state.as_str(), row.by),
        Row::Alert(row) => format!("{key}: {}, delivered {}", row.last.sequence, row.delivered),
        Row::Delivery(row) => format!("{key}: recorded at {}", row.recorded),
        Row::Backup(row) => format!("{key}: {row}"),
        Row::Sync(row) => crate::source::lines(key, row),
        Row::ClusterList(row) => format!("{key}: {} clusters", row.len()),
        Row::Tombstone(row) => format!("{key}: up to {}", row.assignment),
        Row::Image(row) => format!("{key}: {} bytes", row.size_bytes),
        Row::Package(row) => format!("{key}: {} applications", row.applications.len()),
        Row::Request(row) => format!("{key}: {}", row.revision),
        Row::RemovedNode(row) => format!("{key}: at {}", row.at.0),
        Row::Object(row) => format!("{key}: {:?}", row.spec),
        Row::Release(row) => format!("release of {}: {:?}", row.owner, row.by_tenant),
        Row::Run(row) => {
            let bytes: u64 = row.files.values().map(model::RunFile::size_bytes).sum();
            format!("run by {}: {}, {bytes} bytes", row.validator, row.phase().as_str())
        }
        Row::Content(row) => match &row.value {
            ContentValue::Blob(blob) => format!("{key}: {} bytes", blob.size_bytes),
            ContentValue::Manifest(manifest) => format!("{key}: uses {}", manifest.uses.len()),
            ContentValue::Tag(manifest) => format!("{key}: {manifest}"),
        },
        Row::Frozen(row) => {
            let numbers = row.num_partitions.iter().map(|(app, number)| format!("{app} {number}"));
            format!("{key}: {}", numbers.collect::<Vec<_>>().join(", "))
        }
    }
}

fn node(row: &model::ControlNode) -> String {
    let alive = if row.alive { "alive" } else { "lost" };
    format!("{alive} at {}", row.peer_addr)
}

fn host(row: &model::Host) -> String {
    let contact = match row.contact {
        Contact::Never => "never seen".into(),
        Contact::Connected { node, session, .. } => format!("node {node} #{session}"),
        Contact::Lost { session, .. } => format!("lost #{session}"),
    };
    format!("{:?}, {contact}, {}{}", row.state, row.status.text, meta(&row.meta))
}

fn meta(meta: &Meta) -> String {
    match &meta.deletion {
        Some(deletion) if deletion.waiting_on.is_empty() => ", deletion requested".into(),
        Some(deletion) => format!(", waits for {}", deletion.waiting_on.join(" ")),
        None => String::new(),
    }
}

fn job(row: &Job) -> String {
    let mut out = if row.active { "active".to_owned() } else { "inactive".into() };
    for placement in &row.placements {
        write!(out, "; {}", copy(placement)).unwrap();
    }
    if let Some(trouble) = &row.trouble {
        let attempt = trouble.attempt;
        write!(out, "; {} (attempt {attempt}): {}", trouble.reason, trouble.text).unwrap();
    }
    if let Some(held) = &*row.held {
        write!(out, "; update held: {}", held.text).unwrap();
    }
    if let Some(host) = &row.data_on {
        write!(out, "; data on {host}").unwrap();
    }
    out
}

fn copy(placement: &Placement) -> String {
    let told = if placement.scheduled.active { "run" } else { "stop" };
    let says = match &placement.current {
        None => "says nothing".to_owned(),
        Some(current) => {
            let stable = if current.stable { " stable" } else { "" };
            let error = current.error.as_ref().map(|error| format!(" {}", error.reason));
            let behind = if placement.scheduled.revision == current.order { "" } else { " (old)" };
            format!("{}{stable}{}{behind}", current.phase.as_str(), error.unwrap_or_default())
        }
    };
    format!("{} on {}: {told}, {says}", placement.assignment, placement.host)
}

/// The action that an order asks for.
fn verb(order: &model::ScheduledState) -> String {
    match (order.active, order.workload.driver) {
        (true, _) => "run".to_owned(),
        (false, model::DriverKind::Helm) => format!("{:?}", *order.ending),
        (false, _) => "stop".to_owned(),
    }
}

/// `show accepted acme/h1`: the addresses that the cluster-only ports of a host accept.
fn accepted(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let kept = if state.keeps_cluster_addresses(&tenant, &host) { " and earlier ones" } else { "" };
    Ok(format!("[{}]{kept}\n", state.cluster_addresses_for(&tenant, &host).join(", ")))
}

fn remaining(state: &model::State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, deployment) = words.pair()?;
    let jobs = state.remaining_jobs(&Key::Deployment(tenant, deployment));
    Ok(format!("{}\n", jobs.as_ref().map_or("nothing", |jobs| &jobs.text)))
}
