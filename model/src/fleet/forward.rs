//! Forwarded ports: where a connection leads, and its record.
//!
//! The record is part of the host's row, so every control node knows it. A node therefore opens the further connections
//! of a forward without a command, and a client cannot get a connection of which the log has no record.

use crate::{
    Caller, Contact, Job, JobKey, Name, Obstacle, Phase, Placement, Rejection, Revision, State,
    Timestamp, limits::TEXT_MAX_BYTES, rejection::Code, state::index::in_contact,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::Ipv6Addr};

/// A record covers further connections of its author to its target for this long, in ms.
const RECORD_MS: u64 = 3_600_000;
/// Records that a host's row keeps. The journal has them all.
pub(crate) const RECORDS_MAX: usize = 64;
/// Ports that a rejection lists.
const PORTS_SHOWN_MAX: usize = 8;

/// A request for a connection through a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PortForward {
    /// Tenant.
    pub tenant: Name,
    /// The other end.
    pub target: ForwardTarget,
    /// Whether it is a further connection of a forward, which a recent record may cover.
    pub continues: bool,
    /// The pod, if the target is the job of a chart.
    pub pod: crate::Added<1738, String>,
}

/// The other end of a forward, as its caller names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ForwardTarget {
    /// A port of the first running job that has it.
    Job {
        /// `DEPLOYMENT[/CLUSTER[/APPLICATION[/SLOT]]]`.
        jobs: String,
        /// Only copies on this host.
        host: Option<Name>,
        /// A name or a number.
        port: String,
    },
    /// An address that a host reaches. Only its agent knows whether that is allowed.
    Device {
        /// The host.
        host: Name,
        /// `NAME:PORT`, `IPV4:PORT` or `[IPV6]:PORT`.
        address: String,
    },
}

/// The place to which a [`ForwardTarget`] leads at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardRoute {
    /// The host whose agent connects.
    pub host: Name,
    /// The job; `None` for a device.
    pub job: Option<JobKey>,
    /// The name or IP address of a device; empty for a job.
    pub device: String,
    /// The number at which the program listens.
    pub port: u16,
    /// The pod of a chart; otherwise empty.
    pub pod: String,
}

/// A forward that somebody has begun.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForwardRecord {
    /// The revision of its command.
    pub revision: Revision,
    /// When it began.
    pub at: Timestamp,
    /// The caller, such as `operator:ann`.
    pub by: String,
    /// [`ForwardRoute::text`].
    pub target: String,
    /// The job; `None` for a device.
    pub job: Option<JobKey>,
}

impl ForwardRecord {
    /// Whether it still covers further connections.
    pub(crate) fn is_recent(&self, now: Timestamp) -> bool {
        now < self.at.plus_ms(RECORD_MS)
    }
}

impl ForwardRoute {
    fn to_job(key: &JobKey, copy: &Placement, port: u16) -> Self {
        let (host, job) = (copy.host.clone(), Some(key.clone()));
        Self { host, job, device: String::new(), port, pod: String::new() }
    }

    /// The other end in words, without the host.
    pub fn text(&self) -> String {
        let Self { device, port, pod, .. } = self;
        match &self.job {
            Some(key) if !pod.is_empty() => format!("port {port} of pod {pod} of job {key}"),
            Some(key) => format!("port {port} of job {key}"),
            None => crate::socket_address(device, port),
        }
    }
}

impl State {
    /// Finds the place to which a forward leads.
    ///
    /// # Errors
    /// There is no such job, port or host, the job does not run, or the agent is too old.
    pub fn forward_route(&self, forward: &PortForward) -> Result<ForwardRoute, Rejection> {
        let tenant = &forward.tenant;
        let route = match &forward.target {
            ForwardTarget::Job { jobs, port, .. } if !forward.pod.is_empty() => {
                self.pod_route(tenant, jobs, &forward.pod, port)?
            }
            ForwardTarget::Job { jobs, host, port } => {
                self.job_route(tenant, jobs, host.as_ref(), port)?
            }
            ForwardTarget::Device { host, address } => {
                let (device, port) = split_address(address).ok_or_else(|| {
                    let message = format!("{:?} is not an address with a port", shown(address));
                    Code::AddressSyntax.reject(message).at("address")
                })?;
                let (host, device) = (host.clone(), device.to_owned());
                ForwardRoute { host, job: None, device, port, pod: String::new() }
            }
        };
        let host = &route.host;
        let row = self.host(tenant, host).ok_or_else(|| {
            Code::UnknownHost.reject(format!("there is no host {host}")).at("host")
        })?;
        // The level of a host that has never connected is unknown.
        if row.contact != Contact::Never && row.agent_lacks(15) {
            return Err(agent_cannot_forward(host));
        }
        Ok(route)
    }

    /// Whether the log has a recent record of this caller's forward along a route.
    pub fn has_forward_record(
        &self,
        (tenant, route): (&Name, &ForwardRoute),
        caller: &Caller,
        now: Timestamp,
    ) -> bool {
        let (by, target) = (caller.to_string(), route.text());
        let covers = |record: &ForwardRecord| {
            record.by == by && record.target == target && record.is_recent(now)
        };
        self.host(tenant, &route.host).is_some_and(|row| row.forwards.iter().any(covers))
    }

    /// The usual route, which needs no look at the further jobs: the first copy in contact that may have the port
    /// declares it.
    fn declared_route(
        &self,
        tenant: &Name,
        jobs: &str,
        host: Option<&Name>,
        port: &str,
    ) -> Option<ForwardRoute> {
        let is_meant = |copy: &Placement| {
            runs(self, copy)
                && host.is_none_or(|host| copy.host == *host)
                && self.host(tenant, &copy.host).is_some_and(in_contact)
                && port_of(copy, port, true).is_some()
        };
        let (key, copy) = self.jobs_named(tenant, jobs).find_map(|(key, job)| {
            Some((key, job.placements.iter().rfind(|copy| is_meant(copy))?))
        })?;
        Some(ForwardRoute::to_job(key, copy, port_of(copy, port, false)?))
    }

    /// A pod may be reached while its release is not ready. Only the agent knows whether it is one of the job's.
    fn pod_route(
        &self,
        tenant: &Name,
        jobs: &str,
        pod: &str,
        port: &str,
    ) -> Result<ForwardRoute, Rejection> {
        let port = port_number(port).ok_or_else(|| {
            let message = format!("the port of a pod is a number, not {:?}", shown(port));
            Code::UnknownPort.reject(message).at("port")
        })?;
        let is_chart = |(_, job): &(&JobKey, &Job)| job.workload.driver == crate::DriverKind::Helm;
        let mut charts = self.jobs_named(tenant, jobs).filter(is_chart);
        let found = charts.find_map(|(key, job)| Some((key, job.placements.last()?)));
        let Some((key, copy)) = found.filter(|_| crate::is_pod_name(pod)) else {
            let message = format!("no chart of {:?} has a pod {:?}", shown(jobs), shown(pod));
            return Err(Code::NotRunning.reject(message).at("pod"));
        };
        if self.host(tenant, &copy.host).is_none_or(|row| row.agent_lacks(17)) {
            return Err(agent_cannot_forward(&copy.host));
        }
        Ok(ForwardRoute { pod: pod.to_owned(), ..ForwardRoute::to_job(key, copy, port) })
    }

    fn job_route(
        &self,
        tenant: &Name,
        jobs: &str,
        host: Option<&Name>,
        port: &str,
    ) -> Result<ForwardRoute, Rejection> {
        if let Some(route) = self.declared_route(tenant, jobs, host, port) {
            return Ok(route);
        }
        let selected: Vec<_> = self.jobs_named(tenant, jobs).collect();
        let Some((first, _)) = selected.first() else {
            let message = format!("there is no job of {:?}", shown(jobs));
            let remedy = "see `muster get jobs`".to_owned();
            return Err(Rejection { remedy, ..Code::UnknownJob.reject(message).at("jobs") });
        };
        // Only then is it clear which container a number without a declaration means.
        let is_one_application =
            selected.iter().all(|(key, _)| key.application == first.application);
        let mut running: Vec<(&JobKey, &Placement)> = Vec::new();
        for &(key, job) in &selected {
            let copies = job.placements.iter().rev().filter(|copy| runs(self, copy));
            let copies = copies.filter(|copy| host.is_none_or(|host| copy.host == *host));
            running.extend(copies.map(|copy| (key, copy)));
        }
        // The last report of a lost host says that its jobs run.
        running.sort_by_cached_key(|(_, copy)| {
            let row = self.host(tenant, &copy.host);
            !row.is_some_and(|row| matches!(row.contact, Contact::Connected { .. }))
        });
        let found = running.iter().find_map(|&(key, copy)| {
            Some(ForwardRoute::to_job(key, copy, port_of(copy, port, is_one_application)?))
        });
        found.ok_or_else(|| {
            let mut copies = selected.iter().flat_map(|(_, job)| &job.placements);
            let is_known = copies.any(|copy| port_of(copy, port, is_one_application).is_some());
            if running.is_empty() || is_known {
                let place = host.map(|host| format!(" on host {host}")).unwrap_or_default();
                let message = format!("no job of {jobs} runs with port {:?}{place}", shown(port));
                Code::NotRunning.reject(message).at("jobs")
            } else {
                unknown_port(jobs, port, &running)
            }
        })
    }

    /// The jobs whose names begin with these parts, in key order.
    fn jobs_named<'a, 'b>(
        &'a self,
        tenant: &Name,
        text: &'b str,
    ) -> impl Iterator<Item = (&'a JobKey, &'a Job)> + use<'a, 'b> {
        let parts: Vec<&str> = text.splitn(4, '/').collect();
        let name = |at: usize| parts.get(at).map(|part| Name::new(part).ok());
        let (everywhere, here) = match (name(0).flatten(), name(1)) {
            (Some(deployment), None) => (Some(self.jobs_of(tenant, &deployment)), None),
            (Some(deployment), Some(Some(cluster))) => {
                (None, Some(self.jobs_of_deployment_cluster(tenant, &deployment, &cluster)))
            }
            (None, _) | (_, Some(None)) => (None, None),
        };
        let all = everywhere.into_iter().flatten().chain(here.into_iter().flatten());
        all.filter(move |(key, _)| {
            parts.get(2).is_none_or(|part| key.application.as_str() == *part)
                && parts.get(3).is_none_or(|part| key.slot.to_string() == *part)
        })
    }
}

/// The rejection of a forward through an agent of an earlier release.
fn agent_cannot_forward(host: &Name) -> Rejection {
    let message = format!("the agent of host {host} is too old to forward ports");
    let rejection = Code::Unfeasible.reject(message).at("host");
    let remedy = "upgrade the agent, and every control node".to_owned();
    Rejection { remedy, ..rejection.with("obstacle", Obstacle::AgentTooOld) }
}

fn runs(state: &State, copy: &Placement) -> bool {
    !state.is_before(16) && copy.runs_earlier_version()
        || copy.current.as_ref().is_some_and(|now| now.phase == Phase::Running && !*now.completed)
}

/// The declared TCP ports of a copy: name, the number at which its program listens, and the number on the host.
fn declared(copy: &Placement) -> impl Iterator<Item = (&Name, u16, u16)> {
    let process = &copy.scheduled.workload.process;
    let all = copy.scheduled.ports.as_deref().into_iter().flatten();
    all.filter(move |(name, _)| process.is_routable(name)).map(move |(name, number)| {
        let target = process.published(name).map(|port| port.target);
        (name, target.filter(|target| *target != 0).unwrap_or(*number), *number)
    })
}

/// The number at which a copy's program listens for a port. In a private network all numbers are the container's own.
fn port_of(copy: &Placement, port: &str, allows_undeclared: bool) -> Option<u16> {
    let Some(number) = port_number(port) else {
        return declared(copy).find(|(name, ..)| name.as_str() == port).map(|(_, inner, _)| inner);
    };
    let inside = declared(copy).find(|(_, inner, _)| *inner == number);
    let found = inside.or_else(|| declared(copy).find(|(.., outer)| *outer == number));
    let is_private = copy.scheduled.workload.process.network.is_some();
    found.map(|(_, inner, _)| inner).or((is_private && allows_undeclared).then_some(number))
}

fn unknown_port(jobs: &str, port: &str, running: &[(&JobKey, &Placement)]) -> Rejection {
    let ports = running.iter().flat_map(|(_, copy)| declared(copy));
    let ports: BTreeSet<String> = ports.map(|(name, inner, _)| format!("{name}={inner}")).collect();
    let ports: Vec<String> = ports.into_iter().take(PORTS_SHOWN_MAX).collect();
    let ports = if ports.is_empty() { "none".to_owned() } else { ports.join(", ") };
    let message = format!("no job of {jobs} declares the TCP port {:?}", shown(port));
    let rejection = Code::UnknownPort.reject(message).at("port").with("declared", ports);
    if running.iter().all(|(_, copy)| copy.scheduled.workload.driver == crate::DriverKind::Helm) {
        return Rejection { remedy: "name a pod of the chart with --pod".to_owned(), ..rejection };
    }
    rejection
}

fn port_number(text: &str) -> Option<u16> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse::<u16>().ok().filter(|number| is_plain && *number != 0)
}

/// The name or IP address of a device, without brackets, and its port.
fn split_address(text: &str) -> Option<(&str, u16)> {
    let (device, port) = text.rsplit_once(':')?;
    let is_name = crate::catalog::network::is_host_name;
    let Some(inner) = device.strip_prefix('[') else {
        // A resolver would read a mere number as an IPv4 address.
        let is_valid = is_name(device) && !device.bytes().all(|byte| byte.is_ascii_digit());
        return port_number(port).filter(|_| is_valid).map(|port| (device, port));
    };
    let inner = inner.strip_suffix(']')?;
    let (ip, link) = inner.split_once('%').map_or((inner, None), |(ip, link)| (ip, Some(link)));
    let is_valid = ip.parse::<Ipv6Addr>().is_ok() && link.is_none_or(is_name);
    port_number(port).filter(|_| is_valid).map(|port| (inner, port))
}

/// As much of a caller's text as a message repeats.
fn shown(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_MAX_BYTES / 4)]
}

#[cfg(test)]
mod tests {
    use super::split_address;

    #[test]
    fn address_has_a_name_or_an_ip_address_and_a_port() {
        for (text, expected) in [
            ("10.0.4.20:443", ("10.0.4.20", 443)),
            ("camera-3.site:80", ("camera-3.site", 80)),
            ("[::1]:22", ("::1", 22)),
            ("[fe80::7%eth0]:65535", ("fe80::7%eth0", 65_535)),
        ] {
            assert_eq!(split_address(text), Some(expected), "{text}");
        }
        let wrong = ["", "443", ":443", "8443:443", "a:0", "a:65536", "a:+1", "a:http", "::1:22"];
        for text in wrong.into_iter().chain(["[a]:1", "[::1:1", "[::1%]:1", "a b:1", "a\n:1"]) {
            assert_eq!(split_address(text), None, "{text:?}");
        }
    }
}
