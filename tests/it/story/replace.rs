//! PostgreSQL is backed up to S3 under writes. Its machine dies and is replaced, then the control plane, then the new
//! machine too. Each time the rows are back. The policy is that of docs/backups.md.

use super::{
    Steps,
    containers::Registry,
    database::image,
    require_containers,
    tasks::apply,
    web::{add_host, endpoints, run},
};
use crate::BINARY;
use std::{
    fs,
    net::TcpStream,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};
use tests::{Cluster, ClusterSettings, Process, free_addr, job_port_flags, until, until_some};

const GUIDE: &str = include_str!("../../../docs/backups.md");
pub(super) const PASSWORD: &str = "correct-horse";
const LOGIN: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "access"), ("AWS_SECRET_ACCESS_KEY", "secretsecret")];

const SHOP: &str = r#"
apiVersion: muster/v1
kind: Package
metadata: {name: shop}
spec:
  version: "1"
  applications:
    - name: postgres
      version: "1"
      driver: container
      network: host
      numPartitions: 1
      image: postgres:1
      ports: {sql: NUMBER}
      readinessProbe: {tcpSocket: {port: sql}, periodSeconds: 1}
      volumes: [{name: data, path: /var/lib/postgresql/data}]
      files: {/etc/settings.conf: ""}
      env:
        PGHOST: /tmp
        PGPORT: "NUMBER"
        SETTINGS: /etc/settings.conf
        POSTGRES_PASSWORD_FILE: {secret: {name: pg, key: password, file: true}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: shop}
spec: {package: shop, version: "1", targets: {clusters: [north]}}
"#;

/// The manual's policy, for the story's server and its only deployment. Its schedule makes no backup during the story.
fn policy(server: &str) -> String {
    let block = GUIDE.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut policy = block.unwrap().to_owned();
    for (from, to) in [
        ("https://s3.example.com/backups", &*format!("http://{server}/sites")),
        ("[shop, pg]", "[shop]\n  schedule: \"30 2 29 2 *\""),
        ("    pg:\n", "    shop:\n"),
    ] {
        assert!(policy.contains(from), "the manual's policy lacks {from}");
        policy = policy.replace(from, to);
    }
    policy
}

/// The rows are not in the database `postgres`, because a plain `pg_dump` would save that one too.
fn query(address: &str, sql: &str) -> Option<String> {
    query_in(address, "sales", sql)
}

/// The answer of a database at an address.
pub(super) fn query_in(address: &str, database: &str, sql: &str) -> Option<String> {
    let (host, port) = address.split_once(':')?;
    let mut psql = Command::new(image::programs()?.join("psql"));
    psql.args([
        "-XAtq",
        "-v",
        "ON_ERROR_STOP=1",
        "-h",
        host,
        "-p",
        port,
        "-U",
        "postgres",
        "-c",
        sql,
    ]);
    let output = psql.env("PGPASSWORD", PASSWORD).env("PGDATABASE", database).output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Sets its flag when it is dropped, also by a failed assertion.
pub(super) struct SetOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

struct Story {
    cluster: Cluster,
    steps: Steps,
    /// The address of the S3 server.
    server: String,
    /// The folder with all that the operator keeps in a safe.
    safe: PathBuf,
}

impl Story {
    fn muster(&self, line: &str) -> String {
        run(&self.cluster, &line.split(' ').collect::<Vec<_>>()).ok()
    }

    /// The address of the database, once it answers.
    fn database(&self) -> String {
        until_some("the database answers", 180, || {
            let (_, address) = endpoints(&self.cluster).pop()?;
            query_in(&address, "postgres", "select 1").map(|_| address)
        })
    }

    /// Checks that the rows are numbered from 1 without a gap, and returns their number.
    fn rows(&self) -> u64 {
        let found = query(
            &self.database(),
            "select count(*), max(id), count(*) filter (where note = md5(id::text)) from orders",
        );
        let found = found.expect("the first answer of the database has the table");
        let numbers: Vec<u64> = found.split('|').map(|number| number.parse().unwrap()).collect();
        assert_eq!([numbers[1], numbers[2]], [numbers[0]; 2], "{found}");
        numbers[0]
    }

    /// Makes two backups under writes. Returns the number of rows that were committed before the second.
    fn two_backups(&mut self) -> u64 {
        let (address, committed, is_over) =
            (self.database(), AtomicU64::new(0), AtomicBool::new(false));
        query_in(&address, "postgres", "create database sales").unwrap();
        query(&address, "create table orders (id bigint primary key, note text)").unwrap();
        let write = || {
            while !is_over.load(Ordering::SeqCst) {
                let last = committed.load(Ordering::SeqCst);
                let (from, to) = (last + 1, last + 200);
                let insert = format!(
                    "insert into orders select id, md5(id::text) from generate_series({from}, {to}) id"
                );
                query(&address, &insert).expect("a pause breaks no connection");
                committed.store(to, Ordering::SeqCst);
            }
        };
        let more_rows = || {
            let wanted = committed.load(Ordering::SeqCst) + 2_000;
            until("rows are written", 120, || committed.load(Ordering::SeqCst) >= wanted);
            committed.load(Ordering::SeqCst)
        };
        std::thread::scope(|scope| {
            let _stop = SetOnDrop(&is_over);
            scope.spawn(write);
            more_rows();
            self.muster("backup run shop");
            self.steps.done("the first backup, under writes");
            let before_second = more_rows();
            self.muster("backup run shop");
            more_rows();
            self.steps.done("the second backup");
            before_second
        })
    }

    /// Kills a machine with all its jobs, and deletes its disk.
    fn destroy(&mut self, agent: usize) {
        self.cluster.lose_host(agent);
        let folder = self.cluster.agents[agent].folder.clone();
        until("the folder is gone", 30, || fs::remove_dir_all(&folder).is_ok());
        until("the host is out of contact", 120, || {
            self.muster("get host till-17").contains("LOST")
        });
    }

    fn replace_machine(&mut self, committed: u64) -> u64 {
        self.destroy(0);
        let backup = run(&self.cluster, &["get", "backups", "-o", "json"]).json();
        // For its first line a node hashes its program, which may outlast a call in a debug build.
        let said = until_some("the line is printed", 180, || {
            let replaced = run(&self.cluster, &["host", "replace", "till-17", "--yes"]);
            (!replaced.stderr.contains("Timeout")).then(|| replaced.ok())
        });
        assert!(said.contains(backup["items"][0]["newest"]["id"].as_str().unwrap()), "{said}");
        assert!(run(&self.cluster, &["status"]).stdout.contains("waits for the new machine"));
        // The line would install a service on this machine. Its unit starts the agent like this, with the machine's name.
        let token =
            said.split("MUSTER_TOKEN=").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
        let [from, to] = job_port_flags();
        let flags = ["--set=network.address=127.0.0.1", &from, &to];
        self.cluster.launch_agent(("acme", "new"), (token, "debian"), &flags);
        let rows = self.rows();
        assert!(rows >= committed, "{rows} rows are back, but {committed} were committed");
        self.muster("status shop --wait=2m");
        assert!(!self.muster("get hosts").contains("debian"));
        self.steps.done("its machine is destroyed and replaced, and the rows are back");
        rows
    }

    fn restore_control_plane(&mut self, rows: u64) {
        self.cluster.cli(&["control", "backup", "--upload"]).ok();
        let (folder, processes) = (self.cluster.nodes[0].folder.clone(), self.cluster.job_pids(1));
        for file in ["authority.pem", "authority.key"] {
            fs::copy(folder.join("identity").join(file), self.safe.join(file)).unwrap();
        }
        self.cluster.kill_node(0);
        fs::remove_dir_all(&folder).unwrap();
        let (address, safe) = (format!("s3:http://{}/control", self.server), self.safe.display());
        let flags = format!(
            "--restore {address} --password-file {safe}/password --login-folder {safe}/login --authority {safe}"
        );
        self.cluster.launch_node(0, &flags.split(' ').map(str::to_owned).collect::<Vec<_>>());
        until("the host is back", 120, || {
            run(&self.cluster, &["get", "host", "till-17"]).stdout.contains("CONNECTED")
        });
        self.muster("backup verify shop");
        assert_eq!((self.rows(), self.cluster.job_pids(1)), (rows, processes));
        self.steps.done("the control plane is destroyed and restored, and the database runs on");
    }

    /// The spare needs the image and the secrets from the restored control plane.
    fn replace_by_spare(&mut self, rows: u64) {
        let only_dump =
            policy(&self.server).replace("    shop:\n", "    shop:\n      withoutFiles: true\n");
        apply(&self.cluster, &only_dump).ok();
        let said = run(&self.cluster, &["backup", "run", "shop"]);
        let said = said.stderr.clone() + &said.ok();
        assert!(said.contains("complete") && !said.contains("paused"), "{said}");
        assert!(!said.contains("only the dump"), "{said}");
        add_host(&mut self.cluster, "spare");
        self.destroy(1);
        self.muster("host replace till-17 --with spare --yes --wait=5m");
        assert_eq!(self.rows(), rows);
        let volumes = self.muster("get volumes");
        assert!(volumes.contains("spare") && !volumes.contains("till-17"), "{volumes}");
        self.steps.done("the new machine dies too, and a spare loads a dump");
    }
}

#[test]
fn dead_machine_and_control_plane_return_with_their_data() {
    let has_parts =
        prerequisites::require_programs(&["restic", "rclone", "skopeo", "busybox", "tar", "ldd"])
            && prerequisites::require(image::programs().is_some(), "install PostgreSQL");
    if !has_parts {
        return;
    }
    let (steps, outside, server) =
        (Steps::begin("replace"), tempfile::tempdir().unwrap(), free_addr());
    let [buckets, safe] = ["s3", "safe"].map(|name| outside.path().join(name));
    for folder in [buckets.join("sites"), buckets.join("control"), safe.join("login")] {
        fs::create_dir_all(folder).unwrap();
    }
    fs::write(safe.join("password"), "of the control plane").unwrap();
    LOGIN.iter().for_each(|(key, value)| fs::write(safe.join("login").join(key), value).unwrap());
    let mut rclone = Command::new("rclone");
    rclone.args(["--config", "/dev/null", "serve", "s3", "--addr", &server, "--auth-key"]);
    rclone.arg(format!("{},{}", LOGIN[0].1, LOGIN[1].1)).arg(&buckets);
    let _server = Process::start("rclone", &mut rclone, &outside.path().join("rclone.log"));
    until("the S3 server listens", 60, || TcpStream::connect(&server).is_ok());

    let mut settings = ClusterSettings::new(1);
    for (key, value) in [
        ("REPOSITORY", format!("s3:http://{server}/control")),
        ("PASSWORD_FILE", safe.join("password").display().to_string()),
        ("LOGIN_FOLDER", safe.join("login").display().to_string()),
    ] {
        settings.env.insert(format!("MUSTER_BACKUPS__{key}"), value);
    }
    let mut cluster = Cluster::start(BINARY, settings);
    // These settings are not for agents.
    cluster.set_env(Default::default());
    cluster.cli(&["tenant", "create", "acme"]).ok();
    add_host(&mut cluster, "till-17");
    if !require_containers(&cluster, "till-17") {
        return;
    }
    Registry::of(&cluster).push(
        &cluster,
        &image::build(cluster.root(), &["1"])[0],
        "acme/postgres:1",
    );
    let mut story = Story { cluster, steps, server, safe };
    story.muster("cluster create north --members till-17");
    story.muster(&format!("secret set pg password={PASSWORD}"));
    story.muster("secret set backup-password password=of-the-sites-backups");
    story.muster(&format!(
        "secret set backup-login-north {}",
        LOGIN.map(|(key, value)| format!("{key}={value}")).join(" ")
    ));
    // The manual's commands name no port, so the job needs a fixed one in `PGPORT`.
    apply(&story.cluster, &SHOP.replace("NUMBER", free_addr().rsplit(':').next().unwrap())).ok();
    apply(&story.cluster, &policy(&story.server)).ok();
    story.muster("status shop --wait=5m");
    story.steps.done("PostgreSQL runs, with a backup policy");

    let committed = story.two_backups();
    let rows = story.replace_machine(committed);
    story.restore_control_plane(rows);
    story.replace_by_spare(rows);
}
