//! Finds out why the names of a cluster fail on this host: a firewall between the hosts, a full table, or a network
//! guard of an earlier release.
//!
//! `muster doctor` tries all ports. The agent reports only what a job of this host needs, because a site may close the
//! other ports on purpose.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{StreamExt, stream};
use guard::files;
use guard::network::{NETWORK_KEY, NetworkKey, outdated};
use model::limits::{PUBLISHED_PORTS_MAX, ROUTED_PORTS_MAX};
use model::{Component, Facts, RoutingTable, internal_name};
use storage::lock;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::RouteFolder;
use crate::driver::JobSpec;
use crate::host::add_component;
use crate::host_files::blocking;

/// Longer than the time in which control notices a dead host, so that two failures in a row have another cause.
const PAUSE: Duration = Duration::from_secs(30);
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// The ports that one check tries, all at once.
const TRIED_MAX: usize = 256;

/// A TCP port of a ready copy on another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemotePort {
    /// The host.
    pub host: String,
    /// The application, as `DEPLOYMENT/APPLICATION`.
    pub application: String,
    /// Its address and number.
    pub address: SocketAddr,
    /// Whether it is the port for the members of shared networks, where a guard answers instead of the job.
    pub is_for_members: bool,
}

/// The ports of other hosts in the table that is saved in an agent's folder.
pub fn remote_ports(data: &Path) -> Vec<RemotePort> {
    ports_in(&RouteFolder::of(data).read(), &own_host(data))
}

fn own_host(data: &Path) -> String {
    files::read_json::<NetworkKey>(&data.join(NETWORK_KEY)).unwrap_or_default().host
}

fn ports_in(table: &RoutingTable, own_host: &str) -> Vec<RemotePort> {
    let mut all = Vec::new();
    for key in table.applications.keys() {
        for copy in table.serving(key) {
            let Ok(ip) = copy.address.parse::<IpAddr>() else { continue };
            if copy.host_lost || copy.host.as_str() == own_host || ip.is_loopback() {
                continue;
            }
            let is_bound = copy.ports.keys().any(|name| copy.access.bound.contains(name));
            let members = Some(copy.access.members_port).filter(|port| *port != 0 && !is_bound);
            all.extend(members.iter().chain(copy.ports.values()).map(|number| RemotePort {
                host: copy.host.to_string(),
                application: key.clone(),
                address: SocketAddr::new(ip, *number),
                is_for_members: members == Some(*number),
            }));
        }
    }
    all
}

/// Connects to the first few hundred of these ports, and returns the outcome for each.
pub async fn try_ports(ports: Vec<RemotePort>) -> Vec<(RemotePort, io::Result<()>)> {
    stream::iter(ports).take(TRIED_MAX).map(try_port).buffered(TRIED_MAX).collect().await
}

async fn try_port(port: RemotePort) -> (RemotePort, io::Result<()>) {
    let outcome = match timeout(CONNECT_MAX, TcpStream::connect(port.address)).await {
        Ok(connected) => reset_as_reached(connected.map(drop)),
        Err(_) => Err(ErrorKind::TimedOut.into()),
    };
    (port, outcome)
}

/// A reset follows a complete handshake, so no firewall is in the way. A guard sends it to strangers, and while its job does not listen.
fn reset_as_reached(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(()),
        other => other,
    }
}

/// The details of problems by their names.
type Problems = BTreeMap<&'static str, String>;

/// The ports that the jobs of this host need, and the problems that its files show.
fn read_needs(data: &Path) -> (Vec<RemotePort>, Problems) {
    let (table, mut problems) = (RouteFolder::of(data).read(), Problems::new());
    let copies = table.applications.values().flat_map(|service| &service.copies);
    // Control stops before the first copy that does not fit.
    if copies.map(|copy| copy.ports.len().max(1)).sum::<usize>()
        > ROUTED_PORTS_MAX - PUBLISHED_PORTS_MAX
    {
        let detail = "further applications get no name: publish fewer ports, or split the cluster";
        problems.insert("its routing table is full", detail.to_owned());
    }
    let (mut needed, mut callers) = (BTreeSet::<&String>::new(), BTreeSet::<String>::new());
    for job in std::fs::read_dir(data.join("jobs")).into_iter().flatten().flatten() {
        let text = std::fs::read_to_string(job.path().join(files::SPEC)).unwrap_or_default();
        let Ok(spec) = serde_json::from_str::<JobSpec>(&text) else { continue };
        let has_names = text.contains(".internal");
        for (key, service) in &table.applications {
            let is_named = has_names && internal_name(key).is_some_and(|name| text.contains(&name));
            let is_shared = spec.process.network.as_ref().is_some_and(|network| {
                service.copies.iter().any(|copy| !copy.access.shared.is_disjoint(&network.shared))
            });
            needed.extend((is_named || is_shared).then_some(key));
            callers.extend(is_named.then(|| spec.deployment.clone()));
        }
    }
    let old = if callers.is_empty() { Vec::new() } else { outdated(data) };
    let mut old = old.iter().filter_map(|network| network.split('+').nth(1));
    if let Some(deployment) = old.find(|deployment| callers.contains(*deployment)) {
        let detail =
            format!("run `muster stop {deployment} --wait` and `muster start {deployment}`");
        problems.insert("a private network is too old to resolve names", detail);
    }
    let mut ports = ports_in(&table, &own_host(data));
    ports.retain(|port| needed.contains(&port.application));
    (ports, problems)
}

/// The outcomes of earlier attempts.
#[derive(Default)]
struct Attempts {
    /// The ports of jobs that have answered. They get no further call: MySQL bans a host whose calls stay silent.
    answered: BTreeSet<SocketAddr>,
    failed: BTreeSet<SocketAddr>,
}

impl Attempts {
    fn due(&mut self, mut ports: Vec<RemotePort>) -> Vec<RemotePort> {
        let present: BTreeSet<_> = ports.iter().map(|port| port.address).collect();
        self.answered.retain(|address| present.contains(address));
        ports.retain(|port| !self.answered.contains(&port.address));
        ports
    }

    /// Returns the first port that has failed twice in a row.
    fn note(&mut self, outcomes: Vec<(RemotePort, io::Result<()>)>) -> Option<RemotePort> {
        let (before, mut blocked) = (std::mem::take(&mut self.failed), None);
        for (port, outcome) in outcomes {
            // A job itself may refuse, for example on a port that it uses for UDP.
            let has_failed = outcome.is_err_and(|error| {
                port.is_for_members || error.kind() != ErrorKind::ConnectionRefused
            });
            if has_failed {
                self.failed.insert(port.address);
                blocked = blocked.or(before.contains(&port.address).then_some(port));
            } else if !port.is_for_members {
                self.answered.insert(port.address);
            }
        }
        blocked
    }
}

/// Repeats the checks, and adds their findings to the facts of the host.
pub(crate) struct ReachWatch {
    problems: Arc<Mutex<Problems>>,
    /// Dropping the set ends the task.
    _task: JoinSet<()>,
}

impl ReachWatch {
    pub(crate) fn start(data: PathBuf) -> Self {
        let problems = Arc::new(Mutex::new(Problems::new()));
        Self { _task: JoinSet::from_iter([watch(data, problems.clone())]), problems }
    }

    pub(crate) fn add_problems(&self, facts: &mut Facts) {
        for (name, detail) in lock(&self.problems).iter() {
            add_component(facts, Component::PROBLEM, name, detail);
        }
    }
}

async fn watch(data: PathBuf, found: Arc<Mutex<Problems>>) {
    let mut attempts = Attempts::default();
    loop {
        sleep(PAUSE).await;
        let data = data.clone();
        let read = blocking(move || Ok(read_needs(&data))).await;
        let (ports, mut problems) = read.unwrap_or_default();
        let outcomes = try_ports(attempts.due(ports)).await;
        if let Some(RemotePort { host, application, address, .. }) = attempts.note(outcomes) {
            let detail = format!(
                "in the firewall of {host}, allow TCP from this host to all ports; {application} has {address}"
            );
            problems.insert("it cannot reach the jobs of another host", detail);
        }
        *lock(&found) = problems;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn ports() -> Vec<RemotePort> {
        let copy = |host: &str, address: &str, ready: bool, host_lost: bool| {
            json!({
                "slot": host, "host": host, "address": address, "ports": { "sql": 5432 },
                "ready": ready, "host_lost": host_lost, "access": { "members_port": 20001 },
            })
        };
        let copies = [
            copy("own", "192.0.2.1", true, false),
            copy("other", "192.0.2.2", true, false),
            copy("unready", "192.0.2.3", false, false),
            copy("lost", "192.0.2.4", true, true),
            copy("local", "127.0.0.1", true, false),
        ];
        let applications = json!({ "back/db": { "partitions": 0, "copies": copies } });
        let table = json!({ "routes": {}, "applications": applications });
        ports_in(&serde_json::from_value(table).unwrap(), "own")
    }

    #[test]
    fn only_ready_copies_of_other_hosts_in_contact_are_tried() {
        let addresses: Vec<_> = ports().iter().map(|port| port.address.to_string()).collect();
        assert_eq!(addresses, ["192.0.2.2:20001", "192.0.2.2:5432"]);
    }

    #[test]
    fn second_failure_is_a_problem_and_a_job_that_has_answered_is_left_alone() {
        let mut attempts = Attempts::default();
        let mut round = |error: Option<ErrorKind>| {
            let due = attempts.due(ports());
            let tried = due.len();
            let outcome = || error.map_or(Ok(()), |kind| Err(io::Error::from(kind)));
            let blocked = attempts.note(due.into_iter().map(|port| (port, outcome())).collect());
            (tried, blocked.map(|port| port.address.port()))
        };
        assert_eq!(round(Some(ErrorKind::TimedOut)), (2, None));
        assert_eq!(round(Some(ErrorKind::TimedOut)), (2, Some(20001)));
        assert_eq!(round(None), (2, None));
        assert_eq!(round(Some(ErrorKind::ConnectionRefused)), (1, None));
        assert_eq!(round(Some(ErrorKind::ConnectionRefused)), (1, Some(20001)));
    }

    #[test]
    fn reset_is_an_answer_and_refusal_is_not() {
        assert!(reset_as_reached(Err(ErrorKind::ConnectionReset.into())).is_ok());
        assert!(reset_as_reached(Err(ErrorKind::ConnectionRefused.into())).is_err());
    }

    #[tokio::test]
    async fn open_port_answers() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = RemotePort { address: listener.local_addr().unwrap(), ..ports().remove(0) };
        assert!(try_ports(vec![port]).await[0].1.is_ok());
    }
}
