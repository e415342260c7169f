//! `muster agent uninstall`: the reverse of `packaging/install.sh`.
//!
//! The unit and the program go last, so an interrupted run can be repeated.

mod folder;

use crate::{packaged, text::counted};
use anyhow::{Context, Result, ensure};
use cli::{Failure, GlobalFlags, exit};
use folder::AgentFolder;
use identity::{CertificateBundle, Principal};
use serde_json::json;
use std::{fs, io, path::Path, process::Command};

const SERVICE: &str = "muster-agent.service";
const UNIT: &str = "/etc/systemd/system/muster-agent.service";
const LINK: &str = "/etc/systemd/system/multi-user.target.wants/muster-agent.service";
const JOBS_SERVICE: &str = "muster-agent-jobs.service";
const JOBS_UNIT: &str = "/run/systemd/system/muster-agent-jobs.service";
/// The consents are among them, because a folder with volumes stays, and the next line may be locked.
const SETTINGS: [&str; 4] = [
    "/etc/muster/agent.env",
    "/etc/muster/agent.toml",
    "/var/lib/muster-agent/allow-managed",
    "/var/lib/muster-agent/allow-root",
];
/// Left by user data whose installations have not succeeded yet. A running apt is left to finish.
const OF_USER_DATA: [&str; 5] = [
    "/etc/systemd/system/multi-user.target.wants/muster-first-boot.service",
    "/etc/systemd/system/multi-user.target.wants/muster-restic.service",
    "/etc/systemd/system/muster-first-boot.service",
    "/etc/systemd/system/muster-restic.service",
    "/etc/muster/first-boot.sh",
];
const PROGRAM: &str = agent::machine::INSTALLED_PROGRAM;
pub(super) const DATA: &str = "/var/lib/muster-agent";

/// Flags of `muster agent uninstall`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Permanently delete the volumes of this host too
    #[arg(long)]
    volumes: bool,
}

pub(super) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    check_installation()?;
    let folder = AgentFolder(Path::new(DATA));
    if let Some(mount) = folder.mount()?.filter(|_| arguments.volumes) {
        let message = format!("{mount}, and nothing is deleted through it: nothing changed");
        return Err(refusal("DATA_FOLDER", message, "detach it first, or omit --volumes"));
    }
    let has_systemd = Path::new("/run/systemd/system").exists();
    if !has_systemd {
        drop(folder.lock()?);
    }
    if !global.yes {
        let (jobs, volumes) = (folder.running_jobs()?, folder.volumes()?);
        let mut what = format!("this removes the agent and stops {}", counted(jobs, "running job"));
        if arguments.volumes && !volumes.is_empty() {
            what += &format!(", and permanently deletes the volumes {}", volumes.join(", "));
        }
        cli::require_consent(&what)?;
    }
    let host = host_of(folder.0);
    if has_systemd {
        systemctl(&["daemon-reload"])?;
        systemctl(&["stop", SERVICE])?;
    }
    let _lock = folder.lock()?;
    let stopped = folder.stop_jobs()?;
    let configured = agent::machine::configured_files(folder.0);
    let files = configured.iter().filter_map(|path| path.to_str());
    let mut kept = Vec::from_iter(files.map(|path| (path, "a configuration wrote it".to_owned())));
    kept.extend(folder.remove(arguments.volumes)?.map(|why| (DATA, why)));
    SETTINGS.into_iter().chain(OF_USER_DATA).chain([JOBS_UNIT, LINK, UNIT]).try_for_each(remove)?;
    // It stays if it has other files.
    drop(fs::remove_dir("/etc/muster"));
    if agent::machine::has_control_node() {
        kept.push((PROGRAM, "this machine has a control node".to_owned()));
    } else {
        remove(PROGRAM)?;
    }
    if has_systemd {
        // It fails unless the unit has failed.
        drop(systemctl(&["reset-failed", SERVICE]));
        systemctl(&["daemon-reload"])?;
        // It refuses a stop while it has its file, and is unknown if no agent has run since the boot.
        drop(systemctl(&["stop", JOBS_SERVICE]));
    }
    print(stopped, &kept, host, global)
}

fn check_installation() -> Result<()> {
    if packaged::has_unit(SERVICE) {
        let message = "the Debian package has installed this agent".to_owned();
        let remedy = "run `apt purge muster`, which keeps volumes, but also stops a control node of this \
                      machine. To end only the agent, run `systemctl disable --now muster-agent` and \
                      `muster agent stop --all --data /var/lib/muster-agent`";
        return Err(refusal("USAGE", message, remedy));
    }
    if !Path::new(UNIT).exists() {
        let message = format!("the install line has installed no agent here: {UNIT} is missing");
        let remedy = "end an agent that you started yourself, and stop its jobs with \
                      `muster agent stop --all --data DIR`";
        return Err(refusal("USAGE", message, remedy));
    }
    if !nix::unistd::geteuid().is_root() {
        let message = "only root can uninstall the agent".to_owned();
        return Err(refusal("USAGE", message, "run the command with sudo"));
    }
    let additions = fs::read_dir(format!("{UNIT}.d")).into_iter().flatten().flatten();
    for file in additions.map(|entry| entry.path()).chain([UNIT.into()]) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        if has_other_folder(&text) {
            let message = format!("{} gives the agent another folder than {DATA}", file.display());
            let remedy = "stop the unit, and its jobs with `muster agent stop --all --data DIR`; \
                          then undo that change, and run this command again";
            return Err(refusal("DATA_FOLDER", message, remedy));
        }
    }
    Ok(())
}

/// Whether a unit's text starts an agent elsewhere, whose jobs would keep running.
fn has_other_folder(unit: &str) -> bool {
    let settings = unit.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let words = settings.flat_map(|line| line.split([' ', '\t', '=', '\\']));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words.windows(2).any(|pair| pair[0] == "--data" && Path::new(pair[1]) != Path::new(DATA))
}

fn refusal(reason: &str, message: String, remedy: &str) -> anyhow::Error {
    Failure::of(exit::USAGE, reason, message, remedy).into()
}

/// The host and its tenant, if the machine has joined.
fn host_of(data: &Path) -> Option<(String, String)> {
    match &CertificateBundle::load(&data.join("identity")).ok()?.identity().principal {
        Principal::Agent { tenant, host } => Some((host.to_string(), tenant.to_string())),
        _ => None,
    }
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    let done = Command::new("systemctl").args(arguments).output().context("run systemctl")?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "systemctl {} failed: {}", arguments.join(" "), said.trim());
    Ok(())
}

fn remove(path: &str) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {path}")),
    }
}

fn print(
    stopped: usize,
    kept: &[(&str, String)],
    host: Option<(String, String)>,
    global: &GlobalFlags,
) -> Result<()> {
    if global.output().is_structured() {
        let kept: Vec<_> =
            kept.iter().map(|(path, why)| json!({ "path": path, "reason": why })).collect();
        let (host, tenant) = host.unzip();
        let document = json!({ "stopped": stopped, "kept": kept, "host": host, "tenant": tenant });
        return Ok(cli::print(&document, global)?);
    }
    let mut text = format!("Stopped {}, and removed the agent.\n", counted(stopped, "job"));
    for (path, why) in kept {
        text += &format!("Kept {path}, because {why}.\n");
    }
    if let Some((host, tenant)) = host {
        text += &format!(
            "If the host will not return, tell the control plane: muster host delete {host} --tenant {tenant}\n"
        );
    }
    Ok(cli::print_text(&text, global)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_with_another_folder_is_recognised() {
        assert!(!has_other_folder(include_str!("../../../packaging/muster-agent.service")));
        assert!(!has_other_folder("# --data /srv\nExecStart=muster --data=/var/lib/muster-agent/"));
        assert!(has_other_folder("ExecStart=muster agent run --data \\\n /var/lib/muster-agent2"));
    }
}
