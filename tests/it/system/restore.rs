//! All control nodes and their disks are lost. A new node starts from a backup and the cluster's authority.
//! Agents and operators reconnect by themselves, and jobs hardly notice.

use crate::{BINARY, acme_of, images, system::loss};
use std::{collections::BTreeMap, fs, path::Path};
use tests::{Cluster, ClusterSettings, until};

/// Starts the first node with flags that it rejects. Returns the error.
fn refused(cluster: &mut Cluster, backup: &Path, authority: &Path) -> String {
    cluster.spawn_node_with(0, &flags(backup, authority));
    assert_eq!(cluster.ended(0), 1, "{}", cluster.node_log(0));
    cluster.node_log(0)
}

fn flags(backup: &Path, authority: &Path) -> [String; 4] {
    let [backup, authority] = [backup, authority].map(|path| path.display().to_string());
    ["--restore".to_owned(), backup, "--authority".to_owned(), authority]
}

/// The guards of a deployment on each host.
fn guards(cluster: &Cluster, deployment: &str) -> Vec<BTreeMap<String, i32>> {
    let of = |agent| {
        let all = cluster.guard_pids(agent).into_iter();
        all.filter(|(job, _)| job.contains(deployment)).collect()
    };
    (0..cluster.agents.len()).map(of).collect()
}

fn copy_authority(cluster: &Cluster) -> std::path::PathBuf {
    let authority = cluster.root().join("authority");
    fs::create_dir(&authority).unwrap();
    for file in ["authority.pem", "authority.key"] {
        let from = cluster.nodes[0].folder.join("identity").join(file);
        fs::copy(from, authority.join(file)).unwrap();
    }
    authority
}

fn state(cluster: &Cluster, deployment: &str) -> String {
    let words = ["-t", "acme", "get", "deployment", deployment];
    cluster.ask(&[0], &words).map_or_else(String::new, |deployment| deployment["state"].to_string())
}

#[test]
fn cluster_is_restored_from_a_backup_and_its_authority() {
    let mut cluster = acme_of(BINARY, ClusterSettings::new(1), 2);
    loss::deploy(&cluster, "keep", "keep_running");
    loss::deploy(&cluster, "again", "keep_running");
    let set = ["-t", "acme", "secret", "set", "db", "password=s3cret"];
    cluster.cli(&set).ok();
    let backup = cluster.root().join("state.backup");
    cluster.cli(&["control", "backup", backup.to_str().unwrap()]).ok();
    // Changes after the backup: one more deployment, and another one with a used name.
    loss::deploy(&cluster, "late", "keep_running");
    cluster.cli(&["-t", "acme", "delete", "deployment", "again"]).ok();
    until("it is gone", 60, || state(&cluster, "again").is_empty());
    loss::deploy(&cluster, "again", "keep_running");
    let (kept, late) = (guards(&cluster, "keep"), guards(&cluster, "late"));
    assert_eq!(kept.iter().map(BTreeMap::len).sum::<usize>(), 4, "{kept:?}");

    let authority = copy_authority(&cluster);
    let old = cluster.node_id(0);
    cluster.kill_node(0);
    fs::remove_dir_all(&cluster.nodes[0].folder).unwrap();

    let place = cluster.root().to_owned();
    let (life, dice) = (identity::AuthorityConfig::default(), identity::SystemEntropy::new());
    let foreign = place.join("foreign");
    fs::create_dir(&foreign).unwrap();
    let another = identity::Name::new("another").unwrap();
    identity::Authority::generate(another, 1, &dice, life).unwrap().save(&foreign).unwrap();
    let other = refused(&mut cluster, &backup, &foreign);
    assert!(other.contains("the authority to control plane another"), "{other}");
    let none = refused(&mut cluster, &backup, &place);
    assert!(none.contains("authority.key"), "{none}");
    let damaged = refused(&mut cluster, &authority.join("authority.pem"), &authority);
    assert!(damaged.contains("muster control backup"), "{damaged}");
    assert!(!cluster.nodes[0].folder.join("log").exists(), "a refusal leaves nothing");
    cluster.launch_node(0, &flags(&backup, &authority));
    until("it leads alone", 30, || {
        cluster.cli(&["control", "status"]).stdout.contains("1 of 1 voters up, may lose 0\n")
    });
    assert!(cluster.node_id(0) > old + 1_000_000, "no id is used twice");
    let again = cluster.cli(&set).ok();
    assert!(again.contains("unchanged"), "{again}");
    let read = cluster.cli(&["-t", "acme", "secret", "rotate-keys"]).ok();
    assert!(
        read.contains("encrypts 1 secret"),
        "the authority decrypts the backup's secrets: {read}"
    );
    until("the newer jobs are listed", 60, || {
        let status = cluster.cli(&["-t", "acme", "status"]).stdout;
        status.contains("late has 4 jobs newer than the restored backup")
    });
    assert_eq!(guards(&cluster, "late"), late, "the backup lacks them, and they keep running");
    cluster.cli(&["-t", "acme", "rollout", "accept-backup", "late", "--yes"]).ok();
    until("exactly the jobs of the backup run", 60, || {
        let all_run = ["keep", "again"].iter().all(|name| state(&cluster, name) == "\"RUNNING\"");
        all_run && guards(&cluster, "late").iter().all(BTreeMap::is_empty)
    });
    assert_eq!(guards(&cluster, "keep"), kept, "unchanged jobs were not restarted");
    assert_eq!(guards(&cluster, "again").iter().map(BTreeMap::len).sum::<usize>(), 4);
    // The image is known but was lost with the disk. It is pushed again, and the cluster grows.
    loss::deploy(&cluster, "more", "keep_running");
    assert_eq!(loss::hosts(&cluster, "more").len(), 4);
    cluster.grow(&[]);
    // With the flags, a node on a new disk would start a second cluster, so the flags must be removed.
    cluster.kill_node(0);
    cluster.spawn_node_with(0, &flags(&backup, &authority));
    assert_eq!(cluster.ended(0), 2, "{}", cluster.node_log(0));
    assert!(cluster.node_log(0).contains("start it without --restore"), "{}", cluster.node_log(0));
    cluster.launch_node(0, &[]);
    until("both vote", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("2 of 2 voters up")
    });
    until("all runs on", 60, || state(&cluster, "more") == "\"RUNNING\"");
}

#[test]
fn later_host_keeps_its_jobs_and_tokens_wait_for_a_confirmation() {
    if !prerequisites::require_programs(&["curl"]) {
        return;
    }
    let mut cluster = acme_of(BINARY, ClusterSettings::new(1), 1);
    let token = cluster.token(&["--kind", "agent", "--tenant", "acme"]);
    let api_token = cluster.token(&["--kind", "api", "--name", "admin"]);
    let backup = cluster.root().join("state.backup");
    cluster.cli(&["control", "backup", backup.to_str().unwrap()]).ok();
    cluster.add_agent("acme", "h2", &[]);
    cluster.cli(&["-t", "acme", "cluster", "add-host", "north", "h2"]).ok();
    loss::deploy(&cluster, "late", "keep_running");
    let late = guards(&cluster, "late");
    assert!(!late[1].is_empty(), "{late:?}");

    let authority = copy_authority(&cluster);
    cluster.kill_node(0);
    fs::remove_dir_all(&cluster.nodes[0].folder).unwrap();
    cluster.launch_node(0, &flags(&backup, &authority));
    let status = || cluster.cli(&["-t", "acme", "status"]).stdout;
    until("the later host waits", 60, || status().contains("Host h2 waits for approval"));
    let problems = || cluster.status()["problems"].to_string();
    for part in ["admin (admin)", "Restored hosts: acme/h1."] {
        assert!(problems().contains(part), "{}", problems());
    }
    assert!(status().contains("Tokens are off"), "{}", status());
    cluster.cli(&["-t", "acme", "host", "approve", "h2"]).ok();
    until("its jobs are listed", 60, || status().contains("late has 4 jobs newer"));
    assert_eq!(guards(&cluster, "late"), late, "no job has stopped");

    cluster.launch_agent(("acme", "h3"), (&token, "h3"), &[]);
    let log = cluster.root().join("agent-h3.log");
    until("the token is off", 60, || {
        fs::read_to_string(&log).unwrap_or_default().contains("the token is off")
    });
    let answer = || {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"]);
        curl.args(["--oauth2-bearer", &api_token, "--cacert"]);
        curl.arg(cluster.nodes[0].folder.join("admin/ca.pem"));
        curl.arg(format!("https://{}/v1/tenants/acme/hosts/h1", cluster.web_addr(0)));
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    assert_eq!(answer(), "401");
    assert!(cluster.cli(&["token", "list"]).ok().contains("off until"));
    cluster.cli(&["token", "confirm"]).ok();
    assert_eq!(answer(), "200");
    until("its machine joins", 60, || cluster.contacts("acme", &[0]).contains_key("h3"));
    assert!(!cluster.status().to_string().contains("Tokens are off"));
}

#[test]
fn one_command_restores_state_images_and_audit_log_from_the_repository() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let mut cluster = acme_of(BINARY, ClusterSettings::new(1), 1);
    let image = images::ticker(cluster.root(), "1.0.0");
    cluster.cli(&["-t", "acme", "image", "push", image.to_str().unwrap()]).ok();
    let [vault, password] = ["vault", "password"].map(|name| cluster.root().join(name));
    let [address, file] = [&vault, &password].map(|path| path.display().to_string());
    let settings =
        [("REPOSITORY", &*address), ("PASSWORD_FILE", &file), ("INCLUDE_AUTHORITY_KEY", "true")];
    let settings = settings.map(|(key, value)| (format!("MUSTER_BACKUPS__{key}"), value.into()));
    cluster.stop_node(0);
    cluster.restart_node_with(0, settings.into());
    until("the missing password is a problem", 60, || {
        cluster.cli(&["control", "status"]).stdout.contains("problem with its backup repository")
    });
    fs::write(&password, "sesame\n").unwrap();
    let uploaded = cluster.cli(&["control", "backup", "--upload"]);
    assert!(uploaded.stderr.contains("has the authority's key"), "{uploaded:?}");
    assert!(cluster.status()["members"][0]["last_upload_at"].is_string());
    let folder = cluster.nodes[0].folder.clone();
    let files = || fs::read_dir(folder.join("blobs/blobs/sha256")).unwrap().count();
    let before = files();
    cluster.kill_node(0);
    fs::remove_dir_all(&folder).unwrap();

    let flags = ["--restore", &address, "--password-file", &file].map(str::to_owned);
    fs::write(&password, "wrong").unwrap();
    cluster.spawn_node_with(0, &flags);
    assert_eq!(cluster.ended(0), 1);
    assert!(cluster.node_log(0).contains("password does not open"), "{}", cluster.node_log(0));
    assert!(!folder.join("restic").exists(), "a failure leaves nothing");
    fs::write(&password, "sesame").unwrap();
    cluster.launch_node(0, &flags);
    assert_eq!((files(), before > 0), (before, true));
    until("the audit log has its earlier records", 60, || {
        let records = cluster.cli(&["audit", "-A"]).stdout;
        records.contains("control.backup.begin") && records.contains("control.restore")
    });
}
