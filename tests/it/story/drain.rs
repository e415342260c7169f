//! PostgreSQL is drained back and forth between two hosts while a client writes, also with a power cut of either host in the
//! middle of a move. It keeps every acknowledged row.

use super::{
    Steps,
    containers::Registry,
    database::image,
    replace::{PASSWORD, SetOnDrop, query_in},
    require_containers,
    tasks::apply,
    tenant,
    web::{add_host, endpoints, run},
};
use nix::sys::signal::Signal;
use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};
use tests::{Cluster, until, until_some};

const HOSTS: [&str; 2] = ["h1", "h2"];

/// Each host has ports of its own, so nothing but muster keeps two servers from running at once. A server waits for its
/// archiver before it ends, so the file `hold` keeps a move in the middle.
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
      stopGrace: 3m
      ports: {sql: auto}
      readinessProbe: {tcpSocket: {port: sql}, periodSeconds: 1}
      volumes: [{name: data, path: /var/lib/postgresql/data}]
      files:
        /etc/settings.conf: |
          archive_mode = on
          archive_command = 'while [ -e hold ]; do sleep 1; done'
      env:
        SETTINGS: /etc/settings.conf
        POSTGRES_PASSWORD_FILE: {secret: {name: pg, key: password, file: true}}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: shop}
spec: {package: shop, version: "1", targets: {clusters: [north]}}
"#;

fn query(address: &str, sql: &str) -> Option<String> {
    query_in(address, "postgres", sql)
}

/// Writes to every address that the database has ever had, so the rows of a second server would be missed later.
#[derive(Default)]
struct Client {
    addresses: Mutex<BTreeSet<String>>,
    acknowledged: Mutex<BTreeSet<u64>>,
    is_over: AtomicBool,
}

impl Client {
    fn write_all_the_time(&self) {
        let mut id = 0;
        while !self.is_over.load(Ordering::SeqCst) {
            until("a row is acknowledged", 300, || {
                let (addresses, mut has_written) = (self.addresses.lock().unwrap().clone(), false);
                for address in addresses {
                    id += 1;
                    if query(&address, &format!("insert into orders values ({id})")).is_some() {
                        self.acknowledged.lock().unwrap().insert(id);
                        has_written = true;
                    }
                }
                has_written || self.is_over.load(Ordering::SeqCst)
            });
        }
    }

    fn acknowledged(&self) -> BTreeSet<u64> {
        self.acknowledged.lock().unwrap().clone()
    }
}

struct Story<'a> {
    cluster: Cluster,
    steps: Steps,
    client: &'a Client,
}

impl Story<'_> {
    /// Both outputs of a command that must succeed.
    fn muster(&self, line: &str) -> String {
        let said = run(&self.cluster, &line.split(' ').collect::<Vec<_>>());
        said.stderr.clone() + &said.ok()
    }

    /// The address of the database, once it answers. The client learns it too.
    fn database(&self) -> String {
        until_some("the database answers", 180, || {
            let (_, address) = endpoints(&self.cluster).pop()?;
            self.client.addresses.lock().unwrap().insert(address.clone());
            query(&address, "select 1").map(|_| address)
        })
    }

    fn volume(&self, agent: usize) -> PathBuf {
        self.cluster.agents[agent].folder.join("data/acme/shop/north/+named/data")
    }

    /// Checks that the database runs on this host, takes more rows, and has all that were acknowledged.
    fn has_rows(&mut self, agent: usize, step: &str) {
        let (address, before) = (self.database(), self.client.acknowledged().len());
        until("more rows are written", 120, || self.client.acknowledged().len() >= before + 20);
        let acknowledged = self.client.acknowledged();
        let found = query(&address, "select id from orders").expect("the database answers");
        let found: BTreeSet<u64> = found.lines().map(|id| id.parse().unwrap()).collect();
        let lost: Vec<_> = acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "the rows {lost:?} are lost after: {step}");

        let jobs = run(&self.cluster, &["get", "jobs", "-o", "json"]).json();
        let copies = jobs["items"][0]["placements"].as_array().unwrap();
        assert!(copies.len() == 1 && copies[0]["host"] == HOSTS[agent], "{jobs}");
        let status = run(&self.cluster, &["status"]).stdout;
        assert!(!status.contains("lacks the data"), "{status}");
        self.steps.done(step);
    }

    /// Drains a host to the other one, and returns the output.
    fn drain(&self, from: usize, wait: &str) -> String {
        self.muster(&format!("uncordon {}", HOSTS[1 - from]));
        self.muster(&format!("drain {} --yes --wait={wait}", HOSTS[from]))
    }

    /// Begins a move, and returns while the database is stopping. It ends when the returned file is removed.
    fn drain_until_stop(&self, from: usize) -> PathBuf {
        let (address, hold) = (self.database(), self.volume(from).join("hold"));
        fs::write(&hold, "").unwrap();
        self.drain(from, "0s");
        until("the database stops", 180, || query(&address, "select 1").is_none());
        assert!(self.is_stopping(from));
        hold
    }

    fn is_stopping(&self, from: usize) -> bool {
        self.muster(&format!("get host {} -o json", HOSTS[from])).contains("stops the jobs")
    }

    fn cut_power_of_old_host(&mut self) {
        let hold = self.drain_until_stop(0);
        // Without the new host's agent, the move cannot get beyond its last copy.
        self.cluster.agents[1].process.as_ref().unwrap().signal(Signal::SIGSTOP);
        fs::remove_file(hold).unwrap();
        until("the database has ended", 60, || !self.is_stopping(0));
        self.cluster.lose_host(0);
        self.cluster.agents[1].process.as_ref().unwrap().signal(Signal::SIGCONT);
        until("the move waits for the old host", 60, || {
            self.muster("get host h1 -o json").contains("is out of contact")
        });
        self.cluster.start_agent(0);
        self.drain(0, "5m");
        self.has_rows(1, "the old host loses power before the last copy, and the move ends later");
    }

    fn cut_power_of_new_host(&mut self) {
        let hold = self.drain_until_stop(1);
        self.cluster.lose_host(0);
        fs::remove_file(hold).unwrap();
        self.has_rows(1, "the new host loses power, and the database returns on the old one");
        self.cluster.start_agent(0);
        self.drain(1, "5m");
        self.has_rows(0, "the new host is back, and gets the later rows too");
    }

    fn drain_back_and_forth(&mut self) {
        self.has_rows(0, "PostgreSQL runs, and a client writes");
        let said = self.drain(0, "5m");
        assert!(said.contains("MiB through a control node: shop/north/data"), "{said}");
        self.has_rows(1, "it is drained through a control node");
        assert!(self.muster("get volumes").contains("left behind"));

        self.muster("cluster create north --peers");
        let said = self.drain(1, "5m");
        assert!(said.contains("MiB directly between the hosts"), "{said}");
        self.has_rows(0, "with peers it is drained back, to the host of its older copy");

        self.cut_power_of_old_host();
        self.cut_power_of_new_host();
        until("no unfinished copy is left", 60, || {
            self.cluster.agents.iter().all(|agent| {
                fs::read_dir(agent.folder.join("data/+moves")).into_iter().flatten().count() == 0
            })
        });
    }
}

#[test]
fn postgresql_is_drained_with_every_acknowledged_row() {
    let has_parts = prerequisites::require_programs(&["skopeo", "busybox", "tar", "ldd"])
        && prerequisites::require(image::programs().is_some(), "install PostgreSQL");
    if !has_parts {
        return;
    }
    let (steps, mut cluster, client) = (Steps::begin("drain"), tenant(1), Client::default());
    for host in HOSTS {
        add_host(&mut cluster, host);
    }
    if !require_containers(&cluster, "h1") {
        return;
    }
    let layouts = image::build(cluster.root(), &["1"]);
    Registry::of(&cluster).push(&cluster, &layouts[0], "acme/postgres:1");
    let mut story = Story { cluster, steps, client: &client };
    story.muster("cluster create north --members h1");
    story.muster(&format!("secret set pg password={PASSWORD}"));
    apply(&story.cluster, SHOP).ok();
    story.muster("status shop --wait=5m");
    story.muster("cluster add-host north h2");
    query(&story.database(), "create table orders (id bigint primary key)").unwrap();

    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&client.is_over);
        scope.spawn(|| client.write_all_the_time());
        story.drain_back_and_forth();
    });
}
