//! Old versions leave the disk of a control node: generated ones by themselves, and the others by `muster prune`.

use super::waits::muster;
use crate::{BINARY, images};
use serde_json::json;
use std::{fs, path::PathBuf};
use tests::{Cluster, ClusterSettings, until};

fn folder(cluster: &Cluster, name: &str, version: &str) -> PathBuf {
    images::image(cluster.root(), name, version, &format!("#!/bin/sh\n# {name} {version}\n"))
}

#[test]
fn generated_versions_expire_and_published_ones_wait_for_a_prune() {
    let mut settings = ClusterSettings::new(1);
    let times = [("CONTENT_UNUSED", 1), ("SWEEP", 1), ("UNUSED_GRACE", 5), ("UPLOAD_IDLE", 10)];
    for (name, seconds) in times {
        settings.env.insert(format!("MUSTER_ARTIFACTS__{name}_MS"), format!("{seconds}000"));
    }
    let cluster = Cluster::start(BINARY, settings);
    cluster.cli(&["tenant", "create", "acme"]).ok();
    muster(&cluster, "cluster create north").ok();
    for (name, version) in [("shop", "1.0.0"), ("shop", "2.0.0"), ("till", "1.0.0")] {
        let image = folder(&cluster, name, version);
        muster(&cluster, &format!("deploy {} --cluster north", image.display())).ok();
    }
    for version in ["1", "2"] {
        let image = folder(&cluster, "tools", &format!("{version}.0.0"));
        let spec = json!({ "version": version, "applications": [{ "name": "tools", "version": version, "driver": "exec", "numPartitions": 1, "image": image }] });
        let package = json!({ "apiVersion": "muster/v1", "kind": "Package", "metadata": { "name": "tools" }, "spec": spec });
        let file = cluster.root().join("package.yaml");
        fs::write(&file, package.to_string()).unwrap();
        muster(&cluster, &format!("apply -f {}", file.display())).ok();
    }
    let blobs = artifact::blobs_folder(&cluster.nodes[0].folder.join("blobs"));
    let stored = || fs::read_dir(&blobs).unwrap().count();
    assert_eq!(stored(), 5);
    muster(&cluster, "delete deployment shop --yes").ok();
    until("the images of the deleted deployment have left the disk", 60, || stored() == 3);

    assert!(muster(&cluster, "prune").ok().contains("nothing to prune"));
    let plan = muster(&cluster, "prune --older-than 0s --keep 1 --dry-run").ok();
    assert!(
        plan.contains("tools@1 ") && plan.contains("1 package version, 0 tags and 1 image"),
        "{plan}"
    );
    assert_eq!(muster(&cluster, "prune --older-than 0s --keep 0").code, 1, "nobody confirms it");
    let deleted = muster(&cluster, "prune --older-than 0s --keep 0 --yes -o json").json();
    assert_eq!(deleted["items"].as_array().unwrap().len(), 4, "{deleted}");
    until("only the deployed image is left", 60, || stored() == 1);
    assert!(muster(&cluster, "get packages").ok().contains("till"));
}
