//! `muster agent status`: the contact and the jobs of this host, from the agent's folder.

use super::{
    on_site::{become_owner, full_name, runtime},
    print,
};
use agent::agent_state::log::last_reports;
use agent::contact::{self, Contact};
use agent::guard::{files, state::GuardPhase};
use agent::host::local::{self, LocalError, LocalJob};
use anyhow::Result;
use serde_json::json;
use std::path::Path;

pub(super) fn run(data: &Path, global: &cli::GlobalFlags) -> Result<()> {
    become_owner(data)?;
    let jobs = match local::list(data) {
        // An agent that could not join has no folder for jobs.
        Err(LocalError::Foreign { .. }) if data.join("lock").exists() => Vec::new(),
        listed => listed?,
    };
    let contact = contact::read(data)?
        .filter(|last| last.is_current || matches!(last.contact, Contact::Failed { .. }))
        .map(|last| last.contact);
    let rows = rows(data, &jobs)?.into_iter();
    if global.output().is_structured() {
        let jobs: Vec<_> = rows
            .map(|[name, phase, _, detail]| json!({ "name": name, "phase": phase, "detail": detail }))
            .collect();
        return Ok(cli::print(&json!({ "contact": contact, "jobs": jobs }), global)?);
    }
    print(&format!("{}\n", sentence(contact)))?;
    if is_full(data) {
        print(&format!("The disk of {} is full.\n", data.display()))?;
    }
    if rows.len() == 0 {
        return print("No job has been started on this host.");
    }
    Ok(cli::print_table(&["JOB", "PHASE", "UP", "DETAIL"], rows.map(Vec::from).collect(), global)?)
}

/// Only the agent knows why a job without a guard has not started.
fn rows(data: &Path, jobs: &[LocalJob]) -> Result<Vec<[String; 4]>> {
    let mut rows: Vec<_> = jobs.iter().map(row).collect();
    for report in runtime()?.block_on(last_reports(data)).unwrap_or_default() {
        let name = report.key.to_string();
        let known = jobs.iter().find(|job| full_name(job) == name);
        let is_told = |job: &LocalJob| job.guarded || report.error.is_none();
        if known.is_some_and(is_told) || report.phase == model::Phase::Running {
            continue;
        }
        let detail = report.error.map(|error| format!("{}: {}", error.reason, error.text));
        let phase = format!("{:?}", report.phase).to_uppercase();
        rows.retain(|row| row[0] != name);
        rows.push([name, phase, "-".to_owned(), detail.unwrap_or_default()]);
    }
    rows.sort();
    Ok(rows)
}

fn is_full(data: &Path) -> bool {
    nix::sys::statvfs::statvfs(data).is_ok_and(|disk| {
        disk.blocks() > 0 && disk.blocks_available() == 0
            || disk.files() > 0 && disk.files_available() == 0
    })
}

fn row(job: &LocalJob) -> [String; 4] {
    let up = if job.state.phase == GuardPhase::Running {
        cli::duration_text(files::boottime_ms().saturating_sub(job.state.started_at_boot_ms))
    } else {
        "-".to_owned()
    };
    let unready = job.state.unready.as_ref().map(|why| format!("not ready: {why}"));
    let phase = format!("{:?}", job.state.phase).to_uppercase();
    [full_name(job), phase, up, job.detail().or(unready).unwrap_or_default()]
}

fn sentence(contact: Option<Contact>) -> String {
    let Some(contact) = contact else {
        return "The agent is not running, or cannot write to its disk: see `systemctl status muster-agent`.".to_owned();
    };
    match contact {
        Contact::Connected { tenant, host } => {
            format!("This machine is host {host} of tenant {tenant}, and in contact.")
        }
        Contact::Connecting => "No control node has answered yet.".to_owned(),
        Contact::Unreachable { reason } => format!("The control plane cannot be reached: {reason}"),
        Contact::WaitingForApproval { reason } => format!("This machine has not joined: {reason}"),
        Contact::Rejected { reason } | Contact::RejoinFailed { reason } => {
            format!("The control plane rejects this machine: {reason}")
        }
        Contact::Failed { reason } => format!("The agent has ended: {reason}"),
    }
}
