//! An address of the site's network that an application keeps on whichever host it runs.
//!
//! Placement gives an address to one job of a cluster. The guard holds it, and asks the network for rivals first
//! (`guard/src/network/lasting.rs`).

use crate::{
    Application, Component, DriverKind, Host, Job, JobKey, OnDisconnect, Rejection, ReplicaMode,
    State, Workload,
    decide::check::{self, CheckResult},
    is_label_key,
    placeholder::{LabelSources, Placeholder},
    rejection::Code,
};
use std::{collections::BTreeMap, net::Ipv4Addr};

/// The reason of a job that runs, but has lost its address or shares it with another machine.
pub const ADDRESS: &str = "ADDRESS";

/// Reads an IPv4 address that a host may hold: first byte 1 to 223, neither loopback nor link-local.
pub fn parse_lasting_address(text: &str) -> Option<Ipv4Addr> {
    let address: Ipv4Addr = text.parse().ok()?;
    let is_unicast = (1..=223).contains(&address.octets()[0]);
    (is_unicast && !address.is_loopback() && !address.is_link_local()).then_some(address)
}

/// The placeholder that is the whole text.
pub(crate) fn placeholder(text: &str) -> Option<Placeholder<'_>> {
    Placeholder::parse(text.strip_prefix("${")?.strip_suffix('}')?)
}

/// Whether a label or a default gives an address, or says that the site has none.
pub(crate) fn is_valid_value(text: &str) -> bool {
    text.is_empty() || parse_lasting_address(text).is_some()
}

fn invalid(field: &str, message: impl Into<String>) -> Rejection {
    Code::ProcessInvalid.reject(message.into()).at(field)
}

/// The rules for one application. `field` is that of its address.
pub(crate) fn check(application: &Application, field: &str) -> CheckResult {
    let (text, network) = (application.process.address.as_str(), &application.process.network.0);
    if text.is_empty() {
        return Ok(());
    }
    let is_label = placeholder(text).is_some_and(|label| {
        !label.is_of_host && is_label_key(label.key) && label.default.is_none_or(is_valid_value)
    });
    if !is_label && parse_lasting_address(text).is_none() {
        let message = format!(
            "{} is not an address that a host can hold: write an IPv4 address such as 192.168.1.50, or ${{cluster.labels.KEY}}",
            check::shown(text)
        );
        return Err(invalid(field, message));
    }
    let mut published = network.iter().flat_map(|network| network.publish.values());
    let rules = [
        (
            !matches!(application.driver, DriverKind::Container | DriverKind::Exec),
            "only containers and executables can have an address",
        ),
        (
            application.serving.copies == ReplicaMode::EveryHost,
            "an application with an address has one replica, so it cannot have everyHost",
        ),
        (
            network.as_ref().is_some_and(|network| *network.disabled),
            "an application without a network cannot have an address",
        ),
        (
            application.on_disconnect == OnDisconnect::Replace,
            "with onDisconnect: replace, two copies could answer at the address: use keep_running or stop",
        ),
        (
            published.any(|port| port.address == text),
            "a published port names this address: leave it out there, because a port answers on all addresses",
        ),
    ];
    if let Some((_, message)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(invalid(field, message));
    }
    check_replicas(application, application.num_partitions, field)
}

/// Rejects a number of replicas that would share the address.
pub(crate) fn check_replicas(application: &Application, number: u32, field: &str) -> CheckResult {
    if number > 1 && !application.process.address.is_empty() {
        let name = &application.name;
        return Err(invalid(
            field,
            format!("application {name} has an address, so it has one replica"),
        ));
    }
    Ok(())
}

/// Rejects two applications of a package with one address.
pub(crate) fn check_package(applications: &[Application], field: &str) -> CheckResult {
    let mut owners = BTreeMap::new();
    for (position, application) in applications.iter().enumerate() {
        let text = application.process.address.as_str();
        if !text.is_empty()
            && let Some(owner) = owners.insert(text, &application.name)
        {
            let message = format!("application {owner} has the address {text} too");
            return Err(invalid(&format!("{field}[{position}].address"), message));
        }
    }
    Ok(())
}

/// The strength of a job's claim to an address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    None,
    /// It has run with the address, and waits for another host.
    Moving,
    Placed,
}

impl Host {
    /// Whether its agent has the rights to add addresses.
    pub(crate) fn can_add_addresses(&self) -> bool {
        self.facts.components.iter().all(|component| component.kind != Component::NO_ADDRESSES)
    }
}

impl State {
    /// The filled text of a workload's address on a job's cluster; `None` if it is empty or its label is missing.
    pub fn address_of(&self, key: &JobKey, workload: &Workload) -> Option<String> {
        let text = workload.process.address.as_str();
        let value = match placeholder(text) {
            Some(label) => {
                let cluster = self.cluster(&key.tenant, &key.cluster);
                let sources = LabelSources { cluster, host: None, kept: self.kept_for_job(key) };
                sources.value_at(workload.spec_revision, label)?
            }
            None => text,
        };
        (!value.is_empty()).then(|| value.to_owned())
    }

    /// The job with a stronger claim to the address of a workload. Jobs of the same deployment are no rivals, so that an
    /// update can pass the address from one application to another.
    pub(crate) fn address_rival(&self, key: &JobKey, workload: &Workload) -> Option<&JobKey> {
        let address = self.address_of(key, workload)?;
        let claim = |key: &JobKey, job: &Job| {
            if !job.active || self.address_of(key, &job.workload).as_ref() != Some(&address) {
                Claim::None
            } else if job.placements.iter().any(|copy| copy.scheduled.active) {
                Claim::Placed
            } else if job.has_had_host() {
                Claim::Moving
            } else {
                Claim::None
            }
        };
        let present = self.jobs.get(key).map_or(Claim::None, |job| claim(key, job));
        self.jobs_in(&key.tenant, &key.cluster)
            .find(|(other, job)| other.deployment != key.deployment && claim(other, job) > present)
            .map(|(other, _)| other)
    }
}
