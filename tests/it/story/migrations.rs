//! A service with a real PostgreSQL on two sites: its database, its migrations and a nightly dump, while control nodes
//! and agents are killed.

mod foreign;

use super::{
    Steps,
    containers::Registry,
    database::image,
    secrets::files_with,
    tasks::{apply, shops, targets},
    web::run,
};
use serde_json::Value;
use tests::{Cluster, CommandOutput, until, until_some};

const ADMIN_PASSWORD: &str = "k9Wadm1n pass";

const SERVER: &str = r#"
apiVersion: muster/v1
kind: Package
metadata: {name: pg}
spec:
  version: "1"
  applications:
    - name: pg
      version: "1"
      driver: container
      network: host
      numPartitions: 1
      image: postgres:1
      ports: {sql: auto}
      readinessProbe: {tcpSocket: {port: sql}, periodSeconds: 1}
      files: {/etc/settings.conf: "log_statement = all"}
      env:
        SETTINGS: /etc/settings.conf
        POSTGRES_PASSWORD_FILE: {secret: {name: pg, key: password, file: true}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: pg}
spec: {package: pg, version: "1", targets: {selector: {kind: shop}}}
---
apiVersion: muster/v1
kind: Database
metadata: {name: shop}
spec:
  targets: {selector: {kind: shop}}
  server: {deployment: pg, application: pg}
  admin: {secret: pg}
  database: shop
  schema: we"ird-ü
  owner: shop owner
  user: till
"#;

/// The migration counts its starts in the application's volume, which no transaction takes back.
const SERVICE: &str = r#"
apiVersion: muster/v1
kind: Package
metadata: {name: shop}
spec:
  version: "VERSION"
  applications:
    - name: till
      version: "VERSION"
      driver: container
      network: host
      numPartitions: 1
      image: postgres:1
      ports: {}
      readinessProbe: null
      init: true
      args: [sh, -c, "psql \"$URL\" -c 'insert into sales (version) values (VERSION)' && sleep 9999"]
      volumes: [{path: /own}]
      env: {URL: {database: {name: shop, field: url}}}
      migrations:
        - name: schema
          image: postgres:2
          args: [sh, -c, "echo VERSION >>/own/starts; echo started; sleep 8; psql \"$URL\" -c 'create table sales (id serial, version int)'"]
          env: {URL: {database: {name: shop, field: ownerUrl}}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: shop}
spec: {package: shop, version: "VERSION", targets: {selector: {kind: shop}}}
"#;

const DUMP: &str = r#"
apiVersion: muster/v1
kind: Task
metadata: {name: dump}
spec:
  image: postgres:2
  targets: {clusters: [s1]}
  schedule: "* * * * *"
  timeZone: Europe/Berlin
  args: [sh, -c, 'pg_dump "$URL" -f /dumps/new && busybox mv /dumps/new /dumps/shop.sql && echo dumped']
  volumes: [{name: dumps, path: /dumps}]
  env: {URL: {database: {name: shop, field: ownerUrl}}}
"#;

/// Runs a script on a site, with the application user's settings.
fn as_user(cluster: &Cluster, site: &str, script: &str) -> CommandOutput {
    let settings = ["--env-database", "URL=shop/url"];
    run(
        cluster,
        &[&["run", "postgres:1", "--cluster", site], &settings[..], &["--", "sh", "-c", script]]
            .concat(),
    )
}

fn sql(cluster: &Cluster, site: &str, statement: &str) -> CommandOutput {
    as_user(cluster, site, &format!("psql \"$URL\" -Atqc '{statement}'"))
}

fn in_service(cluster: &Cluster, site: &str, script: &str) -> String {
    run(cluster, &["exec", &format!("shop/{site}/till/0"), "--", "sh", "-c", script]).stdout
}

/// Kills the leader and both agents, and starts them again.
fn kill_all(cluster: &mut Cluster) {
    let leader = cluster.leader();
    (0..2).for_each(|agent| cluster.kill_agent(agent));
    cluster.kill_node(leader);
    cluster.restart_node(leader);
    (0..2).for_each(|agent| cluster.start_agent(agent));
}

fn install(cluster: &mut Cluster, steps: &mut Steps) {
    run(cluster, &["secret", "set", "pg", &format!("password={ADMIN_PASSWORD}")]).ok();
    let manifests = format!("{SERVER}---{}", SERVICE.replace("VERSION", "1"));
    assert!(apply(cluster, &manifests).ok().contains("secret/shop-passwords"));
    kill_all(cluster);
    until("the database is being set up", 60, || {
        let status = &run(cluster, &["get", "database", "shop", "-o", "json"]).json()["status"];
        status["counts"]["WAITING"] != 2
    });
    kill_all(cluster);
    until("a migration runs", 60, || {
        let logs = |site| {
            run(
                cluster,
                &["logs", "shop", "--migrations", "--target", &format!("{site}/till/schema@1")],
            )
        };
        ["s1", "s2"].iter().any(|site| logs(site).stdout.contains("started"))
    });
    kill_all(cluster);
    run(cluster, &["status", "shop", "--wait=5m"]).ok();
    assert!(!apply(cluster, &manifests).ok().contains("applied"));
    steps.done("one apply brings server, database, migration and service; leader and agents are killed at each stage");

    for site in ["s1", "s2"] {
        assert_eq!(in_service(cluster, site, "cat /own/starts"), "1\n");
        assert_eq!(
            sql(cluster, site, "select current_schema, version from sales").ok(),
            "we\"ird-ü|1\n"
        );
    }
    for (statement, error) in
        [("drop table sales", "must be owner"), ("create table t ()", "permission denied")]
    {
        let said = sql(cluster, "s1", statement);
        assert!(said.code == 1 && said.stderr.contains(error), "{said:?}");
    }
    steps.done("the migration ran once; the application user writes rows, and cannot drop or create a table");
}

fn fail_to_update(cluster: &mut Cluster, steps: &mut Steps) {
    let pid = |cluster: &Cluster| {
        cluster.job_pids(0).into_iter().find(|(job, _)| job.starts_with("shop.")).unwrap()
    };
    let before = pid(cluster);
    apply(cluster, &SERVICE.replace("VERSION", "2")).ok();
    until("the migration runs", 30, || in_service(cluster, "s1", "cat /own/starts") == "1\n2\n");
    kill_all(cluster);
    let status = until_some("the update is held", 60, || {
        Some(run(cluster, &["rollout", "status", "shop"]).stdout)
            .filter(|text| text.contains("held"))
    });
    assert!(
        status.contains("migration schema of version 2 failed")
            && status.contains("\"sales\" already exists"),
        "{status}"
    );
    run(cluster, &["rollback", "shop"]).ok();
    run(cluster, &["status", "shop", "--wait=5m"]).ok();
    assert_eq!(pid(cluster), before);
    assert_eq!(
        ["s1", "s2"].map(|site| in_service(cluster, site, "cat /own/starts")),
        ["1\n2\n", "1\n"]
    );
    steps.done("version 2 has a failing migration: status shows its log, version 1 goes on, and a rollback runs nothing");
}

fn rotate(cluster: &Cluster, steps: &mut Steps) {
    let password = |site| {
        in_service(cluster, site, "echo ${URL%@*}").trim().rsplit(':').next().unwrap().to_owned()
    };
    let before = ["s1", "s2"].map(password);
    assert!(before[0] != before[1] && before[0].len() == 40, "{before:?}");
    run(cluster, &["database", "rotate", "shop"]).ok();
    until("the service has restarted and logged in", 60, || {
        sql(cluster, "s1", "select count(*) from sales").stdout == "2\n"
    });
    let now = until_some("it runs", 30, || Some(password("s1")).filter(|now| now.len() == 40));
    assert_ne!(now, before[0]);
    for secret in before.iter().map(String::as_str).chain([&*now, ADMIN_PASSWORD]) {
        assert_eq!(files_with(cluster.root(), secret), Vec::<String>::new());
    }
    assert!(
        !files_with(cluster.root(), "PASSWORD 'SCRAM-SHA-256$").is_empty(),
        "the server logs all statements"
    );
    steps.done(
        "passwords differ by site and are rotated; no disk or log has one, not even the server's",
    );
}

fn dump_without_link(cluster: &mut Cluster, steps: &mut Steps) {
    let failing = DUMP.replace("{name: dump}", "{name: full}").replace("pg_dump", "exit 1;");
    apply(cluster, &format!("{failing}---{DUMP}")).ok();
    let folder = cluster.agents[0].folder.clone();
    until("the agent has the schedule", 30, || {
        files_with(&folder.join("tasks"), "Europe/Berlin").len() == 1
    });
    (0..3).for_each(|node| cluster.kill_node(node));
    cluster.kill_agent(0);
    let dump = folder.join("data/acme/dump/s1/+named/dumps/shop.sql");
    let modified = || dump.metadata().and_then(|metadata| metadata.modified()).ok();
    let before = modified();
    cluster.start_agent(0);
    until("the dump is written", 90, || modified() != before);
    assert!(std::fs::read_to_string(&dump).unwrap().contains("COPY \"we\"\"ird-ü\".sales"));
    (0..3).for_each(|node| cluster.spawn_node(node));
    let has_succeeded = |target: &Value| target["runs"][0]["progress"]["state"] == "SUCCEEDED";
    until("control has the result", 60, || targets(cluster, "dump").iter().all(has_succeeded));
    until("a schedule that fails is a problem", 90, || {
        run(cluster, &["status"]).ok().contains("The last run of schedule full failed on s1")
    });
    run(cluster, &["delete", "task", "full"]).ok();
    run(cluster, &["delete", "task", "dump"]).ok();
    steps.done("a scheduled pg_dump runs while no control node does, and is reported later");
}

#[test]
fn service_gets_its_database_and_migrations() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar", "openssl"])
        || !prerequisites::require(image::programs().is_some(), "install PostgreSQL")
    {
        return;
    }
    let mut steps = Steps::begin("migrations");
    let Some(mut cluster) = shops(2) else { return };
    let (registry, images) = (Registry::of(&cluster), tempfile::tempdir().unwrap());
    for (release, layout) in ["1", "2"].into_iter().zip(image::build(images.path(), &["1", "2"])) {
        registry.push(&cluster, &layout, &format!("acme/postgres:{release}"));
    }
    steps.done("three control nodes, two sites, and images of PostgreSQL");
    install(&mut cluster, &mut steps);
    fail_to_update(&mut cluster, &mut steps);
    rotate(&cluster, &mut steps);
    dump_without_link(&mut cluster, &mut steps);
    foreign::run_all(&cluster, &mut steps);
}
