//! The hosts of a cluster, in the order in which jobs try them.
//!
//! Hosts form a class if `feasible` sees no difference between them except free capacity, labels, CDI devices and
//! installed programs. If one of them fails any other rule, the whole class fails. A class is sorted by load, so the
//! first host that fits is the best one without copies of the application. Hosts with copies are
//! sorted separately for each application. This order only says where to look first: `feasible`
//! always decides whether a job fits.
//!
//! While one application is placed, free capacity only shrinks and loads only grow. A host that was
//! too full or skipped is not checked again for that application: each class has a cursor.

use std::collections::{BTreeMap, BTreeSet};

use model::{DriverKind, Host, HostState, JobKey, Name, Obstacle, Privileges, Resources, State};

use crate::retry::stable_hash;

/// Position of a host in its class: load, hash of its name, number.
type LoadRank = (u64, u64, usize);

/// The properties that all hosts of a class share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HostClass {
    zone: Option<Name>,
    drivers: BTreeSet<DriverKind>,
    arch: String,
    fenced: bool,
    metered: (bool, bool),
    feature_level: u32,
    paths: Vec<String>,
    privileges: (BTreeSet<String>, BTreeSet<String>, bool),
    open: bool,
    /// Logarithms of the capacity, so that small hosts do not come before hosts with free capacity.
    magnitude: (u32, u32),
}

impl HostClass {
    fn of(host: &Host) -> Self {
        let trusted = match host.state {
            HostState::Registered | HostState::Onboarded => true,
            HostState::Untrusted => false,
        };
        let connected = model::in_contact(host);
        let Privileges { capabilities, groups, privileged, .. } = host.agent.privileges.0.clone();
        Self {
            zone: host.zone.clone(),
            drivers: host.drivers.clone(),
            arch: host.facts.arch.clone(),
            fenced: host.fenced,
            metered: (*host.metered, host.has_metered_label()),
            feature_level: host.agent.feature_level,
            paths: host.agent.paths.0.clone(),
            privileges: (capabilities, groups, privileged),
            open: trusted && connected && !host.cordoned && host.meta.deletion.is_none(),
            magnitude: (
                host.capacity.cpu_millis.checked_ilog2().map_or(0, |log| log + 1),
                host.capacity.memory_bytes.checked_ilog2().map_or(0, |log| log + 1),
            ),
        }
    }
}

/// One host that jobs may be placed on.
#[derive(Clone, Debug)]
struct Candidate<'a> {
    name: &'a Name,
    class: usize,
    capacity: Resources,
    usage: Resources,
    /// Number of its jobs: some reserve nothing.
    jobs: u64,
    tie: u64,
}

impl Candidate<'_> {
    /// Returns the larger of CPU and memory usage, in millionths of the capacity. Each job counts as one more.
    fn load(&self) -> u64 {
        let share = |used: u64, of: u64| match of {
            0 => u64::MAX,
            of => (u128::from(used) * 1_000_000 / u128::from(of)).min(u64::MAX.into()) as u64,
        };
        let cpu = share(self.usage.cpu_millis, self.capacity.cpu_millis);
        let memory = share(self.usage.memory_bytes, self.capacity.memory_bytes);
        cpu.max(memory).saturating_add(self.jobs)
    }
}

/// The hosts of a cluster.
#[derive(Clone, Debug)]
pub(super) struct CandidateHosts<'a> {
    hosts: Vec<Candidate<'a>>,
    /// Zone and sorted hosts of each class.
    classes: Vec<(Option<Name>, BTreeSet<LoadRank>)>,
    by_name: BTreeMap<&'a Name, usize>,
}

/// The hosts that have copies of one application, and the search results from placing more copies.
#[derive(Clone, Debug)]
pub(super) struct Spread {
    copies: BTreeMap<usize, u32>,
    in_zone: BTreeMap<Option<Name>, u32>,
    /// Hosts with copies, by class, fewest copies first.
    crowded: Vec<BTreeSet<(u32, LoadRank)>>,
    /// Hosts with copies that are too full.
    full: Vec<BTreeSet<(u32, LoadRank)>>,
    /// For each class: no host without copies fits before this cursor.
    cursor: Vec<SearchCursor>,
}

/// How far the search for hosts without copies has come in a class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchCursor {
    /// Not searched yet.
    Fresh,
    /// Continue at this rank.
    From(LoadRank),
    /// The class fails a rule other than capacity.
    Never,
}

impl Spread {
    /// Restarts the search, because a new workload may fit where the last one did not.
    pub(super) fn start_new_workload(&mut self) {
        self.cursor.fill(SearchCursor::Fresh);
        for (crowded, full) in self.crowded.iter_mut().zip(&mut self.full) {
            crowded.append(full);
        }
    }
}

impl<'a> CandidateHosts<'a> {
    /// Collects the hosts of a cluster.
    pub(super) fn of(state: &'a State, tenant: &Name, cluster: &Name) -> Self {
        let mut candidates =
            Self { hosts: Vec::new(), classes: Vec::new(), by_name: BTreeMap::new() };
        let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
        let mut known: BTreeMap<HostClass, usize> = BTreeMap::new();
        let former = state.former_hosts_with_returns(tenant, cluster);
        for name in members.into_iter().flatten().chain(former.iter().copied()) {
            let Some(host) = state.host(tenant, name) else { continue };
            let class = HostClass::of(host);
            let class = HostClass { open: class.open && !former.contains(&name), ..class };
            let class = *known.entry(class).or_insert_with(|| {
                candidates.classes.push((host.zone.clone(), BTreeSet::new()));
                candidates.classes.len() - 1
            });
            let (usage, capacity) = (state.usage(tenant, name), host.capacity);
            let jobs = state.number_of_jobs_on(tenant, name);
            let tie = stable_hash([name.as_str()]);
            candidates.by_name.insert(name, candidates.hosts.len());
            candidates.hosts.push(Candidate { name, class, capacity, usage, jobs, tie });
            let number = candidates.hosts.len() - 1;
            let rank = candidates.rank(number);
            candidates.classes[class].1.insert(rank);
        }
        candidates
    }

    /// The numbers of all hosts, with the members in order of their names.
    pub(super) fn numbers(&self) -> std::ops::Range<usize> {
        0..self.hosts.len()
    }

    /// The name of a host.
    pub(super) fn name(&self, host: usize) -> &'a Name {
        self.hosts[host].name
    }

    /// The resources that placements and this plan reserve on a host.
    pub(super) fn usage(&self, host: usize) -> Resources {
        self.hosts[host].usage
    }

    /// Finds a host's number by its name.
    pub(super) fn find(&self, name: &Name) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    fn rank(&self, host: usize) -> LoadRank {
        let candidate = &self.hosts[host];
        (candidate.load(), candidate.tie, host)
    }

    /// Counts the copies of a job's application on each host and in each zone.
    pub(super) fn spread(&self, state: &State, key: &JobKey) -> Spread {
        let mut spread = Spread {
            copies: BTreeMap::new(),
            in_zone: BTreeMap::new(),
            crowded: vec![BTreeSet::new(); self.classes.len()],
            full: vec![BTreeSet::new(); self.classes.len()],
            cursor: vec![SearchCursor::Fresh; self.classes.len()],
        };
        let part = state.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
        let copies = part
            .filter(|(other, _)| other.application == key.application)
            .flat_map(|(_, job)| &job.placements)
            .filter(|placement| placement.scheduled.active)
            .filter_map(|placement| self.find(&placement.host));
        for host in copies {
            *spread.copies.entry(host).or_default() += 1;
            *spread.in_zone.entry(self.zone(host).clone()).or_default() += 1;
        }
        for (host, copies) in &spread.copies {
            spread.crowded[self.hosts[*host].class].insert((*copies, self.rank(*host)));
        }
        spread
    }

    fn zone(&self, host: usize) -> &Option<Name> {
        &self.classes[self.hosts[host].class].0
    }

    /// Reserves the resources of one more copy on a host.
    pub(super) fn reserve(&mut self, spread: &mut Spread, host: usize, asked: Resources) {
        let class = self.hosts[host].class;
        let before = self.rank(host);
        self.hosts[host].usage = self.hosts[host].usage.plus(asked);
        self.hosts[host].jobs += 1;
        let after = self.rank(host);
        self.classes[class].1.remove(&before);
        self.classes[class].1.insert(after);
        *spread.in_zone.entry(self.zone(host).clone()).or_default() += 1;
        let copies = spread.copies.entry(host).or_default();
        let was_full = spread.full[class].remove(&(*copies, before));
        spread.crowded[class].remove(&(*copies, before));
        *copies += 1;
        let crowd = if was_full { &mut spread.full } else { &mut spread.crowded };
        crowd[class].insert((*copies, after));
    }

    /// Finds the best host that `fits`: fewest copies, then fewest in its zone, least load, hash.
    /// `check` returns the rule that a host fails, which shows whether the whole class fails.
    pub(super) fn best(
        &self,
        spread: &mut Spread,
        fits: impl Fn(usize) -> bool,
        check: impl Fn(usize) -> Result<(), Obstacle>,
    ) -> Option<usize> {
        let mut best: Option<((u32, u32, LoadRank), usize)> = None;
        for class in 0..self.classes.len() {
            let found = self.without_copies(spread, class, &fits, &check);
            let found = found.or_else(|| self.with_copies(spread, class, &fits));
            let Some(host) = found else { continue };
            let copies = spread.copies.get(&host).copied().unwrap_or(0);
            let in_zone = spread.in_zone.get(self.zone(host)).copied().unwrap_or(0);
            let score = (copies, in_zone, self.rank(host));
            if best.as_ref().is_none_or(|(least, _)| score < *least) {
                best = Some((score, host));
            }
        }
        best.map(|(_, host)| host)
    }

    /// Finds the least loaded host of a class that fits and has no copy.
    fn without_copies(
        &self,
        spread: &mut Spread,
        class: usize,
        fits: impl Fn(usize) -> bool,
        check: impl Fn(usize) -> Result<(), Obstacle>,
    ) -> Option<usize> {
        let hosts = &self.classes[class].1;
        let start = match spread.cursor[class] {
            SearchCursor::Never => return None,
            SearchCursor::From(rank) => rank,
            SearchCursor::Fresh => {
                let (_, _, one) = *hosts.first()?;
                if check(one).is_err_and(|obstacle| !differs_within_class(obstacle)) {
                    spread.cursor[class] = SearchCursor::Never;
                    return None;
                }
                (0, 0, 0)
            }
        };
        let mut passed = start;
        let mut found = None;
        for rank in hosts.range(start..) {
            passed = *rank;
            if !spread.copies.contains_key(&rank.2) && fits(rank.2) {
                found = Some(rank.2);
                break;
            }
        }
        spread.cursor[class] = SearchCursor::From(passed);
        found
    }

    /// Finds the host of a class that fits and has the fewest copies.
    fn with_copies(
        &self,
        spread: &mut Spread,
        class: usize,
        fits: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        if spread.cursor[class] == SearchCursor::Never {
            return None;
        }
        while let Some(first) = spread.crowded[class].first().copied() {
            let (_, (_, _, host)) = first;
            if fits(host) {
                return Some(host);
            }
            spread.crowded[class].remove(&first);
            spread.full[class].insert(first);
        }
        None
    }
}

/// Returns whether other hosts of the same class may pass the rule. Labels are not part of a class, because they may
/// differ on every host.
fn differs_within_class(obstacle: Obstacle) -> bool {
    match obstacle {
        Obstacle::CpuShort
        | Obstacle::MemoryShort
        | Obstacle::PortTaken
        | Obstacle::NoInterpreter
        | Obstacle::RootNotAllowed
        | Obstacle::NoAddresses
        | Obstacle::DeviceNotAllowed
        | Obstacle::NoDevice
        | Obstacle::LabelMissing
        | Obstacle::ValueMissing
        | Obstacle::GroupElsewhere
        | Obstacle::Restoring
        | Obstacle::VolumeDeleting => true,
        Obstacle::UnknownHost
        | Obstacle::NotMember
        | Obstacle::Deleting
        | Obstacle::Untrusted
        | Obstacle::Cordoned
        | Obstacle::OtherHost
        | Obstacle::NoDriver
        | Obstacle::WrongArchitecture
        | Obstacle::AgentTooOld
        | Obstacle::PathNotOffered
        | Obstacle::PrivilegeNotAllowed
        | Obstacle::DataElsewhere
        | Obstacle::DataInDoubt
        | Obstacle::Waits
        | Obstacle::NotFenced
        | Obstacle::AddressTaken
        | Obstacle::Metered
        | Obstacle::WrongZone
        | Obstacle::NotConnected => false,
    }
}
