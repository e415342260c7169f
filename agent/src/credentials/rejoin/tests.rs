//! Tests of joining another cluster and of keeping the identity.

use std::sync::Arc;

use api::{Tcp, v1};
use identity::{
    Authority, CertificateSpec, JoinToken, Principal, RotatingCertificate, SystemEntropy,
};
use model::rejection::Code;
use model::{Clock, Timestamp};
use storage::disk::real::{RealDisk, RealDiskConfig};

use super::*;
use crate::control::nodes::ControlNodePool;
use crate::credentials::enrol::{JoinOptions, time_of};
use crate::driver::{Driver, JobId, conformance::spec};
use crate::drivers::fake::FakeHost;
use crate::host_agent::folder::install_next_identity;

const NOW_MS: u64 = 1_700_000_000_000;

struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Timestamp {
        Timestamp(NOW_MS)
    }
}

#[test]
fn first_message_tells_whether_control_accepts_the_machine() {
    let welcome = |session| Message::Welcome(v1::Welcome { session, ..v1::Welcome::default() });
    let goodbye = |reason: &str, text: &str| {
        Message::Goodbye(v1::Goodbye { reason: reason.to_owned(), text: text.to_owned() })
    };
    assert_eq!(acceptance(&welcome(7)), Some(true));
    assert_eq!(acceptance(&welcome(0)), Some(false));
    assert_eq!(acceptance(&goodbye("REFUSED", "UNKNOWN_TENANT: no tenant acme")), Some(false));
    assert_eq!(acceptance(&goodbye("SHUTDOWN", "this control node stops")), None);
}

#[test]
fn rejected_machine_gets_a_remedy() {
    let name = |text: &str| Name::new(text).unwrap();
    let host = (name("acme"), name("till-1"));
    for code in [
        Code::HostDeleted,
        Code::HostReplaced,
        Code::NotJoined,
        Code::UnknownHost,
        Code::UntrustedHost,
    ] {
        let said = format!("{}: so it is; {}", code.as_str(), code.remedy());
        let (why, remedy) = advice(&said, &host, Path::new("/agent"));
        assert_eq!(why, format!("{}: so it is", code.as_str()));
        for part in [
            "`muster token create --kind agent --tenant acme`",
            "`muster agent run --data /agent --host till-1 --join TOKEN`",
        ] {
            assert!(remedy.contains(part), "{remedy}");
        }
        assert!(!remedy.contains("identity"), "nothing is to be removed: {remedy}");
    }
    let (why, remedy) = advice("TOO_LARGE: a fact is long; shorten it", &host, Path::new("/agent"));
    assert_eq!((why, remedy.as_str()), ("TOO_LARGE: a fact is long", "shorten it"));
}

fn authority(cluster: &str) -> Authority {
    let (entropy, life) = (SystemEntropy::new(), identity::AuthorityConfig::default());
    let cluster = model::Name::new(cluster).unwrap();
    Authority::generate(cluster, NOW_MS, &entropy, life).unwrap()
}

fn bundle(authority: &Authority) -> CertificateBundle {
    let name = |text: &str| model::Name::new(text).unwrap();
    let principal = Principal::Agent { tenant: name("acme"), host: name("till-1") };
    let request = CertificateRequest::generate(&principal).unwrap();
    let serial = identity::random_serial(&SystemEntropy::new()).unwrap();
    let issue = CertificateSpec { principal, serial, now_ms: NOW_MS, server_names: Vec::new() };
    let certificate = authority.sign(request.request_pem(), &issue).unwrap();
    request.complete(&certificate, &authority.certificate_pem()).unwrap()
}

#[tokio::test]
async fn machine_accepted_by_its_own_cluster_keeps_its_identity() {
    let root = tempfile::tempdir().unwrap();
    let mut config = AgentConfig::new(root.path().to_owned());
    // No node listens there, so joining the other cluster never succeeds.
    config.servers = vec!["127.0.0.1:1".to_owned()];
    std::fs::create_dir_all(config.identity()).unwrap();
    let certificate = RotatingCertificate::new(bundle(&authority("c1")));
    let token = JoinToken::generate([0; 32], &SystemEntropy::new()).unwrap();
    let clock: Arc<dyn Clock> = Arc::new(FixedClock);
    let (wire, known) = ((time_of(&clock), config.wire), (config.servers.clone(), 8));
    let renewal = CertificateRenewal {
        network: Tcp::default(),
        disk: RealDisk::start(&RealDiskConfig::new()).unwrap(),
        join: Some(JoinOptions { token: token.clone(), host: Name::new("till-1").unwrap() }),
        control_nodes: Arc::new(
            ControlNodePool::new(Tcp::default(), &certificate, wire, known).unwrap(),
        ),
        entropy: Arc::new(SystemEntropy::new()),
        config,
        certificate,
        clock,
    };
    let mut tasks = JoinSet::new();
    let (notices, joined) = renewal.watch_acceptance(&mut tasks).await;
    // The channel holds one notice, so the second is sent after the first was received.
    for accepted in [false, true] {
        let notice = AcceptanceNotice { accepted, decided: oneshot::channel().0 };
        notices.as_ref().unwrap().send(notice).await.unwrap();
    }
    let ended = timeout(Duration::from_secs(30), tasks.join_next()).await;
    ended.expect("it gives up").unwrap().unwrap();
    assert!(joined.await.is_err(), "it did not join");
    assert_eq!(tokens(&renewal.disk, &renewal.config).await, [token.id()]);
}

/// Replaces identity `before` with `after`. Returns whether a job, its data and the known
/// control nodes survive.
async fn left(before: &CertificateBundle, after: &CertificateBundle, torn: bool) -> [bool; 3] {
    let root = tempfile::tempdir().unwrap();
    let config = AgentConfig::new(root.path().to_owned());
    let (folder, next) = (config.identity(), config.next_identity());
    let data = root.path().join("data/acme/shop/north/web/0@41-0");
    std::fs::create_dir_all(&data).unwrap();
    std::fs::create_dir_all(&next).unwrap();
    std::fs::write(config.agent_state_path(), "what was ordered").unwrap();
    std::fs::write(config.servers_path(), "[]").unwrap();
    std::fs::write(config.usage_path(), "what has run").unwrap();
    let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
    let host = FakeHost::new();
    let (driver, job) = (host.driver(), JobId::new("shop.web.0").unwrap());
    driver.prepare(&job, spec("web", 5)).await.unwrap();
    driver.start(&job, &[]).await.unwrap();

    before.save(&folder).unwrap();
    assert!(install_next_identity(&disk, &driver, &config).await.unwrap().is_none());
    assert!(config.agent_state_path().exists(), "nothing was set aside");
    after.save(&next).unwrap();
    if torn {
        std::fs::copy(next.join("ca.pem"), folder.join("ca.pem")).unwrap();
        assert!(CertificateBundle::load(&folder).is_err());
    }
    assert!(install_next_identity(&disk, &driver, &config).await.unwrap().is_some());
    assert_eq!(CertificateBundle::load(&folder).unwrap().serial(), after.serial());
    assert!(!config.agent_state_path().exists() && !config.usage_path().exists());
    assert!(install_next_identity(&disk, &driver, &config).await.unwrap().is_none(), "it is done");
    assert!(data.exists() || data.with_file_name("0@0-0").exists(), "it is kept for its time");
    [!host.running().is_empty(), data.exists(), config.servers_path().exists()]
}

#[tokio::test]
async fn interrupted_replacement_of_an_identity_is_finished() {
    let (one, other) = (authority("c1"), authority("c2"));
    assert_eq!(left(&bundle(&one), &bundle(&one), false).await, [true; 3], "the same host");
    assert_eq!(left(&bundle(&one), &bundle(&other), false).await, [false; 3], "another one");
    assert_eq!(left(&bundle(&one), &bundle(&other), true).await, [false; 3], "half done");
}
