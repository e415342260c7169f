//! Runs an agent on a real machine: data folder, identity, driver and network.

mod drivers;
pub(crate) mod folder;
mod mirror;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use artifact::app_image::Interpreter;
use futures::future::{FutureExt, LocalBoxFuture};
use identity::{Entropy, RotatingCertificate};
use model::{
    AgentCapabilities, Clock, Component, DriverKind, FEATURE_LEVEL_MAX, HostProfile, Resources,
};
use outbound::ControlNetwork;
use storage::Disk;
use storage::disk::real::{RealDisk, RealDiskConfig};
use tokio::task::JoinSet;

pub use self::folder::check_state;
use self::folder::{install_next_identity, open_folder};
use crate::backups::{BackupParts, DiskBackups, find_restic};
use crate::config::{AgentConfig, Capacity};
use crate::contact::Contact;
use crate::control::nodes::ControlNodePool;
use crate::credentials::enrol::{self, JoinOptions};
use crate::credentials::renewal::CertificateRenewal;
use crate::credentials::state_secret::StateSecret;
use crate::driver::Driver;
use crate::drivers::guarded::GuardedDriver;
use crate::drivers::helm::Kubernetes;
use crate::host::discover::{HostFacts, discover};
use crate::host::folder_id::folder_id;
use crate::host::route::LastPeer;
use crate::host::{add_component, addresses::addresses, cut};
use crate::host_files::load_or_default;
use crate::images::distribution::DistributionSource;
use crate::images::{HostImages, StoredImages};
use crate::machine::{Handover, HostKubernetes, OperationRunner};
use crate::moves::DiskMoves;
use crate::peers::PeerNetwork;
use crate::routes::reach::ReachWatch;
use crate::run::{AgentDependencies, HostParts, RunError, run_with};
use crate::usage::UsageHandle;

/// Maximum size of the saved list of control nodes, in bytes.
const SERVERS_BYTES_MAX: u64 = 1 << 20;
/// Only the agent's user may read its folder.
const FOLDER_MODE: u32 = 0o700;

/// Runs the agent of this machine until `until` resolves. Its jobs keep running.
///
/// The agent uses its saved identity. It joins with `join` if it has none, or if its certificate
/// expired or control rejects it. Call this on a current-thread runtime, after
/// [`dispatch`](crate::dispatch).
///
/// The future is boxed so that the agent is compiled in this crate, and not again in each caller.
///
/// # Errors
/// See [`RunError`].
pub fn run_host_agent(
    config: AgentConfig,
    join: Option<JoinOptions>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    until: LocalBoxFuture<'static, ()>,
) -> LocalBoxFuture<'static, Result<(), RunError>> {
    Box::pin(async move {
        let mut until = until;
        let _reaper = JoinSet::from_iter([crate::machine::reap_inherited()]);
        let note = |error: &RunError| {
            let reason = match error {
                RunError::Enrol(error) => error.with_remedy(),
                error => storage::with_causes(error),
            };
            config.contact.note(Contact::Failed { reason });
        };
        while let Some(handover) =
            run(config.clone(), join.clone(), clock.clone(), entropy.clone(), &mut until)
                .await
                .inspect_err(note)?
        {
            let Handover::Upgrade(upgrade) = handover else {
                return until.now_or_never().ok_or_else(|| crate::machine::restart().into());
            };
            tokio::select! {
                biased;
                () = &mut until => break,
                () = (*upgrade).carry_out() => {}
            }
        }
        Ok(())
    })
}

/// Returns with a handover if a program has to start.
async fn run(
    mut config: AgentConfig,
    join: Option<JoinOptions>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    until: &mut LocalBoxFuture<'static, ()>,
) -> Result<Option<Handover>, RunError> {
    if config.kubernetes.is_none() {
        config.machine.identify();
    }
    let disk = RealDisk::start(&RealDiskConfig::new())?;
    create_folder(&disk, &config.data).await?;
    config.data = std::fs::canonicalize(&config.data).unwrap_or(config.data);
    let _lock = disk.lock(&config.data.join("lock")).await?;
    open_folder(&mut config)?;
    crate::machine::note_new_host(&config);
    let last_peer = LastPeer::new(&config.data);
    let tcp = last_peer.network();
    tokio::pin!(until);
    let kubernetes = match &config.kubernetes {
        Some(cluster) => Some(Kubernetes::open(&config.data, &cluster.kubeconfig).await?),
        None => None,
    };
    let kept = kubernetes.as_ref().and_then(|cluster| StateSecret::of(&config, cluster));
    if let Some(kept) = &kept {
        kept.restore().await?;
    }
    let bundle = tokio::select! {
        biased;
        () = &mut until => return Ok(None),
        bundle = enrol::identity(&tcp, &config, join.as_ref(), (&clock, &*entropy)) => bundle?,
    };
    let certificate = RotatingCertificate::new(bundle);
    let mut keeping = JoinSet::new();
    let (driver, backups) = match kubernetes.clone() {
        Some(cluster) => {
            let secrets = drivers::pull_secrets(&config, &cluster, &certificate);
            drop(kept.clone().map(|kept| keeping.spawn(kept.run(secrets.clone()))));
            drivers::of_cluster(&config, cluster, secrets, &certificate).await?
        }
        None => {
            let driver = tokio::select! {
                biased;
                () = &mut until => return Ok(None),
                driver = GuardedDriver::open(drivers::guards(&config)) => Arc::new(driver?),
            };
            (driver.clone() as Arc<dyn Driver>, DiskBackups::of(&driver))
        }
    };
    let (driver, local) = drivers::with_charts(&config, driver, &backups, &certificate)?;
    install_next_identity(&disk, &*driver, &config).await?;
    let wire = (enrol::time_of(&clock), config.wire);
    let known = (known_addresses(&disk, &config).await, config.session.servers_max);
    let control_nodes = Arc::new(ControlNodePool::new(tcp.clone(), &certificate, wire, known)?);
    let images = Arc::new(StoredImages::open(disk.clone(), &config, control_nodes.clone()).await?);
    keeping.spawn(mirror::run(images.clone(), config.mirror(), kubernetes, local.clone()));
    let renewal = CertificateRenewal {
        network: tcp,
        disk,
        config,
        join,
        certificate,
        control_nodes,
        clock,
        entropy,
    };
    let parts = (driver, images, local);
    let handover = Box::pin(run_identities((renewal, last_peer), parts, backups, until)).await?;
    if let Some(kept) = kept {
        keeping.shutdown().await;
        Box::pin(kept.finish()).await;
    }
    Ok(handover)
}

/// Runs the agent under its current identity, and again under each new one after it rejoined.
async fn run_identities(
    (renewal, last_peer): (CertificateRenewal<ControlNetwork, RealDisk>, LastPeer),
    (driver, images, local): (Arc<dyn Driver>, Arc<StoredImages<RealDisk>>, Option<HostKubernetes>),
    backups: DiskBackups,
    mut until: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Handover>, RunError> {
    let distributions: Arc<dyn DistributionSource> = images.clone();
    let (peers, images): (_, Arc<dyn HostImages>) = (images.peers.clone(), images);
    let kubernetes = local.map(|local| (local, distributions));
    loop {
        let (tenant, host) =
            enrol::tenant_and_host(&renewal.certificate.current(), &renewal.config)?;
        let (operator, link) = OperationRunner::new(
            renewal.config.machine.clone(),
            &renewal.config.data,
            (images.clone(), tenant.clone()),
        );
        let operator = operator.with_kubernetes(kubernetes.clone()).with_layer(&renewal.config);
        let secrets_key = renewal.certificate.current().sealing_keys().key(&[]);
        let movable = renewal.config.kubernetes.is_none().then(|| backups.store.clone());
        let (own, nodes) = ((tenant.clone(), host.clone()), renewal.control_nodes.clone());
        let moves = movable.map(|store| DiskMoves::serve(store, own, nodes, peers.clone()));
        let with_restic =
            BackupParts::of_host(&renewal.config, backups.clone(), &renewal.certificate);
        let ways = (last_peer.clone(), renewal.control_nodes.clone());
        let deps = AgentDependencies {
            disk: renewal.disk.clone(),
            driver: driver.clone(),
            images: images.clone(),
            control_nodes: renewal.control_nodes.clone(),
            profile: Arc::new(profile_reader(&renewal.config, driver.clone(), ways)),
            clock: renewal.clock.clone(),
            tenant,
            host,
            secrets: (Arc::new(secrets_key), renewal.entropy.clone()),
            run_id: u64::from(std::process::id()),
            volumes: Some(backups.store.clone()),
            backups: Some(with_restic),
            mover: moves.clone().map(|moves| Arc::new(moves) as _),
            peers: Some(peers.clone()),
        };
        let owner = renewal.certificate.current().identity().to_string();
        let usage = UsageHandle::start(&renewal.config, &owner, renewal.clock.clone()).await;
        // Dropping the set aborts the tasks.
        let mut tasks = JoinSet::new();
        tasks.spawn(renewal.clone().run());
        tasks.spawn(Box::pin(peers.clone().run(peer_network(&renewal, last_peer.clone()))));
        let (notices, joined) = renewal.watch_acceptance(&mut tasks).await;
        let (mut rejoined, mut handover) = (false, None);
        let ends = async {
            tokio::select! {
                biased;
                () = &mut until => {}
                Ok(()) = joined => rejoined = true,
                next = operator.run() => handover = Some(next),
            }
        };
        let scratch = drivers::scratch(&renewal.config, &backups);
        let (link, volumes) = (Some(link), Some(backups.clone()));
        let parts = HostParts { notices, link, usage: usage.clone(), volumes, moves, scratch };
        Box::pin(run_with(renewal.config.clone(), deps, parts, ends)).await?;
        if let Some(usage) = usage {
            usage.stop().await;
        }
        tasks.shutdown().await;
        if !rejoined {
            return Ok(handover);
        }
        if let Some(bundle) =
            install_next_identity(&renewal.disk, &*driver, &renewal.config).await?
        {
            renewal.certificate.replace(bundle);
            renewal.control_nodes.reset(known_addresses(&renewal.disk, &renewal.config).await);
        }
    }
}

fn peer_network(
    renewal: &CertificateRenewal<ControlNetwork, RealDisk>,
    last_peer: LastPeer,
) -> PeerNetwork {
    let (address, nodes) = (renewal.config.network.address.clone(), renewal.control_nodes.clone());
    PeerNetwork {
        certificate: renewal.certificate.clone(),
        listen: PeerNetwork::all_interfaces(),
        addresses: Box::new(move || addresses(&address, last_peer.peer(), &nodes.known())),
    }
}

/// Reads the machine's description anew with each call.
fn profile_reader(
    config: &AgentConfig,
    driver: Arc<dyn Driver>,
    (last_peer, servers): (LastPeer, Arc<ControlNodePool>),
) -> impl Fn() -> HostProfile + use<> {
    let (capacity, has_guards) = (config.capacity, config.kubernetes.is_none());
    let (serial, uuid) = (config.machine.serial.clone(), config.machine.uuid.clone());
    let fingerprint = model::MachineId { serial, uuid }.fingerprint(FEATURE_LEVEL_MAX);
    let folder = folder_id(&config.data, Path::new("/sys/class/net"));
    let (network, containers) = (config.network.clone(), config.containers.clone());
    let user = if config.executables.allow_root { model::ROOT } else { model::UNPRIVILEGED };
    let (reach, cluster) = (ReachWatch::start(config.data.clone()), config.kubernetes.clone());
    move || {
        let found = discover(Path::new("/"), driver.capabilities());
        let mut profile = profile_of(&found, capacity);
        profile.agent.0 = AgentCapabilities {
            feature_level: FEATURE_LEVEL_MAX,
            addresses: addresses(&network.address, last_peer.peer(), &servers.known()),
            port_from: network.port_from,
            port_to: network.port_to,
            paths: containers.host_paths.clone().into(),
            privileges: containers.privileges().into(),
        };
        let devices = crate::host::cdi::CdiDevices::read(&containers.cdi_spec_dirs);
        devices.report(&profile.agent.privileges, &mut profile.facts);
        reach.add_problems(&mut profile.facts);
        crate::host::imported::add_facts(cluster.as_ref(), &mut profile.facts);
        for interpreter in Interpreter::ALL {
            let Some(path) = crate::host::interpreters::find(interpreter) else { continue };
            add_component(
                &mut profile.facts,
                Component::INTERPRETER,
                interpreter.name(),
                &path.to_string_lossy(),
            );
        }
        if fingerprint != 0 {
            add_component(&mut profile.facts, Component::FINGERPRINT, &fingerprint.to_string(), "");
        }
        let restic = find_restic().map(|path| path.display().to_string());
        let name = if restic.is_some() { Component::RESTIC } else { "none" };
        add_component(&mut profile.facts, Component::BACKUP, name, &restic.unwrap_or_default());
        add_component(&mut profile.facts, Component::LOG_FORWARDER, "otlp, syslog", "");
        if has_guards {
            add_component(&mut profile.facts, Component::MOVER, "1", "");
            add_component(&mut profile.facts, Component::EXECUTABLES, user, "");
            if !guard::network::lasting::is_possible() {
                let lack = Component::NO_ADDRESSES;
                add_component(&mut profile.facts, lack, lack, "");
            }
        }
        add_component(&mut profile.facts, Component::FOLDER, Component::FOLDER, &folder);
        profile
    }
}

/// Creates the agent's folder, unless it would stand in for one on a disk that is not mounted.
async fn create_folder(disk: &RealDisk, data: &Path) -> Result<(), RunError> {
    let lock = data.join("lock");
    if !lock.exists() {
        crate::host::mounts::check_folder(data, &lock).map_err(|source| storage::Fault::Io {
            attempted: "create",
            path: data.to_owned(),
            source: Arc::new(source),
        })?;
    }
    disk.create_dir(data).await?;
    keep_private(data)
}

/// Closes the agent's folder to other users: it holds the jobs' data, settings and secrets. Jobs
/// reach their own parts through mounts.
fn keep_private(data: &Path) -> Result<(), RunError> {
    let private = Permissions::from_mode(FOLDER_MODE);
    std::fs::set_permissions(data, private)
        .map_err(|source| RunError::Folder { path: data.to_owned(), source })
}

/// Control node addresses from the command line, then the saved ones.
async fn known_addresses(disk: &RealDisk, config: &AgentConfig) -> Vec<String> {
    let kept: Vec<String> = load_or_default(disk, &config.servers_path(), SERVERS_BYTES_MAX).await;
    config.servers.iter().cloned().chain(kept).collect()
}

/// The machine's description for control.
pub fn profile_of(facts: &HostFacts, capacity: Capacity) -> HostProfile {
    let components = facts.components().into_iter().map(|(id, detail)| Component {
        kind: id.kind().to_owned(),
        name: cut(&id.to_string()),
        detail: cut(&detail),
    });
    let threads = facts.cpu.threads;
    // Charts are never `stop` jobs, so they do not keep a host from taking those.
    let guarded = || facts.drivers.iter().filter(|driver| driver.kind != DriverKind::Helm);
    HostProfile {
        facts: model::Facts {
            arch: cut(&facts.arch),
            os: cut(format!("{} {}", facts.os.name, facts.os.version).trim()),
            kernel: cut(&facts.kernel),
            cpu_model: cut(&facts.cpu.model),
            cpu_count: threads,
            memory_bytes: facts.memory_bytes,
            hostname: cut(&facts.hostname),
            boot_id: cut(&facts.boot_id),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            components: components.take(model::limits::COMPONENTS_MAX).collect(),
        },
        capacity: Resources {
            cpu_millis: capacity.cpu_millis.unwrap_or(u64::from(threads) * 1_000),
            memory_bytes: capacity.memory_bytes.unwrap_or(facts.memory_bytes),
        },
        drivers: facts.drivers.iter().map(|capability| capability.kind).collect(),
        fenced: guarded().next().is_some() && guarded().all(|driver| driver.stop_jobs),
        agent: Default::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FixedClock;

    impl Clock for FixedClock {
        fn now(&self) -> model::Timestamp {
            model::Timestamp(1_700_000_000_000)
        }
    }

    /// Starts and stops an agent.
    async fn run_briefly(data: &Path) {
        let clock: Arc<dyn Clock> = Arc::new(FixedClock);
        let entropy: Arc<dyn Entropy> = Arc::new(identity::SystemEntropy::new());
        let until = std::future::ready(());
        run_host_agent(AgentConfig::new(data.to_owned()), None, clock, entropy, Box::pin(until))
            .await
            .unwrap();
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[tokio::test]
    async fn agent_folder_is_private() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("agent");
        run_briefly(&data).await;
        assert_eq!(mode(&data), 0o700, "made so");
        std::fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
        run_briefly(&data).await;
        assert_eq!(mode(&data), 0o700, "an older one is made so");
    }
}
