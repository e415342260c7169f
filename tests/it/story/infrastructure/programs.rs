//! The programs for hosts of several architectures. `packaging/check/aarch64.sh` runs a real one.

use super::{push, run, tenant};
use serde_json::json;
use std::{collections::BTreeMap, fs, process::Command};
use tests::{Cluster, CommandOutput, until};

/// Writes an image whose programs are scripts that name their architecture, and returns its path.
fn release(cluster: &Cluster, version: &str, architectures: &[&str]) -> String {
    let folder = cluster.root().join(format!("programs-{version}"));
    fs::create_dir_all(folder.join("muster")).unwrap();
    let described = json!({ "schema_version": 1, "name": "muster", "version": version });
    fs::write(folder.join("application.json"), described.to_string()).unwrap();
    let described = json!({ "name": "muster", "version": version });
    fs::write(folder.join("muster/package.json"), described.to_string()).unwrap();
    for architecture in architectures {
        let path = folder.join(format!("muster/package.exe.{architecture}"));
        fs::write(path, format!("#!/bin/sh\n{version} {architecture}\n")).unwrap();
    }
    folder.to_str().unwrap().to_owned()
}

fn download(cluster: &Cluster, node: usize, path: &str) -> CommandOutput {
    let info = cluster.cli(&["control", "info", &cluster.node_id(node).to_string(), "-o", "json"]);
    let url = format!("https://{}{path}", info.json()["web"].as_str().unwrap());
    CommandOutput::of(&Command::new("curl").args(["-fsSk", &url]).output().unwrap())
}

/// The hash of each architecture's program in a node's install script.
fn offered(cluster: &Cluster, node: usize) -> BTreeMap<String, String> {
    let script = download(cluster, node, "/install.sh").ok();
    let words = script.lines().find_map(|line| line.trim().strip_prefix("programs=")).unwrap();
    let pairs = words.trim_matches('\'').split(' ').map(|word| word.split_once('=').unwrap());
    pairs.map(|(name, sha256)| (name.to_owned(), sha256.to_owned())).collect()
}

/// An operator upgrades only to the programs that are set. Not even an admin can name an operator's image.
fn operator_chooses_no_program(cluster: &Cluster, pushed: &str) {
    let (ann, server) = (cluster.root().join("ann"), cluster.client_addr(0));
    cluster.cli(&["role", "bind", "ann", "operator", "--tenant", "acme"]).ok();
    let as_ann = |words: &[&str]| cluster.run(&ann, &server, &[&["-t", "acme"], words].concat());
    let own = release(cluster, "6.6.6", &["x86_64", "aarch64"]);
    as_ann(&["image", "push", &own]).ok();
    let to = |version| ["host", "upgrade", "till", "--to", version];
    let store = ["kubernetes", "push", &format!("{own}/muster"), "--version", "v1.34.3"];
    for (refused, reason) in [
        (as_ann(&to("6.6.6")), "no admin has chosen"),
        (run(cluster, &to("6.6.6")), "no admin has chosen"),
        (as_ann(&to(pushed)), "only an admin can upgrade"),
        (as_ann(&store), "only an admin stores"),
    ] {
        assert!(refused.code != 0 && refused.stderr.contains(reason), "{refused:?}");
    }
    as_ann(&to("1.0.0")).ok();
}

#[test]
fn hosts_of_all_tenants_get_the_programs_that_an_admin_has_set() {
    let has_curl = Command::new("curl").arg("--version").output().is_ok();
    if !prerequisites::require(has_curl, "install curl") {
        return;
    }
    let mut cluster = tenant(2);
    let first = release(&cluster, "1.0.0", &["x86_64", "aarch64"]);
    cluster.cli(&["role", "bind", "ann", "admin", "--tenant", "acme"]).ok();
    let (token, ann) =
        (cluster.token(&["--kind", "operator", "--name", "ann"]), cluster.root().join("ann"));
    let server = cluster.client_addr(0);
    cluster.run(&ann, &server, &["login", "--token", &token]).ok();
    let refused = cluster.run(&ann, &server, &["control", "set-programs", &first]);
    assert!(refused.code != 0 && refused.stderr.contains("admin"), "{refused:?}");
    assert_eq!(run(&cluster, &["get", "images", "-o", "name"]).ok(), "");

    cluster.cli(&["tenant", "create", "platform"]).ok();
    let set = cluster.cli(&["-t", "platform", "control", "set-programs", &first]);
    assert!(set.stderr.contains("new hosts get version 1.0.0"), "{set:?}");
    let seen = cluster.run(&ann, &server, &["control", "programs", "-o", "json"]);
    assert!(!seen.stdout.contains("platform"), "{seen:?}");
    let digest = seen.json()["programs"][0]["image"].clone();
    for node in 0..2 {
        let programs = offered(&cluster, node);
        assert_eq!(programs.keys().collect::<Vec<_>>(), ["aarch64", "x86_64"]);
        for (architecture, sha256) in programs {
            let program = download(&cluster, node, &format!("/install/muster/{sha256}")).ok();
            assert_eq!(program, format!("#!/bin/sh\n1.0.0 {architecture}\n"));
        }
    }

    // A pushed image of the same name and version reaches no host.
    let before = offered(&cluster, 0);
    let pushed = push(&cluster, "muster", "1.0.0", "echo another program");
    cluster.add_agent("acme", "till", &[]);
    run(&cluster, &["host", "upgrade", "till", "--to", "1.0.0", "--name", "up"]).ok();
    let operation = run(&cluster, &["get", "operation", "up", "-o", "json"]).ok();
    assert!(
        operation.contains(digest.as_str().unwrap()) && !operation.contains(&pushed),
        "{operation}"
    );
    assert_eq!(offered(&cluster, 0), before);
    operator_chooses_no_program(&cluster, &pushed);

    let second = release(&cluster, "2.0.0", &["x86_64", "aarch64"]);
    run(&cluster, &["control", "set-programs", &second]).ok();
    until("the other node offers them", 20, || offered(&cluster, 1) != before);
    assert_ne!(download(&cluster, 1, &format!("/install/muster/{}", before["aarch64"])).code, 0);

    // A backup has no images.
    for node in 0..2 {
        cluster.stop_node(node);
        fs::remove_dir_all(cluster.nodes[node].folder.join("blobs")).unwrap();
    }
    (0..2).for_each(|node| cluster.spawn_node(node));
    let shown = || cluster.cli(&["control", "programs"]).stderr;
    until("the loss is reported", 30, || shown().contains("no control node has the image"));
    assert_eq!(offered(&cluster, 0).keys().collect::<Vec<_>>(), [std::env::consts::ARCH]);
    run(&cluster, &["control", "set-programs", &second]).ok();
    assert_eq!(offered(&cluster, 0).len(), 2);
}
