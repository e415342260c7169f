//! The parts of an operation's status that concern host configurations.

use crate::v1;
use model::{
    ConfigStanding, Contact, Host, HostConfig, HostRun, HostRunState, Labels, Name, Operation,
    State,
};
use std::collections::BTreeSet;

/// Most hosts that a remedy names.
const NAMED_MAX: usize = 20;
const LOCKED: &str = "it is locked; as root there, run `touch /var/lib/muster-agent/allow-managed && systemctl restart muster-agent`";

/// The status of a configuration's operation while no run fails or runs. It follows from the hosts, because a run
/// is queued only some time after a change, and never on a locked host.
pub(super) fn status(
    state: &State,
    tenant: &Name,
    config: &Name,
    of_runs: v1::OperationStatus,
) -> v1::OperationStatus {
    let (mut configured, mut due, mut absent) = (false, false, false);
    let operation = HostConfig::operation_name(config);
    let mut obstacle: Option<String> = None;
    // A host that has failed during its watch has the stamp, and still has to pass the retry.
    let is_queued =
        |run: &HostRun| run.state == HostRunState::Waiting && run.operation == operation;
    for (host, standing) in state.config_standings(tenant, config) {
        let name = &host.meta.name;
        match standing {
            ConfigStanding::Configured if !host.runs.iter().any(is_queued) => configured = true,
            ConfigStanding::Configured | ConfigStanding::Due => {
                let is_connected = matches!(host.contact, Contact::Connected { .. });
                (due, absent) = (due || is_connected, absent || !is_connected);
            }
            ConfigStanding::Locked => {
                obstacle = obstacle.or_else(|| Some(format!("{name}: {LOCKED}")));
            }
            ConfigStanding::Blocked(reason) => {
                obstacle = obstacle.or_else(|| Some(format!("{name}: {reason}")));
            }
        }
    }
    let (word, done, text) = match obstacle {
        _ if due => ("WAITING", false, of_runs.text),
        Some(text) => ("INCOMPLETE", false, text),
        None if absent => ("WAITING", configured, of_runs.text),
        None if configured => ("SUCCEEDED", true, String::new()),
        None => ("ACTIVE", false, "it selects no host that has joined".to_owned()),
    };
    v1::OperationStatus {
        state: word.to_owned(),
        finished: word != "WAITING",
        done,
        text,
        ..of_runs
    }
}

/// The text of a skipped run. An agent names the setting that it lacks, which one command gives all managed hosts.
pub(super) fn skip_text(operation: &Operation, host: &Host, text: &str) -> String {
    let mut words = ["reboot", "os_update"].into_iter();
    let word = words.find(|word| text.contains(&format!("host.allow_{word} ")));
    let Some(word) = word.filter(|_| host.is_managed()) else { return text.to_owned() };
    let hosts = selection(&operation.hosts, &operation.selector, &host.meta.name);
    format!("the host does not allow it: run `muster host allow {word} {hosts} --wait`, and retry")
}

/// The flags for the hosts of an operation, or for one of them if no short flag says the same.
fn selection(hosts: &BTreeSet<Name>, selector: &Labels, one: &Name) -> String {
    let labels = Vec::from_iter(selector.iter().map(|(key, value)| format!("{key}={value}")));
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=".contains(letter);
    match hosts.len() {
        0 if labels.is_empty() => "--all".to_owned(),
        0 if labels.concat().chars().all(is_plain) => format!("-l {}", labels.join(",")),
        1..=NAMED_MAX if labels.is_empty() => {
            format!("--host {}", Vec::from_iter(hosts.iter().map(Name::as_str)).join(" "))
        }
        _ => format!("--host {one}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_selects_the_hosts_of_the_operation() {
        let name = |text: &str| Name::new(text).unwrap();
        let of = |hosts: &[&str], label: &str| {
            let selector = (!label.is_empty()).then(|| ("ring".to_owned(), label.to_owned()));
            let hosts = hosts.iter().map(|host| name(host)).collect();
            selection(&hosts, &selector.into_iter().collect(), &name("a"))
        };
        assert_eq!(of(&[], ""), "--all");
        assert_eq!(of(&[], "early"), "-l ring=early");
        assert_eq!(of(&["a", "b"], ""), "--host a b");
        assert_eq!(of(&["a", "b"], "early"), "--host a");
        assert_eq!(of(&[], "$(id)"), "--host a");
    }
}
