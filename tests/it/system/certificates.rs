//! Certificates that live for 30 s instead of a year. Running nodes, agents and operators renew them before
//! they expire, without a restart. An agent or operator that was away beyond the end can come back. The
//! authority ends after 30 s too, which only other programs notice.

use crate::{BINARY, acme_of, system::loss};
use identity::{CertificateBundle, TimeSource};
use std::{
    fs,
    path::{Path, PathBuf},
};
use tests::{Cluster, ClusterSettings, certificate_contains, until};

/// Lifetime of a certificate, in ms.
const LIFE_MS: u64 = 30_000;
/// Number of expiries that the cluster survives before the agent and the operator go away.
const ENDS: usize = 2;

fn settings() -> ClusterSettings {
    let mut settings = ClusterSettings::new(3).patient();
    settings.lease_ttl_ms = 8_000;
    let lives = [("AUTHORITY_VALIDITY_MS", LIFE_MS), ("CERTIFICATE_VALIDITY_MS", LIFE_MS)];
    for (name, ms) in lives.into_iter().chain([("BACKDATE_MS", 1_000)]) {
        settings.env.insert(format!("MUSTER_CERTIFICATES__{name}"), ms.to_string());
    }
    settings
}

fn papers(folder: &Path) -> CertificateBundle {
    CertificateBundle::load(folder).unwrap()
}

fn now_ms() -> u64 {
    node::SystemClock.now_ms()
}

fn servers(cluster: &Cluster) -> String {
    (0..3).map(|index| cluster.client_addr(index)).collect::<Vec<_>>().join(",")
}

/// Creates the operator `ann`, a viewer of `acme`, and returns the folder of her identity.
fn ann(cluster: &Cluster) -> PathBuf {
    let folder = cluster.root().join("ann");
    let token = cluster.token(&["--kind", "operator", "--name", "ann"]);
    cluster.run(&folder, &servers(cluster), &["login", "--token", &token]).ok();
    cluster.cli(&["role", "bind", "ann", "viewer", "--tenant", "acme"]).ok();
    folder
}

/// Waits until each current certificate in these folders has expired. Operators send requests meanwhile.
fn outlast(cluster: &Cluster, folders: &[PathBuf], ann: &Path) {
    let ends_ms = folders.iter().map(|folder| papers(folder).not_after_ms()).max().unwrap();
    let mut writes = 0;
    until("the certificates of now have ended", 90, || {
        writes += 1;
        let text = format!("write {writes}");
        cluster.cli(&["tenant", "create", "busy", "--display-name", &text]).ok();
        cluster.run(ann, &servers(cluster), &["-t", "acme", "get", "hosts"]).ok();
        now_ms() > ends_ms
    });
}

fn curl_needs_the_lasting_copy(cluster: &Cluster) {
    let (ended, copy) =
        (cluster.nodes[0].folder.join("admin/ca.pem"), cluster.root().join("copy.pem"));
    fs::write(&copy, cluster.cli(&["control", "ca"]).ok()).unwrap();
    let trusts = |file: &Path| {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "--cacert"]).arg(file);
        curl.arg(format!("https://{}/readyz", cluster.web_addr(0)))
            .output()
            .unwrap()
            .status
            .success()
    };
    if prerequisites::require_programs(&["curl"]) {
        assert_eq!((trusts(&ended), trusts(&copy)), (false, true));
    }
}

#[test]
fn certificates_are_renewed_before_they_expire() {
    let mut cluster = acme_of(BINARY, settings(), 2);
    loss::deploy(&cluster, "keep", "keep_running");
    let (ann, before) = (ann(&cluster), cluster.all_guard_pids());
    let mut holders = vec![ann.clone(), cluster.nodes[0].folder.join("admin")];
    holders.extend(cluster.nodes.iter().map(|node| node.folder.join("identity")));
    holders.extend(cluster.agents.iter().map(|agent| agent.folder.join("identity")));
    for _ in 0..ENDS {
        outlast(&cluster, &holders, &ann);
        for holder in &holders {
            assert!(!papers(holder).has_ended(now_ms()), "{}", holder.display());
        }
        assert_eq!(cluster.contacts("acme", &[0, 1, 2]).len(), 2, "both agents are there");
        assert_eq!(cluster.all_guard_pids(), before, "no job was touched");
    }
    let node = papers(&cluster.nodes[1].folder.join("identity"));
    assert!(
        certificate_contains(&node, "localhost"),
        "other programs still know the node by its names"
    );
    // With `--wait`, no command of `ann` would renew her certificate meanwhile.
    loss::deploy_with(&cluster, "more", &["--on-disconnect", "keep_running"]);
    until("another deployment runs", 120, || {
        cluster.run(&ann, &servers(&cluster), &["-t", "acme", "get", "hosts"]).ok();
        let found = cluster.cli(&["-t", "acme", "get", "deployment", "more", "-o", "json"]).json();
        found["state"] == "RUNNING"
    });
    an_agent_and_an_operator_come_back(&mut cluster, &ann);
    a_new_administrator_gets_in(&cluster);
    curl_needs_the_lasting_copy(&cluster);
}

/// Both agents and a copy of `ann`'s identity are away until their certificates have expired.
fn an_agent_and_an_operator_come_back(cluster: &mut Cluster, ann: &Path) {
    let (away, agent) = (cluster.root().join("away"), cluster.agents[1].folder.join("identity"));
    fs::create_dir(&away).unwrap();
    for file in ["identity.pem", "ca.pem"] {
        fs::copy(ann.join(file), away.join(file)).unwrap();
    }
    let jobs = cluster.all_guard_pids();
    (0..2).for_each(|index| cluster.kill_agent(index));
    outlast(cluster, &[away.clone(), agent, cluster.agents[0].folder.join("identity")], ann);
    let refused = cluster.run(&away, &servers(cluster), &["get", "tenants"]);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("CERTIFICATE_ENDED"), "{refused:?}");
    assert!(refused.stderr.contains("muster login"), "{refused:?}");
    // Their join tokens are used up.
    (0..2).for_each(|index| cluster.start_agent(index));
    let log = cluster.root().join("agent-h2.log");
    until("the agent and the status say what to do", 60, || {
        let said = fs::read_to_string(&log).unwrap_or_default();
        let status = cluster.cli(&["-t", "acme", "status"]).stdout;
        said.contains("muster host approve h2") && status.contains("2 hosts are back")
    });
    assert!(cluster.cli(&["-t", "acme", "get", "hosts"]).ok().contains("muster host approve"));
    cluster.cli(&["-t", "acme", "host", "approve", "h1"]).ok();
    until("the approved one is back", 60, || {
        cluster.contacts("acme", &[0, 1, 2]).contains_key("h1")
    });
    assert!(!cluster.contacts("acme", &[0, 1, 2]).contains_key("h2"));
    // A new token needs no approval.
    cluster.renew_token("acme", 1);
    cluster.rename_machine(1, "debian");
    cluster.kill_agent(1);
    cluster.start_agent(1);
    until("the agent is back", 60, || cluster.contacts("acme", &[0, 1, 2]).contains_key("h2"));
    assert_eq!(cluster.all_guard_pids(), jobs, "it is the same machine, and its jobs run on");
}

/// Creates an operator's identity on a node's machine that never had one, while the node runs.
fn a_new_administrator_gets_in(cluster: &Cluster) {
    let (data, made) = (cluster.nodes[2].folder.display().to_string(), cluster.root().join("new"));
    let out = made.display().to_string();
    cluster.cli(&["storage", "admin", &data, "--out", &out]).ok();
    // The identity has the addresses of the cluster.
    let status = cluster.run(&made, "", &["control", "status"]).ok();
    assert!(status.contains("3 of 3 voters up"), "{status}");
}
