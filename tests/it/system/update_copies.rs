//! An update converts the data and crashes, and the earlier version cannot read the result.

use super::waits::muster;
use crate::{BINARY, images};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tests::{Cluster, ClusterSettings, until, until_some};

/// It notes its end in the data, so that a copy shows whether it is from after the last write.
const OLD: &str = r#"#!/bin/sh
cd "$MUSTER_DATA_DIR" && test ! -e format-2 || exit 1
trap 'printf " closed" >> sales; exit' TERM
while :; do sleep 1 & wait; done
"#;
const NEW: &str =
    "#!/bin/sh\ncd \"$MUSTER_DATA_DIR\" && touch format-2 && echo converted > sales\nexit 1\n";

fn till(folder: &Path, version: &str, script: &str) -> PathBuf {
    let image = images::image(folder, "till", version, script);
    let application = json!({ "schema_version": 1, "name": "till", "version": version, "driver": "exec", "num_partitions": 1, "on_disconnect": "keep_running" });
    fs::write(image.join("application.json"), application.to_string()).unwrap();
    image
}

fn sales_file(cluster: &Cluster) -> Option<PathBuf> {
    let all = fs::read_dir(cluster.agents[0].folder.join("data/acme/shop/north/till")).ok()?;
    let folder = all.flatten().map(|entry| entry.path()).find(|path| path.is_dir())?;
    Some(folder.join("sales"))
}

fn sales(cluster: &Cluster) -> String {
    sales_file(cluster).and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default()
}

fn apply(cluster: &Cluster, kind: &str, name: &str, spec: &serde_json::Value) {
    let manifest = json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    let file = cluster.root().join("manifest.yaml");
    fs::write(&file, manifest.to_string()).unwrap();
    muster(cluster, &format!("apply -f {}", file.display())).ok();
}

/// A shop with sales and no backup policy. Its copy is required, so that the free space of the disk does not matter.
fn shop(restores_data: bool) -> Cluster {
    let mut cluster = Cluster::start(BINARY, ClusterSettings::new(1));
    cluster.cli(&["tenant", "create", "acme"]).ok();
    cluster.add_agent("acme", "h1", &[]);
    muster(&cluster, "cluster create north --members h1").ok();
    let image = till(cluster.root(), "1.0.0", OLD);
    muster(&cluster, &format!("deploy {} --name shop --cluster north", image.display())).ok();
    let file = until_some("the job has a data folder", 60, || sales_file(&cluster));
    fs::write(file, "monday").unwrap();
    let present = muster(&cluster, "get deployment shop -o json").json()["spec"].take();
    let strategy = json!({ "beforeUpdate": "required", "restoreData": restores_data });
    let spec = json!({ "package": present["package"], "version": present["version"], "targets": { "clusters": ["north"] }, "strategy": strategy });
    apply(&cluster, "Deployment", "shop", &spec);
    muster(&cluster, "status shop --wait=2m").ok();
    until("the volume is listed", 60, || muster(&cluster, "get volumes").ok().contains("in use"));
    cluster
}

fn deploy_ruinous_update(cluster: &Cluster, flags: &str) -> i32 {
    let image = till(cluster.root(), "2.0.0", NEW);
    muster(cluster, format!("deploy {} --name shop {flags}", image.display()).trim_end()).code
}

#[test]
fn rollback_returns_the_version_together_with_its_data() {
    let cluster = shop(false);
    assert_eq!(deploy_ruinous_update(&cluster, "--wait=2m"), 4);
    until("the status names the way out", 60, || {
        muster(&cluster, "status").stdout.contains("--with-data")
    });
    assert_eq!(sales(&cluster), "converted\n", "nothing is set aside without a command");
    assert!(muster(&cluster, "backup list shop/north").ok().contains("before update"));

    // A rollback without the data does not use up the copy.
    muster(&cluster, "rollback shop").ok();
    let done = muster(&cluster, "rollback shop --with-data --yes --wait=2m");
    assert!(done.code == 0 && done.stderr.contains("the data returns on north"), "{done:?}");
    assert_eq!(sales(&cluster), "monday closed");
    assert!(muster(&cluster, "get volumes").ok().contains("/replaced-"));
    assert_ne!(muster(&cluster, "rollback shop --with-data --yes").code, 0);

    let deleted = muster(&cluster, "delete deployment shop --volumes --yes --wait=2m");
    assert!(deleted.code == 0 && deleted.stderr.contains("before an update"), "{deleted:?}");
    until("no copy is left", 60, || {
        fs::read_dir(cluster.agents[0].folder.join("data/+backups")).unwrap().next().is_none()
    });
}

#[test]
fn host_restores_the_data_without_the_control_plane() {
    let mut cluster = shop(true);
    assert_eq!(deploy_ruinous_update(&cluster, ""), 0);
    until("the update has run", 60, || sales(&cluster) == "converted\n");
    cluster.kill_node(0);
    until("the earlier version runs on its data", 120, || {
        sales(&cluster) == "monday closed" && !cluster.job_pids(0).is_empty()
    });
    cluster.restart_node(0);
    until("the status says what was set aside", 120, || {
        muster(&cluster, "status shop").stderr.contains("replaced-")
    });
}
