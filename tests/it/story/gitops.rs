//! Three sites follow a repository in Gitea, through a broken update, mistakes and the death of the leader. Afterwards the
//! history and the audit log tell what happened, and a second application goes through staging and production.

mod afterwards;
mod environments;
pub(super) mod repository;
mod restore;
mod secrets;

use super::{
    Steps, browser,
    tasks::apply,
    tenant,
    web::{add_host, pids, run},
};
use model::{Name, NodeId};
use repository::{PASSWORD, Repository, WEBHOOK_TOKEN};
use serde_json::Value;
use std::{fs, path::Path, process::Command};
use tests::{Cluster, CommandOutput, number, until, until_some};

const WORKS: &str = "#!/bin/sh\nexec sleep 600\n";
const CRASHES: &str = "#!/bin/sh\necho 'the database is missing' >&2\nexit 1\n";
const SHOP_FILE: &str = "stores/shop/shop.yaml";
const SHOP: &str = r#"apiVersion: muster/v1
kind: Deployment
metadata: {name: shop}
spec:
  package: shop
  version: "${content.version}"
  targets: {selector: {kind: shop}}
---
apiVersion: muster/v1
kind: Package
metadata: {name: shop}
spec:
  version: "${content.version}"
  applications:
  - name: web
    version: 1.0.0
    driver: exec
    image: ./image
    numPartitions: 1
    onDisconnect: keep_running
"#;

/// The ids of the commits that the story asks about afterwards.
struct Commits {
    first: String,
    broken: String,
    emptied: String,
    mistyped: String,
    repaired: String,
    approved: String,
}

fn manifest(kind: &str, metadata: &str, spec: &str) -> String {
    format!("apiVersion: muster/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n")
}

/// Makes the node that follows the tenant's sources the leader, and returns its index.
fn let_the_owner_lead(cluster: &Cluster) -> usize {
    let ids: Vec<_> = (0..3).map(|node| NodeId(cluster.node_id(node))).collect();
    let id = actors::ownership::tenant_owner(&ids, &Name::new("acme").unwrap()).unwrap();
    let owner = ids.iter().position(|other| *other == id).unwrap();
    until("the owner leads", 30, || {
        cluster.leader() == owner
            || cluster.cli(&["control", "transfer-leader", &id.0.to_string()]).code == 0
    });
    owner
}

fn write_image(repository: &Repository, version: &str, script: &str) {
    let folder = repository.clone.join("stores/shop");
    let image = crate::images::image(&folder, "web", version, script);
    let _ = fs::remove_dir_all(folder.join("image"));
    fs::rename(image, folder.join("image")).unwrap();
}

/// A commit of the source `stores`, once it has this state.
#[track_caller]
fn await_state(cluster: &Cluster, id: &str, state: &str) -> Value {
    until_some(&format!("commit {id} is {state}"), 90, || {
        let status = run(cluster, &["source", "status", "stores", "-o", "json"]);
        let status: Value = serde_json::from_str(&status.stdout).ok()?;
        let mut commits = status["commits"].as_array()?.iter();
        commits.find(|commit| commit["id"] == id && commit["state"] == state).cloned()
    })
}

fn wait_for(cluster: &Cluster, commit: &str) -> CommandOutput {
    run(cluster, &["source", "status", "stores", "--commit", &commit[..7], "--wait"])
}

fn generation(cluster: &Cluster) -> u64 {
    let deployment = run(cluster, &["get", "deployment", "shop", "-o", "json"]).json();
    number(&deployment["meta"]["generation"]).unwrap()
}

/// The source polls once a day, so only webhooks bring the commits in time.
fn follow(cluster: &Cluster, repository: &Repository) {
    let password = format!("password={PASSWORD}");
    run(cluster, &["secret", "set", "git", "username=root1", &password]).ok();
    run(cluster, &["secret", "set", "hook", &format!("token={WEBHOOK_TOKEN}")]).ok();
    let (url, ca) = (&repository.https_url, fs::read_to_string(repository.files.join("ca.pem")));
    let spec = format!(
        "url: '{url}', path: stores, credentials: git, webhookSecret: hook, interval: 24h, ca: {:?}",
        ca.unwrap()
    );
    apply(cluster, &manifest("GitSource", "name: stores", &spec)).ok();
    assert_ne!(run(cluster, &["source", "sync", "stores"]).code, 0, "the repository is empty");
}

fn deploy(cluster: &Cluster, repository: &Repository) -> String {
    for site in 1..=3 {
        let metadata = format!("name: store-{site}, labels: {{kind: shop}}");
        let text = manifest("Cluster", &metadata, &format!("members: [till-{site}]"));
        repository.write(&format!("stores/sites/store-{site}.yaml"), &text);
    }
    repository.write(SHOP_FILE, SHOP);
    repository.write("places/north.yaml", &manifest("Region", "name: north", ""));
    write_image(repository, "1.0.0", WORKS);
    let commit = repository.push("Open three stores");
    wait_for(cluster, &commit).ok();
    assert!(pids(cluster).iter().all(|jobs| jobs.len() == 1), "{:?}", pids(cluster));
    commit
}

fn follow_over_ssh(cluster: &Cluster, repository: &Repository) {
    let value = |key: &str, file: &str| {
        format!("--from-file={key}={}", repository.files.join(file).display())
    };
    let (key, hosts) = (value("sshKey", "deploy-key"), value("knownHosts", "known-hosts"));
    run(cluster, &["secret", "set", "ssh", &key, &hosts]).ok();
    let spec = format!("url: '{}', ref: main, path: places, credentials: ssh", repository.ssh_url);
    apply(cluster, &manifest("GitSource", "name: places", &spec)).ok();
    run(cluster, &["source", "sync", "places"]).ok();
    run(cluster, &["get", "region", "north"]).ok();
}

/// Returns the broken commit.
fn break_the_update(cluster: &Cluster, repository: &Repository) -> String {
    write_image(repository, "2.0.0", CRASHES);
    repository.edit(SHOP_FILE, "1.0.0", "2.0.0");
    let broken = repository.push("Use the new database");
    assert_ne!(wait_for(cluster, &broken).code, 0);
    await_state(cluster, &broken, "held");
    let held = generation(cluster);
    repository.edit("stores/sites/store-3.yaml", "kind: shop", "kind: shop, floor: two");
    let unrelated = await_state(cluster, &repository.push("Note a floor"), "held");
    assert_eq!(unrelated["changed"], serde_json::json!(["tenants/acme/clusters/store-3"]));
    assert_eq!(generation(cluster), held);

    run(cluster, &["rollback", "shop", "--yes"]).ok();
    let rolled_back = generation(cluster);
    repository.git(&["mv", "stores/sites", "stores/clusters"]);
    repository.edit(SHOP_FILE, "kind: Deployment\n", "# The tills.\nkind: Deployment\n");
    let renamed = repository.push("Tidy the folder");
    until("the commit is applied", 30, || {
        run(cluster, &["source", "status", "stores", "-o", "json"]).stdout.contains(&renamed)
    });
    assert_eq!(generation(cluster), rolled_back);
    let status = run(cluster, &["source", "status", "stores"]).stdout;
    assert!(status.contains("operator:admin") && status.contains("spec.version"), "{status}");
    run(cluster, &["status", "shop", "--wait"]).ok();
    broken
}

/// The plan of the working tree, as a viewer gets it.
fn plan_as_viewer(cluster: &Cluster, repository: &Repository) -> String {
    cluster.cli(&["role", "bind", "ci", "viewer", "--tenant", "acme"]).ok();
    let (identity, server) = (cluster.root().join("ci"), cluster.client_addr(0));
    let token = cluster.token(&["--kind", "operator", "--name", "ci"]);
    cluster.run(&identity, &server, &["login", "--token", &token]).ok();
    assert_ne!(cluster.run(&identity, &server, &["-t", "acme", "stop", "shop", "--yes"]).code, 0);
    let words = ["-t", "acme", "plan", "--source", "stores", "-o", "markdown"];
    let output =
        cluster.command(&identity, &server, &words).current_dir(&repository.clone).output();
    CommandOutput::of(&output.unwrap()).ok()
}

/// Returns the commit that empties the folder, and the one with the mistyped selector.
fn make_mistakes(cluster: &Cluster, repository: &Repository) -> (String, String) {
    repository.git(&["rm", "-r", "--quiet", "stores"]);
    repository.write("stores/.keep", "");
    let emptied = repository.push("Move everything");
    await_state(cluster, &emptied, "rejected");
    assert!(run(cluster, &["status"]).stdout.contains("stores"));

    repository.git(&["revert", "--no-commit", "HEAD"]);
    repository.edit(SHOP_FILE, "targets:", "tagrets:");
    let error = &await_state(cluster, &repository.push("Bring it back"), "rejected")["errors"][0];
    assert_eq!((&error["file"], &error["line"]), (&SHOP_FILE.into(), &8.into()), "{error}");

    repository.edit(
        SHOP_FILE,
        "tagrets: {selector: {kind: shop",
        "targets: {selector: {kind: shpo",
    );
    let plan = plan_as_viewer(cluster, repository);
    assert!(plan.contains("3 clusters") && plan.contains("approv"), "{plan}");
    let mistyped = repository.push("Correct the field");
    await_state(cluster, &mistyped, "waiting");
    (emptied, mistyped)
}

fn look_at_the_console(cluster: &Cluster) {
    let status = Command::new("python3")
        .args(["-B", "git.py", cluster.cli(&["ui"]).ok().trim()])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/browser"))
        .status();
    assert!(status.unwrap().success(), "the script has failed");
}

fn repair_while_the_leader_dies(cluster: &mut Cluster, repository: &Repository) -> String {
    let leader = let_the_owner_lead(cluster);
    repository.edit(SHOP_FILE, "shpo", "shop");
    write_image(repository, "3.0.0", WORKS);
    repository.edit(SHOP_FILE, "2.0.0", "3.0.0");
    fs::write(repository.files.join("hold"), "").unwrap();
    let repaired = repository.push("Repair the shop");
    until("the leader fetches", 30, || repository.files.join("held").exists());
    cluster.kill_node(leader);
    fs::remove_file(repository.files.join("hold")).unwrap();
    await_state(cluster, &repaired, "updating");
    cluster.restart_node(leader);
    wait_for(cluster, &repaired).ok();
    repaired
}

fn close_a_store(cluster: &Cluster, repository: &Repository) -> String {
    repository.edit("stores/clusters/store-3.yaml", "kind: shop", "kind: closed");
    let commit = repository.push("Close a store");
    await_state(cluster, &commit, "waiting");
    let approved = run(cluster, &["source", "approve", "stores", &commit[..7], "--yes"]);
    assert!(format!("{}{}", approved.stdout, approved.stderr).contains("store-3"), "{approved:?}");
    approved.ok();
    wait_for(cluster, &commit).ok();
    until("its job has stopped", 30, || pids(cluster).iter().map(Vec::len).eq([1, 1, 0]));
    commit
}

#[test]
fn three_sites_follow_a_repository() {
    if !browser::require(&["gitea", "git", "ssh-keygen", "openssl", "sops"]) {
        return;
    }
    let (mut steps, mut cluster) = (Steps::begin("gitops"), tenant(3));
    for site in 1..=3 {
        add_host(&mut cluster, &format!("till-{site}"));
    }
    let web = cluster.web_addr(let_the_owner_lead(&cluster));
    let repository =
        Repository::start(cluster.root(), &format!("https://{web}/hooks/git/acme/stores"));
    follow(&cluster, &repository);
    steps.done("three control nodes, three hosts and Gitea run");

    let first = deploy(&cluster, &repository);
    steps.done("a push deploys to three sites by webhook");
    follow_over_ssh(&cluster, &repository);
    steps.done("a second source follows another folder over SSH");
    let broken = break_the_update(&cluster, &repository);
    steps.done("a broken update is rolled back, and unrelated commits leave it so");

    let running = (pids(&cluster), generation(&cluster));
    let (emptied, mistyped) = make_mistakes(&cluster, &repository);
    steps.done("an empty folder and a wrong field are rejected, and a mistyped selector waits");
    look_at_the_console(&cluster);
    assert_eq!((pids(&cluster), generation(&cluster)), running);
    steps.done("the console shows it, and no job was touched");

    let repaired = repair_while_the_leader_dies(&mut cluster, &repository);
    steps.done("the leader dies during a fetch, and another node applies the commit");
    let approved = close_a_store(&cluster, &repository);
    steps.done("an approved commit removes the shop from one site");

    let commits = Commits { first, broken, emptied, mistyped, repaired, approved };
    afterwards::read_the_past(&cluster, &commits);
    afterwards::read_the_audit_log(&cluster, &commits);
    steps.done("the history shows the crashed version and its commit, and the audit log each step");

    secrets::encrypted_in_git(&cluster, &repository);
    steps.done("a secret that SOPS has encrypted reaches the jobs, and nothing else");

    environments::follow_the_guide(&cluster, &repository);
    steps.done("a version is planned, staged, certified and promoted as in the guide");
    let safe = restore::back_up(&cluster);
    environments::name_the_author(&cluster, &repository);
    steps.done("the history names the commit that changed the manifest, and not the newest one");
    restore::restore(&mut cluster, &repository, &safe);
    steps.done("an older backup is restored, and the sources adopt the jobs without a restart");
}
