//! PostgreSQL keeps its rows through everything that an operator does to a deployment, and through a reboot.

pub(super) mod image;

use super::{
    Steps,
    containers::Registry,
    require_containers, tenant,
    web::{pids, run},
};
use serde_json::{Value, json};
use std::{fs, process::Command};
use tests::{Cluster, until, until_some};

const PASSWORD: &str = "correct horse";
const GOOD_SETTINGS: &str = "shared_buffers = 16MB";

/// The answer of the database to `psql` on this machine.
fn query(sql: &str) -> Option<String> {
    let mut psql = Command::new(image::programs()?.join("psql"));
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-U", "postgres", "-c", sql]);
    let output =
        psql.env("PGPORT", image::PORT.to_string()).env("PGPASSWORD", PASSWORD).output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The test's cluster, and the rows that the database must have.
struct Story {
    cluster: Cluster,
    steps: Steps,
    rows: u64,
}

impl Story {
    fn run(&self, words: &[&str]) -> String {
        run(&self.cluster, words).ok()
    }

    /// Checks that all rows are there, adds more, and ends a step.
    fn has_rows(&mut self, step: &str) {
        let found = until_some("the database answers", 60, || {
            query("select count(*), sum(id) from orders")
        });
        assert_eq!(
            found,
            format!("{}|{}", self.rows, self.rows * (self.rows + 1) / 2),
            "after: {step}"
        );
        let (from, to) = (self.rows + 1, self.rows + 1_000);
        query(&format!(
            "insert into orders select id, md5(id::text) from generate_series({from}, {to}) id"
        ))
        .unwrap();
        self.rows = to;
        self.steps.done(step);
    }

    fn job(&self) -> Value {
        run(&self.cluster, &["get", "jobs", "-o", "json"]).json()["items"][0].take()
    }

    fn host(&self) -> String {
        let job = self.job();
        job["placements"]
            .as_array()
            .and_then(|all| all.last()?["host"].as_str())
            .unwrap()
            .to_owned()
    }

    /// Host and state of each copy of the volume.
    fn volumes(&self) -> Vec<String> {
        let listed = run(&self.cluster, &["get", "volumes", "-o", "json"]).json();
        let line = |volume: &Value| {
            ["name", "host", "state"].map(|field| volume[field].as_str().unwrap()).join(" ")
        };
        listed["items"].as_array().unwrap().iter().map(line).collect()
    }

    fn apply(&self, version: &str, image: &str, memory: &str) {
        let secret =
            |key: &str, path: &str| json!({ "secret": { "name": "db", "key": key, "path": path } });
        let application = json!({
            "name": "db", "version": version, "driver": "container", "numPartitions": 1, "image": image,
            "network": "host", "limits": { "memory": memory }, "volumes": [{ "name": "data", "path": image::DATA }],
            "env": {
                "POSTGRES_PASSWORD_FILE": secret("password", "/run/secrets/password"),
                "SETTINGS": secret("settings", "/etc/postgresql/site.conf"),
            },
        });
        let manifest = |kind, spec| json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": "shop" }, "spec": spec });
        let package =
            manifest("Package", json!({ "version": version, "applications": [application] }));
        let deployment = manifest(
            "Deployment",
            json!({ "package": "shop", "version": version, "targets": { "clusters": ["north"] } }),
        );
        let file = self.cluster.root().join("shop.yaml");
        fs::write(&file, format!("{package}\n---\n{deployment}\n")).unwrap();
        self.run(&["apply", "-f", file.to_str().unwrap()]);
    }

    fn set_secret(&self, key: &str, value: &str) {
        let file = self.cluster.root().join("secret");
        fs::write(&file, value).unwrap();
        self.run(&["secret", "set", "db", "--from-file", &format!("{key}={}", file.display())]);
    }

    fn wait(&self) {
        self.run(&["status", "shop", "--wait=5m"]);
    }

    fn release(&self) -> String {
        self.run(&["exec", "shop", "--", "cat", "/release"])
    }

    fn first_deployment(&mut self) {
        self.set_secret("password", PASSWORD);
        self.set_secret("settings", GOOD_SETTINGS);
        self.apply("1", "postgres:1", "256MiB");
        self.wait();
        let create = "create table orders (id bigint primary key, note text); insert into orders values (1, '')";
        query(create).expect("RUNNING means that the image's HEALTHCHECK has passed");
        self.rows = 1;
        assert_eq!(self.volumes(), ["shop/north/data h1 in_use"]);
        let first = self.run(&["exec", "shop", "--", "cat", "/proc/1/comm"]);
        assert_eq!(first, "postgres\n");
        self.has_rows("PostgreSQL runs as process 1, and gets rows");
    }

    /// The second host has room for the update, and no data.
    fn update_that_does_not_fit(&mut self) {
        self.run(&["cluster", "add-host", "north", "h2"]);
        let before = pids(&self.cluster);
        self.apply("2", "postgres:1", "2GiB");
        let waited = run(&self.cluster, &["status", "shop", "--wait=5m"]);
        let said = format!("{}{}", waited.stdout, waited.stderr);
        assert!(
            waited.code != 0 && said.contains("does not fit on host h1, which has its data"),
            "{said}"
        );
        assert_eq!((pids(&self.cluster), self.host().as_str()), (before, "h1"));
        self.has_rows("an update that does not fit is held, and the database is not touched");
    }

    fn updates(&mut self) {
        self.apply("3", "postgres:2", "384MiB");
        self.wait();
        assert_eq!((self.release().as_str(), self.host().as_str()), ("2", "h1"));
        self.has_rows("another image");

        self.set_secret("settings", "shared_buffers = plenty");
        let waited = run(&self.cluster, &["rollout", "status", "shop", "--wait=5m"]);
        assert_eq!(
            waited.code,
            4,
            "{}{}{}",
            waited.stdout,
            waited.stderr,
            self.run(&["describe", "deployment", "shop"])
        );
        assert_eq!(until_some("the database answers", 60, || query("show shared_buffers")), "16MB");
        self.has_rows("a bad secret fails, and the database starts with the previous value");

        self.set_secret("settings", GOOD_SETTINGS);
        self.wait();
        self.run(&["rollback", "shop", "--to", "1"]);
        self.wait();
        assert_eq!(self.release(), "1");
        self.has_rows("a rollback to the first image");
    }

    fn delete_and_reboot(&mut self) {
        self.run(&["delete", "deployment", "shop"]);
        until("the deployment is gone", 60, || {
            run(&self.cluster, &["get", "deployment", "shop"]).code != 0
        });
        assert_eq!(self.volumes(), ["shop/north/data h1 unused"]);
        self.apply("3", "postgres:2", "384MiB");
        self.wait();
        assert_eq!(self.host(), "h1");
        self.has_rows("delete and apply");

        self.run(&["exec", "shop", "--", "touch", "/home/postgres/outside-the-volume"]);
        self.cluster.lose_host(0);
        until("the database is gone", 30, || query("select 1").is_none());
        self.cluster.start_agent(0);
        self.has_rows("a reboot: agent, guard and database are killed");
        self.wait();
        self.run(&["exec", "shop", "--", "ls", "/home/postgres/outside-the-volume"]);
    }

    fn drain(&mut self) {
        self.run(&["drain", "h1", "--without-data", "--wait=5m"]);
        until("the job says where its data is", 60, || {
            self.run(&["get", "jobs"]).contains("its data is on h1")
        });
        assert_eq!(self.volumes(), ["shop/north/data h1 left_behind", "shop/north/data h2 in_use"]);
        let archive = self.cluster.root().join("data.tar");
        let archive = archive.to_str().unwrap();
        self.run(&["volume", "export", "shop/north/data", archive, "--host", "h1"]);
        let import = ["volume", "import", "shop/north/data", archive, "--host", "h2", "--replace"];
        assert!(run(&self.cluster, &import).stderr.contains("IN_USE"));
        self.run(&["stop", "shop", "--wait=5m"]);
        assert!(
            run(&self.cluster, &import[..5].iter().chain(&["h1"]).copied().collect::<Vec<_>>())
                .stderr
                .contains("is drained")
        );
        self.run(&import);
        self.run(&["start", "shop", "--wait=5m"]);
        assert_eq!((self.host().as_str(), &self.job()["volumes_left_on"]), ("h2", &json!([])));
        self.has_rows("a drain without data, then export and import");
    }

    fn delete_volumes(&mut self) {
        let delete = ["delete", "deployment", "shop", "--volumes"];
        let unconfirmed = run(&self.cluster, &delete);
        assert!(
            unconfirmed.code != 0 && unconfirmed.stderr.contains("shop/north/data on h2"),
            "{}",
            unconfirmed.stderr
        );
        self.has_rows("without --yes nothing is deleted");
        self.run(&[&delete[..], &["--yes", "--wait=2m"]].concat());
        assert!(self.volumes().is_empty());
        let root = self.cluster.root().to_str().unwrap();
        assert_eq!(super::containers::output("find", &[root, "-name", "PG_VERSION"]), "");
        self.steps.done("with it both copies are");
    }
}

#[test]
fn postgresql_keeps_its_rows() {
    let has_parts = prerequisites::require_programs(&["skopeo", "busybox", "tar", "ldd"])
        && prerequisites::require(image::programs().is_some(), "install PostgreSQL");
    if !has_parts {
        return;
    }
    let mut steps = Steps::begin("database");
    let mut cluster = tenant(1);
    cluster.add_agent("acme", "h1", &["--memory-bytes", "1073741824"]);
    cluster.add_agent("acme", "h2", &["--memory-bytes", "4294967296"]);
    run(&cluster, &["cluster", "create", "north", "--members", "h1"]).ok();
    if !require_containers(&cluster, "h1") {
        return;
    }
    let registry = Registry::of(&cluster);
    for (release, layout) in ["1", "2"].into_iter().zip(image::build(cluster.root(), &["1", "2"])) {
        registry.push(&cluster, &layout, &format!("acme/postgres:{release}"));
    }
    steps.done("two hosts, and two images of PostgreSQL");

    let mut story = Story { cluster, steps, rows: 0 };
    story.first_deployment();
    story.update_that_does_not_fit();
    story.updates();
    story.delete_and_reboot();
    story.drain();
    story.delete_volumes();
}
