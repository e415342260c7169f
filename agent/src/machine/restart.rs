//! Starts this program again in the same process, so that the service manager notices nothing.

use crate::config::NetworkConfig;
use nix::{
    sys::wait::{WaitPidFlag, WaitStatus, waitpid},
    unistd::Pid,
};
use std::{
    collections::BTreeMap, env, fs, io, os::unix::process::CommandExt, process::Command,
    time::Duration,
};

const PROXY: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
const NO_PROXY: [&str; 2] = ["NO_PROXY", "no_proxy"];
/// Has the values of those variables before the settings replaced them, in JSON.
const ORIGINAL_VARIABLE: &str = "_MUSTER_PROXY";
const REAP_EVERY: Duration = Duration::from_secs(5);

type Variables = BTreeMap<String, String>;

fn again() -> Command {
    // The path gives the process its name, but a package may have replaced the file.
    let path = env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut arguments = env::args_os();
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    command
}

/// Returns only if it fails.
pub(crate) fn restart() -> storage::Fault {
    let mut command = again();
    let source = command.exec().into();
    storage::Fault::Io { attempted: "start", path: command.get_program().into(), source }
}

/// Reaps the guards that an earlier program of this process has started, which would otherwise end as zombies.
/// Call this before any child of this program starts.
pub(crate) fn reap_inherited() -> impl Future<Output = ()> {
    let listed = fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
    reap(listed.split_whitespace().flat_map(str::parse::<i32>).map(Pid::from_raw).collect())
}

async fn reap(mut children: Vec<Pid>) {
    let is_alive =
        |child: &Pid| waitpid(*child, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive);
    while !children.is_empty() {
        tokio::time::sleep(REAP_EVERY).await;
        children.retain(is_alive);
    }
}

/// Starts again unless the variables name the proxy of the settings. Libraries, Helm, restic and the host's commands
/// all read the variables, and a running program cannot change them safely.
///
/// # Errors
/// When the program cannot be started.
pub fn adopt_proxy(network: &NetworkConfig) -> io::Result<()> {
    let names = || PROXY.into_iter().chain(NO_PROXY);
    let present: Variables =
        names().filter_map(|name| Some((name.to_owned(), env::var(name).ok()?))).collect();
    let saved = env::var(ORIGINAL_VARIABLE).ok();
    let original: Variables =
        saved.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_else(|| present.clone());
    let wanted = with_proxy(original.clone(), network);
    if wanted == present {
        return Ok(());
    }
    let mut command = again();
    for name in names() {
        command.env_remove(name);
    }
    Err(command.envs(wanted).env(ORIGINAL_VARIABLE, serde_json::to_string(&original)?).exec())
}

fn with_proxy(mut variables: Variables, network: &NetworkConfig) -> Variables {
    for (names, value) in [(&PROXY[..], &network.proxy), (&NO_PROXY[..], &network.no_proxy)] {
        if !value.is_empty() {
            variables.extend(names.iter().map(|name| ((*name).to_owned(), value.clone())));
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn inherited_child_leaves_no_zombie() {
        let pid = Command::new("true").spawn().map(|child| child.id()).unwrap();
        reap(vec![Pid::from_raw(pid.cast_signed())]).await;
        assert!(!fs::exists(format!("/proc/{pid}")).unwrap());
    }

    #[test]
    fn settings_replace_only_the_variables_that_they_have() {
        let pairs = [("HTTPS_PROXY", "http://old"), ("NO_PROXY", ".lan")];
        let original =
            Variables::from(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(with_proxy(original.clone(), &NetworkConfig::default()), original);
        let network = NetworkConfig { proxy: "http://new".to_owned(), ..NetworkConfig::default() };
        let wanted = with_proxy(original, &network);
        assert!(PROXY.iter().all(|name| wanted[*name] == "http://new"));
        assert_eq!(wanted["NO_PROXY"], ".lan");
    }
}
