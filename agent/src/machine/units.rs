//! Keeps the systemd units of a host current. The agent does it, because `muster host upgrade` brings only a program.
//!
//! The unit that stops the jobs at a shutdown lies in `/run`. So it names the program and the folder that are in use,
//! and needs no room on a disk.

use super::{OperationInput, OperationOutput, journal, probation, programs};
use crate::credentials::enrol::EnrolError;
use crate::host::service::{RUNTIME_UNITS, own_service};
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    process::Command,
    sync::watch,
    time::{sleep, timeout},
};

const AGENT_UNIT: &str = include_str!("../../../packaging/muster-agent.service");
/// The settings of the agent's unit up to release 0.15.
const EARLIER_UNIT: &str = include_str!("../../../packaging/earlier-agent-unit");
const JOBS_UNIT: &str = include_str!("../../../packaging/jobs.service.in");
/// The earlier setting that also binds privileged containers and host commands.
const FILTER: &str = "SystemCallFilter=~@module @reboot @swap";

/// Names of problems of the host.
const NO_ORDERLY_STOP: &str = "a shutdown would kill its jobs";
const OUTDATED: &str = "its systemd unit is outdated";

const CHECK_EVERY: Duration = Duration::from_secs(60);
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(120);
const REJECTION_PAUSE: Duration = Duration::from_secs(30);

/// Delays the end of an agent whose token was rejected, which systemd would start again every second.
pub async fn pause_after_rejection(error: &EnrolError, until: impl Future<Output = ()>) {
    if matches!(error, EnrolError::Rejected { .. }) && own_service().is_some() {
        tracing::error!(%error, pause = ?REJECTION_PAUSE, "the agent tries again after a pause");
        _ = timeout(REJECTION_PAUSE, until).await;
    }
}

/// Brings the units up to date, and reports what prevents it as a problem of the host.
pub(super) async fn maintain(
    data: PathBuf,
    mut situation: watch::Receiver<OperationInput>,
    findings: watch::Sender<OperationOutput>,
) -> ! {
    let Some(service) = own_service() else { std::future::pending::<!>().await };
    let report = |name: &'static str, detail: Option<String>| {
        findings.send_if_modified(|found| match detail {
            Some(detail) => found.problems.insert(name, detail.clone()) != Some(detail),
            None => found.problems.remove(name).is_some(),
        });
    };
    let file = loop {
        let shown = systemctl(&["show", "--property=MainPID,FragmentPath", &service]).await;
        let error = shown.as_ref().err();
        report(NO_ORDERLY_STOP, error.map(|error| format!("let the agent run systemctl: {error}")));
        match shown.map(|shown| unit_file_of(&shown, std::process::id())) {
            Ok(Some(file)) => break file,
            Ok(None) => std::future::pending().await,
            Err(_) => sleep(CHECK_EVERY).await,
        }
    };
    let jobs = async {
        let mut started = String::new();
        loop {
            let error = start_jobs_unit(&service, &data, &mut started).await.err();
            let remedy = "run the agent as root, with write access to /run/systemd/system";
            report(NO_ORDERLY_STOP, error.map(|error| format!("{remedy}: {error}")));
            sleep(CHECK_EVERY).await;
        }
    };
    let agent = async {
        programs::replace_installed(data.clone()).await;
        // The problem lasts until the restart, like the filter.
        while let Err(error) = renew_agent_unit(&service, &file, &mut situation).await {
            let remedy = format!(
                "delete SystemCallFilter and LockPersonality with `systemctl edit --full {service}`, and restart it"
            );
            report(OUTDATED, Some(format!("{remedy}: {error}")));
            sleep(CHECK_EVERY).await;
        }
        std::future::pending::<!>().await
    };
    tokio::select! {
        biased;
        never = agent => never,
        never = jobs => never,
    }
}

/// The file of a shown service, if this is its main process and not a daemon that it has left behind.
fn unit_file_of(shown: &str, pid: u32) -> Option<PathBuf> {
    let file = shown.lines().find_map(|line| line.strip_prefix("FragmentPath="))?;
    shown.lines().any(|line| line == format!("MainPID={pid}")).then(|| file.into())
}

/// `started` is the text of the unit that this agent has started last.
async fn start_jobs_unit(service: &str, data: &Path, started: &mut String) -> io::Result<()> {
    let text = jobs_unit(service, &std::env::current_exe()?, data, &mount_units());
    if text == *started {
        return Ok(());
    }
    let name = format!("{}-jobs.service", service.trim_end_matches(".service"));
    let file = Path::new(RUNTIME_UNITS).join(&name);
    if !fs::read_to_string(&file).is_ok_and(|present| present == text) {
        write_unit(&file, &text)?;
    }
    let state = systemctl(&["show", "--property=NeedDaemonReload,LoadState", &name]).await?;
    if state.contains("=yes") || !state.contains("=loaded") {
        systemctl(&["daemon-reload"]).await?;
    }
    // Its order is meant for the shutdown. A missing link or disk must not delay its start.
    systemctl(&["start", "--job-mode=ignore-dependencies", &name]).await?;
    *started = text;
    Ok(())
}

/// The mounts of `fstab` and of the administrator's units.
fn mount_units() -> String {
    let folders = ["/run/systemd/generator", "/etc/systemd/system"];
    let entries = folders.into_iter().flat_map(fs::read_dir).flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let names: BTreeSet<String> = names.filter(|name| name.ends_with(".mount")).collect();
    Vec::from_iter(names).join(" ")
}

fn jobs_unit(service: &str, program: &Path, data: &Path, mounts: &str) -> String {
    let quoted = |path: &str| {
        let path = path.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        format!("\"{}\"", path.replace('%', "%%"))
    };
    // The kernel marks a program that a package has replaced.
    let program = quoted(program.to_string_lossy().trim_end_matches(" (deleted)"));
    JOBS_UNIT
        .replace("@AGENT@", service)
        .replace("@MOUNTS@", mounts)
        .replace("@PROGRAM@", &program)
        .replace("@DATA@", &quoted(&data.to_string_lossy()).replace('$', "$$"))
}

async fn renew_agent_unit(
    service: &str,
    file: &Path,
    situation: &mut watch::Receiver<OperationInput>,
) -> io::Result<()> {
    if !is_earlier(file)? {
        return Ok(());
    }
    if programs::is_upgraded() {
        // If this start fails, a program takes over whose jobs have only the unit's filter.
        sleep(Duration::from_millis(probation::STARTED_MS)).await;
    }
    // It may have been edited meanwhile.
    if is_earlier(file)? {
        write_unit(file, AGENT_UNIT)?;
        systemctl(&["daemon-reload"]).await?;
        situation.wait_for(may_restart).await.map(drop).map_err(io::Error::other)?;
        // A process cannot shed its filter of system calls.
        tracing::info!(service, "the agent has updated its unit, and restarts");
        systemctl(&["try-restart", "--no-block", "--job-mode=fail", service]).await?;
    }
    Ok(())
}

/// Whether a restart would interrupt no operation, and the lease of `stop` jobs is being renewed.
fn may_restart(now: &OperationInput) -> bool {
    now.in_contact && now.order.is_none()
}

/// Whether this is the unit of an earlier release. An edited one is an error.
fn is_earlier(file: &Path) -> io::Result<bool> {
    let present = settings_of(&fs::read_to_string(file).unwrap_or_default());
    let has_filter = present.iter().any(|line| line == FILTER);
    if has_filter && present != settings_of(EARLIER_UNIT) {
        return Err(io::Error::other("it was edited"));
    }
    Ok(has_filter)
}

/// The same comparison as in `packaging/debian/postinst`.
fn settings_of(unit: &str) -> Vec<String> {
    let lines = unit.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.replace(" --host %l", " --host %H")).collect()
}

fn write_unit(file: &Path, text: &str) -> io::Result<()> {
    journal::replace(file, text.as_bytes())?;
    fs::set_permissions(file, fs::Permissions::from_mode(0o644))
}

async fn systemctl(arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new("systemctl");
    command.args(arguments).env_remove("MUSTER_TOKEN").kill_on_drop(true);
    let done = timeout(SYSTEMCTL_TIMEOUT, command.output()).await??;
    if !done.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&done.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_main_process_has_its_unit_file() {
        let shown = "MainPID=71\nFragmentPath=/etc/edge.service\n";
        assert_eq!(unit_file_of(shown, 71), Some(PathBuf::from("/etc/edge.service")));
        assert_eq!(unit_file_of(shown, 7), None);
    }

    #[test]
    fn jobs_unit_names_the_program_and_folder_in_use() {
        let (program, data) = (Path::new("/opt/muster (deleted)"), Path::new("/srv/5% $a"));
        let unit = jobs_unit("edge.service", program, data, "srv.mount");
        let stop = r#"ExecStop="/opt/muster" agent stop --all --data "/srv/5%% $$a""#;
        for wanted in ["Before=edge.service", "After=srv.mount", stop] {
            assert!(unit.lines().any(|line| line == wanted), "{unit}");
        }
    }

    #[test]
    fn only_the_unedited_earlier_unit_is_replaced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let judge = |text: &str| {
            fs::write(file.path(), text).unwrap();
            is_earlier(file.path()).ok()
        };
        assert_eq!(judge(&format!("# Text\n\n{}", EARLIER_UNIT.replace("%H", "%l"))), Some(true));
        assert_eq!(judge(AGENT_UNIT), Some(false));
        let edited = EARLIER_UNIT.replace("/var/lib", "/srv");
        assert_eq!((judge(&edited), judge(&edited.replace(FILTER, ""))), (None, Some(false)));
    }

    #[test]
    fn restart_waits_for_operations_and_contact() {
        let idle = OperationInput { in_contact: true, ..OperationInput::default() };
        assert!(may_restart(&idle) && !may_restart(&OperationInput::default()));
        let action = model::HostAction::Update;
        let order = Some(crate::machine::OperationOrder { id: 1, action, is_late: false });
        assert!(!may_restart(&OperationInput { order, ..idle }));
    }
}
