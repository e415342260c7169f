//! The audit log over ledgers in memory and simulated disks. The tests begin each round of a keeper themselves.

use super::{
    Entry,
    keeper::{Keeper, PATIENCE},
    list::list_of,
    peers::{Nodes, Plane, answer},
};
use crate::{
    Config, NodeContext,
    audit_log::{AuditLog, CHANGES, commands::describe},
    testing::{agent, digest, draft, host, name, tenant},
};
use api::v1::{self};
use consensus::{AnyLedger, Ledger, MemoryLedger};
use model::{
    Caller, Command, JobKey, NodeId, ObjectSpec, RequestId, Revision, SealedValue, Secret, Slot,
    State,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::{
    Disk, Rng,
    disk::simulated::{CrashLoss, InjectedFault, SimulatedDisk, SimulatedDiskConfig},
};
use tokio::time::Instant;
use tonic::Status;

type Context = NodeContext;

/// The members, each with its log and whether it is up.
#[derive(Clone)]
struct Net {
    base: Context,
    members: Arc<Mutex<BTreeMap<NodeId, (AuditLog, bool)>>>,
}

#[tonic::async_trait]
impl Nodes for Net {
    fn others(&self) -> Vec<(NodeId, bool)> {
        let members = self.members.lock().unwrap();
        let others = members.iter().filter(|(id, _)| **id != self.base.node_id);
        others.map(|(id, (_, is_up))| (*id, *is_up)).collect()
    }

    async fn ask(&self, id: NodeId, asked: v1::AuditExchange) -> Result<v1::AuditExchange, Status> {
        let log = self.members.lock().unwrap()[&id].0.clone();
        answer(&log, asked).await
    }
}

impl Net {
    async fn new(bytes_max: u64) -> Self {
        let mut config = Config::default();
        (config.audit.bytes_max, config.audit.free_bytes_min) = (bytes_max, 0);
        let base = crate::testing::TestContext::new(config).context;
        tokio::time::pause();
        let net = Self { base, members: Arc::default() };
        net.run(tenant("acme")).await;
        net
    }

    async fn run(&self, command: Command) {
        self.base.propose(ann(), None, command, self.base.longest()).await.unwrap();
    }

    async fn add_hosts(&self, numbers: std::ops::Range<u32>) {
        for number in numbers {
            self.run(host("acme", &format!("h{number}"))).await;
        }
    }

    /// The same plane for a node whose journal begins now.
    fn after_snapshot(&self, change: impl FnOnce(&mut State)) -> Self {
        let mut state = self.base.ledger.read(State::clone);
        change(&mut state);
        let ledger =
            AnyLedger::Memory(MemoryLedger::with_state(NodeId(1), self.base.clock.clone(), state));
        Self { base: NodeContext { ledger, ..self.base.clone() }, ..self.clone() }
    }

    fn node(&self, id: u64, disk: &SimulatedDisk) -> Member {
        let (node_id, audit) = (NodeId(id), AuditLog::default());
        self.members.lock().unwrap().insert(node_id, (audit.clone(), true));
        let net =
            Self { base: NodeContext { node_id, audit, ..self.base.clone() }, ..self.clone() };
        Member { keeper: Keeper::new(net.base.clone(), Arc::new(net.clone()), disk.clone()), net }
    }

    fn set_up(&self, id: u64, is_up: bool) {
        self.members.lock().unwrap().get_mut(&NodeId(id)).unwrap().1 = is_up;
    }

    fn remove(&self, id: u64) {
        self.members.lock().unwrap().remove(&NodeId(id));
    }
}

struct Member {
    net: Net,
    keeper: Keeper,
}

impl Member {
    async fn settle(&mut self) {
        self.net.base.audit.hear_news();
        while self.keeper.round(false).await.unwrap() {}
    }

    async fn list(&self, asked: v1::ListAuditRequest) -> v1::ListAuditResponse {
        list_of(&self.net.base, &self.net, &asked, None).await.unwrap()
    }

    /// Everything after a cursor, as one page.
    async fn after(&self, cursor: &str) -> v1::ListAuditResponse {
        let mut all = v1::ListAuditResponse { cursor: cursor.to_owned(), ..Default::default() };
        loop {
            let asked =
                v1::ListAuditRequest { after: all.cursor, page_size: 700, ..Default::default() };
            let mut page = self.list(asked).await;
            all.records.append(&mut page.records);
            all = v1::ListAuditResponse {
                records: all.records,
                pruned: all.pruned || page.pruned,
                ..page
            };
            if !all.more {
                return all;
            }
        }
    }

    fn backup(&self) {
        super::note(&self.net.base, &ann(), Entry::new("control.backup", ""));
    }
}

fn ann() -> Caller {
    Caller::Operator(name("ann"))
}

fn disk() -> SimulatedDisk {
    SimulatedDisk::new(SimulatedDiskConfig::default())
}

fn actions(page: &v1::ListAuditResponse) -> Vec<&str> {
    page.records.iter().map(|record| record.action.as_str()).collect()
}

fn secret(values: &[(&str, u8)]) -> Command {
    let sealed = |byte: u8| SealedValue { key: 1, digest: digest(byte), sealed: vec![byte; 40] };
    let values = values.iter().map(|(key, byte)| ((*key).to_owned(), sealed(*byte))).collect();
    let spec = Box::new(ObjectSpec::Secret(Secret { values, memory_only: false }));
    Command::ApplyObject { tenant: name("acme"), draft: draft("db"), spec }
}

#[tokio::test]
async fn only_changes_are_recorded_and_each_once() {
    let net = Net::new(1 << 30).await;
    net.run(Command::Batch(vec![host("acme", "h1"), host("acme", "h2")])).await;
    let again = Command::Batch(vec![host("acme", "h1"), host("acme", "h3")]);
    let id = RequestId::new(net.base.clock.now(), 7);
    for _ in 0..2 {
        let (id, deadline) = (Some(id.clone()), net.base.longest());
        net.base.decided(ann(), id, again.clone(), deadline).await.unwrap();
    }
    net.run(secret(&[("password", 1), ("user", 2), ("old", 3)])).await;
    net.run(secret(&[("password", 4), ("user", 2)])).await;
    let mut node = net.node(1, &disk());
    node.net.run(host("nowhere", "h1")).await;
    node.settle().await;

    let all = node.after("start").await.records;
    let done: Vec<_> = all.iter().filter(|record| record.node == 0).collect();
    let names: Vec<_> =
        done.iter().filter_map(|record| record.resource.rsplit('/').next()).collect();
    assert_eq!(names, ["acme", "h1", "h2", "h3", "db", "db"]);
    let keys = [("keys", "password"), ("removed_keys", "old")];
    assert_eq!(done[5].details, BTreeMap::from(keys.map(|(key, text)| (key.into(), text.into()))));
    let outcome = v1::AuditOutcome::Rejected.into();
    let rejected = node.list(v1::ListAuditRequest { outcome, ..Default::default() }).await;
    assert_eq!(rejected.records.len(), 1);
    assert_eq!(rejected.records[0].reason, "UNKNOWN_TENANT");

    let (by, resource) = ("ann".to_owned(), "hosts/".to_owned());
    let mut asked = v1::ListAuditRequest { by, resource, page_size: 1, ..Default::default() };
    (asked.tenant, asked.action) = ("acme".to_owned(), "host".to_owned());
    for host in ["h3", "h2", "h1"] {
        let page = node.list(asked.clone()).await;
        assert!(page.records[0].resource.ends_with(host), "{page:?}");
        asked.page_token = page.next_page_token;
    }
}

#[test]
fn arguments_and_passwords_of_urls_are_left_out() {
    let exec = |command: &str| {
        let [tenant, deployment, cluster, application] = ["acme", "shop", "north", "web"].map(name);
        let key = JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) };
        let command = Command::ExecJob { key, host: name("h1"), command: command.to_owned() };
        describe(&command).unwrap().details.into_values().collect::<Vec<_>>()
    };
    assert_eq!(exec("--user root mysql -phunter2"), ["h1", "mysql", "root"]);
    assert_eq!(exec("PASSWORD=hunter2 psql"), ["h1"]);
    assert_eq!(exec("\"psql -p hunter2\""), ["h1"]);
    let entry = Entry::new("a", "").with("reason", "see\nhttps://ann:hunter@2@example.com/a@b");
    assert_eq!(entry.details["reason"], "see https://example.com/a@b");
}

#[tokio::test]
async fn power_cuts_lose_and_double_nothing() {
    let net = Net::new(1 << 20).await;
    let mut rng = Rng::new(1);
    let mut disk = disk();
    for round in 0..30 {
        net.add_hosts(round * 5..round * 5 + 5).await;
        let mut node = net.node(1, &disk);
        disk.inject(InjectedFault::PowerOffAfter(rng.below(12)));
        drop(node.keeper.round(true).await);
        disk = disk.crash(CrashLoss::any(&mut rng));
    }
    let mut node = net.node(1, &disk);
    node.settle().await;
    let all = node.after("start").await;
    let revisions: Vec<_> = all.records.iter().map(|record| record.revision).collect();
    assert_eq!(revisions, Vec::from_iter(1..=151));
}

#[tokio::test]
async fn full_disk_is_a_problem_until_everything_is_written() {
    let (net, disk) = (Net::new(1 << 30).await, disk());
    let mut node = net.node(1, &disk);
    node.settle().await;
    disk.configure(SimulatedDiskConfig { capacity_bytes: Some(1), ..Default::default() });
    net.add_hosts(0..1).await;
    node.backup();
    assert!(node.keeper.round(false).await.is_err());
    assert!(node.net.base.audit.shared().problem.contains("full"));
    disk.configure(SimulatedDiskConfig::default());
    node.settle().await;
    assert_eq!(node.net.base.audit.shared().problem, "");
    let all = node.after("start").await;
    let mut actions = actions(&all);
    actions.sort_unstable();
    assert_eq!(actions, ["control.backup", "host.apply", "tenant.apply"]);
}

#[tokio::test]
async fn damaged_line_is_a_gap_and_costs_no_other_record() {
    let (net, disk) = (Net::new(1 << 30).await, disk());
    net.add_hosts(0..2).await;
    net.node(1, &disk).keeper.round(true).await.unwrap();
    let dir = net.base.folders.audit().join("c1").join(CHANGES);
    let file = disk.list(&dir).await.unwrap().remove(0);
    disk.flip_bit(&dir.join(file), 0, 0).unwrap();
    let mut node = net.node(1, &disk);
    node.settle().await;
    assert_eq!(actions(&node.after("start").await), ["audit.gap", "host.apply", "host.apply"]);
}

#[tokio::test]
async fn replacing_every_node_loses_nothing_and_keeps_cursors() {
    let net = Net::new(1 << 20).await;
    net.add_hosts(0..200).await;
    let mut old = net.node(1, &disk());
    old.settle().await;
    let cursor = old.after("start").await.cursor;
    old.backup();
    old.settle().await;

    let net = net.after_snapshot(|_| ());
    let mut new = net.node(2, &disk());
    net.add_hosts(200..201).await;
    net.set_up(1, false);
    new.settle().await;
    let without = new.after(&cursor).await;
    assert_eq!((without.records.len(), without.silent_nodes), (0, vec![1]));

    net.set_up(1, true);
    let link = new.net.clone();
    let plane = Plane { context: &link.base, nodes: &link };
    assert!(!plane.has_copies_of(NodeId(1), Instant::now()).await);
    new.settle().await;
    assert!(plane.has_copies_of(NodeId(1), Instant::now()).await);
    net.remove(1);
    assert_eq!(new.after("start").await.records.len(), 203);
    let late = new.after(&without.cursor).await;
    assert_eq!((late.records.len(), late.pruned), (2, false));
}

#[tokio::test]
async fn lost_revisions_and_restores_are_recorded() {
    let (net, disk) = (Net::new(1 << 30).await, disk());
    let mut first = net.node(1, &disk);
    first.keeper.round(true).await.unwrap();
    net.add_hosts(0..3).await;

    let net = net.after_snapshot(|_| ());
    drop(net.node(2, &self::disk()));
    net.set_up(2, false);
    let mut node = net.node(1, &disk);
    node.settle().await;
    assert_eq!(actions(&node.after("start").await), ["tenant.apply"]);
    tokio::time::advance(PATIENCE).await;
    node.settle().await;
    let before = node.after("start").await;
    assert_eq!(actions(&before), ["tenant.apply", "audit.gap"]);
    let lost = &before.records[1].details;
    assert_eq!([&lost["first_revision"], &lost["last_revision"]], ["2", "4"]);

    let later = Revision(net.base.clock.now().0 * 1_000);
    let net = net.after_snapshot(|state| state.begin_history(later));
    net.remove(1);
    net.remove(2);
    net.add_hosts(3..4).await;
    let mut node = net.node(later.0, &disk);
    node.settle().await;
    let after = node.after(&before.cursor).await;
    assert_eq!(actions(&after), ["audit.gap", "control.restore", "host.apply"]);
}

#[tokio::test]
async fn denials_are_counted_and_never_push_out_changes() {
    let net = Net::new(48 << 10).await;
    let mut node = net.node(1, &disk());
    node.settle().await;
    let cursor = node.after("start").await.cursor;
    let denied = Status::permission_denied("no");
    for number in 0..2_000 {
        let (caller, action) = (agent("acme", &format!("h{number}")), ("call.Hosts.Get", None));
        super::denied(&node.net.base, Some(&caller), action, &denied);
    }
    node.keeper.round(true).await.unwrap();
    let all = node.after(&cursor).await;
    assert_eq!(all.records.len(), 66);
    assert_eq!(all.records.iter().map(|record| record.count).sum::<u32>(), 2_000);

    node.settle().await;
    let rest = node.after("start").await;
    assert!(node.after(&cursor).await.pruned && !rest.pruned && rest.cut_by_size);
    for (outcome, is_cut) in [(v1::AuditOutcome::Rejected, true), (v1::AuditOutcome::Done, false)] {
        let asked = v1::ListAuditRequest { outcome: outcome.into(), ..Default::default() };
        assert_eq!(node.list(asked).await.cut_by_size, is_cut);
    }
    assert_eq!(actions(&rest).iter().filter(|action| **action == "tenant.apply").count(), 1);

    net.add_hosts(0..400).await;
    node.settle().await;
    node.settle().await;
    let done =
        v1::ListAuditRequest { outcome: v1::AuditOutcome::Done.into(), ..Default::default() };
    assert!(node.list(done).await.cut_by_size);
    let folder = node.net.base.audit.folder().unwrap();
    assert!(folder.bytes() <= 48 << 10);
    folder.prune(net.base.clock.now().0 + 402 * 86_400_000).await.unwrap();
    assert_eq!((folder.bytes(), folder.head(CHANGES).is_cut), (0, false));
}

#[tokio::test]
async fn sleeping_keeper_wakes_for_each_kind_of_record_and_outlives_the_ports() {
    let net = Net::new(1 << 30).await;
    let keeper = super::start(&net.base, disk());
    let folder = net.base.audit.folder().unwrap();
    let backup = || super::note(&net.base, &ann(), Entry::new("control.backup", ""));
    for step in 0..3 {
        tokio::time::sleep(Duration::from_secs(13)).await;
        let before = folder.bytes();
        match step {
            0 => net.add_hosts(0..1).await,
            1 => backup(),
            _ => super::refused(&net.base, "web.login", "", "TOKEN_INVALID"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(folder.bytes() > before, "step {step}");
    }
    net.base.stop.cancel();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = folder.bytes();
    backup();
    keeper.stop().await.unwrap();
    assert!(folder.bytes() > before && folder.is_saved());
}

#[tokio::test]
async fn gap_of_one_node_hides_no_records_of_another() {
    let net = Net::new(1 << 30).await;
    // A revision without a record.
    net.run(tenant("acme")).await;
    let mut whole = net.node(1, &disk());
    whole.settle().await;
    net.set_up(1, false);
    let mut late = net.after_snapshot(|_| ()).node(2, &disk());
    late.settle().await;
    tokio::time::advance(PATIENCE).await;
    late.settle().await;
    assert_eq!(actions(&late.after("start").await), ["audit.gap"]);
    net.set_up(1, true);
    assert_eq!(actions(&late.after("start").await), ["tenant.apply"]);
}

#[tokio::test]
async fn export_that_changes_no_row_has_its_end_recorded() {
    let net = Net::new(1 << 30).await;
    net.add_hosts(0..1).await;
    let key = model::VolumeKey::parse(&name("acme"), "shop/north/data", &name("h0")).unwrap();
    net.run(Command::Volume(Box::new(model::VolumeCommand::Exported(key, digest(1))))).await;
    let mut node = net.node(1, &disk());
    node.settle().await;
    let all = node.after("start").await;
    let last = all.records.last().unwrap();
    assert_eq!(last.action, "volume.export.finish");
    assert_eq!(last.outcome(), v1::AuditOutcome::Done);
}

#[tokio::test]
async fn restore_names_the_last_record_of_a_copied_folder() {
    let (net, disk) = (Net::new(1 << 30).await, disk());
    let mut first = net.node(1, &disk);
    first.keeper.round(true).await.unwrap();
    net.add_hosts(0..1).await;
    // This round leaves the saved head behind.
    first.settle().await;
    let later = Revision(net.base.clock.now().0 * 1_000);
    let mut node = net.after_snapshot(|state| state.begin_history(later)).node(1, &disk);
    node.settle().await;
    let all = node.after("start").await.records;
    let gap = all.iter().find(|record| record.reason == "RESTORED").unwrap();
    assert_eq!(gap.details["after_revision"], "2");
}
