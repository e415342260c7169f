//! `muster host replace`: gives up a dead machine, and has its data restored on another one.

use super::add;
use crate::{
    client::request_id,
    command::{Session, token, volume},
    failure::{Failure, exit},
    parse,
    render::{age, count, visible, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::{rpc, v1};
use serde_json::{Value, json};
use std::time::Duration;

/// Flags of `muster host replace`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster host replace till-17\n  \
    muster host replace till-17 --with box-77d01e5b\n  \
    muster host replace till-17 --with spare-2 --wait\n  \
    muster host replace till-17 --empty shop/north/cache\n\
    \n\
    The old machine is barred. Without --with, run the printed commands for the new\n\
    machine; repeat this command if you need another token. Jobs start once their\n\
    data is back.")]
pub struct Arguments {
    /// Name of the host whose machine is dead
    name: String,
    /// Waiting machine that becomes this host, or host that takes its cluster, site, zone and labels
    #[arg(long = "with", value_name = "SPARE")]
    spare: Option<String>,
    /// Do not restore this volume; needed for each one without a backup. Repeat for more
    #[arg(long, value_name = "VOLUME")]
    empty: Vec<String>,
    /// Return to the backup although a job has written to another copy since; that copy is kept
    #[arg(long)]
    overwrite: bool,
    /// Restore a backup even if a newer version of the package wrote it
    #[arg(long)]
    allow_newer: bool,
    /// Do not wait for the stopAfter of its jobs, because the machine is certainly off
    #[arg(long)]
    powered_off: bool,
    /// Lifetime of the join token [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, conflicts_with = "spare")]
    ttl: Option<Duration>,
    /// Wait until the data is back, at most this long [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1, default_missing_value = "1h", require_equals = true)]
    wait: Option<Duration>,
}

pub(super) async fn run(session: &Session, arguments: &Arguments) -> Result<(), Failure> {
    let (name, tenant) = (&arguments.name, session.client.tenant().await?);
    let resource = ResourceKind::Host.resource(&tenant, name)?;
    let send = async |validate_only, at_revision| {
        let request = v1::ReplaceHostRequest {
            resource: resource.clone(),
            spare: arguments.spare.clone().unwrap_or_default(),
            empty: arguments.empty.clone(),
            overwrite: arguments.overwrite,
            allow_newer: arguments.allow_newer,
            powered_off: arguments.powered_off,
            validate_only,
            request_id: request_id()?,
            at_revision,
        };
        session.client.change(rpc::hosts::Replace, request).await
    };
    let mut plan = send(true, 0).await?;
    show(session, &plan)?;
    let mut line: Option<String> = None;
    if !session.dry_run {
        // A failure to get the line must come before the machine is barred.
        line.clone_from(&plan.agent_command);
        if arguments.spare.is_none() && line.is_none() && plan.import_command.is_none() {
            line = Some(install_line(session, &tenant, name, &plan.allow).await?);
        }
        volume::need_consent(session, &format!("this bars the machine of host {name}"))?;
        let at_revision =
            session.guard(plan.outcome.as_ref().map_or(0, |outcome| outcome.revision));
        plan.outcome = send(false, at_revision).await?.outcome;
    }
    if let Some(line) = &mut line {
        let rules = v1::AgentToken { tenant, host: Some(name.clone()), ..Default::default() };
        let made =
            token::created(&session.client, v1::token_kind::Kind::Agent(rules), (arguments.ttl, 1));
        let again =
            format!("the machine is barred: run `muster host replace {name}` again for the line");
        let made = made.await.map_err(|failure| failure.with_remedy(&again))?;
        *line = line.replace("@TOKEN@", &made.token);
    }
    print_result(session, arguments, &plan, line)?;
    let Some(span) = arguments.wait.filter(|_| !session.dry_run) else { return Ok(()) };
    let target = arguments.spare.as_ref().filter(|_| !plan.keeps_name()).unwrap_or(name);
    // The volume of a job that runs on every host has the host's name in its own.
    let (old, new) = (format!("host-{name}"), format!("host-{target}"));
    let moved = |own: &v1::ReplacedVolume| {
        let parts = own.name.split('/').enumerate();
        Vec::from_iter(parts.map(|(at, part)| if at == 3 && part == old { &*new } else { part }))
            .join("/")
    };
    let since = plan.outcome.as_ref().filter(|own| own.changed).map_or(0, |own| own.revision);
    volume::restore::wait(session, target, (restored(&plan).map(moved).collect(), since), span)
        .await?;
    let is_lost = |own: &v1::ReplacedVolume| own.fate() == v1::replaced_volume::Fate::Lost;
    // The plan of a repeated command is empty.
    if since > 0 && !plan.volumes.iter().any(is_lost) {
        return Ok(());
    }
    let filter = ListFilter { host: Some(target.clone()), ..ListFilter::default() };
    let rows = volume::list(session, &filter, false).await?;
    let Some(lost) = rows.iter().find(|row| row["state"] == "lost") else { return Ok(()) };
    let message = format!("volume {} is not restored yet", word(&lost["name"]));
    let remedy = "choose a backup with `muster backup list` and `muster volume restore`";
    Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy))
}

async fn install_line(
    session: &Session,
    tenant: &str,
    host: &str,
    allow: &[String],
) -> Result<String, Failure> {
    match add::install_line(session, tenant, allow).await {
        // Without a web port the program has to be on the machine already.
        Err(failure) if failure.reason == "NO_REGISTRY" => {
            let grants = allow.iter().filter_map(|text| text.parse::<model::Grant>().ok());
            let words = grants.map(|grant| grant.shell_word()).collect::<Vec<_>>().join(" ");
            let run = "muster agent run --data /var/lib/muster-agent";
            let start = match words.as_str() {
                "" => run.to_owned(),
                _ => format!(
                    "mkdir -p /etc/muster && touch /etc/muster/agent.toml && muster agent allow -- {words} && \
                     {run} --config /etc/muster/agent.toml"
                ),
            };
            Ok(format!(
                "{start} --server {} --host {host} --join @TOKEN@",
                session.client.addresses().join(",")
            ))
        }
        line => line,
    }
}

fn restored(plan: &v1::HostReplacement) -> impl Iterator<Item = &v1::ReplacedVolume> {
    plan.volumes.iter().filter(|own| own.fate() == v1::replaced_volume::Fate::Restored)
}

/// Shows the age of each backup, and the data that has none.
fn show(session: &Session, plan: &v1::HostReplacement) -> Result<(), Failure> {
    session.warn(plan.outcome.as_ref().map_or(&[], |outcome| &outcome.warnings));
    if session.printer.is_structured() {
        return Ok(());
    }
    let mut rows = Vec::new();
    for volume in &plan.volumes {
        let row: Value = session.client.json(volume)?;
        let backup = match volume.backup.as_str() {
            "" => ["-".to_owned(), "-".to_owned(), "-".to_owned()],
            id => [visible(id), age(&row["taken_at"]), word(&row["version"])],
        };
        let fate = match volume.fate() {
            v1::replaced_volume::Fate::Restored => "restore",
            v1::replaced_volume::Fate::Empty => "do not restore",
            v1::replaced_volume::Fate::Lost => "wait until you restore an earlier backup",
            _ => "drop: no job needs this copy",
        };
        rows.push(
            [word(&row["name"])].into_iter().chain(backup).chain([fate.to_owned()]).collect(),
        );
    }
    if !rows.is_empty() {
        session.printer.cells(&["VOLUME", "BACKUP", "AGE", "VERSION", "PLAN"], rows)?;
    }
    for path in &plan.host_paths {
        session.printer.say(&format!("warning: no backup has {}", visible(path)));
    }
    Ok(())
}

fn print_result(
    session: &Session,
    arguments: &Arguments,
    plan: &v1::HostReplacement,
    line: Option<String>,
) -> Result<(), Failure> {
    if session.printer.is_structured() {
        let mut document = session.client.json(plan)?;
        document["line"] = json!(line);
        return session.printer.document(&document);
    }
    let by = arguments.spare.as_ref().map(|spare| format!(" by {spare}")).unwrap_or_default();
    let outcome = session.client.json(&plan.outcome.clone().unwrap_or_default())?;
    session.printer.outcome(&outcome, &session.done(&format!("replaced{by}")))?;
    if session.dry_run {
        return Ok(());
    }
    let needs = match restored(plan).count() as u64 {
        0 => String::new(),
        number => format!(". It needs restic to restore {}", count(number, "volume")),
    };
    let first = match (&plan.agent_command, &plan.import_command) {
        (None, _) => "Run this as root on the new machine",
        (_, None) => "Run this for the new Kubernetes cluster, with the old agent's other flags",
        _ => "Or, if the agent ran outside Kubernetes, run this with the old agent's other flags",
    };
    let first = format!("{first}{needs}");
    for (text, command) in [
        ("Import the new Kubernetes cluster under the same name", &plan.import_command),
        (first.as_str(), &line),
        ("Once the machine has joined, install its Kubernetes", &plan.kubernetes_command),
    ] {
        if let Some(command) = command {
            session.printer.say(&format!("{text}:"));
            session.printer.text(&format!("{command}\n"))?;
        }
    }
    Ok(())
}
