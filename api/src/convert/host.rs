//! Conversions of hosts and of agents' descriptions of their machines.

use super::{
    field::{self, FieldResult},
    meta,
};
use crate::{reason::bad_field, v1};
use model::{
    AgentCapabilities, Component, Contact, Digest, DriverKind, Facts, Host, HostProfile, HostState,
    Key, Name, Resources,
};
use std::collections::BTreeSet;

/// The message of a tenant's host.
pub fn to_proto(tenant: &Name, host: &Host) -> v1::Host {
    let Host {
        meta,
        site,
        zone,
        state,
        cordoned,
        declared_lost,
        replaceable,
        agent_key,
        contact,
        capacity,
        capacity_revision,
        drivers,
        fenced,
        facts,
        status,
        agent,
        draining,
        inherited,
        runs,
        metered,
        waited_ms: _,
        reported_for: _,
        freed_ports: _,
        routes_at: _,
        fingerprint: _,
        forwards: _,
        outages: _,
        replaced: _,
        succession: _,
        sends_data: _,
        moves: _,
        joined_with: _,
        is_outdated: _,
        newer_jobs,
        readmission,
    } = host;
    v1::Host {
        meta: Some(meta::to_proto(&Key::Host(tenant.clone(), meta.name.clone()), meta)),
        site: site.as_ref().map(Name::to_string),
        zone: zone.as_ref().map(Name::to_string),
        state: state_to_proto(*state).into(),
        cordoned: *cordoned,
        declared_lost: *declared_lost,
        contact: Some(contact_to_proto(contact)),
        capacity: Some(resources_to_proto(*capacity)),
        drivers: drivers_to_proto(drivers),
        fenced: *fenced,
        facts: Some(facts_to_proto(facts)),
        status: Some(meta::status_to_proto(status)),
        replaceable: *replaceable,
        capacity_revision: capacity_revision.0,
        agent_key: agent_key.as_ref().map(Digest::to_string),
        used: None,
        jobs: 0,
        draining: **draining,
        drains_with_data: host.drains_with_data(),
        moves: Vec::new(),
        metered: **metered,
        readmission: readmission.0.map(readmission_to_proto),
        newer_jobs: newer_jobs.iter().map(super::volume::newer_job_to_proto).collect(),
        agent_feature_level: agent.feature_level,
        addresses: agent.addresses.clone(),
        ports: range_to_proto(agent),
        paths: agent.paths.0.clone(),
        privileges: privileges_to_proto(&agent.privileges),
        inherited: super::infrastructure::labels_to_proto(inherited),
        runs: runs.iter().map(|run| super::operation::run_to_proto(&meta.name, run)).collect(),
        facts_stale: matches!(contact, Contact::Lost { .. }),
    }
}

fn readmission_to_proto(own: model::Readmission) -> v1::Readmission {
    v1::Readmission {
        asked_at: super::time_to_proto(own.asked_at),
        approved_until: own.approved_until.and_then(super::time_to_proto),
    }
}

fn state_to_proto(state: HostState) -> v1::HostState {
    match state {
        HostState::Registered => v1::HostState::Registered,
        HostState::Onboarded => v1::HostState::Onboarded,
        HostState::Untrusted => v1::HostState::Untrusted,
    }
}

/// The message of an agent's description of its machine.
pub fn profile_to_proto(profile: &HostProfile) -> v1::HostProfile {
    v1::HostProfile {
        facts: Some(facts_to_proto(&profile.facts)),
        capacity: Some(resources_to_proto(profile.capacity)),
        drivers: drivers_to_proto(&profile.drivers),
        fenced: profile.fenced,
        feature_level: profile.agent.feature_level,
        addresses: profile.agent.addresses.clone(),
        ports: range_to_proto(&profile.agent),
        paths: profile.agent.paths.0.clone(),
        privileges: privileges_to_proto(&profile.agent.privileges),
    }
}

fn range_to_proto(agent: &AgentCapabilities) -> Option<v1::PortRange> {
    let AgentCapabilities { port_from, port_to, .. } = *agent;
    let range = v1::PortRange { from: port_from.into(), to: port_to.into() };
    (port_from > 0 || port_to > 0).then_some(range)
}

fn privileges_to_proto(privileges: &model::Privileges) -> Option<v1::Privileges> {
    (*privileges != model::Privileges::default()).then(|| v1::Privileges {
        capabilities: privileges.capabilities.iter().cloned().collect(),
        groups: privileges.groups.iter().cloned().collect(),
        privileged: privileges.privileged,
        cdi_devices: privileges.cdi_devices.iter().cloned().collect(),
    })
}

fn offer(
    feature_level: u32,
    addresses: Vec<String>,
    paths: Vec<String>,
    ports: Option<v1::PortRange>,
    privileges: Option<v1::Privileges>,
) -> FieldResult<AgentCapabilities> {
    let v1::Privileges { capabilities, groups, privileged, cdi_devices } =
        privileges.unwrap_or_default();
    let (capabilities, groups) = (capabilities.into_iter().collect(), groups.into_iter().collect());
    let cdi_devices = model::Added(cdi_devices.into_iter().collect());
    let privileges = model::Privileges { capabilities, groups, privileged, cdi_devices }.into();
    let v1::PortRange { from, to } = ports.unwrap_or_default();
    let port = |number: u32| u16::try_from(number).ok();
    match (port(from), port(to)) {
        (Some(port_from), Some(port_to)) if port_from <= port_to => Ok(AgentCapabilities {
            feature_level,
            addresses,
            port_from,
            port_to,
            paths: paths.into(),
            privileges,
        }),
        _ => {
            let message = format!("{from} to {to} is not a valid port range");
            Err(bad_field("ports", message, "use two numbers from 1 to 65535, the lower one first"))
        }
    }
}

/// An agent's description of its machine. Runtimes that this release does not know are left out: the agent may
/// be newer.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn profile_from_proto(profile: v1::HostProfile) -> FieldResult<HostProfile> {
    let is_known = |driver: &i32| v1::DriverKind::try_from(*driver).is_ok();
    let known: Vec<i32> = profile.drivers.iter().copied().filter(is_known).collect();
    Ok(HostProfile {
        facts: facts_from_proto(profile.facts)?,
        capacity: resources_from_proto("capacity", profile.capacity)?,
        drivers: drivers_from_proto(&known)?,
        fenced: profile.fenced,
        agent: offer(
            profile.feature_level,
            profile.addresses,
            profile.paths,
            profile.ports,
            profile.privileges,
        )?
        .into(),
    })
}

fn contact_to_proto(contact: &Contact) -> v1::Contact {
    let (state, node, since) = match *contact {
        Contact::Never => (v1::ContactState::Never, None, None),
        Contact::Connected { node, since, session: _ } => {
            (v1::ContactState::Connected, Some(node.0), Some(since))
        }
        Contact::Lost { since, session: _ } => (v1::ContactState::Lost, None, Some(since)),
    };
    v1::Contact {
        state: state.into(),
        node,
        session: contact.session(),
        since: since.map(field::time),
    }
}

pub(crate) fn resources_to_proto(resources: Resources) -> v1::Resources {
    v1::Resources { cpu_millis: resources.cpu_millis, memory_bytes: resources.memory_bytes }
}

pub(crate) fn resources_from_proto(
    field: &str,
    resources: Option<v1::Resources>,
) -> FieldResult<Resources> {
    let resources = field::required(field, resources)?;
    Ok(Resources { cpu_millis: resources.cpu_millis, memory_bytes: resources.memory_bytes })
}

pub(crate) fn driver_to_proto(driver: DriverKind) -> v1::DriverKind {
    match driver {
        DriverKind::Exec => v1::DriverKind::Exec,
        DriverKind::Wasm => v1::DriverKind::Wasm,
        DriverKind::Container => v1::DriverKind::Container,
        DriverKind::Helm => v1::DriverKind::Helm,
    }
}

pub(crate) fn driver_from_proto(field: &str, driver: i32) -> FieldResult<DriverKind> {
    match v1::DriverKind::try_from(driver) {
        Ok(v1::DriverKind::Exec) => Ok(DriverKind::Exec),
        Ok(v1::DriverKind::Wasm) => Ok(DriverKind::Wasm),
        Ok(v1::DriverKind::Container) => Ok(DriverKind::Container),
        Ok(v1::DriverKind::Helm) => Ok(DriverKind::Helm),
        Ok(v1::DriverKind::Unspecified) | Err(_) => {
            field::unknown_word(field, "exec, wasm, container, helm")
        }
    }
}

fn drivers_to_proto(drivers: &BTreeSet<DriverKind>) -> Vec<i32> {
    drivers.iter().map(|driver| driver_to_proto(*driver).into()).collect()
}

fn drivers_from_proto(drivers: &[i32]) -> FieldResult<BTreeSet<DriverKind>> {
    field::set_of("drivers", drivers, |field, driver| driver_from_proto(field, *driver))
}

fn facts_to_proto(facts: &Facts) -> v1::Facts {
    let component = |component: &Component| v1::Component {
        kind: component.kind.clone(),
        name: component.name.clone(),
        detail: component.detail.clone(),
    };
    v1::Facts {
        arch: facts.arch.clone(),
        os: facts.os.clone(),
        kernel: facts.kernel.clone(),
        cpu_model: facts.cpu_model.clone(),
        cpu_count: facts.cpu_count,
        memory_bytes: facts.memory_bytes,
        hostname: facts.hostname.clone(),
        boot_id: facts.boot_id.clone(),
        agent_version: facts.agent_version.clone(),
        components: facts.components.iter().map(component).collect(),
    }
}

fn facts_from_proto(facts: Option<v1::Facts>) -> FieldResult<Facts> {
    let facts = field::required("facts", facts)?;
    let component = |component: v1::Component| Component {
        kind: component.kind,
        name: component.name,
        detail: component.detail,
    };
    Ok(Facts {
        arch: facts.arch,
        os: facts.os,
        kernel: facts.kernel,
        cpu_model: facts.cpu_model,
        cpu_count: facts.cpu_count,
        memory_bytes: facts.memory_bytes,
        hostname: facts.hostname,
        boot_id: facts.boot_id,
        agent_version: facts.agent_version,
        components: facts.components.into_iter().map(component).collect(),
    })
}
