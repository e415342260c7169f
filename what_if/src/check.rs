//! Checks a script before the run. Rejects names that the state does not have, names that several
//! tenants have, and faults that cannot be simulated, so that no fault is ignored silently.

use super::WhatIf;
use crate::script::{Fault, FaultKind, FaultTarget, HostSelector, Script, ScriptError, TimedFault};
use model::{FEATURE_LEVEL_MAX, Name, State};
use std::{collections::BTreeSet, time::Duration};

/// With a longer delay no session survives; a cut is the right fault then.
const SLOW_MAX: Duration = Duration::from_secs(5);
/// Errors list at most this many tenants.
const TENANTS_MAX: usize = 8;

/// A name in a script that the state does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName {
    /// The clause with the name.
    pub clause: String,
    /// The kind of the name: `site`, `host`, `node`.
    pub noun: &'static str,
    /// The unknown name.
    pub name: String,
    /// The existing names, sorted.
    pub known: Vec<String>,
}

impl WhatIf {
    /// Returns the first name in a script that the state, or the given tenant, does not have.
    pub fn unknown(script: &Script, state: &State, tenant: Option<&Name>) -> Option<UnknownName> {
        script.faults.iter().find_map(|scripted| unknown(&scripted.fault, state, tenant))
    }

    /// Checks that every fault of the script can be simulated, that its names belong to one tenant,
    /// and that this build supports the feature level of the state.
    ///
    /// # Errors
    /// The first problem, with a remedy.
    pub fn check(script: &Script, state: &State, tenant: Option<&Name>) -> Result<(), ScriptError> {
        let level = state.globals.feature_level;
        if level > FEATURE_LEVEL_MAX {
            let rule = format!(
                "the feature level is {level}, but this build supports only {FEATURE_LEVEL_MAX}"
            );
            return Err(error("from", rule, "use a muster version that matches the control plane"));
        }
        for TimedFault { fault, .. } in &script.faults {
            if let Err((rule, remedy)) = possible(fault) {
                return Err(error(&fault.to_string(), rule.to_owned(), remedy));
            }
            if let Some(rule) =
                selectors(fault).find_map(|selector| unclear(selector, state, tenant))
            {
                return Err(error(&fault.to_string(), rule, "name the tenant with --tenant"));
            }
        }
        Ok(())
    }
}

fn error(field: &str, rule: String, remedy: &str) -> ScriptError {
    ScriptError { field: field.to_owned(), rule, remedy: remedy.to_owned() }
}

/// Checks that a fault can be simulated. Errors are the rule and the remedy.
fn possible(fault: &Fault) -> Result<(), (&'static str, &'static str)> {
    let control = fault.target.is_control();
    match &fault.what {
        FaultKind::ClockOff(_) if !control => Err((
            "hosts measure their leases with a clock that cannot be set, so the fault has no effect",
            "set the clock of a control node: leader clock off 10s 1h",
        )),
        FaultKind::Cut(_, Some(other)) if control && other.is_control() => Err((
            "control nodes can only be cut off completely",
            "omit the second target: leader cut 10m",
        )),
        FaultKind::Cut(_, Some(other)) | FaultKind::Slow(_, Some(other))
            if !control && !other.is_control() =>
        {
            Err((
                "hosts have no links to each other",
                "omit the second target, or name control nodes: site=x cut from leader 1h",
            ))
        }
        FaultKind::Slow(by, _) if *by > SLOW_MAX => Err((
            "a link with more than 5 s of latency cannot carry a session",
            "cut the link: site=x cut 1h",
        )),
        FaultKind::Slow(_, Some(FaultTarget::Hosts(..))) if control => Err((
            "a slow link belongs to a host, not to a control node",
            "name the host: site=x slow 300ms 1h",
        )),
        FaultKind::Down
        | FaultKind::Reboot
        | FaultKind::Killed
        | FaultKind::Cut(..)
        | FaultKind::Slow(..)
        | FaultKind::ClockOff(_)
        | FaultKind::DiskFull => Ok(()),
    }
}

/// Returns both targets of a fault.
fn ends(fault: &Fault) -> impl Iterator<Item = &FaultTarget> {
    std::iter::once(&fault.target).chain(fault.other())
}

/// Returns the host selectors of a fault.
fn selectors(fault: &Fault) -> impl Iterator<Item = &HostSelector> {
    ends(fault).filter_map(|target| match target {
        FaultTarget::Hosts(_, selector) => selector.as_ref(),
        FaultTarget::Leader
        | FaultTarget::Follower
        | FaultTarget::Node(_)
        | FaultTarget::Nodes(_) => None,
    })
}

/// Explains why a name is ambiguous. Names of hosts, clusters and deployments are unique within a
/// tenant only. Sites and zones may hold hosts of several tenants, and a fault there affects them
/// all.
fn unclear(selector: &HostSelector, state: &State, tenant: Option<&Name>) -> Option<String> {
    let (noun, name, all): (_, _, Vec<&(Name, Name)>) = match (selector, tenant) {
        (HostSelector::Tenant(named), Some(tenant)) if named != tenant => {
            return Some(format!("only hosts of tenant {tenant} are selected, not {selector}"));
        }
        (HostSelector::Host(name), None) => {
            ("host", name, state.hosts.iter().map(|(key, _)| key).collect())
        }
        (HostSelector::Cluster(name), None) => {
            ("cluster", name, state.clusters.iter().map(|(key, _)| key).collect())
        }
        (HostSelector::Deployment(name), None) => {
            ("deployment", name, state.deployments.iter().map(|(key, _)| key).collect())
        }
        _ => return None,
    };
    let own = all.into_iter().filter(|(_, candidate)| candidate == name);
    let tenants: Vec<&str> = own.map(|(tenant, _)| tenant.as_str()).collect();
    let more = if tenants.len() > TENANTS_MAX { ", ..." } else { "" };
    let some = tenants.iter().take(TENANTS_MAX).copied().collect::<Vec<_>>().join(", ");
    (tenants.len() > 1).then(|| format!("several tenants have {noun} {name}: {some}{more}"))
}

fn unknown(fault: &Fault, state: &State, tenant: Option<&Name>) -> Option<UnknownName> {
    let (noun, name, known) =
        ends(fault).find_map(|target| unknown_target(target, state, tenant))?;
    Some(UnknownName { clause: fault.to_string(), noun, name, known })
}

type MissingName = (&'static str, String, Vec<String>);

fn unknown_target(
    target: &FaultTarget,
    state: &State,
    tenant: Option<&Name>,
) -> Option<MissingName> {
    match target {
        FaultTarget::Node(id) => {
            let known: Vec<String> = state.nodes.iter().map(|(id, _)| id.0.to_string()).collect();
            let name = id.to_string();
            (!known.contains(&name)).then_some(("node", name, known))
        }
        FaultTarget::Hosts(_, selector) => {
            // The tenant itself must exist too.
            let whose = tenant.map(|tenant| HostSelector::Tenant(tenant.clone()));
            whose
                .iter()
                .chain(selector)
                .find_map(|selector| unknown_selector(selector, state, tenant))
        }
        FaultTarget::Leader | FaultTarget::Follower | FaultTarget::Nodes(_) => None,
    }
}

fn unknown_selector(
    selector: &HostSelector,
    state: &State,
    tenant: Option<&Name>,
) -> Option<MissingName> {
    let ours = move |of: &Name| tenant.is_none_or(|tenant| tenant == of);
    let rows = || state.hosts.iter().filter(move |((of, _), _)| ours(of));
    let (noun, name, known): (_, _, BTreeSet<&Name>) = match selector {
        HostSelector::Host(name) => ("host", name, rows().map(|((_, host), _)| host).collect()),
        HostSelector::Site(name) => {
            ("site", name, rows().filter_map(|(_, row)| row.site.as_ref()).collect())
        }
        HostSelector::Zone(name) => {
            ("zone", name, rows().filter_map(|(_, row)| row.zone.as_ref()).collect())
        }
        HostSelector::Cluster(name) => {
            let rows = state.clusters.iter().filter(|((of, _), _)| ours(of));
            ("cluster", name, rows.map(|((_, cluster), _)| cluster).collect())
        }
        HostSelector::Tenant(name) => {
            ("tenant", name, state.tenants.iter().map(|(tenant, _)| tenant).collect())
        }
        HostSelector::Deployment(name) => {
            let rows = state.deployments.iter().filter(|((of, _), _)| ours(of));
            ("deployment", name, rows.map(|((_, name), _)| name).collect())
        }
    };
    let known: Vec<String> = known.into_iter().map(ToString::to_string).collect();
    (!known.contains(&name.to_string())).then(|| (noun, name.to_string(), known))
}
