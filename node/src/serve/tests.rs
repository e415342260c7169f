//! Tests of whole control nodes on loopback: bootstrap, join, restart and leader transfer.

use super::{Environment, Node, ServeError, StartMode, serve};
use crate::{JoinError, NodeIdentityError, NodeJoinOptions, membership::bootstrap::bootstrap};
use api::{Tcp, network::GrpcConfig, v1};
use consensus::{Ledger, Proposal, StartError};
use identity::{CertificateBundle, SystemEntropy};
use model::{Caller, Clock, Command, Draft, Name};
use node_core::{Config, Folders, SystemClock, clock::time, peers::wrap_as_peer, port::listen};
use std::{future::pending, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};
use storage::{
    Disk,
    disk::real::{RealDisk, RealDiskConfig},
    kv::sled::{SledConfig, SledKvFactory},
};
use tokio::{
    sync::oneshot,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tonic::transport::Channel;

struct Running {
    stop: oneshot::Sender<()>,
    ended: JoinHandle<Result<(), ServeError>>,
    client: String,
}

fn config(folder: &Path) -> Config {
    let mut config = Config::default();
    config.node.data = folder.to_owned();
    config.node.client_addr = "127.0.0.1:0".to_owned();
    config.node.peer_addr = "127.0.0.1:0".to_owned();
    config.server.join_retry_ms = 50;
    config.server.stop_ms = 1_000;
    config
}

/// Waits until `look` finds something, at most 60 s.
async fn until<T, Fut: Future<Output = Option<T>>>(what: &str, look: impl Fn() -> Fut) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn run(folder: &Path, mode: StartMode) -> Running {
    run_with(config(folder), mode).await
}

async fn run_with(config: Config, mode: StartMode) -> Running {
    let folder = config.node.data.clone();
    let _ = std::fs::remove_file(folder.join("addr.json"));
    let (stop, stopped) = oneshot::channel::<()>();
    let until_stopped = async move {
        let _ = stopped.await;
    };
    let mut ended = tokio::spawn(serve(config, mode, Box::pin(until_stopped)));
    let file = folder.join("addr.json");
    let client = until("the node serves", || {
        let text = std::fs::read(&file).ok();
        std::future::ready(text.map(|text| {
            let addr: serde_json::Value = serde_json::from_slice(&text).unwrap();
            addr["client"].as_str().unwrap().to_owned()
        }))
    });
    let client = tokio::select! {
        client = client => client,
        early = &mut ended => panic!("the node ended: {early:?}"),
    };
    Running { stop, ended, client }
}

impl Running {
    async fn stop(self) {
        let _ = self.stop.send(());
        self.ended.await.unwrap().unwrap();
    }
}

fn admin(folder: &Path, addr: &str) -> Channel {
    let bundle = CertificateBundle::load(&folder.join("admin")).unwrap();
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let tls = identity::client_config(bundle.trust(), Some(&bundle), time(&clock)).unwrap();
    let wrap = move |io| wrap_as_peer(io, tls.clone(), None);
    api::network::channel(&Tcp::default(), addr, wrap, GrpcConfig::default()).unwrap()
}

async fn apply_tenant(channel: Channel, name: &str) -> Result<(), tonic::Status> {
    let tenant = Some(v1::TenantDraft {
        resource: format!("tenants/{name}"),
        display_name: name.to_owned(),
        ..Default::default()
    });
    let asked = v1::ApplyTenantRequest { tenant, ..Default::default() };
    v1::tenants_client::TenantsClient::new(channel).apply(asked).await.map(drop)
}

async fn tenants(channel: Channel) -> Vec<String> {
    let asked = v1::ListRequest::default();
    let answer = v1::tenants_client::TenantsClient::new(channel).list(asked).await;
    let tenants = answer.map(|answer| answer.into_inner().tenants).unwrap_or_default();
    tenants.into_iter().map(|tenant| tenant.meta.unwrap().name).collect()
}

async fn voters(channel: Channel) -> Option<usize> {
    let asked = v1::GetControlPlaneStatusRequest {};
    let answer = v1::control_plane_client::ControlPlaneClient::new(channel).get_status(asked).await;
    let members = answer.ok()?.into_inner().members;
    Some(members.iter().filter(|member| member.role() != v1::MemberRole::Learner).count())
}

async fn join_options(channel: Channel, server: &str) -> NodeJoinOptions {
    let kind = v1::token_kind::Kind::Node(v1::NodeToken {});
    let kind = Some(v1::TokenKind { kind: Some(kind) });
    let asked = v1::CreateTokenRequest { kind, ..Default::default() };
    let token = v1::tokens_client::TokensClient::new(channel).create(asked).await.unwrap();
    let token = token.into_inner().token.parse().unwrap();
    NodeJoinOptions { token, servers: vec![server.to_owned()], learner: false }
}

#[tokio::test]
async fn bootstrapped_node_restarts_at_another_address() {
    let folder = tempfile::tempdir().unwrap();
    let first = run(folder.path(), StartMode::Bootstrap).await;
    let client: serde_json::Value =
        serde_json::from_slice(&std::fs::read(folder.path().join("admin/client.json")).unwrap())
            .unwrap();
    assert_eq!(client["servers"][0], first.client.as_str());
    apply_tenant(admin(folder.path(), &first.client), "acme").await.unwrap();
    let locked =
        serve(config(folder.path()), StartMode::Existing, Box::pin(std::future::ready(()))).await;
    assert!(matches!(locked, Err(ServeError::Storage(_))), "{locked:?}");
    first.stop().await;

    let twice =
        serve(config(folder.path()), StartMode::Bootstrap, Box::pin(std::future::ready(()))).await;
    let exists = matches!(twice, Err(ServeError::NodeIdentity(NodeIdentityError::Exists { .. })));
    assert!(exists, "{twice:?}");
    let again = run(folder.path(), StartMode::Existing).await;
    let names = until("the tenant is still there", || async {
        Some(tenants(admin(folder.path(), &again.client)).await).filter(|names| !names.is_empty())
    });
    assert_eq!(names.await, ["acme"]);
    again.stop().await;
}

/// The settings of a build that knows feature levels up to `rules_max`.
fn knowing(rules_max: u32, folder: &Path) -> Config {
    let mut config = config(folder);
    config.raft.feature_level_max = rules_max;
    config
}

#[tokio::test]
async fn build_without_current_rules_level_cannot_join_or_start() {
    const LEVEL: u32 = model::FEATURE_LEVEL_MAX;
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = run_with(knowing(LEVEL, folder.path()), StartMode::Bootstrap).await;
    let channel = admin(folder.path(), &first.client);
    until("the level rises by itself", || async {
        let asked = v1::GetControlPlaneStatusRequest {};
        let mut client = v1::control_plane_client::ControlPlaneClient::new(channel.clone());
        let status = client.get_status(asked).await.ok()?.into_inner();
        (status.rules == LEVEL && status.members[0].rules_max == LEVEL).then_some(())
    })
    .await;
    let join_options = join_options(channel.clone(), &first.client).await;
    let older = || {
        serve(
            knowing(LEVEL - 1, other.path()),
            StartMode::Join(join_options.clone()),
            Box::pin(pending()),
        )
    };
    let refused = tokio::time::timeout(Duration::from_secs(60), older()).await.unwrap();
    let Err(ServeError::Join(JoinError::Refused { status, .. })) = refused else {
        panic!("{refused:?}");
    };
    assert!(status.message().contains(&format!("feature level {LEVEL} is in force")), "{status:?}");
    let mut tokens = v1::tokens_client::TokensClient::new(channel);
    let listed = tokens.list(v1::ListRequest::default()).await.unwrap().into_inner().tokens;
    assert_eq!(listed[0].uses_left, 1, "the token is good for a newer build");
    first.stop().await;
    let refused =
        serve(knowing(LEVEL - 1, folder.path()), StartMode::Existing, Box::pin(pending()))
            .await
            .unwrap_err();
    assert!(matches!(refused, ServeError::Ledger(StartError::FeatureLevel(_))), "{refused:?}");
    assert_eq!(refused.lasting().map(|(reason, _)| reason), Some("RULES_UNKNOWN"));
    run_with(knowing(LEVEL, folder.path()), StartMode::Existing).await.stop().await;
}

#[tokio::test]
async fn node_does_not_enter_the_group_of_a_control_plane_with_old_rules() {
    const OLD: u32 = model::FEATURE_LEVEL_MIN - 1;
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = run_with(knowing(OLD, folder.path()), StartMode::Bootstrap).await;
    let channel = admin(folder.path(), &first.client);
    let status = || async {
        let mut client = v1::control_plane_client::ControlPlaneClient::new(channel.clone());
        let status = client.get_status(v1::GetControlPlaneStatusRequest {}).await.ok()?;
        Some(status.into_inner()).filter(|status| status.rules == OLD)
    };
    until("the level rises by itself", status).await;
    let mode = StartMode::Join(join_options(channel.clone(), &first.client).await);
    let refused = serve(config(other.path()), mode, Box::pin(pending())).await.unwrap_err();
    assert!(
        matches!(refused, ServeError::Join(JoinError::OldControlPlane { level: OLD })),
        "{refused:?}"
    );
    assert_eq!(status().await.unwrap().members.len(), 1);
    first.stop().await;
}

#[tokio::test]
async fn start_without_identity_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let refused =
        serve(config(folder.path()), StartMode::Existing, Box::pin(std::future::ready(()))).await;
    assert!(matches!(refused, Err(ServeError::NodeIdentity(NodeIdentityError::Missing { .. }))));
}

#[tokio::test]
async fn foreign_folder_is_rejected_and_unchanged() {
    let place = tempfile::tempdir().unwrap();
    let (foreign, missing) = (place.path().join("foreign"), place.path().join("missing"));
    std::fs::create_dir(&foreign).unwrap();
    std::fs::set_permissions(&foreign, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::write(foreign.join("notes"), "precious").unwrap();
    let refused =
        serve(config(&foreign), StartMode::Bootstrap, Box::pin(std::future::ready(()))).await;
    assert!(matches!(refused, Err(ServeError::Foreign { .. })), "{refused:?}");
    for folder in [&foreign, &missing] {
        let refused =
            serve(config(folder), StartMode::Existing, Box::pin(std::future::ready(()))).await;
        let none =
            matches!(refused, Err(ServeError::NodeIdentity(NodeIdentityError::Missing { .. })));
        assert!(none, "{refused:?}");
    }
    assert_eq!(std::fs::metadata(&foreign).unwrap().permissions().mode() & 0o777, 0o755);
    assert_eq!(std::fs::read_dir(&foreign).unwrap().count(), 1, "something was put in");
    assert!(!missing.exists(), "a folder was made");
}

#[tokio::test]
async fn interrupted_bootstrap_continues_in_same_folder() {
    let place = tempfile::tempdir().unwrap();
    for left in ["identity", "admin", "lost+found"] {
        std::fs::create_dir(place.path().join(left)).unwrap();
    }
    std::fs::write(place.path().join("lock"), "").unwrap();
    run(place.path(), StartMode::Bootstrap).await.stop().await;
}

#[tokio::test]
async fn three_nodes_accept_writes_anywhere_and_survive_leader_stop() {
    let folders: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut nodes = vec![run(folders[0].path(), StartMode::Bootstrap).await];
    let first = admin(folders[0].path(), &nodes[0].client);
    for folder in &folders[1..] {
        let join_options = join_options(first.clone(), &nodes[0].client).await;
        nodes.push(run(folder.path(), StartMode::Join(join_options)).await);
    }
    until("all three vote", || async { voters(first.clone()).await.filter(|voters| *voters == 3) })
        .await;
    // Most of these nodes are followers.
    for (number, node) in nodes.iter().enumerate() {
        let channel = admin(folders[0].path(), &node.client);
        apply_tenant(channel, &format!("by-{number}")).await.unwrap();
    }
    nodes.remove(0).stop().await;
    let channel = admin(folders[0].path(), &nodes[0].client);
    until("the others take writes", || async {
        apply_tenant(channel.clone(), "without-the-first").await.ok()
    })
    .await;
    assert_eq!(tenants(channel).await, ["by-0", "by-1", "by-2", "without-the-first"]);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn node_with_lost_log_is_rejected_and_starts_no_new_cluster() {
    let place = tempfile::tempdir().unwrap();
    let folders = Folders::new(place.path());
    let first = run(place.path(), StartMode::Bootstrap).await;
    apply_tenant(admin(place.path(), &first.client), "acme").await.unwrap();
    first.stop().await;
    // First only the log, as an operator with a damaged log might try, then everything except the
    // identity.
    for gone in [&[folders.log()][..], &[folders.snapshots(), folders.kv()][..]] {
        for folder in gone {
            std::fs::remove_dir_all(folder).unwrap();
        }
        let refused =
            serve(config(place.path()), StartMode::Existing, Box::pin(std::future::ready(())))
                .await;
        let Err(ServeError::Ledger(error @ StartError::LogLost { .. })) = refused else {
            panic!("{gone:?}: {refused:?}");
        };
        assert!(error.to_string().contains("must not vote again"), "{error}");
        assert!(!folders.log().exists(), "a log was made");
    }
}

#[tokio::test]
async fn data_folder_is_readable_by_owner_only() {
    let place = tempfile::tempdir().unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let set = |path: &Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let new = place.path().join("new");
    let existing = place.path().join("existing");
    std::fs::create_dir(&existing).unwrap();
    set(&existing, 0o755);
    for data in [new, existing] {
        run(&data, StartMode::Bootstrap).await.stop().await;
        assert_eq!(mode(&data), 0o700);
        let segment = Folders::new(&data).log().join("segment-0000000001");
        assert_eq!(mode(&segment), 0o600);
        // The next start restores changed permissions.
        set(&data, 0o755);
        run(&data, StartMode::Existing).await.stop().await;
        assert_eq!(mode(&data), 0o700);
    }
}

/// Blocks the single thread of `disk` until the returned pipe is opened for writing.
async fn jam(disk: &RealDisk, place: &Path) -> std::path::PathBuf {
    let pipe = place.join("pipe");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(made.success());
    // Opening a pipe for reading blocks until it is opened for writing.
    let (jammed, opened) = (disk.clone(), pipe.clone());
    tokio::spawn(async move { jammed.sync_dir(&opened).await });
    until("the thread is busy", || {
        let (behind, path) = (disk.clone(), pipe.clone());
        tokio::spawn(async move { behind.exists(&path).await });
        std::future::ready((disk.status().waiting > 1).then_some(()))
    })
    .await;
    pipe
}

/// The first node of a cluster, and its bulk disk, which has one thread.
async fn first_node(folder: &Path) -> (Node, RealDisk) {
    let config = config(folder);
    let folders = Folders::new(folder);
    let disk = RealDisk::start(&Default::default()).unwrap();
    let one = RealDiskConfig { threads: 1, ..RealDiskConfig::new() };
    let bulk_disk = RealDisk::start(&one).unwrap();
    let (clock, entropy) = (Arc::new(SystemClock), Arc::new(SystemEntropy::new()));
    bootstrap(&disk, &config, (clock.now(), &*entropy)).await.unwrap();
    let (client, peer) = listen(Tcp::default(), &config).await.unwrap();
    let env = Environment {
        network: Tcp::default(),
        disk,
        bulk_disk: bulk_disk.clone(),
        kv_home: SledKvFactory::new(SledConfig::new(folders.kv())),
        clock,
        entropy,
        runtimes: {
            let here = tokio::runtime::Handle::current;
            crate::Runtimes { raft: here(), operators: here(), actors: here() }
        },
    };
    let mut node = Box::pin(Node::start(config, env, client, peer)).await.unwrap();
    node.registered().await;
    (node, bulk_disk)
}

#[tokio::test]
async fn node_fails_when_a_port_ends() {
    for (index, name) in ["client port", "peer port", "web port"].into_iter().enumerate() {
        let place = tempfile::tempdir().unwrap();
        let (mut node, _) = Box::pin(first_node(place.path())).await;
        let mut web = tokio::spawn(pending::<()>());
        [&node.client_port, &node.peer_port, &web][index].abort();
        let error = super::result_of(Some(node.ended(Some(&mut web)).await)).unwrap_err();
        assert!(error.to_string().contains(name) && error.lasting().is_none(), "{error}");
        node.stop().await;
    }
}

#[tokio::test]
async fn writes_do_not_wait_behind_images_and_snapshots() {
    let place = tempfile::tempdir().unwrap();
    let (node, bulk_disk) = Box::pin(first_node(place.path())).await;
    let pipe = jam(&bulk_disk, place.path()).await;
    let name = Name::new("acme").unwrap();
    let (labels, annotations) = Default::default();
    let draft = Draft { name, labels, annotations, if_revision: None };
    let outcome = node.context().ledger.propose(Proposal {
        command: Command::ApplyTenant { draft, display_name: "Acme".to_owned() },
        caller: Caller::System,
        request_id: None,
        deadline: Instant::now() + Duration::from_secs(20),
    });
    assert!(outcome.await.unwrap().result.is_ok());
    assert!(bulk_disk.status().waiting > 0, "the jam broke up before the write was done");
    drop(std::fs::OpenOptions::new().write(true).open(&pipe).unwrap());
    node.stop().await;
}
