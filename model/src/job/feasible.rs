//! The one feasibility function: may this job run on that host? `decide`, the planner, `plan`,
//! what-if and the simulation all call it, so they cannot disagree.

use crate::{
    Component, Contact, Group, HostState, JobKey, Name, OnDisconnect, PlantedBug, PortNumbers,
    Process, Resources, Slot, State, Workload, job::ports, replay, volume::binding,
};
use std::fmt;

/// Reason why a job may not be placed on a host. Permanent facts come first, and reports show the first that holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Obstacle {
    /// No such host.
    UnknownHost,
    /// The host is not in the job's cluster.
    NotMember,
    /// The host is being deleted.
    Deleting,
    /// The host is distrusted.
    Untrusted,
    /// The job belongs to another host: it is one of those with a copy on each.
    OtherHost,
    /// The host does not offer the driver.
    NoDriver,
    /// The job's image is not built for the host.
    WrongArchitecture,
    /// The host lacks a program that the image needs, such as `java`.
    NoInterpreter,
    /// The host's agent does not know what the job needs.
    AgentTooOld,
    /// The host does not offer a path that the job uses.
    PathNotOffered,
    /// The host's operator does not allow a privilege that the container asks for.
    PrivilegeNotAllowed,
    /// The host's operator does not allow executables to run as root.
    RootNotAllowed,
    /// The job has a lasting address, and the host's agent lacks the rights to add it.
    NoAddresses,
    /// The host's operator does not allow a CDI device of the container.
    DeviceNotAllowed,
    /// The host has no specification of a CDI device of the container.
    NoDevice,
    /// The job's policy is `stop` and the host cannot contain its jobs.
    NotFenced,
    /// The job is a `stop` job, and the host is metered.
    Metered,
    /// The host is in none of the job's zones.
    WrongZone,
    /// The host lacks a label of the job's `hostSelector`.
    LabelMissing,
    /// The host or its cluster lacks a label that a placeholder of the job needs.
    ValueMissing,
    /// Another host has the job's group.
    GroupElsewhere,
    /// Another host has the job's volumes.
    DataElsewhere,
    /// The job's data is lost, or it is not known where the newest is.
    DataInDoubt,
    /// Data that the job needs is being restored from a backup.
    Restoring,
    /// One of the job's volumes on this host is being deleted.
    VolumeDeleting,
    /// Another application, a required deployment, a database or a task must come first on the cluster.
    Waits,
    /// The host is cordoned.
    Cordoned,
    /// The host is unreachable.
    NotConnected,
    /// A job of another deployment has the lasting address of this one.
    AddressTaken,
    /// Another job has a port of this one, or none is left.
    PortTaken,
    /// Not enough CPU is free.
    CpuShort,
    /// Not enough memory is free.
    MemoryShort,
}

impl Obstacle {
    /// The obstacle in a few words, such as `not enough memory`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnknownHost => "unknown host",
            Self::NotMember => "not in the cluster",
            Self::Deleting => "being deleted",
            Self::Untrusted => "not trusted",
            Self::Cordoned => "cordoned",
            Self::OtherHost => "another host",
            Self::NoDriver => "driver not offered",
            Self::WrongArchitecture => "image built for another architecture",
            Self::NoInterpreter => "lua or java not installed",
            Self::AgentTooOld => "agent too old",
            Self::PathNotOffered => "host path not offered",
            Self::PrivilegeNotAllowed => "capability, group or privileged mode not allowed",
            Self::RootNotAllowed => "root not allowed",
            Self::NoAddresses => "agent does not run as root, which an address needs",
            Self::AddressTaken => "address taken",
            Self::DeviceNotAllowed => "CDI device not allowed",
            Self::NoDevice => "CDI device not found",
            Self::DataElsewhere => "its data is on another host",
            Self::DataInDoubt => "its data is lost or in doubt",
            Self::Restoring => "waiting for a restore",
            Self::VolumeDeleting => "volume being deleted",
            Self::Waits => "waiting for another application",
            Self::PortTaken => "port taken",
            Self::NotFenced => "cannot contain stop jobs",
            Self::Metered => "metered, so it takes no stop jobs",
            Self::WrongZone => "in another zone",
            Self::LabelMissing => "without a label of its hostSelector",
            Self::ValueMissing => "without a label of its placeholders",
            Self::GroupElsewhere => "its group is on another host",
            Self::NotConnected => "out of contact",
            Self::CpuShort => "not enough cpu",
            Self::MemoryShort => "not enough memory",
        }
    }

    /// Like [`Self::as_str`], with the label that the host lacks.
    pub fn describe(self, state: &State, key: &JobKey, workload: &Workload, host: &Name) -> String {
        if self == Self::ValueMissing
            && let Some(missing) = state.label_obstacle_on(key, workload, host)
        {
            return format!("without {}", missing.labels());
        }
        if self == Self::AddressTaken
            && let Some(address) = state.address_of(key, workload)
            && let Some(rival) = state.address_rival(key, workload)
        {
            return format!(
                "address {address} belongs to {}/{}",
                rival.deployment, rival.application
            );
        }
        if self == Self::AgentTooOld && workload.process.needs_separate_network() {
            let other =
                if workload.process.group.is_none() { ", or use --network host" } else { "" };
            return format!("{self} for this private network (upgrade it{other})");
        }
        let row = state.host(&key.tenant, host);
        if self == Self::AgentTooOld && row.is_some_and(|row| workload.would_be_root_on(state, row))
        {
            return format!("{self} for an unprivileged user (upgrade it, or use --user root)");
        }
        match row
            .filter(|_| self == Self::LabelMissing)
            .and_then(|row| workload.process.missing_label(row))
        {
            Some((label, value)) => format!("without the label {label}={value}"),
            None => self.to_string(),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether the job `key` with `workload` may be placed on `host`, where other jobs reserve `usage`.
/// The caller leaves the job's own reservation out of `usage`.
///
/// # Errors
/// The first [`Obstacle`], in the order of its variants.
pub fn feasible(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
    usage: Resources,
) -> Result<(), Obstacle> {
    if let Some(group) = Group::of(state, key, workload) {
        return group.feasible(host, usage).map_err(|misfit| misfit.obstacle);
    }
    can_start(state, key, workload, host, false)?;
    let Some(row) = state.host(&key.tenant, host) else { return Err(Obstacle::UnknownHost) };
    let followers = binding::followers(state, key, workload, host)?;
    fits(state, workload.reserved().plus(followers), usage, row.capacity)
}

/// [`feasible`] for the job alone, and apart from free resources. `joins`: its group runs on the host.
pub(crate) fn can_start(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
    joins: bool,
) -> Result<(), Obstacle> {
    able(state, key, workload, host)?;
    if state.label_obstacle_on(key, workload, host).is_some() {
        return Err(Obstacle::ValueMissing);
    }
    binding::allows(state, key, workload, host)?;
    if state.start_hold(key, workload).is_some() {
        return Err(Obstacle::Waits);
    }
    is_open(state, key, host, joins)?;
    if state.address_rival(key, workload).is_some() {
        return Err(Obstacle::AddressTaken);
    }
    match ports::choose(state, (key, host), workload, (&PortNumbers::None, false)) {
        Some(_) => Ok(()),
        None => Err(Obstacle::PortTaken),
    }
}

/// Whether `host` takes a further job now.
pub(crate) fn is_open(
    state: &State,
    key: &JobKey,
    host: &Name,
    joins: bool,
) -> Result<(), Obstacle> {
    let Some(row) = state.host(&key.tenant, host) else { return Err(Obstacle::UnknownHost) };
    // A job of this host, or of a group on it, has no other place.
    if row.cordoned
        && !joins
        && !matches!(key.slot, Slot::Host(_))
        && !state.has_taken_back(key, host)
    {
        return Err(Obstacle::Cordoned);
    }
    gets_orders(row)
}

/// Whether a host is [in contact](crate::in_contact).
pub(crate) fn gets_orders(row: &crate::Host) -> Result<(), Obstacle> {
    match row.contact {
        Contact::Connected { .. } if *row.is_outdated => Err(Obstacle::AgentTooOld),
        Contact::Connected { .. } => Ok(()),
        Contact::Lost { .. } | Contact::Never => Err(Obstacle::NotConnected),
    }
}

/// Whether `host` could run the job at all, regardless of temporary facts (cordon, contact, free
/// resources). A running copy that fails this check moves to another host.
pub(crate) fn able(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
) -> Result<(), Obstacle> {
    if let Err(obstacle) = belongs(state, key, host)
        && !state.stays_until_moved(key, host)
        && !state.takes_back(key, host)
    {
        return Err(obstacle);
    }
    let Some(row) = state.host(&key.tenant, host) else { return Err(Obstacle::UnknownHost) };
    if matches!(&key.slot, Slot::Host(own) if own != host) {
        return Err(Obstacle::OtherHost);
    }
    if !row.drivers.contains(&workload.driver) {
        return Err(Obstacle::NoDriver);
    }
    let image = state.images.get(&(key.tenant.clone(), workload.image));
    let built_for = image.map_or(&[][..], |image| &image.parts.architectures);
    if !built_for.is_empty() && !built_for.contains(&row.facts.arch) {
        return Err(Obstacle::WrongArchitecture);
    }
    let mut interpreters = image.into_iter().flat_map(|image| &*image.parts.interpreters);
    if !interpreters.all(|name| {
        row.facts
            .components
            .iter()
            .any(|found| found.kind == Component::INTERPRETER && found.name == *name)
    }) {
        return Err(Obstacle::NoInterpreter);
    }
    let has_address = state.address_of(key, workload).is_some();
    if row.agent.feature_level < agent_level_for(state, &key.tenant, workload)
        || has_address && row.agent.feature_level < 18
        || workload.would_be_root_on(state, row)
    {
        return Err(Obstacle::AgentTooOld);
    }
    offers(state, key, &workload.process, row)?;
    if !state.is_before(18) && workload.needs_root() && !row.has_grant(&crate::Grant::Root) {
        return Err(Obstacle::RootNotAllowed);
    }
    if has_address && !row.can_add_addresses() {
        return Err(Obstacle::NoAddresses);
    }
    if workload.on_disconnect == OnDisconnect::Stop && !row.fenced {
        return Err(Obstacle::NotFenced);
    }
    if workload.on_disconnect == OnDisconnect::Stop && state.is_metered_for(key, row) {
        return Err(Obstacle::Metered);
    }
    let in_zone = row.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
    if !workload.zones.is_empty() && !in_zone && !PlantedBug::IgnoreZone.is_planted() {
        return Err(Obstacle::WrongZone);
    }
    if workload.process.missing_label(row).is_some() {
        return Err(Obstacle::LabelMissing);
    }
    Ok(())
}

/// The lowest level of an agent that knows all settings of a workload. A setting that came after
/// [`FEATURE_LEVEL_MIN`](crate::FEATURE_LEVEL_MIN) names its level here.
fn agent_level_for(state: &State, tenant: &Name, workload: &Workload) -> u32 {
    if state.is_before(18) {
        return replay::v17::agent_level_for(state, tenant, workload);
    }
    if workload.process.needs_separate_network() || workload.has_filled_secrets() {
        return 18;
    }
    0
}

/// Whether a host allows what a container asks for, and has its CDI devices.
fn offers(
    state: &State,
    key: &JobKey,
    process: &Process,
    row: &crate::Host,
) -> Result<(), Obstacle> {
    let is_offered = if state.is_before(15) || row.agent.feature_level < 15 {
        process.host_paths().all(|path| row.agent.allows(path))
    } else {
        process.guarded_host_paths().all(|path| row.agent.allows(path))
    };
    if !is_offered {
        return Err(Obstacle::PathNotOffered);
    }
    if !row.agent.privileges.cover(&process.container) {
        return Err(Obstacle::PrivilegeNotAllowed);
    }
    if !process.cdi_devices().all(|name| row.agent.privileges.allow_cdi(name)) {
        return Err(Obstacle::DeviceNotAllowed);
    }
    // A specification is missing for a while after a boot or an update of the driver. That must not move a job.
    let has_it_here = |name: &str| {
        let mut copies = state.jobs.get(key).into_iter().flat_map(|job| &job.placements);
        copies.any(|copy| {
            copy.host == row.meta.name
                && copy.scheduled.workload.process.cdi_devices().any(|own| own == name)
        })
    };
    let has_all = process.cdi_devices().all(|name| row.has_cdi_device(name) || has_it_here(name));
    has_all.then_some(()).ok_or(Obstacle::NoDevice)
}

/// Whether `host` may hold jobs of the job's cluster.
pub(crate) fn belongs(state: &State, key: &JobKey, host: &Name) -> Result<(), Obstacle> {
    let Some(row) = state.host(&key.tenant, host) else { return Err(Obstacle::UnknownHost) };
    if state.cluster_of(&key.tenant, host) != Some(&key.cluster) {
        return Err(Obstacle::NotMember);
    }
    if row.meta.deletion.is_some() {
        return Err(Obstacle::Deleting);
    }
    match row.state {
        HostState::Untrusted => Err(Obstacle::Untrusted),
        HostState::Registered | HostState::Onboarded => Ok(()),
    }
}

/// Whether `asked` fits beside `usage` into `capacity`.
pub(crate) fn fits(
    state: &State,
    asked: Resources,
    usage: Resources,
    capacity: Resources,
) -> Result<(), Obstacle> {
    if PlantedBug::OverCommit.is_planted() {
        return Ok(());
    }
    // An overcommitted host still has room for a job that reserves nothing.
    let is_short = |asked: u64, used: u64, capacity: u64| {
        used.saturating_add(asked) > capacity && (asked > 0 || state.is_before(16))
    };
    if is_short(asked.cpu_millis, usage.cpu_millis, capacity.cpu_millis) {
        return Err(Obstacle::CpuShort);
    }
    if is_short(asked.memory_bytes, usage.memory_bytes, capacity.memory_bytes) {
        return Err(Obstacle::MemoryShort);
    }
    Ok(())
}
