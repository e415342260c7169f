//! A job's data is wiped, dies with its machine, and stays behind on a drained host. Each loss is a problem until it is
//! accepted.

use super::{
    Steps, browser,
    tasks::apply,
    tenant,
    web::{add_host, image, run},
};
use serde_json::{Value, json};
use std::{fs, path::PathBuf};
use tests::{Cluster, job_port_flags, until, until_some};

const VOLUME: &str = "shop/north/web/0";

fn muster(cluster: &Cluster, line: &str) -> String {
    run(cluster, &line.split(' ').collect::<Vec<_>>()).ok()
}

/// The data folder of the job on a host, if it has one.
fn data_folder(cluster: &Cluster, agent: usize) -> Option<PathBuf> {
    let all = fs::read_dir(cluster.agents[agent].folder.join("data/acme/shop/north/web")).ok()?;
    all.flatten().map(|entry| entry.path()).find(|path| path.is_dir())
}

fn has_volume(cluster: &Cluster, state: &str) -> bool {
    muster(cluster, "get volumes").contains(state)
}

fn has_problem(cluster: &Cluster) -> bool {
    run(cluster, &["status"]).stdout.contains("shop lacks the data of 1 volume on north")
}

/// Waits until the job runs on the first host, and gives it data.
fn write_data(cluster: &Cluster) {
    let folder = until_some("the job has a data folder", 60, || data_folder(cluster, 0));
    fs::write(folder.join("orders"), "1 loaf").unwrap();
    until("the volume is listed", 60, || has_volume(cluster, "in use"));
    assert!(!has_problem(cluster));
}

fn waits_for_its_data(cluster: &Cluster) {
    until("the volume is lost", 60, || has_volume(cluster, "lost"));
    until("the job waits", 60, || muster(cluster, "get jobs").contains("is lost"));
    assert!(has_problem(cluster));
    assert_eq!(data_folder(cluster, 0), None, "the job has started on an empty folder");
}

fn back_up(cluster: &Cluster, repository: &str) {
    muster(cluster, "secret set backups password=correct-horse-battery");
    let spec = json!({ "deployments": ["shop"], "repository": repository, "password": "backups" });
    let policy = json!({ "apiVersion": "muster/v1", "kind": "BackupPolicy", "metadata": { "name": "nightly" }, "spec": spec });
    apply(cluster, &policy.to_string()).ok();
    muster(cluster, "backup run shop");
}

#[test]
fn lost_data_is_a_problem_until_it_is_accepted() {
    if !browser::require(&["restic"]) {
        return;
    }
    let mut steps = Steps::begin("loss");
    let mut cluster = tenant(1);
    let repository = cluster.root().join("repository");
    fs::create_dir(&repository).unwrap();
    let (repository, [from, to]) = (repository.to_str().unwrap(), job_port_flags());
    let allowed = format!("--set=containers.host_paths=[{repository:?}]");
    cluster.add_agent("acme", "h1", &["--set=network.address=127.0.0.1", &from, &to, &allowed]);
    muster(&cluster, "cluster create north --members h1");
    let image = image(&cluster, "1.0.0", json!({}));
    let file = image.join("application.json");
    let mut application: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    (application["stateless"], application["on_disconnect"]) =
        (false.into(), "keep_running".into());
    fs::write(file, application.to_string()).unwrap();
    run(&cluster, &["deploy", image.to_str().unwrap(), "--name", "shop", "--cluster", "north"])
        .ok();
    write_data(&cluster);
    back_up(&cluster, repository);
    steps.done("a job has data, and a backup");

    cluster.lose_host(0);
    fs::remove_dir_all(cluster.agents[0].folder.join("data")).unwrap();
    cluster.start_agent(0);
    waits_for_its_data(&cluster);
    steps.done("its host returns with a wiped data folder, and the job waits");

    let mut console = browser::script(&cluster, "backups.py");
    console.arg(muster(&cluster, "ui").trim());
    browser::run(console, &mut steps);
    write_data(&cluster);
    steps.done("the console shows the backup and the loss, and accepts it");

    cluster.lose_host(0);
    until("the host is declared lost", 60, || {
        run(&cluster, &["host", "declare-lost", "h1", "--yes"]).code == 0
    });
    fs::remove_dir_all(&cluster.agents[0].folder).unwrap();
    cluster.renew_token("acme", 0);
    cluster.start_agent(0);
    waits_for_its_data(&cluster);
    assert_ne!(run(&cluster, &["volume", "accept-loss", VOLUME]).code, 0, "it needs --yes");
    muster(&cluster, &format!("volume accept-loss {VOLUME} --yes"));
    write_data(&cluster);
    steps.done("a new machine joins under its name, and the job waits again");

    add_host(&mut cluster, "h2");
    muster(&cluster, "cluster add-host north h2");
    muster(&cluster, "drain h1 --without-data --yes");
    until("the job starts on the other host", 60, || data_folder(&cluster, 1).is_some());
    assert!(has_problem(&cluster) && has_volume(&cluster, "without its data from h1"));
    muster(&cluster, "volume accept-loss shop --yes");
    assert!(!has_problem(&cluster) && has_volume(&cluster, "left behind"));
    steps.done("after a drain without data the job runs, and its loss is a problem");
}
