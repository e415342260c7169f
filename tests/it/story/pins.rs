//! One of two sites with PostgreSQL returns to the earlier version with its data, and stays there until it is unpinned.

use super::{Steps, containers::Registry, database::image, require_containers, tenant, web::run};
use serde_json::json;
use std::{fs, process::Command};
use tests::{Cluster, until, until_some};

/// The clusters, each with its host and its port.
const SITES: [(&str, &str, u16); 2] = [("north", "h1", 23_541), ("south", "h2", 23_542)];
const FIRST_PASSWORD: &str = "correct horse";

struct Story {
    cluster: Cluster,
    steps: Steps,
}

/// The answers of both databases. They keep the password with which they were created.
fn query(sql: &str) -> [String; 2] {
    SITES.map(|(.., port)| {
        until_some("the database answers", 60, || {
            let mut psql = Command::new(image::programs()?.join("psql"));
            psql.args(["-XAtq", "-h", "127.0.0.1", "-U", "postgres", "-c", sql]);
            psql.env("PGPORT", port.to_string()).env("PGPASSWORD", FIRST_PASSWORD);
            let output = psql.output().unwrap();
            let answer = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            output.status.success().then_some(answer)
        })
    })
}

fn orders() -> [String; 2] {
    query("select string_agg(day, ' ' order by id) from orders")
}

impl Story {
    fn run(&self, line: &str) -> String {
        run(&self.cluster, &Vec::from_iter(line.split(' '))).ok()
    }

    /// A file in the container of each site.
    fn read(&self, path: &str) -> [String; 2] {
        SITES.map(|(site, ..)| self.run(&format!("exec shop/{site}/db/0 -- cat {path}")))
    }

    /// Returns what the command has told the operator.
    fn deploy(&self, version: &str) -> String {
        let secret =
            |key: &str, path: &str| json!({ "secret": { "name": "db", "key": key, "path": path } });
        let application = json!({
            "name": "db", "version": version, "driver": "container", "numPartitions": 1,
            "image": format!("postgres:{version}"), "limits": { "memory": "256MiB" },
            "network": "host", "volumes": [{ "name": "data", "path": image::DATA }],
            "env": {
                "PGPORT": "${cluster.labels.port}",
                "POSTGRES_PASSWORD_FILE": secret("password", "/run/secrets/password"),
                "SETTINGS": secret("settings", "/etc/postgresql/site.conf"),
            },
        });
        let manifest = |kind, spec| json!({ "apiVersion": "muster/v1", "kind": kind, "metadata": { "name": "shop" }, "spec": spec });
        let package =
            manifest("Package", json!({ "version": version, "applications": [application] }));
        // A required copy does not depend on the free space of the test's disk.
        let spec = json!({
            "package": "shop", "version": version, "targets": { "clusters": ["north", "south"] },
            "strategy": { "beforeUpdate": "required" },
        });
        let file = self.cluster.root().join("shop.yaml");
        fs::write(&file, format!("{package}\n---\n{}\n", manifest("Deployment", spec))).unwrap();
        let done = run(&self.cluster, &["apply", "-f", file.to_str().unwrap(), "--wait=5m"]);
        assert_eq!(done.code, 0, "{done:?}");
        done.stderr
    }

    fn set_secret(&self, key: &str, value: &str) {
        let file = self.cluster.root().join("secret");
        fs::write(&file, value).unwrap();
        self.run(&format!("secret set db --from-file {key}={} --wait=5m", file.display()));
    }

    fn roll_back_north(&mut self) {
        self.set_secret("password", FIRST_PASSWORD);
        self.set_secret("settings", "shared_buffers = 16MB");
        self.deploy("1");
        query("create table orders (id serial, day text); insert into orders (day) values ('mon')");
        self.deploy("2");
        query("update orders set day = upper(day)");
        until("both hosts have listed their copies", 60, || {
            SITES.iter().all(|(site, ..)| {
                self.run(&format!("backup list shop/{site}")).contains("before update")
            })
        });
        self.steps.done("version 2 has converted the rows of both sites");

        self.run("rollback shop --cluster north --with-data --reason printer --yes --wait=5m");
        assert_eq!(self.read("/release"), ["1", "2"]);
        assert_eq!(orders(), ["mon", "MON"]);
        assert!(self.run("status").contains("shop is pinned on north"));
        query("insert into orders (day) values ('tue')");
        self.steps.done("north alone has the earlier version and its data");
    }

    fn change_the_rest(&mut self) {
        for version in ["3", "4"] {
            let said = self.deploy(version);
            assert!(said.contains("pinned: north (shop@1)"), "{said}");
            assert_eq!(self.read("/release"), ["1", version]);
        }
        self.steps.done("two updates pass north by");

        self.set_secret("password", "battery staple");
        assert_eq!(self.read("/run/secrets/password"), ["battery staple"; 2]);
        assert_eq!(self.read("/release"), ["1", "4"]);
        self.steps.done("the password reaches both versions");

        self.run("prune --older-than 0s --keep 1 --yes");
        self.run("get package shop@1");
        self.run("restart shop --wait=5m");
        assert_eq!(self.read("/release"), ["1", "4"]);
        self.steps.done("pruning keeps the pinned version");
    }

    fn unpin(&mut self) {
        self.run("rollout unpin shop --cluster north --wait=5m");
        assert_eq!(self.read("/release"), ["4", "4"]);
        assert_eq!(orders(), ["mon tue", "MON tue"]);
        assert!(!self.run("status").contains("pinned"));
        self.steps.done("north has the newest version, and all rows since its rollback");
    }
}

#[test]
fn one_site_returns_with_its_data_and_stays_behind() {
    let has_parts = prerequisites::require_programs(&["skopeo", "busybox", "tar", "ldd"])
        && prerequisites::require(image::programs().is_some(), "install PostgreSQL");
    if !has_parts {
        return;
    }
    let mut story = Story { steps: Steps::begin("pins"), cluster: tenant(1) };
    for (site, host, port) in SITES {
        story.cluster.add_agent("acme", host, &[]);
        story.run(&format!("cluster create {site} --members {host}"));
        story.run(&format!("cluster label {site} port={port}"));
    }
    if !require_containers(&story.cluster, "h1") {
        return;
    }
    let (registry, releases) = (Registry::of(&story.cluster), ["1", "2", "3", "4"]);
    for (release, layout) in releases.into_iter().zip(image::build(story.cluster.root(), &releases))
    {
        registry.push(&story.cluster, &layout, &format!("acme/postgres:{release}"));
    }
    story.roll_back_north();
    story.change_the_rest();
    story.unpin();
}
