//! Chooses the numbers of a copy's ports on its host.

use crate::{
    FreedPort, Host, JobKey, MEMBERS_PORT, Name, PortNumbers, Process, Protocol, ScheduledState,
    State, Workload,
    limits::{PORT_FROM, PORT_TO},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

/// Ports of one host, each with the addresses on which it listens; `None`: all.
#[derive(Default)]
pub(crate) struct Sockets(BTreeMap<(u16, Protocol), Vec<Option<IpAddr>>>);

impl Sockets {
    /// Adds a port of an application. Returns whether it can listen beside the others.
    pub(crate) fn insert(&mut self, process: &Process, name: &Name, number: u16) -> bool {
        let own: Option<IpAddr> =
            process.published(name).and_then(|port| port.address.parse().ok());
        let others = self.0.entry((number, process.protocol(name))).or_default();
        let is_free = others.iter().all(|other| {
            own.zip(*other).is_some_and(|(own, other)| {
                own.is_ipv4() != other.is_ipv4()
                    || own != other && !own.is_unspecified() && !other.is_unspecified()
            })
        });
        others.push(own);
        is_free
    }
}

/// The ports that muster may choose on a host.
pub(crate) fn range(host: &Host) -> std::ops::RangeInclusive<u16> {
    match (host.agent.port_from, host.agent.port_to) {
        (0, _) => PORT_FROM..=PORT_TO,
        (from, to) => from..=to,
    }
}

/// Numbers for the ports of a job's workload on a host; `None` if one is taken, or none is left. Ports in
/// `before` keep their number, unless `move_on`: then they get the next free one, because another program
/// has theirs.
pub(crate) fn choose(
    state: &State,
    (key, host): (&JobKey, &Name),
    workload: &Workload,
    (before, move_on): (&PortNumbers, bool),
) -> Option<PortNumbers> {
    let wanted = &workload.serving.ports;
    let members = workload.process.shares_network().then(|| Name::new(MEMBERS_PORT).ok()).flatten();
    if wanted.is_empty() && members.is_none() {
        return Some(None);
    }
    let row = state.host(&key.tenant, host)?;
    let others = state.jobs_on(&key.tenant, host).filter(|(other, _)| *other != key);
    // A number that muster chooses is free for both protocols.
    let (mut sockets, mut taken) = (Sockets::default(), BTreeSet::new());
    for (other, job) in others {
        for copy in job.placements.iter().filter(|copy| copy.host == *host) {
            let ScheduledState { ports, workload, .. } = &copy.scheduled;
            for (name, number) in ports.as_deref().into_iter().flatten() {
                taken.insert(*number);
                if !(*copy.standby && other.deployment == key.deployment) {
                    sockets.insert(&workload.process, name, *number);
                }
            }
        }
    }
    let mut chosen = BTreeMap::new();
    for (name, number) in wanted.iter().filter_map(|(name, number)| Some((name, (*number)?))) {
        if !sockets.insert(&workload.process, name, number) {
            return None;
        }
        taken.insert(number);
        chosen.insert(name.clone(), number);
    }
    let automatic = wanted.iter().filter(|(_, number)| number.is_none()).map(|(name, _)| name);
    for name in automatic.chain(&members) {
        let had = before.as_deref().and_then(|before| before.get(name)).copied();
        let is_own = |port: &&FreedPort| port.job == *key && port.name == *name;
        let routed = row.freed_ports.iter().filter(|port| !is_own(port));
        let routed: BTreeSet<u16> = routed.map(|port| port.number).collect();
        let free = |number: &u16| !taken.contains(number) && !routed.contains(number);
        let number = match had {
            Some(had) if !move_on => Some(had).filter(|had| !taken.contains(had)),
            _ => None,
        };
        let after = had.filter(|_| move_on).unwrap_or(0);
        let later = || range(row).find(|number| *number > after && free(number));
        let number = number.or_else(later).or_else(|| range(row).find(free))?;
        taken.insert(number);
        chosen.insert(name.clone(), number);
    }
    Some(Some(Arc::new(chosen)))
}
