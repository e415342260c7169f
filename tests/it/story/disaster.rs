//! An operator restores, rolls back, drains and replaces a machine with the console alone. The job says which data it has.

use super::{Steps, browser, tasks::apply, tenant, web::run};
use crate::images;
use serde_json::json;
use std::{fs, path::PathBuf};
use tests::{Cluster, CommandOutput, job_port_flags, until, until_some};

const TILL: &str = r#"#!/bin/sh
cd "$MUSTER_DATA_DIR" && test ! -e format-2 || exit 1
trap exit TERM
while :; do echo "sales: $(cat sales)"; sleep 1 & wait; done
"#;
const RUINOUS: &str =
    "#!/bin/sh\ncd \"$MUSTER_DATA_DIR\" && touch format-2 && echo converted > sales\nexit 1\n";

fn muster(cluster: &Cluster, line: &str) -> CommandOutput {
    run(cluster, &Vec::from_iter(line.split(' ')))
}

fn deploy(cluster: &Cluster, version: &str, script: &str) -> i32 {
    let image = images::image(cluster.root(), "till", version, script);
    let application = json!({ "schema_version": 1, "name": "till", "version": version, "driver": "exec", "num_partitions": 1, "on_disconnect": "keep_running" });
    fs::write(image.join("application.json"), application.to_string()).unwrap();
    muster(cluster, &format!("deploy {} --name shop --cluster north --wait=2m", image.display()))
        .code
}

fn data_folder(cluster: &Cluster, agent: usize) -> Option<PathBuf> {
    let all = fs::read_dir(cluster.agents[agent].folder.join("data/acme/shop/north/till")).ok()?;
    all.flatten().map(|entry| entry.path()).find(|path| path.is_dir())
}

fn sell(cluster: &Cluster, agent: usize, day: &str) {
    let folder = until_some("the job has a data folder", 60, || data_folder(cluster, agent));
    fs::write(folder.join("sales"), day).unwrap();
    has_sales(cluster, day);
}

fn has_sales(cluster: &Cluster, day: &str) {
    until(&format!("the job reads the sales of {day}"), 120, || {
        muster(cluster, "logs shop/north/till/0 --tail 1").stdout.contains(&format!("sales: {day}"))
    });
    muster(cluster, "status shop --wait=2m").ok();
}

/// Returns the output of the script.
fn in_console(cluster: &Cluster, step: &str) -> String {
    let mut script = browser::script(cluster, "disaster.py");
    script.args([muster(cluster, "ui").ok().trim(), step]);
    CommandOutput::of(&script.output().unwrap()).ok()
}

#[test]
fn console_brings_back_the_data() {
    if !browser::require(&["restic"]) {
        return;
    }
    let (mut steps, mut cluster) = (Steps::begin("disaster"), tenant(1));
    let repository = cluster.root().join("repository");
    fs::create_dir(&repository).unwrap();
    let (allowed, [from, to]) =
        (format!("--set=containers.host_paths=[{repository:?}]"), job_port_flags());
    let flags = ["--set=network.address=127.0.0.1", &from, &to, &allowed];
    cluster.add_agent("acme", "h1", &flags);
    muster(&cluster, "cluster create north --members h1").ok();
    assert_eq!(deploy(&cluster, "1.0.0", TILL), 0);
    sell(&cluster, 0, "monday");
    until("the volume is listed", 60, || muster(&cluster, "get volumes").stdout.contains("in use"));
    muster(&cluster, "secret set backups password=correct-horse-battery").ok();
    let spec = json!({ "deployments": ["shop"], "schedule": "30 2 29 2 *", "repository": repository, "password": "backups" });
    let policy = json!({ "apiVersion": "muster/v1", "kind": "BackupPolicy", "metadata": { "name": "nightly" }, "spec": spec });
    apply(&cluster, &policy.to_string()).ok();
    muster(&cluster, "backup run shop").ok();
    sell(&cluster, 0, "tuesday");
    muster(&cluster, "backup run shop").ok();
    sell(&cluster, 0, "wednesday");
    in_console(&cluster, "view");
    steps.done("a job has data and two backups, which a viewer cannot restore");

    for (step, day) in [("restore", "monday"), ("undo", "wednesday")] {
        in_console(&cluster, step);
        has_sales(&cluster, day);
        steps.done(step);
    }

    assert_eq!(deploy(&cluster, "2.0.0", RUINOUS), 4);
    until("the status names the way out", 60, || {
        muster(&cluster, "status").stdout.contains("--with-data")
    });
    in_console(&cluster, "roll_back");
    muster(&cluster, "status shop --wait=2m").ok();
    has_sales(&cluster, "wednesday");
    steps.done("an update ruins the data, and is rolled back with it");

    cluster.add_agent("acme", "h2", &flags);
    muster(&cluster, "cluster add-host north h2").ok();
    in_console(&cluster, "drain");
    until("the job has moved", 120, || {
        muster(&cluster, "get jobs --host h2").stdout.contains("RUNNING")
    });
    has_sales(&cluster, "wednesday");
    steps.done("a drain takes the data along");

    sell(&cluster, 1, "thursday");
    muster(&cluster, "backup run shop").ok();
    cluster.lose_host(1);
    until("the host is out of contact", 120, || {
        muster(&cluster, "get host h2").stdout.contains("LOST")
    });
    let token = in_console(&cluster, "replace");
    cluster.launch_agent(("acme", "new"), (token.trim(), "debian"), &flags);
    has_sales(&cluster, "thursday");
    assert!(data_folder(&cluster, 2).is_some());
    steps.done("a new machine replaces a dead one");

    replace_after_undo(&mut cluster, &flags);
    steps.done("a machine dies after an undone restore, and its job waits for an earlier backup");
}

fn replace_after_undo(cluster: &mut Cluster, flags: &[&str]) {
    let backups = muster(cluster, "get backups -o json").json();
    let own = backups["items"].as_array().unwrap().iter().find(|row| row["host"] == "h2");
    let backup = own.and_then(|row| row["newest"]["id"].as_str()).expect("a backup of h2");
    sell(cluster, 2, "friday");
    muster(cluster, "volume restore shop/north --yes --wait=2m").ok();
    let aside = until_some("the earlier data is listed", 60, || {
        let listed = muster(cluster, "get volumes --host h2").stdout;
        listed.split_whitespace().find(|name| name.contains("replaced-")).map(str::to_owned)
    });
    // The host would back the data up soon after its return.
    let (repository, away) = (cluster.root().join("repository"), cluster.root().join("away"));
    fs::rename(&repository, &away).unwrap();
    muster(cluster, &format!("volume use {aside} --host h2 --yes --wait=2m")).ok();
    has_sales(cluster, "friday");
    cluster.lose_host(2);
    fs::rename(&away, &repository).unwrap();
    until("the host is lost", 120, || muster(cluster, "get host h2").stdout.contains("LOST"));
    cluster.add_agent("acme", "h3", flags);
    for _ in 0..2 {
        let replaced = muster(cluster, "host replace h2 --with h3 --yes --wait=2m");
        assert_eq!(replaced.code, 3, "{replaced:?}");
    }
    let status = muster(cluster, "status").stdout;
    assert!(status.contains("muster backup list shop/north"), "{status}");
    assert!(muster(cluster, "backup list shop/north").ok().contains(backup));
    assert!(data_folder(cluster, 3).is_none(), "the job has started without its data");
    muster(cluster, &format!("volume restore shop/north --backup {backup} --yes --wait=2m")).ok();
    has_sales(cluster, "thursday");
}
