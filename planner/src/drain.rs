//! Moves jobs away from drained hosts, as far as their deployments allow it.
//!
//! A job moves only if another host can take it, so that no job ends without another place. A group moves as a
//! whole: `MoveJobs` names one member, and stops all. Jobs that take their data along follow the rules of
//! [`MoveCommand`] instead.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Command, Group, JobKey, MoveCommand, MovedGroup, Name, Resources, Slot, State, VolumeCommand,
    Workload, expected_workload, feasible, rollout_allowance,
};

use crate::{Plan, PlanReport, chunk::chunks, rollout::runs};

/// Returns `MoveJobs` for jobs on the drained hosts of a cluster. Skips jobs that the plan already changes.
pub(crate) fn drain(
    state: &State,
    tenant: &Name,
    cluster: &Name,
    changed: &BTreeSet<&JobKey>,
) -> Plan {
    let mut moves = Moves::new(state, tenant, cluster);
    let is_drained = |host: &Name| state.host(tenant, host).is_some_and(|row| *row.draining);
    let drained: Vec<&Name> = moves.hosts.iter().copied().filter(|host| is_drained(host)).collect();
    let (mut items, mut report) = (Vec::new(), PlanReport::default());
    for host in drained {
        let is_outdated = state
            .host(tenant, host)
            .is_some_and(|row| row.is_connected() && row.has_outdated_agent());
        for (key, job) in state.jobs_on(tenant, host).filter(|(key, _)| !changed.contains(key)) {
            let mut copies = job.placements.iter();
            let copy = copies.find(|copy| copy.host == *host && copy.scheduled.active);
            let (Some(copy), false) = (copy, matches!(key.slot, Slot::Host(_))) else { continue };
            if moves.groups.get(key) == Some(&false) {
                report.held_back += 1;
            }
            if expected_workload(state, key).is_none() || moves.groups.contains_key(key) {
                continue;
            }
            if is_outdated || MovedGroup::of(state, key, host).is_some() {
                report.held_back += 1;
                continue;
            }
            // `decide` also counts the newer copy of a `replace` job.
            let is_up = job.placements.iter().any(|copy| copy.scheduled.active && runs(copy));
            if moves.begin(key, &job.workload, (host, is_up)) {
                items.push((key.clone(), copy.assignment))
            } else {
                report.held_back += 1
            }
        }
    }
    let advance = state.has_move_to_advance(tenant, cluster).then(|| {
        let own = MoveCommand::Advance { tenant: tenant.clone(), cluster: cluster.clone() };
        Command::Volume(Box::new(VolumeCommand::Move(own)))
    });
    let stops = chunks(items).into_iter().map(|items| Command::MoveJobs { items });
    Plan { commands: stops.chain(advance).collect(), report }
}

/// The moves of one plan.
pub(crate) struct Moves<'a> {
    state: &'a State,
    hosts: Vec<&'a Name>,
    /// Resources that the moved jobs need on their new hosts.
    reserved: BTreeMap<&'a Name, Resources>,
    /// Running jobs that may still stop, by deployment and application.
    room: BTreeMap<(Name, Name), u64>,
    /// Deployments and applications that no other host can take.
    stuck: BTreeSet<(Name, Name)>,
    /// The other members of the groups that were looked at, and whether they move.
    groups: BTreeMap<JobKey, bool>,
}

impl<'a> Moves<'a> {
    pub(crate) fn new(state: &'a State, tenant: &Name, cluster: &Name) -> Self {
        let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
        Self {
            state,
            hosts: members.into_iter().flatten().collect(),
            reserved: BTreeMap::new(),
            room: BTreeMap::new(),
            stuck: BTreeSet::new(),
            groups: BTreeMap::new(),
        }
    }

    /// Whether a job may move now. If so, counts it.
    fn begin(&mut self, key: &JobKey, workload: &Workload, (from, runs): (&Name, bool)) -> bool {
        let state = self.state;
        let group = Group::of(state, key, workload);
        let counted = match &group {
            Some(group) if group.is_one_partition() => group.running(),
            Some(_) => Vec::new(),
            None => Vec::from_iter(runs.then_some(key)),
        };
        let mut left = Vec::new();
        for member in counted {
            let of = (member.deployment.clone(), member.application.clone());
            let allowance = || rollout_allowance(state, member);
            let room = *self.room.entry(of.clone()).or_insert_with(allowance);
            let Some(room) = room.checked_sub(1) else { return false };
            left.push((of, room));
        }
        if !self.reserve(key, workload, from) {
            return false;
        }
        self.room.extend(left);
        true
    }

    /// Whether a host other than `from` can take a job. If so, reserves the job's resources there.
    pub(crate) fn reserve(&mut self, key: &JobKey, workload: &Workload, from: &Name) -> bool {
        if let Some(group) = MovedGroup::of(self.state, key, from) {
            return group.target(self.state, from).is_ok();
        }
        let of = (key.deployment.clone(), key.application.clone());
        if let Some(moves) = self.groups.get(key) {
            return *moves;
        }
        if self.stuck.contains(&of) {
            return false;
        }
        let group = Group::of(self.state, key, workload);
        let fits = |host: &&&Name| {
            let mut usage = self.state.usage(&key.tenant, host);
            let more = self.reserved.get(*host).copied().unwrap_or_default();
            usage.cpu_millis = usage.cpu_millis.saturating_add(more.cpu_millis);
            usage.memory_bytes = usage.memory_bytes.saturating_add(more.memory_bytes);
            match &group {
                Some(group) => group.can_move((from, host), usage),
                None => **host != from && feasible(self.state, key, workload, host, usage).is_ok(),
            }
        };
        let target = self.hosts.iter().find(fits).copied();
        let others = group.iter().flat_map(Group::others);
        self.groups.extend(others.map(|(other, _)| (other.clone(), target.is_some())));
        let Some(target) = target else {
            self.stuck.insert(of);
            return false;
        };
        let reserved = self.reserved.entry(target).or_default();
        *reserved = reserved.plus(group.map_or(workload.reserved(), |group| group.reserved()));
        true
    }
}
