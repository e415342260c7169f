//! The routing table of a cluster: its routes, and the addresses of all copies that others can reach.

use super::{Access, Route, is_host_name};
use crate::{
    Contact, Host, HostState, Job, JobKey, Name, OnDisconnect, Phase, Placement, Protocol,
    ReplicaMode, RestoreStep, State, Workload, limits::ROUTED_PORTS_MAX,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// The table. Its JSON form is the file `endpoints.json`, which jobs read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingTable {
    /// The routes by name.
    pub routes: BTreeMap<Name, Route>,
    /// The applications by `DEPLOYMENT/APPLICATION`.
    pub applications: BTreeMap<String, Service>,
}

/// The copies of an application on a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Number of partitions; 0 if any copy can answer any request.
    pub partitions: u32,
    /// The copies, in the order of their slots.
    pub copies: Vec<Endpoint>,
}

/// One copy. One whose ports are published on different addresses has an entry for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its slot, such as the number of its partition.
    pub slot: String,
    /// Its host.
    pub host: Name,
    /// The host's address.
    pub address: String,
    /// Its ports by name.
    pub ports: BTreeMap<Name, u16>,
    /// Whether it accepts requests, as far as known.
    pub ready: bool,
    /// Whether the host is out of contact with the control nodes.
    pub host_lost: bool,
    /// How it is reached by name.
    #[serde(default, skip_serializing_if = "Access::is_default")]
    pub access: Access,
}

impl RoutingTable {
    /// The key of an application.
    pub fn key(deployment: &Name, application: &Name) -> String {
        format!("{deployment}/{application}")
    }

    /// The copies that get the requests of a route, with their addresses.
    pub fn backends(&self, route: &Route) -> Vec<(&Endpoint, String)> {
        let service = self.applications.get(&Self::key(&route.deployment, route.application()));
        service.map(|service| service.backends(&route.port, None)).unwrap_or_default()
    }
}

impl Service {
    /// The ready copies with this port, of one partition or of all, with their addresses.
    pub fn backends(&self, port: &Name, partition: Option<u32>) -> Vec<(&Endpoint, String)> {
        let slot = partition.map(|number| number.to_string());
        let ready = self
            .copies
            .iter()
            .filter(|copy| copy.ready && slot.as_ref().is_none_or(|slot| *slot == copy.slot));
        let mut ready: Vec<_> = ready
            .filter_map(|copy| Some((copy, socket_address(&copy.address, *copy.ports.get(port)?))))
            .collect();
        // A lost host may lack only its link to the control nodes, so its copies are the last resort.
        if ready.iter().any(|(copy, _)| !copy.host_lost) {
            ready.retain(|(copy, _)| !copy.host_lost);
        }
        ready
    }
}

/// Address and port, as programs take them.
pub fn socket_address(address: &str, port: impl std::fmt::Display) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

fn is_ready(copy: &Placement) -> bool {
    let current = copy.current.as_ref();
    (copy.scheduled.active || *copy.standby || copy.may_defer_stop())
        && current.is_some_and(|current| {
            current.phase == Phase::Running && !*current.completed || *current.still_ready
        })
}

/// Whether a copy has given way to a later one. Its host may not know that, and still call it ready.
fn is_superseded(job: &Job, copy: &Placement) -> bool {
    let later = job.placements.iter().skip_while(|other| other.assignment != copy.assignment);
    let mut reports =
        later.filter(|other| other.host != copy.host).filter_map(|other| other.current.as_ref());
    !is_ready(copy) && reports.any(|current| current.phase >= Phase::Starting)
}

fn access_of(job: &Job, copy: &Placement) -> Access {
    let process = &copy.scheduled.workload.process;
    let mut access = Access {
        host_network: process.network.is_none(),
        superseded: is_superseded(job, copy),
        ..Access::default()
    };
    if let Some(network) = process.network.as_ref().filter(|_| process.shares_network()) {
        access.shared.clone_from(&network.shared.0);
        access.aliases = network.aliases.iter().map(|alias| alias.to_ascii_lowercase()).collect();
    }
    for (name, &number) in copy.scheduled.ports.as_deref().into_iter().flatten() {
        let target = process.published(name).map(|port| port.target);
        let target = target.filter(|target| *target != 0).unwrap_or(number);
        let is_bound = process.bound_address(name).is_some();
        if process.is_members_port(name) {
            access.members_port = number;
        } else if process.protocol(name) == Protocol::Tcp {
            access.targets.extend((target != number).then(|| (name.clone(), target)));
            access.bound.extend(is_bound.then(|| name.clone()));
        } else if !is_bound {
            access.udp.insert(target, number);
        }
    }
    access
}

/// Whether a change of a job can change the table of its cluster.
pub fn changes_endpoints(before: Option<&Job>, after: Option<&Job>) -> bool {
    let facts = |job: Option<&Job>| -> Vec<_> {
        let Some(job) = job else { return Vec::new() };
        let named = job.placements.iter().filter(|copy| copy.scheduled.workload.has_name());
        let facts = named.map(|copy| {
            let (ports, workload) = (copy.scheduled.ports.0.clone(), &copy.scheduled.workload);
            let state = (is_ready(copy), copy.may_defer_stop(), is_superseded(job, copy));
            (copy.host.clone(), ports, state, workload.spec_revision)
        });
        facts.collect()
    };
    facts(before) != facts(after)
}

impl Host {
    /// Its address in routing tables. An agent may report any text, and other hosts write it into their files.
    pub fn routed_address(&self) -> Option<String> {
        let address = self.agent.addresses.first()?.to_ascii_lowercase();
        Some(address).filter(|text| Endpoint::is_address(text))
    }
}

impl Endpoint {
    /// Whether a text may stand in the files as an address.
    pub fn is_address(text: &str) -> bool {
        text.parse::<IpAddr>().is_ok() || is_host_name(text)
    }
}

impl State {
    /// The cluster whose table a host gets; `None` if the host is not trusted, or its agent is outdated.
    pub fn routed_cluster(&self, tenant: &Name, host: &Name) -> Option<&Name> {
        let row = self
            .host(tenant, host)
            .filter(|row| row.state != HostState::Untrusted && !row.has_outdated_agent());
        row.and(self.cluster_of(tenant, host))
    }

    /// Whether other hosts may be sending requests to the copy of a job on this host.
    pub fn serves_other_hosts(&self, key: &JobKey, host: &Name) -> bool {
        let cluster = self.cluster(&key.tenant, &key.cluster);
        let Some(job) = self.jobs.get(key) else { return false };
        cluster.is_some_and(|row| row.spec.members.len() > 1)
            && (job.placements.iter())
                .any(|copy| copy.host == *host && copy.scheduled.ports.is_some() && is_ready(copy))
    }

    /// The table of a host: that of its [cluster](State::routed_cluster), with the ports on its own loopback.
    pub fn routing_table(&self, tenant: &Name, host: &Name) -> RoutingTable {
        let Some(cluster) = self.routed_cluster(tenant, host) else {
            return RoutingTable::default();
        };
        self.cluster_routing_table(tenant, cluster, &mut |other| other == host)
    }

    /// The table of a cluster. `shows_loopback` is asked for each port on the loopback of a host.
    pub fn cluster_routing_table(
        &self,
        tenant: &Name,
        cluster: &Name,
        shows_loopback: &mut dyn FnMut(&Name) -> bool,
    ) -> RoutingTable {
        let routes =
            self.routes_on(tenant, cluster).map(|(name, route)| (name.clone(), route.clone()));
        let mut table = RoutingTable { routes: routes.collect(), applications: BTreeMap::new() };
        let mut deployments: Vec<&Name> = self
            .deployments_on(tenant, cluster)
            .filter(|name| self.has_names(tenant, name))
            .collect();
        // If the table is too large, those without routes are left out.
        deployments.sort_by_cached_key(|name| {
            table.routes.values().all(|route| route.deployment != **name)
        });
        let declared: Vec<_> = deployments
            .iter()
            .filter_map(|&deployment| self.declared_names(tenant, deployment, cluster))
            .collect();
        let mut room = ROUTED_PORTS_MAX;
        for deployment in deployments {
            for (key, job) in self.jobs_of_deployment_cluster(tenant, deployment, cluster) {
                for mut copy in self.endpoints_of(key, job, shows_loopback) {
                    copy.access.add_namesakes(deployment, &key.application, &declared);
                    let Some(left) = room.checked_sub(copy.ports.len().max(1)) else {
                        return table;
                    };
                    room = left;
                    let service = table
                        .applications
                        .entry(RoutingTable::key(deployment, &key.application))
                        .or_default();
                    service.partitions = partitions(job);
                    service.copies.push(copy);
                }
            }
        }
        table
    }

    /// The copies of a route's application on a cluster.
    pub fn service_of(&self, tenant: &Name, cluster: &Name, route: &Route) -> Service {
        let mut service = Service::default();
        let jobs = self.jobs_of_deployment_cluster(tenant, &route.deployment, cluster);
        for (key, job) in jobs.filter(|(key, _)| key.application == *route.application()) {
            service.partitions = partitions(job);
            let copies = self.endpoints_of(key, job, &mut |_| true).into_iter();
            service.copies.extend(copies.filter(|copy| !copy.ports.is_empty()));
        }
        service
    }

    fn has_names(&self, tenant: &Name, deployment: &Name) -> bool {
        let specs = self.deployment(tenant, deployment).into_iter().flat_map(|row| row.specs());
        let mut workloads =
            specs.flat_map(|(revision, ..)| self.workloads_of(tenant, deployment, revision));
        workloads.any(|(_, workload)| workload.has_name())
    }

    /// Whether the variables of a workload may have names. Earlier specs keep theirs, so that an upgrade restarts nothing.
    pub(crate) fn uses_names(&self, workload: &Workload) -> bool {
        !self.is_before(18) && workload.spec_revision >= *self.globals.unprivileged_since
    }

    /// Whether a copy is a server that runs for the load of a dump, or a sidecar of one. It would answer with a part of
    /// its data, and a failed load takes back what it has accepted.
    fn awaits_dump(&self, key: &JobKey, copy: &Placement) -> bool {
        let lead = copy.scheduled.workload.process.lead(&key.application);
        self.restores_in(&key.tenant, &key.deployment, &key.cluster).iter().any(|set| {
            set.key.host == copy.host
                && set.restore.step != RestoreStep::Fetch
                && set.restore.dump_application.as_ref() == Some(lead)
        })
    }

    /// The endpoints of a job's copies. Ports on the loopback of a host are left out, unless `shows_loopback`.
    fn endpoints_of(
        &self,
        key: &JobKey,
        job: &Job,
        shows_loopback: &mut dyn FnMut(&Name) -> bool,
    ) -> Vec<Endpoint> {
        let mut all = Vec::new();
        for copy in &job.placements {
            let host = self.host(&key.tenant, &copy.host);
            let Some(host) = host.filter(|host| host.state != HostState::Untrusted) else {
                continue;
            };
            let host_lost = !matches!(host.contact, Contact::Connected { .. });
            let workload = &copy.scheduled.workload;
            let has_ended = host_lost
                && workload.on_disconnect == OnDisconnect::Stop
                && *workload.process.stop_after_ms == 0;
            let has_to_stop = copy.may_defer_stop() && !self.stops_when_idle(key, job, copy);
            let mut by_address: BTreeMap<Option<IpAddr>, BTreeMap<Name, u16>> = BTreeMap::new();
            for (name, number) in copy.scheduled.ports.as_deref().into_iter().flatten() {
                let bound = workload.process.bound_address(name);
                let is_loopback = bound.is_some_and(|ip| ip.is_loopback());
                if workload.process.is_routable(name)
                    && (!is_loopback || shows_loopback(&copy.host))
                {
                    by_address.entry(bound).or_default().insert(name.clone(), *number);
                }
            }
            let access = access_of(job, copy);
            let has_no_ports = access.host_network && workload.serving.ports.is_empty();
            if workload.has_name()
                && (has_no_ports || access.members_port != 0 || !access.udp.is_empty())
            {
                by_address.entry(None).or_default();
            }
            let ready =
                is_ready(copy) && !has_ended && !has_to_stop && !self.awaits_dump(key, copy);
            all.extend(by_address.into_iter().filter_map(|(bound, ports)| {
                Some(Endpoint {
                    slot: key.slot.to_string(),
                    host: copy.host.clone(),
                    address: bound.map(|ip| ip.to_string()).or_else(|| host.routed_address())?,
                    ports,
                    ready,
                    host_lost,
                    access: access.clone(),
                })
            }));
        }
        all
    }
}

fn partitions(job: &Job) -> u32 {
    if job.workload.serving.copies == ReplicaMode::Partitions {
        job.workload.num_partitions
    } else {
        0
    }
}
