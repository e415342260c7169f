//! Three sites with PostgreSQL rehearse an update and a restore, while a client writes. One site has rows that the
//! update's unique index rejects.

use super::{
    compose::{PASSWORDS, Story, answer},
    containers::output,
    replace::SetOnDrop,
    tasks::apply,
    web::{pids, run},
};
use nix::sched::{CloneFlags, unshare};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs, iter,
    net::{TcpListener, UdpSocket},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};
use tests::{CommandOutput, job_port_flags, until};

const SITES: [&str; 3] = ["east", "north", "west"];
const COMPOSE: &str = include_str!("rehearsals/compose.yaml");
const MIGRATION: &str = r#"x-muster: {migrations: [{name: unique, command: [python3, /till.py,
      "create unique index if not exists receipts on orders (receipt)"]}]}"#;
const HAS_INDEX: &str = "select to_regclass('receipts') is not null";

/// The servers that each till and each migration calls at its start.
struct Outside {
    tcp: TcpListener,
    udp_and_dns: [UdpSocket; 2],
}

impl Outside {
    /// Moves this thread and its later children into a network whose only servers, also for names, are these.
    fn enter() -> Option<Self> {
        let is_alone = unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).is_ok();
        if !prerequisites::require(is_alone, "run as root, with namespaces") {
            return None;
        }
        let script = "set -e; mount --make-rprivate /; ip link set lo up; ip address add 10.9.0.1/32 dev lo
            file=$(mktemp); echo nameserver 127.0.0.1 >$file; mount --bind $file /etc/resolv.conf; rm $file";
        output("sh", &["-c", script]);
        let tcp = TcpListener::bind("10.9.0.1:9000").unwrap();
        let udp_and_dns = ["10.9.0.1:9000", "127.0.0.1:53"].map(|at| UdpSocket::bind(at).unwrap());
        tcp.set_nonblocking(true).unwrap();
        udp_and_dns.iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
        Some(Self { tcp, udp_and_dns })
    }

    /// The connections, datagrams and queries since the last look.
    fn arrivals(&self) -> [usize; 3] {
        let [udp, dns] = self.udp_and_dns.each_ref().map(|socket| {
            let mut bytes = [0; 512];
            let next = || {
                let length = socket.recv(&mut bytes).ok()?;
                Some(String::from_utf8_lossy(&bytes[..length]).contains("payment"))
            };
            iter::from_fn(next).filter(|is_of_till| *is_of_till).count()
        });
        [iter::from_fn(|| self.tcp.accept().ok()).count(), udp, dns]
    }
}

fn muster(story: &Story, line: &str) -> CommandOutput {
    run(&story.cluster, &Vec::from_iter(line.split(' ')))
}

fn sql(story: &Story, site: &str, statement: &str) -> String {
    let job = format!("readings/{site}/db/0");
    run(&story.cluster, &["exec", &job, "--", "psql", "-Atc", statement]).ok().trim().to_owned()
}

/// The states of the last rehearsals of a kind, by site.
fn states(story: &Story, kind: &str) -> Vec<String> {
    let listed = muster(story, "get rehearsals readings -o json").json();
    let rows = listed["items"].as_array().unwrap().iter().filter(|row| row["kind"] == kind);
    rows.map(|row| row["state"].as_str().unwrap().to_owned()).collect()
}

/// The PID namespaces of a site's containers, its other processes, and its copies of the database.
fn footprint(story: &Story, site: usize) -> [usize; 3] {
    let folder = &story.cluster.agents[site].folder;
    let (mut containers, mut others) = (BTreeSet::new(), 0);
    // The source of a mount is named from the top of its file system.
    let name = folder.strip_prefix(story.cluster.root().parent().unwrap()).unwrap();
    let name = name.to_str().unwrap();
    for process in fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path()) {
        let names =
            |file| fs::read_to_string(process.join(file)).is_ok_and(|text| text.contains(name));
        if names("cmdline") {
            others += 1;
        } else if names("mountinfo") {
            containers.extend(fs::read_link(process.join("ns/pid")));
        }
    }
    // It fails if a file vanishes meanwhile.
    let found = Command::new("find").arg(folder).args(["-name", "pg_control"]).output().unwrap();
    [containers.len(), others, CommandOutput::of(&found).stdout.lines().count()]
}

/// Sells at these tills during `work`, and returns the number of sales at each. None may be refused.
fn selling(tills: &[String], work: impl FnOnce()) -> usize {
    let (is_over, mut sales) = (AtomicBool::new(false), 0);
    thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| {
            until("the work ends", 1_200, || {
                for till in tills {
                    assert_eq!(answer(&format!("{till}/sell")).as_deref(), Some("1"), "{till}");
                }
                sales += 1;
                is_over.load(Ordering::SeqCst)
            });
        });
        work();
    });
    sales
}

fn begin() -> Option<Story> {
    let mut story = Story::begin("rehearsals")?;
    let repository = story.cluster.root().join("repository");
    fs::create_dir(&repository).unwrap();
    let allowed = format!("--set=containers.host_paths=[{repository:?}]");
    for site in SITES {
        let [from, to] = job_port_flags();
        let flags = ["--set=network.address=127.0.0.1", &from, &to, &allowed];
        story.cluster.add_agent("acme", site, &flags);
        muster(&story, &format!("cluster create {site} --members {site}")).ok();
    }
    fs::write(story.project.join("till.py"), include_str!("rehearsals/till.py")).unwrap();
    fs::write(story.project.join("compose.yaml"), COMPOSE).unwrap();
    let flags = ["--cluster=east", "--cluster=north", "--cluster=west", "--wait=5m"];
    story.deploy(["1", PASSWORDS[0], ""], &flags).ok();
    sql(&story, "west", "insert into orders values (-1), (-1)");
    let update = COMPOSE.replace("# MIGRATION", MIGRATION);
    fs::write(story.project.join("compose.yaml"), update).unwrap();
    story.steps.done("three sites run, and west has a receipt twice");
    Some(story)
}

fn plans(story: &mut Story) {
    let generation = |story: &Story| {
        muster(story, "status readings -o json").json()["meta"]["generation"].take()
    };
    let (before, file) = (generation(story), story.project.join("compose.yaml"));
    let plan = format!("plan {} --var=RELEASE=2 --rehearse --wait=5m", file.display());
    let planned = muster(story, &plan);
    assert!(planned.code != 0 && planned.stdout.contains("west on west: failed"), "{planned:?}");
    assert_eq!(states(story, "plan"), ["passed", "passed", "failed"], "{planned:?}");
    story.steps.done("the plan finds the site whose rows break the index");

    // A till reads this column only at its start.
    sql(story, "west", "alter table settings drop currency");
    let planned = muster(story, &plan);
    assert_ne!(planned.code, 0, "{planned:?}");
    assert_eq!(states(story, "plan"), ["passed", "passed", "inconclusive"], "{planned:?}");
    sql(story, "west", "alter table settings add currency text");
    assert_eq!(generation(story), before);
    story.steps.done("it is inconclusive where the earlier version fails too");
}

/// Saves a dump of east with the rows that meet a condition.
fn back_up(story: &Story, rows: &str) {
    let dump = format!("copy (select * from orders where {rows}) to stdout csv header");
    let load = "create table orders (receipt int); copy orders from stdin csv header";
    let spec = json!({
        "deployments": ["readings"], "repository": story.cluster.root().join("repository"), "password": "backups",
        "dumps": { "readings": { "application": "db", "withoutFiles": true, "dump": ["psql", "-c", dump], "load": ["psql", "-c", load] } },
        "checks": { "readings": { "application": "db", "command": ["psql", "-c", "select 1 / count(*) from orders"] } },
    });
    let policy = json!({ "apiVersion": "muster/v1", "kind": "BackupPolicy", "metadata": { "name": "nightly" }, "spec": spec });
    apply(&story.cluster, &policy.to_string()).ok();
    muster(story, "backup run readings/east").ok();
}

fn drills(story: &mut Story) {
    let has_problem = |story: &Story| muster(story, "status").stdout.contains("fail their drill");
    muster(story, "secret set backups password=correct-horse-battery").ok();
    back_up(story, "false");
    let drill = muster(story, "backup rehearse readings/east --wait=5m");
    assert!(drill.code != 0 && drill.stdout.contains("failed: the check command"), "{drill:?}");
    until("the status has the failed drill", 30, || has_problem(story));
    let listed = muster(story, "get backups").ok();
    assert!(listed.contains("failing") && listed.contains("drill has failed"), "{listed}");
    story.steps.done("a dump without rows fails its drill");

    back_up(story, "true");
    let [containers, _, copies] = footprint(story, 0);
    muster(story, "backup rehearse readings/east --no-wait").ok();
    until("a second database runs", 120, || {
        let now = footprint(story, 0);
        now[0] > containers && now[2] > copies
    });
    story.cluster.kill_agent(0);
    story.cluster.start_agent(0);
    until("the drill ends", 180, || states(story, "restore") != ["waiting"]);
    assert_eq!(states(story, "restore"), ["passed"], "{:?}", muster(story, "get rehearsals"));
    until("the problem ends", 30, || !has_problem(story));
    story.steps.done("a good dump passes, although the agent is killed in the middle");
}

fn held_update(story: &mut Story) {
    let before = story.cluster.job_pids(2);
    let held = story.deploy(["2", PASSWORDS[0], ""], &["--rehearse", "--wait=5m"]);
    assert!(held.code == 3 && held.stderr.contains("cluster west"), "{held:?}");
    assert!(muster(story, "status").stdout.contains("A rehearsal holds the update"));
    let logs = muster(story, "logs readings/west --rehearsal");
    assert!(logs.stdout.contains("(receipt)=(-1) is duplicated"), "{logs:?}");
    assert!(logs.stderr.contains("update of version"), "{logs:?}");
    assert_eq!((story.cluster.job_pids(2), sql(story, "west", HAS_INDEX)), (before, "f".into()));
    story.steps.done("west keeps its version, and holds the rollout");
}

/// A drill takes another way than a restore, so the restore has to work too.
fn real_restore(story: &mut Story, rows: &str) {
    back_up(story, "true");
    sql(story, "east", "delete from orders");
    muster(story, "volume restore readings/east --yes --wait=5m").ok();
    let listed = muster(story, "get endpoints readings -o json").json();
    let tills = listed["items"].as_array().unwrap().iter();
    assert_eq!(tills.filter_map(|till| answer(till["address"].as_str()?)).count(), SITES.len());
    assert_eq!(sql(story, "east", "select count(*) from orders"), rows);
    story.steps.done("the dump is restored, and the till returns");
}

#[test]
fn each_site_rehearses_on_its_own_data() {
    if !prerequisites::require_programs(&["restic", "ip"]) {
        return;
    }
    let Some(outside) = Outside::enter() else { return };
    let Some(mut story) = begin() else { return };
    assert_eq!(outside.arrivals(), [3; 3], "the calls of live tills arrive");
    let (tills, jobs) = (story.addresses(), pids(&story.cluster));
    let footprints = |story: &Story| [0, 1, 2].map(|site| footprint(story, site)).concat();
    let before = footprints(&story);

    let sales = selling(&tills, || {
        plans(&mut story);
        drills(&mut story);
    });
    // A till is healthy only after its calls, so those that have passed have tried.
    assert_eq!(outside.arrivals(), [0; 3], "a rehearsal has reached the outside");
    assert_eq!(pids(&story.cluster), jobs);
    assert_eq!(SITES.map(|site| sql(&story, site, HAS_INDEX)), ["f"; 3]);
    until("no copy and no process is left", 60, || {
        iter::zip(footprints(&story), &before).all(|(now, earlier)| now <= *earlier)
    });
    story.steps.done("nothing has arrived outside, no live job has restarted, and nothing is left");

    let more = selling(&tills[2..], || held_update(&mut story));
    sql(&story, "west", "delete from orders where receipt < 0");
    muster(&story, "rollout resume readings --wait=5m").ok();
    assert!(story.addresses().iter().all(|till| answer(till).as_deref() == Some("2")));
    assert_eq!(SITES.map(|site| sql(&story, site, HAS_INDEX)), ["t"; 3]);
    let rows = SITES.map(|site| sql(&story, site, "select count(*) from orders"));
    assert_eq!(rows, [sales, sales, sales + more].map(|count| count.to_string()));
    assert_eq!(outside.arrivals()[..2], [6, 6], "one live migration and till at each site");
    story.steps.done("with corrected rows the rollout ends, and every sale is there");
    real_restore(&mut story, &rows[0]);
}
