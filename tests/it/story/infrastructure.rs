//! Twenty hosts of two regions: from a spreadsheet to new agents. Their reboots and updates only change files.

pub(super) mod packages;
mod programs;

use super::{
    Steps,
    developer::manifest,
    tasks::apply,
    tenant,
    web::{pids, run},
};
use crate::BINARY;
use serde_json::json;
use std::fs;
use tests::{Cluster, ClusterSettings, until};

/// Name, region and time zone. Each has five hosts and one cluster.
const SITES: [(&str, &str, &str); 4] = [
    ("berlin", "north", "Europe/Berlin"),
    ("oslo", "north", "Europe/Oslo"),
    ("lima", "south", "America/Lima"),
    ("quito", "south", "America/Guayaquil"),
];

/// Pushes an image whose program is a shell script, and returns its digest.
fn push(cluster: &Cluster, name: &str, version: &str, script: &str) -> String {
    let folder = cluster.root().join(format!("{name}-{version}"));
    fs::create_dir_all(folder.join(name)).unwrap();
    let application = json!({ "schema_version": 1, "name": name, "version": version, "every_host": true, "limits": { "cpu_millis": 100 } });
    fs::write(folder.join("application.json"), application.to_string()).unwrap();
    fs::write(
        folder.join(name).join("package.json"),
        json!({ "name": name, "version": version }).to_string(),
    )
    .unwrap();
    fs::write(
        folder.join(name).join(format!("package.exe.{}", std::env::consts::ARCH)),
        format!("#!/bin/sh\n{script}\n"),
    )
    .unwrap();
    run(cluster, &["image", "push", folder.to_str().unwrap()]).ok().trim().to_owned()
}

fn release(cluster: &Cluster, version: &str) -> String {
    let image =
        push(cluster, "till", version, &format!("echo {version} $HTTPS_PROXY; exec sleep 3600"));
    let package = json!({ "version": version, "applications": [{ "name": "till", "version": version, "driver": "exec", "everyHost": true, "numPartitions": 1, "image": image, "stopGrace": "100ms" }] });
    let spec = json!({ "package": "till", "version": version, "targets": { "selector": { "tills": "open" } }, "strategy": { "respectMaintenance": true, "maxUnavailable": 5 } });
    apply(
        cluster,
        &(manifest("Package", "till", &package) + &manifest("Deployment", "till", &spec)),
    )
    .ok();
    image
}

fn running(cluster: &Cluster) -> usize {
    run(cluster, &["get", "jobs"]).ok().matches("RUNNING").count()
}

fn launch(cluster: &mut Cluster, host: &str, token: &str) {
    let machine = cluster.root().join(format!("machine-{host}"));
    fs::create_dir(&machine).unwrap();
    fs::write(machine.join("boot"), "first\n").unwrap();
    fs::write(machine.join("updates"), "libc6\nopenssl\n").unwrap();
    let at = machine.display();
    let settings = format!(
        "[host]\nserial = 'SN-{host}'\nhandover_ms = 20000\nboot_id_file = '{at}/boot'\nreboot_required_file = '{at}/required'\n\
         reboot_command = 'cd {at}; rm -f required; echo next >>boot'\ncheck_command = 'cat {at}/updates'\nupdate_command = 'cd {at}; : >updates; touch required'\n"
    );
    let file = machine.join("agent.toml");
    fs::write(&file, settings).unwrap();
    cluster.launch_agent(("acme", host), (token, "debian"), &["--config", file.to_str().unwrap()]);
}

fn onboard(cluster: &mut Cluster, steps: &mut Steps) {
    let hosts: Vec<_> = SITES
        .iter()
        .flat_map(|site| (1..=5).map(move |number| (format!("{}-{number}", site.0), site)))
        .collect();
    let rows = hosts.iter().map(|(host, (site, region, zone))| {
        format!("{host};SN-{host};{site};{region};{zone};{site};till\r\n")
    });
    let file = cluster.root().join("hosts.csv");
    fs::write(
        &file,
        format!(
            "\u{feff}Name;Serial Number;Site;Region;Time Zone;Cluster;label.kind\r\n{}",
            rows.collect::<String>()
        ),
    )
    .unwrap();
    let import = || run(cluster, &["host", "import", file.to_str().unwrap()]).ok();
    assert_eq!(import().matches("applied").count(), 2 + 4 + 20 + 4);
    assert_eq!(import().matches("unchanged").count(), 30);
    let site = json!({ "region": "north", "timeZone": "Europe/Berlin", "coordinates": "52.52, 13.405", "httpsProxy": "http://proxy.example.com:3128" });
    apply(cluster, &manifest("Site", "berlin", &site)).ok();
    run(cluster, &["region", "label", "north", "tills=open"]).ok();
    release(cluster, "1.0.0");
    steps.done("20 hosts of two regions are imported");
    let token = cluster.token(&[
        "--kind",
        "agent",
        "--tenant",
        "acme",
        "--uses",
        "21",
        "--approval",
        "--cluster-per-host",
    ]);
    hosts.iter().for_each(|(host, _)| launch(cluster, host, &token));
    until("all have joined", 90, || {
        run(cluster, &["get", "hosts"]).ok().matches("CONNECTED").count() == 20
    });
    until("the north runs the deployment", 90, || running(cluster) == 10);
    assert!(
        run(cluster, &["describe", "cluster", "oslo"]).ok().contains("tills=open (region/north)")
    );
    until("the proxy reaches the job", 30, || {
        run(cluster, &["logs", "till/berlin/till/host-berlin-1"])
            .stdout
            .contains("1.0.0 http://proxy.example.com:3128")
    });
    steps.done("they join with one token, and the deployment of a region's label appears");
    launch(cluster, "stranger", &token);
    until("an unknown machine waits", 30, || {
        run(cluster, &["get", "hosts"]).ok().contains("waits for approval: code ")
    });
    approve_stranger(cluster);
    steps.done("an unknown machine joins after its approval");
    run(cluster, &["region", "label", "south", "tills=open"]).ok();
    run(cluster, &["status", "till", "--wait=5m"]).ok();
    assert_eq!(running(cluster), 20);
    let removal = run(cluster, &["region", "label", "south", "tills-", "--dry-run"]);
    assert!(removal.stdout.contains("jobs: 10 stop"), "{removal:?}");
    run(cluster, &["site", "create", "spare", "--label", "environment=production"]).ok();
    run(cluster, &["host", "register", "debian", "--site", "spare"]).ok();
    assert!(
        run(cluster, &["site", "label", "spare", "environment-"])
            .stderr
            .contains("no longer production")
    );
    assert!(run(cluster, &["delete", "region", "south"]).stderr.contains("IN_USE"));
    assert!(run(cluster, &["region", "tree"]).ok().contains("10 healthy"));
    steps.done("a label of the other region brings it there");
}

fn approve_stranger(cluster: &Cluster) {
    let status = || run(cluster, &["status"]).ok();
    assert!(status().contains("Host debian waits for approval"));
    let listed = run(cluster, &["get", "hosts"]).ok();
    assert!(listed.contains(", from "), "{listed}");
    let updates = cluster.root().join("machine-stranger/updates");
    fs::remove_file(&updates).unwrap();
    run(cluster, &["host", "approve", "debian"]).ok();
    until("it has its own cluster", 60, || run(cluster, &["get", "cluster", "debian"]).code == 0);
    until("its failing check is a problem", 30, || status().contains("check_command fails"));
    let described = run(cluster, &["describe", "host", "debian"]).ok();
    assert!(described.contains("No such file"), "{described}");
    fs::write(updates, "libc6\nopenssl\n").unwrap();
}

fn update_in_windows(cluster: &Cluster, steps: &mut Steps) {
    apply(
        cluster,
        &manifest("Window", "leap-day", &json!({ "schedule": "0 2 29 2 *", "duration": "1m" })),
    )
    .ok();
    let before = pids(cluster);
    let image = release(cluster, "2.0.0");
    let status = || run(cluster, &["rollout", "status", "till"]).ok();
    until("the update waits", 30, || {
        status().contains("waiting for the window at 02:00 Europe/Berlin")
    });
    let is_there = |entry: fs::DirEntry| entry.file_name().to_string_lossy().contains(&image[7..]);
    until("its image is downloaded", 30, || {
        fs::read_dir(cluster.agents[0].folder.join("unpacked")).unwrap().flatten().any(is_there)
    });
    assert_eq!(pids(cluster), before);
    steps.done("an update waits for the window, and its image is downloaded");
    apply(
        cluster,
        &manifest(
            "Window",
            "north",
            &json!({ "region": "north", "start": "2020-01-01T00:00", "end": "2100-01-01T00:00" }),
        ),
    )
    .ok();
    let is_new =
        |now: &[Vec<String>], host: usize| now[host].len() == 1 && now[host] != before[host];
    until("the north is updated", 240, || (0..10).all(|host| is_new(&pids(cluster), host)));
    until("the south waits", 30, || status().contains("02:00 America/"));
    assert_eq!(pids(cluster)[10..], before[10..]);
    assert!(run(cluster, &["rollout", "resume", "till", "--now"]).ok().contains("no longer waits"));
    run(cluster, &["rollout", "status", "till", "--wait=5m"]).ok();
    steps.done("each site is updated in its window, or with --now");
}

fn upgrade_agents(cluster: &mut Cluster, steps: &mut Steps) {
    let before = pids(cluster);
    push(cluster, "muster", "8.0.0", "case $* in *--print-config) exit 0;; esac; exec sleep 600");
    let good = push(
        cluster,
        "muster",
        "9.0.0",
        &format!(
            "[ ! -e {} ] || exit 101; exec {BINARY} \"$@\"",
            cluster.root().join("broken").display()
        ),
    );
    let upgrade = |version| {
        run(
            cluster,
            &[
                "host",
                "upgrade",
                "-l",
                "kind=till",
                "--to",
                version,
                "--now",
                "--parallel",
                "5",
                "--soak=1s",
                "--wait=5m",
                "-o",
                "json",
            ],
        )
    };
    let broken = upgrade("8.0.0");
    assert!(
        broken.code == 4
            && broken.stdout.contains("reached no control node within 20 s")
            && broken.stdout.contains("\"WAITING\": 19"),
        "{broken:?}"
    );
    assert!(run(cluster, &["status"]).ok().contains("has halted after a failure on berlin-1"));
    steps.done("a broken program is rolled back on the first host, and reaches no other");
    assert_eq!(upgrade("9.0.0").json()["operation"]["counts"], json!({ "SUCCEEDED": 20 }));
    cluster.kill_agent(0);
    let describe = |cluster: &Cluster| run(cluster, &["describe", "host", "berlin-1"]).ok();
    cluster.start_agent(0);
    let environment =
        format!("/proc/{}/environ", cluster.agents[0].process.as_ref().unwrap().pid());
    until("a restart keeps the upgrade", 30, || {
        fs::read_to_string(&environment).unwrap().contains(&good)
            && describe(cluster).contains(&good)
    });
    assert_eq!(pids(cluster), before);
    steps.done("all agents are upgraded in waves, and no job is touched");
}

/// Starts an agent again and again, as its unit would, while its upgraded program crashes.
fn end_probation(cluster: &mut Cluster, steps: &mut Steps) {
    let before = pids(cluster);
    fs::write(cluster.root().join("broken"), "").unwrap();
    cluster.kill_agent(1);
    until("the previous program has taken over", 90, || {
        if !cluster.agents[1].process.as_mut().is_some_and(tests::Process::is_running) {
            cluster.start_agent(1);
        }
        run(cluster, &["status"]).ok().contains("its upgraded agent kept failing")
    });
    fs::remove_file(cluster.root().join("broken")).unwrap();
    assert_eq!(pids(cluster), before);
    steps.done("an upgraded program that later keeps crashing gives way to the previous one");
}

fn spare_stop_jobs(cluster: &Cluster, steps: &mut Steps) {
    let image = push(cluster, "ledger", "1.0.0", "exec sleep 3600");
    run(
        cluster,
        &[
            "deploy",
            &image,
            "--name",
            "ledger",
            "--cluster",
            "debian",
            "--on-disconnect",
            "stop",
            "--wait=5m",
        ],
    )
    .ok();
    let before = pids(cluster);
    assert_eq!(before[20].len(), 1);
    let broken =
        run(cluster, &["host", "upgrade", "debian", "--to", "8.0.0", "--now", "--wait=5m"]);
    assert!(broken.stderr.contains("reached no control node"), "{broken:?}");
    assert_eq!(pids(cluster), before);
    steps.done("a broken program is given up before a `stop` job would end");
}

fn maintain_machines(cluster: &Cluster, steps: &mut Steps) {
    let boots = |host: &str| {
        fs::read_to_string(cluster.root().join(format!("machine-{host}/boot")))
            .unwrap()
            .lines()
            .count()
    };
    run(cluster, &["host", "reboot", "lima-1", "lima-2", "--now", "--soak=1s", "--wait=5m"]).ok();
    assert_eq!(["lima-1", "lima-2", "lima-3"].map(boots), [2, 2, 1]);
    assert!(run(cluster, &["describe", "host", "oslo-1"]).ok().contains("2: libc6, openssl"));
    run(
        cluster,
        &["host", "update", "-l", "kind=till", "--repeat", "--soak=1s", "--name", "nightly"],
    )
    .ok();
    let counts = || {
        run(cluster, &["get", "operation", "nightly", "-o", "json"]).json()["operation"]["counts"]
            .clone()
    };
    until("the hosts in a window are updated", 240, || {
        counts() == json!({ "SUCCEEDED": 10, "WAITING": 10 })
    });
    assert_eq!(["oslo-1", "quito-1"].map(boots), [2, 1]);
    assert!(!run(cluster, &["describe", "host", "oslo-1"]).ok().contains("libc6"));
    steps.done("hosts are rebooted, and a policy updates those whose window is open");
}

#[test]
fn fleet_is_onboarded_and_maintained() {
    let mut steps = Steps::begin("infrastructure");
    // The usual lease, which has room for the grace of a `stop` job.
    let mut cluster =
        Cluster::start(BINARY, ClusterSettings { lease_ttl_ms: 20_000, ..ClusterSettings::new(1) });
    cluster.cli(&["tenant", "create", "acme"]).ok();
    onboard(&mut cluster, &mut steps);
    update_in_windows(&cluster, &mut steps);
    upgrade_agents(&mut cluster, &mut steps);
    end_probation(&mut cluster, &mut steps);
    spare_stop_jobs(&cluster, &mut steps);
    maintain_machines(&cluster, &mut steps);
}
