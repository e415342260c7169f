//! A real PostgreSQL on two sites is moved, gets new passwords and an update after a backup of the control plane. The
//! restore of that backup loses no row. The commands are those of docs/integrations.md.

use super::{
    Steps,
    containers::Registry,
    database::image,
    require_containers,
    tasks::apply,
    tenant,
    web::{add_host, run},
};
use std::{collections::BTreeMap, fs, path::PathBuf};
use tests::{Cluster, until, until_some};

const SERVER: &str = r#"
apiVersion: muster/v1
kind: Package
metadata: {name: pg}
spec:
  version: "1"
  applications:
    - name: postgres
      version: "1"
      driver: container
      network: host
      numPartitions: 1
      image: postgres:1
      ports: {sql: auto}
      readinessProbe: {tcpSocket: {port: sql}, periodSeconds: 1}
      volumes: [{name: data, path: /var/lib/postgresql/data}]
      files: {/etc/settings.conf: ""}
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
  server: {deployment: pg, application: postgres}
  admin: {secret: pg}
  database: shop
  schema: sales
  owner: shop_owner
  user: shop_app
  extensions: [pg_buffercache]
---
apiVersion: muster/v1
kind: Task
metadata: {name: dump}
spec:
  image: postgres:1
  targets: {selector: {kind: shop}}
  schedule: "30 2 1 1 *"
  args: [sh, -c, 'pg_dump -Fc "$URL" -f /dumps/new && busybox mv /dumps/new /dumps/shop.dump']
  volumes: [{name: dumps, path: /dumps}]
  env: {URL: {database: {name: shop, field: ownerUrl}}}
"#;

/// The migration notes each of its runs in the database.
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
      args: [sleep, "999VERSION"]
      env: {URL: {database: {name: shop, field: url}}}
      migrations:
        - name: schema
          args: [sh, -c, "psql \"$URL\" -c 'create extension if not exists pg_trgm; create table if not exists orders (id int primary key, note text);
            create index if not exists notes on orders using gin (note gin_trgm_ops);
            create table if not exists runs (version int); insert into runs values (VERSION)'"]
          env: {URL: {database: {name: shop, field: ownerUrl}}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: shop}
spec: {package: shop, version: "VERSION", targets: {selector: {kind: shop}}, strategy: {waves: [{percent: 100}]}}
"#;

const RESTORE: &str = r#"pg_restore --no-comments -f /tmp/shop.sql /dumps/shop.dump &&
    psql "$URL" -q -1 -v ON_ERROR_STOP=1 -c "drop schema sales cascade" -f /tmp/shop.sql"#;

/// The sites `s1` with the hosts `h1` and `h2`, and `s2` with `h3`.
fn sites() -> Option<Cluster> {
    let mut cluster = tenant(1);
    for host in ["h1", "h2", "h3"] {
        add_host(&mut cluster, host);
    }
    for (site, hosts) in [("s1", "h1,h2"), ("s2", "h3")] {
        run(&cluster, &["cluster", "create", site, "--label", "kind=shop", "--members", hosts])
            .ok();
    }
    require_containers(&cluster, "h1").then_some(cluster)
}

fn muster(cluster: &Cluster, line: &str) -> String {
    run(cluster, &line.split(' ').collect::<Vec<_>>()).ok()
}

/// Runs a statement in the application of a site, with the password that it has. `None` if that fails.
fn sql(cluster: &Cluster, site: &str, statement: &str) -> Option<String> {
    let script = format!("psql \"$URL\" -Atqc '{statement}'");
    let said = run(cluster, &["exec", &format!("shop/{site}/till/0"), "--", "sh", "-c", &script]);
    (said.code == 0).then(|| said.stdout.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn column(cluster: &Cluster, site: &str, of: &str) -> String {
    until_some("the application logs in", 120, || {
        sql(cluster, site, &format!("select {of} order by 1"))
    })
}

fn order(cluster: &Cluster, site: &str, id: u32) {
    let insert = format!("insert into orders (id) select {id} except select id from orders");
    until_some("the application writes", 120, || sql(cluster, site, &insert));
}

/// The host of the server of `s1`.
fn server_host(cluster: &Cluster) -> String {
    let job = run(cluster, &["get", "job", "pg/s1/postgres/0", "-o", "json"]).json();
    job["placements"][0]["host"].as_str().unwrap_or_default().to_owned()
}

fn automatic_backup(cluster: &mut Cluster) -> PathBuf {
    cluster.stop_node(0);
    cluster.restart_node_with(
        0,
        BTreeMap::from([("MUSTER_BACKUPS__EVERY_MS".to_owned(), "2000".to_owned())]),
    );
    let (folder, copy) =
        (cluster.nodes[0].folder.join("backups"), cluster.root().join("kept.backup"));
    until("the status shows a backup", 60, || {
        !cluster.status()["members"][0]["last_backup_at"].is_null()
    });
    let mut all = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    fs::copy(
        all.find(|path| path.extension().is_some_and(|extension| extension == "backup")).unwrap(),
        &copy,
    )
    .unwrap();
    cluster.stop_node(0);
    cluster.restart_node(0);
    until("all hosts are back", 60, || {
        cluster.contacts("acme", &[0]).len() == 3 && sql(cluster, "s1", "select").is_some()
    });
    copy
}

/// Moves the server of `s1` to its other host, which it returns.
fn move_server(cluster: &Cluster) -> &'static str {
    let (from, archive) =
        (server_host(cluster), cluster.root().join("data.tar").display().to_string());
    let to = if from == "h1" { "h2" } else { "h1" };
    muster(cluster, "stop pg --cluster s1 --wait");
    assert_eq!(
        sql(cluster, "s2", "select id from orders").as_deref(),
        Some("1"),
        "the other site runs on"
    );
    muster(cluster, &format!("volume export pg/s1/data {archive} --host {from}"));
    muster(cluster, &format!("volume import pg/s1/data {archive} --host {to}"));
    muster(cluster, "start pg --cluster s1 --wait");
    assert_eq!(server_host(cluster), to);
    to
}

fn restore(cluster: &mut Cluster, backup: &std::path::Path) {
    let (folder, old) = (cluster.nodes[0].folder.clone(), cluster.root().join("old-node"));
    cluster.kill_node(0);
    fs::rename(&folder, &old).unwrap();
    fs::create_dir(&folder).unwrap();
    fs::rename(old.join("blobs"), folder.join("blobs")).unwrap();
    let [backup, authority] =
        [backup, &old.join("identity")].map(|path| path.display().to_string());
    cluster.launch_node(0, &["--restore".to_owned(), backup, "--authority".to_owned(), authority]);
}

fn await_version(cluster: &Cluster, version: u32) {
    for site in ["s1", "s2"] {
        let job = format!("shop/{site}/till/0");
        until(&format!("version {version} runs on {site}"), 120, || {
            let processes = run(cluster, &["exec", &job, "--", "busybox", "ps"]).stdout;
            processes.contains(&format!("sleep 999{version}"))
        });
    }
}

/// Restores a dump from the schedule's volume, and loads rows from standard input.
fn dump_and_restore(cluster: &Cluster) {
    muster(cluster, "run --from task/dump --cluster s1");
    sql(cluster, "s1", "delete from orders").unwrap();
    let owner = "run postgres:1 --cluster s1 --env-database URL=shop/ownerUrl".split(' ');
    let newer =
        ["--", "sh", "-c", "psql \"$URL\" -c 'create table lines (id int references orders)'"];
    run(cluster, &owner.clone().chain(newer).collect::<Vec<_>>()).ok();
    let words = "--volumes-from dump -v dumps:/dumps -- sh -c".split(' ');
    run(cluster, &owner.clone().chain(words).chain([RESTORE]).collect::<Vec<_>>()).ok();
    let script = cluster.root().join("more.sql");
    fs::write(&script, "insert into orders values (4);\n").unwrap();
    let words =
        ["-t", "acme"].into_iter().chain(owner).chain(["-i", "--", "sh", "-c", "psql \"$URL\""]);
    cluster.cli_with_input(&script, &words.collect::<Vec<_>>()).ok();
    assert_eq!(column(cluster, "s1", "id from orders"), "1 2 3 4");
    assert_eq!(sql(cluster, "s1", "select from lines"), None, "the newer table is gone");
}

#[test]
fn every_row_survives_a_restore() {
    if !prerequisites::require_programs(&["skopeo", "busybox", "tar"])
        || !prerequisites::require(image::programs().is_some(), "install PostgreSQL")
    {
        return;
    }
    let mut steps = Steps::begin("restore");
    let Some(mut cluster) = sites() else { return };
    let images = tempfile::tempdir().unwrap();
    Registry::of(&cluster).push(
        &cluster,
        &image::build(images.path(), &["1"])[0],
        "acme/postgres:1",
    );
    muster(&cluster, "secret set pg password=k9Wadm1n");
    apply(&cluster, &format!("{SERVER}---{}", SERVICE.replace("VERSION", "1"))).ok();
    muster(&cluster, "status shop --wait=5m");
    ["s1", "s2"].iter().for_each(|site| order(&cluster, site, 1));
    let backup = automatic_backup(&mut cluster);
    steps.done("two sites have a database with one order, and the control node has made a backup");

    let host = move_server(&cluster);
    order(&cluster, "s1", 2);
    assert_eq!(column(&cluster, "s1", "version from runs"), "1");
    steps.done("the database of one site moves to another host, and no migration runs again");

    muster(&cluster, "database rotate shop --wait=5m");
    apply(&cluster, &SERVICE.replace("VERSION", "2")).ok();
    muster(&cluster, "status shop --wait=5m");
    ["s1", "s2"].iter().for_each(|site| order(&cluster, site, 3));
    steps.done("the passwords are rotated, and version 2 runs");

    let agent = usize::from(host == "h2");
    let server = |cluster: &Cluster| {
        cluster.job_pids(agent).into_iter().find(|(job, _)| job.starts_with("pg."))
    };
    let before = server(&cluster);
    restore(&mut cluster, &backup);
    until("the jobs of both sites are newer than the backup", 120, || {
        run(&cluster, &["status"]).stdout.contains("shop has 2 jobs newer")
    });
    await_version(&cluster, 2);
    until("the setup waits", 60, || {
        run(&cluster, &["describe", "database", "shop"]).stdout.matches("newer passwords").count()
            >= 2
    });
    assert_eq!(["s1", "s2"].map(|site| column(&cluster, site, "id from orders")), ["1 2 3", "1 3"]);
    steps.done("after the restore version 2 runs on, and logs in with the rotated passwords");

    muster(&cluster, "rollout accept-backup shop");
    await_version(&cluster, 1);
    muster(&cluster, "status shop --wait=5m");
    assert_eq!(["s1", "s2"].map(|site| column(&cluster, site, "id from orders")), ["1 2 3", "1 3"]);
    assert_eq!((server_host(&cluster).as_str(), server(&cluster)), (host, before));
    steps.done("with the backup's version the moved server runs on, the application logs in, and every row is there");

    dump_and_restore(&cluster);
    steps.done("the owner restores a dump of the schedule, and loads a file from standard input");
}
