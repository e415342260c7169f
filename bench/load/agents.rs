//! Thousands of agents in one process: the real agent, TLS and gRPC, with the fake driver and disks in memory.
//!
//! The process answers each line of its input with a [`HostTotals`], and ends with its input.

use super::images::{DOWNLOADED_BYTES, DiscardedImages, IMAGE_BYTES};
use agent::{
    AgentConfig, AgentDependencies, ControlNodePool, JoinOptions, credentials::enrol::enrol,
    drivers::fake::FakeHost,
};
use anyhow::Result;
use identity::{CertificateRequest, Entropy, JoinToken, Principal, SystemEntropy};
use model::{Clock, DriverKind, HostProfile, Name, Resources};
use nix::sys::socket::{Shutdown, SockaddrStorage, getpeername, shutdown};
use outbound::ControlNetwork;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use storage::{
    Disk as _,
    disk::simulated::{SimulatedDisk, SimulatedDiskConfig},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::Semaphore,
    task::JoinSet,
    time::interval,
};

/// The line that breaks the connections of all agents.
pub(crate) const DISCONNECT: &str = "disconnect";
/// Machines of one process that ask for a certificate at a time. Unlike real ones they share a core.
const JOINING_MAX: usize = 64;
/// A real agent asks its guards each second. Here that would only take the core from other agents.
const PROBE_EVERY_MS: u64 = 30_000;

/// The agents of one process.
#[derive(Clone, clap::Args)]
pub(crate) struct AgentOptions {
    first: u32,
    end: u32,
    /// 0: the agents measure no usage.
    summary_every_s: u64,
    token: String,
    servers: Vec<String>,
}

/// Sums over hosts.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct HostTotals {
    /// Jobs that run.
    pub(crate) running: u64,
    /// Starts of jobs so far, without those of `stop` jobs.
    pub(crate) starts: u64,
    /// Starts of `stop` jobs so far.
    pub(crate) stop_starts: u64,
    /// Hosts with a lease.
    pub(crate) leased: u64,
    /// Leases that ran out on their host so far, which ends `stop` jobs.
    pub(crate) lapses: u64,
    /// Sizes of the fetched images as zips.
    pub(crate) image_bytes: u64,
    /// Bytes that were downloaded for them.
    pub(crate) downloaded_bytes: u64,
}

pub(crate) async fn run(options: AgentOptions) -> Result<()> {
    let joining = Arc::new(Semaphore::new(JOINING_MAX));
    let (mut hosts, mut agents) = (Vec::new(), JoinSet::new());
    for number in options.first..options.end {
        let host = FakeHost::new();
        hosts.push((host.clone(), false));
        agents.spawn(machine(number, options.clone(), host, joining.clone()));
    }
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let (mut looks, mut lapses) = (interval(Duration::from_millis(250)), 0);
    loop {
        tokio::select! {
            line = lines.next_line() => {
                let Some(line) = line? else { return Ok(()) };
                if line == DISCONNECT {
                    disconnect()?;
                }
                let mut count = HostTotals {
                    lapses,
                    image_bytes: IMAGE_BYTES.load(Ordering::Relaxed),
                    downloaded_bytes: DOWNLOADED_BYTES.load(Ordering::Relaxed),
                    ..HostTotals::default()
                };
                for (host, is_leased) in &hosts {
                    count.running += host.running().len() as u64;
                    count.starts += u64::from(host.starts() - host.stop_job_starts());
                    count.stop_starts += u64::from(host.stop_job_starts());
                    count.leased += u64::from(*is_leased);
                }
                println!("{}", serde_json::to_string(&count)?);
            }
            Some(ended) = agents.join_next() => {
                // The runtime would wait for the next line of input.
                eprintln!("an agent has ended: {ended:?}");
                std::process::exit(1);
            }
            _ = looks.tick() => {
                for (host, was_leased) in &mut hosts {
                    let is_leased = host.lease_left_ms() > 0;
                    lapses += u64::from(std::mem::replace(was_leased, is_leased) && !is_leased);
                }
            }
        }
    }
}

/// Joins as a host, and runs its agent.
async fn machine(
    number: u32,
    AgentOptions { token, mut servers, summary_every_s, .. }: AgentOptions,
    host: FakeHost,
    joining: Arc<Semaphore>,
) -> Result<()> {
    let (clock, entropy): (Arc<dyn Clock>, Arc<dyn Entropy>) =
        (Arc::new(node::SystemClock), Arc::new(SystemEntropy::new()));
    let first = number as usize % servers.len();
    servers.rotate_left(first);
    let mut config = AgentConfig { servers, ..AgentConfig::new("/agent".into()) };
    config.work.probe_every_ms = PROBE_EVERY_MS;
    let join =
        JoinOptions { token: token.parse::<JoinToken>()?, host: Name::new(&format!("h{number}"))? };
    let network = ControlNetwork::for_agent();
    let turn = joining.acquire().await?;
    let request = CertificateRequest::generate(&Principal::Node { id: 0 })?;
    let bundle = enrol(&network, &config, (&join, request), (&clock, &*entropy)).await?;
    drop(turn);
    let secrets = (Arc::new(bundle.sealing_keys().key(&[])), entropy);
    let known = (config.servers.clone(), config.session.servers_max);
    let wire = (super::control::time(), config.wire);
    let control_nodes = Arc::new(ControlNodePool::new(
        network,
        identity::RotatingCertificate::new(bundle),
        wire,
        known,
    )?);
    let images = Arc::new(DiscardedImages::new(control_nodes.clone()));
    let disk = SimulatedDisk::new(SimulatedDiskConfig { sync_us: (0, 0), ..Default::default() });
    disk.create_dir(&config.data).await?;
    let dependencies = AgentDependencies {
        mover: None,
        peers: None,
        backups: None,
        volumes: None,
        disk,
        driver: Arc::new(host.driver()),
        images,
        control_nodes,
        profile: Arc::new(profile),
        clock,
        tenant: Name::new(super::control::TENANT)?,
        host: join.host,
        secrets,
        run_id: 0,
    };
    let never = std::future::pending();
    if summary_every_s == 0 {
        return Ok(Box::pin(agent::run(config, dependencies, never)).await?);
    }
    config.usage.summary_every_ms = summary_every_s * 1_000;
    Ok(Box::pin(agent::run_with_fake_usage(config, dependencies, never)).await?)
}

/// Shuts down all TCP connections of this process. They stay open as files, and nothing else runs meanwhile.
fn disconnect() -> Result<()> {
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let file = entry?.file_name().to_string_lossy().parse()?;
        if getpeername::<SockaddrStorage>(file).is_ok_and(|peer| peer.as_sockaddr_in().is_some()) {
            shutdown(file, Shutdown::Both)?;
        }
    }
    Ok(())
}

/// A small machine with the usual number of components.
fn profile() -> HostProfile {
    let mut profile = HostProfile {
        capacity: Resources { cpu_millis: 4_000, memory_bytes: 64 << 30 },
        drivers: BTreeSet::from([DriverKind::Exec, DriverKind::Wasm]),
        fenced: true,
        ..HostProfile::default()
    };
    (profile.facts.cpu_count, profile.facts.memory_bytes) = (4, 64 << 30);
    profile.facts.arch = std::env::consts::ARCH.to_owned();
    let component = |(kind, name): (&str, &str)| model::Component {
        kind: kind.to_owned(),
        name: name.to_owned(),
        detail: "a description of about the usual length".to_owned(),
    };
    let components = [("disk", "sda"), ("nic", "eth0"), ("nic", "wwan0"), ("usb", "1-1")];
    profile.facts.components = components.map(component).into();
    let consent = (model::Component::MANAGED, model::Component::MANAGED_IN_USE);
    profile.facts.components.push(component(consent));
    profile.agent.feature_level = model::FEATURE_LEVEL_MAX;
    profile.agent.addresses = vec!["192.0.2.1".to_owned()];
    profile
}
