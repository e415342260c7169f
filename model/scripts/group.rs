//! Options and output for groups, private networks and the settings of containers.

use crate::parse::{self, ParseResult, ScriptWords};
use model::{Application, Process, State};
use serde_json::Value;
use std::fmt::Write as _;

/// Turns `web.memory=1G` into `memory=1G` for the application `web`.
pub(crate) fn select_options(application: &str, words: &mut ScriptWords) {
    for (key, value) in words.pairs.clone() {
        if let Some((_, option)) = key.split_once('.').filter(|(own, _)| *own == application) {
            words.pairs.insert(option.to_owned(), value);
        }
    }
}

/// `group=stack process='{"restart":"never"}'`: any fields in their stored form. `content=IMAGE` adds a volume.
pub(crate) fn with_settings(process: Process, words: &mut ScriptWords) -> ParseResult<Process> {
    let mut fields = serde_json::to_value(process)?;
    let given = words.take("process").unwrap_or_else(|| "{}".into());
    for (key, value) in serde_json::from_str::<serde_json::Map<String, Value>>(&given)? {
        fields[key] = value;
    }
    let mut process: Process = serde_json::from_value(fields)?;
    *process.group = words.take("group").map(|text| parse::name(&text)).transpose()?;
    if let Some(image) = words.take("content") {
        let content = Some(parse::digest(&image)).into();
        let read_only = words.take("writable").is_none();
        process.volumes.push(model::Volume {
            path: "/etc/app".into(),
            read_only,
            content,
            name: words.take("named").map(|text| parse::name(&text)).transpose()?.into(),
            ..Default::default()
        });
    }
    Ok(process)
}

/// `artifact=IMAGE`: a further artifact of an application.
pub(crate) fn add_contents(
    application: &mut Application,
    words: &mut ScriptWords,
) -> ParseResult<()> {
    if let Some(image) = words.take("artifact") {
        application.artifacts.insert(parse::name("files")?, parse::digest(&image));
    }
    Ok(())
}

/// `show needs acme/h1`: what the jobs and tasks of a host are told about their group.
pub(crate) fn needs(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let jobs = state.orders(&tenant, &host).into_iter();
    let jobs = jobs.map(|order| (format!("job {}", order.key), order.scheduled.workload));
    let tasks = state.tasks_on(&tenant, &host).filter_map(|(_, row)| row.order.as_ref());
    let tasks = tasks.map(|order| (format!("task {}", order.job), order.workload.clone()));
    let mut out = String::new();
    for (what, workload) in jobs.chain(tasks) {
        let Process { group, depends_on, restart, network, .. } = &*workload.process;
        let probe = if workload.serving.probes.readiness.is_some() { " with a probe" } else { "" };
        writeln!(
            out,
            "{what}: {}{probe}",
            serde_json::to_string(&(group, depends_on, restart, network))?
        )?;
    }
    Ok(out)
}

/// `show names acme/h1`: the copies in a host's routing table, and how they are reached.
pub(crate) fn names(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let mut out = String::new();
    for (key, service) in state.routing_table(&tenant, &host).applications {
        for model::Endpoint { host, address, ports, ready, access, .. } in service.copies {
            let access = serde_json::json!(access);
            writeln!(out, "{key} on {host} at {address} {ports:?}, ready: {ready}, {access}")?;
        }
    }
    Ok(out)
}

/// `show addresses acme/h1`: the lasting addresses in the orders of a host's jobs and tasks.
pub(crate) fn addresses(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let jobs = state.orders(&tenant, &host).into_iter().filter(|order| order.scheduled.active);
    let tasks = state.tasks_on(&tenant, &host).filter_map(|(_, row)| row.order.as_ref());
    let tasks = tasks.map(|order| (format!("task {}", order.job), order.workload.clone()));
    let mut out = String::new();
    for (job, workload) in
        jobs.map(|order| (order.key.to_string(), order.scheduled.workload)).chain(tasks)
    {
        writeln!(out, "{job} on {host}: {:?}", *workload.process.address)?;
    }
    Ok(out)
}

/// `show users acme/h1`: the users of a host's jobs and tasks.
pub(crate) fn users(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let jobs = state.orders(&tenant, &host).into_iter();
    let tasks = state.tasks_on(&tenant, &host).filter_map(|(_, row)| row.order.as_ref());
    let tasks = tasks.map(|order| (order.job.to_string(), order.workload.clone()));
    let all = jobs.map(|order| (order.key.to_string(), order.scheduled.workload)).chain(tasks);
    let mut out = String::new();
    for (job, workload) in all {
        let user = if workload.needs_root() { model::ROOT } else { workload.process.user.as_str() };
        writeln!(out, "{job} {}: {user}", workload.version)?;
    }
    let tasks = state.objects_of(&tenant, model::ObjectKind::Task);
    for row in tasks.filter(|row| state.task_inherits_root(&tenant, row)) {
        writeln!(out, "task {} has inherited root", row.meta.name)?;
    }
    Ok(out)
}

/// `show sizes acme/h1`: the parts of a host's orders that reservations and scaling must not change.
pub(crate) fn sizes(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let mut out = String::new();
    for model::Order { key, assignment, scheduled, .. } in state.orders(&tenant, &host) {
        let model::Workload { num_partitions, limits, process, .. } = &*scheduled.workload;
        assert!(process.reservations.is_empty());
        let (verb, memory) =
            (if scheduled.active { "run" } else { "stop" }, limits.memory_bytes >> 20);
        writeln!(out, "{verb} {key} of {num_partitions} under {assignment}, at most {memory}M")?;
    }
    Ok(out)
}

/// `show updates acme/h1 [probation]`: the orders of a host with their rules for updates.
pub(crate) fn update_rules(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let (mut out, with_probation) = (String::new(), words.flag("probation"));
    for model::Order { key, assignment, scheduled, rules, .. } in state.orders(&tenant, &host) {
        let verb = if scheduled.active {
            "run"
        } else if rules.standby {
            "keep"
        } else {
            "stop"
        };
        write!(out, "{verb} {key} under {assignment}")?;
        if let Some(group) = &rules.group {
            write!(
                out,
                ", members {}",
                serde_json::to_string(&(&group.members, &group.late_members))?
            )?;
        }
        for (variable, field) in &rules.database_variables {
            write!(out, ", {variable} from {field}")?;
        }
        if let Some(revisions) = &*rules.rolls_back {
            write!(out, ", takes back specs from {} until {}", revisions.start, revisions.end)?;
        }
        if with_probation {
            let (ms, mark) = (*rules.probation_ms, *rules.migrations_mark % 1_000);
            write!(out, ", probation {ms} ms, rollback {}, migrations {mark}", *rules.is_rollback)?;
        }
        if rules.times.stop_lead_ms > 0 {
            write!(out, ", stops {} ms before its lease", rules.times.stop_lead_ms)?;
        }
        writeln!(out)?;
    }
    Ok(out)
}

/// `show urls acme/h1`: the servers in the database URLs that the jobs of a host get as secrets.
pub(crate) fn urls(state: &State, words: &mut ScriptWords) -> ParseResult<String> {
    let (tenant, host) = words.pair()?;
    let mut out = String::new();
    for order in state.orders(&tenant, &host) {
        for (_, key) in model::named_secrets(order.scheduled.workload.env.values()) {
            let (server, _) =
                state.database_secret(&tenant, &order.key.cluster, key).ok_or("no URL")?;
            writeln!(out, "{}: {}:{}", order.key, server.host, server.port)?;
        }
    }
    Ok(out)
}
