//! `muster describe`: the state, its reasons and the jobs come first, then the spec in short and recent events.

mod deployment;
mod fields;
mod job;
mod machine;
mod recent;
mod secret;
mod site;

use super::{history, past, read_as};
use crate::{
    command::{Session, host::operation, pods, rollout, secret::SECRET, source, task},
    failure::Failure,
    global::Output,
    render::{self, JOB_ON_HOST, age, bytes, number, pairs, time_left, word, words},
    resource_kind::{ListFilter, ReadConsistency, ResourceKind},
};
use deployment::deployment_spec;
use serde_json::Value;

/// Number of jobs that are listed; those that do not run come first.
const JOBS_SHOWN: usize = 20;
/// Number of those jobs whose pods are listed.
const CHARTS_SHOWN: usize = 3;

/// Flags of `muster describe`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster describe deployment/shop\n  \
    muster describe host till-17\n  \
    muster describe host till-17 --at 03:12\n  \
    muster describe package shop@1.2\n  \
    muster describe job shop/north/web/0")]
pub struct Arguments {
    /// Kind of the resource, such as deployment; or KIND/NAME
    kind: ResourceKind,
    /// Name of the resource
    name: String,
    #[command(flatten)]
    consistency: ReadConsistency,
}

/// `muster describe KIND NAME`.
pub(in crate::command) async fn details(
    session: &Session,
    kind: ResourceKind,
    name: &str,
) -> Result<(), Failure> {
    let consistency = ReadConsistency::default();
    run(session, &Arguments { kind, name: name.to_owned(), consistency }).await
}

pub(in crate::command) async fn run(
    session: &Session,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let (kind, consistency) = (arguments.kind, arguments.consistency);
    let past = Box::pin(past::enter(session, consistency)).await?;
    let one = read_as(session, kind, &arguments.name, consistency).await?;
    if session.printer.output == Output::Name {
        return session.printer.one(kind, &one);
    }
    let name = Some(arguments.name.clone());
    let mut filter = ListFilter { consistency, ..ListFilter::default() };
    match kind {
        ResourceKind::Deployment => filter.deployment = name,
        ResourceKind::Cluster => filter.cluster = name,
        ResourceKind::Host => filter.host = name,
        ResourceKind::Job => return job::print(session, one, past.is_none()).await,
        task::TASK | task::DATABASE => {
            return task::describe(session, kind, one, past.is_none()).await;
        }
        operation::OPERATION => return operation::describe(session, &one),
        SECRET if !session.printer.is_structured() => {
            return session.printer.text(&facts(&secret::facts(&one)));
        }
        source::SOURCE if !session.printer.is_structured() => {
            return source::describe(session, &one, &fields::simple(&one), consistency).await;
        }
        ResourceKind::Simple(_) | ResourceKind::Provider if !session.printer.is_structured() => {
            return session.printer.text(&fields::simple(&one));
        }
        ResourceKind::Package if !session.printer.is_structured() => {
            let text = fields::package(&one, |profile| session.client.read(profile))?;
            return session.printer.text(&text);
        }
        _ => return session.printer.document(&one),
    }
    filter.tenant = session.client.tenant_as(consistency).await?;
    let mut jobs = ResourceKind::Job.list(&session.client, &filter).await?;
    if session.printer.is_structured() {
        let mut document = one;
        document["jobs"] = jobs.into();
        return session.printer.document(&document);
    }
    let (mut state, spec) = match kind {
        ResourceKind::Deployment => (deployment_state(&one), deployment_spec(&one)),
        ResourceKind::Cluster => (cluster_state(&one), cluster_spec(&one)),
        _ => (host_state(&one), host_spec(&one)),
    };
    // Advice applies only to the present.
    state.retain(|(name, _)| past.is_none() || *name != "Next");
    session.printer.text(&facts(&state))?;
    jobs.sort_by_key(|job| matches!(job["phase"].as_str(), Some("RUNNING" | "COMPLETED")));
    print_jobs(session, kind, &jobs)?;
    if kind == ResourceKind::Cluster {
        site::print(session, &one)?;
    }
    // Each list is a request to a site, so only those of the first charts are shown.
    let has_pods = past.is_none() && kind == ResourceKind::Deployment;
    for job in jobs.iter().filter(|job| has_pods && pods::is_chart(job)).take(CHARTS_SHOWN) {
        pods::print(session, job, &format!("Pods of {}", render::job_name(job))).await?;
    }
    session.printer.text(&format!("\nSpec:\n{}", indented(&facts(&spec))))?;
    recent::print_events(session, filter, past).await
}

fn print_jobs(session: &Session, kind: ResourceKind, jobs: &[Value]) -> Result<(), Failure> {
    if jobs.is_empty() {
        return session.printer.text("\nJobs: none\n");
    }
    session.printer.text("\nJobs:\n")?;
    let shown = &jobs[..jobs.len().min(JOBS_SHOWN)];
    match kind {
        ResourceKind::Host => session.printer.table(JOB_ON_HOST, shown)?,
        _ => session.printer.table(&ResourceKind::Job.columns(false), shown)?,
    }
    if jobs.len() > shown.len() {
        let more = jobs.len() - shown.len();
        session.printer.text(&format!("and {more} more: `muster get jobs` lists all\n"))?;
    }
    let mut reasons: Vec<_> = jobs.iter().filter_map(render::reason).collect();
    reasons.sort_unstable();
    reasons.dedup();
    for reason in reasons {
        if let Some(meaning) = api::job_reason::meaning(reason) {
            session.printer.text(&format!("{reason}: {meaning} (docs/job-reasons.md)\n"))?;
        }
    }
    Ok(())
}

/// Volumes as `muster deploy --volume` takes them.
fn volumes(list: &Value) -> String {
    let one = |volume: &Value| {
        let path = word(&volume["path"]);
        let read_only = if volume["read_only"] == true { ":ro" } else { "" };
        match volume["host_path"].as_str().filter(|path| !path.is_empty()) {
            Some(host) => format!("{host}:{path}{read_only}"),
            None => path,
        }
    };
    list.as_array().into_iter().flatten().map(one).collect::<Vec<_>>().join(",")
}

type Fact = (&'static str, String);

fn deployment_state(deployment: &Value) -> Vec<Fact> {
    let (counts, status) = (&deployment["counts"], &deployment["status"]);
    let mut running = (render::RUNNING.cell)(deployment).replace('/', " of ");
    for part in ["pending", "unknown", "failed"] {
        match number(&counts[part]) {
            0 => {}
            jobs => running.push_str(&format!(", {jobs} {part}")),
        }
    }
    vec![
        ("Name", word(&deployment["meta"]["name"])),
        (
            "State",
            since_text(
                &word(deployment.get("shown_state").unwrap_or(&deployment["state"])),
                &status["since"],
            ),
        ),
        ("Running", running),
        ("Reason", render::status(deployment)),
        ("Rollout", rollout(deployment)),
        ("Next", next_of_deployment(deployment).unwrap_or_default()),
    ]
}

/// Where an update is that has not reached all clusters.
fn rollout(deployment: &Value) -> String {
    if deployment["rollout"].is_object() { rollout::summary(deployment) } else { String::new() }
}

/// Says what happens next with a deployment that does not run, or what an operator can do.
fn next_of_deployment(deployment: &Value) -> Option<String> {
    let (name, status) = (word(&deployment["meta"]["name"]), &deployment["status"]);
    if let Some(left) = time_left(&status["next_retry_at"]) {
        let attempts = number(&status["attempt"]);
        return Some(format!(
            "attempt {} in {left}; `muster retry deployment {name}` retries now",
            attempts + 1
        ));
    }
    Some(match deployment["state"].as_str()? {
        "TERMINATING" => deletion_next("deployment", &name, status),
        "ERROR" if deployment["rollout"]["phase"] == "HELD" => {
            format!("waits for another version, `muster rollback {name}` or `muster rollout resume {name}`")
        }
        "ERROR" if status["retryable"] != true => {
            format!("waits for another version, or for `muster retry deployment {name}`")
        }
        "UNKNOWN" => "waits for the hosts; `muster host declare-lost HOST` releases the jobs of a host that will not \
                      return, and those with data then wait for a restore"
            .to_owned(),
        "STOPPED" => format!("`muster start {name}` starts it again"),
        "UPDATING" => {
            let most = number(&deployment["spec"]["strategy"]["max_unavailable"]).max(1);
            format!("updates {most} of the jobs of an application at a time")
        }
        "NO_TARGET_CLUSTERS" => "starts as soon as a cluster matches".to_owned(),
        _ => return None,
    })
}

fn deletion_next(kind: &str, name: &str, status: &Value) -> String {
    if status["waits_for_lost_hosts"] == true {
        format!("`muster delete {kind} {name} --force` does not wait for these hosts")
    } else {
        "it is removed once its jobs have stopped".to_owned()
    }
}

fn cluster_state(cluster: &Value) -> Vec<Fact> {
    let (name, status) = (word(&cluster["meta"]["name"]), &cluster["status"]);
    let next = if cluster["meta"]["deletion"].is_object() {
        deletion_next("cluster", &name, status)
    } else {
        String::new()
    };
    vec![
        ("Name", name),
        ("Status", since_text(&word(&status["text"]), &status["since"])),
        ("Next", next),
        ("Hosts", words(&cluster["spec"]["members"])),
    ]
}

fn cluster_spec(cluster: &Value) -> Vec<Fact> {
    vec![
        ("Environment", word(&cluster["spec"]["environment"])),
        ("Peers", if cluster["spec"]["peers"] == true { "yes" } else { "no" }.to_owned()),
        ("Labels", pairs(&cluster["meta"]["labels"])),
        ("Inherited", machine::inherited(cluster)),
        ("Created", format!("{} ago", age(&cluster["meta"]["created_at"]))),
    ]
}

fn host_state(host: &Value) -> Vec<Fact> {
    let (name, status) = (word(&host["meta"]["name"]), &host["status"]);
    let next = match (host["meta"]["deletion"].is_object(), host["contact"]["state"].as_str()) {
        (true, _) => deletion_next("host", &name, status),
        (false, _)
            if host["readmission"].is_object()
                && host["readmission"]["approved_until"].is_null() =>
        {
            format!("`muster host approve {name}` gives it a new certificate")
        }
        (false, Some("LOST")) if host["declared_lost"] != true => {
            format!(
                "if it will not return, `muster host replace {name}` restores its data on another machine, and `muster host declare-lost {name}` moves only its jobs without data"
            )
        }
        _ => String::new(),
    };
    let (used, all) = (&host["used"], &host["capacity"]);
    let used = format!(
        "{}m of {}m CPU, {} of {} memory, by {}",
        number(&used["cpu_millis"]),
        number(&all["cpu_millis"]),
        bytes(number(&used["memory_bytes"])),
        bytes(number(&all["memory_bytes"])),
        render::count(number(&host["jobs"]), "job"),
    );
    vec![
        ("Name", name),
        ("Contact", since_text(&word(&host["contact"]["state"]), &host["contact"]["since"])),
        ("Status", word(&status["text"])),
        ("Next", next),
        ("Reserved", used),
    ]
}

fn host_spec(host: &Value) -> Vec<Fact> {
    let machine = &host["facts"];
    let fenced = machine::stop_jobs(host);
    let mut facts = vec![
        ("Site", word(&host["site"])),
        ("Zone", word(&host["zone"])),
        ("Labels", pairs(&host["meta"]["labels"])),
        ("Inherited", machine::inherited(host)),
        ("Drivers", format!("{}{fenced}", words(&host["drivers"]))),
        ("Machine", ["os", "kernel", "arch"].map(|fact| word(&machine[fact])).join(", ")),
        (
            "Processor",
            format!("{}, {} CPUs", word(&machine["cpu_model"]), word(&machine["cpu_count"])),
        ),
        ("Agent", word(&machine["agent_version"])),
        ("Host paths", words(&host["paths"])),
    ];
    facts.extend(machine::facts(host));
    // `-o yaml` shows disks, network cards and other components.
    let components = machine["components"].as_array().into_iter().flatten();
    for part in components.filter(|part| part["kind"] == "isolation") {
        facts.push(("Isolation", format!("{}: {}", word(&part["name"]), word(&part["detail"]))));
    }
    facts
}

fn resources(limits: &Value) -> String {
    let memory = bytes(number(&limits["memory_bytes"]));
    format!("{}m CPU, {memory} memory", number(&limits["cpu_millis"]))
}

/// The amounts that an application or an override states.
fn reservations(stated: &Value) -> String {
    let amount = |field: &str| Some(&stated[field]).filter(|own| !own.is_null()).map(number);
    let cpu = amount("cpu_millis").map(|millis| format!("{millis}m CPU"));
    let memory = amount("memory_bytes").map(|own| format!("{} memory", bytes(own)));
    cpu.into_iter().chain(memory).collect::<Vec<_>>().join(", ")
}

fn since_text(state: &str, since: &Value) -> String {
    match since {
        Value::Null => state.to_owned(),
        since => format!("{state} for {}", age(since)),
    }
}

/// Formats facts as lines, and leaves out those without a value.
fn facts(facts: &[Fact]) -> String {
    let known = facts.iter().filter(|(_, value)| !value.is_empty() && value != "-");
    known.map(|(name, value)| format!("{:<12} {value}\n", format!("{name}:"))).collect()
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

/// The behaviour of a job without contact.
fn policy(workload: &Value) -> String {
    let policy = word(&workload["on_disconnect"]);
    match number(&workload["process"]["stop_after_ms"]) {
        0 => format!("{policy} when its host loses contact"),
        ms => format!("{policy} {} after its host loses contact", render::duration(ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volumes_are_shown_as_they_are_written() {
        let list = json!([
            {"path": "/data"},
            {"path": "/media", "host_path": "/srv/media", "read_only": true},
        ]);
        assert_eq!(volumes(&list), "/data,/srv/media:/media:ro");
    }

    #[test]
    fn described_deployment_says_what_is_wrong_and_what_happens_next() {
        let status = json!({
            "text": "app web partition 0: CRASHED: exit code 1", "attempt": 4, "retryable": true,
            "next_retry_at": "9999-01-01T00:00:00Z",
        });
        let mut deployment = json!({
            "meta": { "name": "shop" }, "state": "DOWN", "status": status,
            "counts": { "total": "3", "running": "1", "pending": "2" },
        });
        let text = facts(&deployment_state(&deployment));
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(
            lines[..3],
            ["Name:        shop", "State:       DOWN", "Running:     1 of 3, 2 pending"]
        );
        assert!(text.contains("Reason:      app web replica 0: CRASHED: exit code 1\n"), "{text}");
        assert!(text.contains("Next:        attempt 5 in "), "{text}");
        deployment["state"] = "TERMINATING".into();
        deployment["status"] = json!({ "text": "deleting", "waits_for_lost_hosts": true });
        let text = facts(&deployment_state(&deployment));
        assert!(text.contains("`muster delete deployment shop --force`"), "{text}");
    }

    #[test]
    fn described_host_says_how_much_jobs_use() {
        let host = json!({
            "meta": { "name": "h1" }, "contact": { "state": "LOST" }, "jobs": 1,
            "used": { "cpu_millis": "100", "memory_bytes": (777_u64 << 20).to_string() },
            "capacity": { "cpu_millis": "4000", "memory_bytes": (8_u64 << 30).to_string() },
        });
        let text = facts(&host_state(&host));
        assert!(text.contains("100m of 4000m CPU, 777MiB of 8GiB memory, by 1 job\n"), "{text}");
        assert!(text.contains("`muster host declare-lost h1`"), "{text}");
    }
}
