//! Groups: applications of a package that run on one host of each cluster, and the order in which they start there.

use crate::{
    Application, DriverKind, Name, Rejection, ReplicaMode,
    decide::check::{self, CheckResult},
    limits::{GROUP_JOBS_MAX, LABELS_MAX},
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state that another application of the group must have before this one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartCondition {
    /// Its program has started.
    Started,
    /// Its probes have succeeded.
    Healthy,
    /// Its program has exited with code 0.
    Completed,
}

/// When an agent starts a program again after it has exited by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// After every exit.
    #[default]
    Always,
    /// Unless its exit code was 0.
    OnFailure,
    /// Never.
    Never,
}

fn invalid(field: String, message: impl Into<String>) -> Rejection {
    Code::ProcessInvalid.reject(message.into()).at(field)
}

/// The rules for one application. `at` is its field with a dot.
pub(crate) fn check_application(application: &Application, at: &str, level: u32) -> CheckResult {
    let process = &application.process;
    check::labels(&process.host_selector, &format!("{at}host_selector"), LABELS_MAX)?;
    let has_network = process.network.is_some() && level < 18;
    let has_order = !process.depends_on.is_empty();
    if process.group.is_none() && (has_network || has_order) {
        let (part, name) =
            if has_network { ("network", "network") } else { ("depends_on", "dependsOn") };
        return Err(invalid(format!("{at}{part}"), format!("{name} needs a group")));
    }
    if application.driver == DriverKind::Helm {
        if process.group.is_some() {
            return Err(invalid(format!("{at}group"), "a chart cannot be in a group"));
        }
        if *process.restart != RestartPolicy::Always {
            return Err(invalid(format!("{at}restart"), "a chart has no restart policy"));
        }
    }
    let Some(network) = &*process.network else { return Ok(()) };
    check_replicas(application, application.num_partitions, format!("{at}network.addresses"))?;
    network.check(&application.serving, at)
}

/// Rejects a number of replicas that would share a static address.
pub(crate) fn check_replicas(application: &Application, number: u32, field: String) -> CheckResult {
    if number > 1 && application.process.network.iter().any(|own| !own.addresses.is_empty()) {
        return Err(invalid(field, "an application with a static address has one replica"));
    }
    Ok(())
}

/// Rejects a group with too many replicas. `replicas` gives their number for an application.
pub(crate) fn check_sizes(
    applications: &[Application],
    replicas: impl Fn(&Application) -> u32,
    field: &str,
) -> CheckResult {
    let mut sizes: BTreeMap<&Name, u64> = BTreeMap::new();
    for application in applications {
        let Some(group) = &*application.process.group else { continue };
        let size = sizes.entry(group).or_default();
        *size += u64::from(replicas(application));
        if *size > GROUP_JOBS_MAX && !super::sidecar::is_spread(applications, group) {
            let message = format!(
                "group {group} runs on one host, so its applications have at most {GROUP_JOBS_MAX} replicas together"
            );
            return Err(invalid(field.to_owned(), message));
        }
    }
    Ok(())
}

/// The rules between the applications of a package.
pub(crate) fn check_package(applications: &[Application], field: &str) -> CheckResult {
    check_sizes(applications, |application| application.num_partitions, field)?;
    let moves = |application: &Application| {
        let is_everywhere = application.serving.copies == ReplicaMode::EveryHost;
        (application.on_disconnect, *application.process.stop_after_ms, is_everywhere)
    };
    let mut first_members: BTreeMap<&Name, &Application> = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for (position, application) in applications.iter().enumerate() {
        let Some(group) = &*application.process.group else { continue };
        let (name, at) = (&application.name, |part: &str| format!("{field}[{position}].{part}"));
        let first = *first_members.entry(group).or_insert(application);
        if moves(first) != moves(application) {
            let message = format!(
                "applications {} and {name} are in group {group}, so they need the same onDisconnect, stopAfter and everyHost",
                first.name
            );
            return Err(invalid(at("group"), message));
        }
        for (needed, condition) in &*application.process.depends_on {
            let is_it = |other: &&Application| {
                other.name == *needed && other.process.group == application.process.group
            };
            let Some(other) = applications.iter().find(is_it) else {
                let message = format!("group {group} has no application {needed}");
                return Err(invalid(at("depends_on"), message));
            };
            if *condition == StartCondition::Completed
                && *other.process.restart == RestartPolicy::Always
            {
                let message = format!(
                    "application {needed} never completes: set its restart to on_failure or never"
                );
                return Err(invalid(at("depends_on"), message));
            }
        }
        for text in application.process.network.iter().flat_map(|network| &network.addresses) {
            let address = text.split('/').next().unwrap_or_default();
            if let Some(owner) = owners.insert((group, address), name) {
                let message = format!("application {owner} has address {address} too");
                return Err(invalid(at("network.addresses"), message));
            }
        }
    }
    Ok(())
}
