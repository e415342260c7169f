//! Tests of the folder `last-seen/` on a simulated disk.

use super::{files::Unreadable, *};
use crate::testing::{name, tenant};
use api::v1;
use model::{Caller, Revision, Stamp};
use std::path::Path;
use storage::disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig};
use tokio::{task::JoinSet, time::sleep};

const FOLDER: &str = "/node/last-seen";
const ACME: Uid = Uid { revision: Revision(1), ordinal: 0 };
const OTHER: Uid = Uid { revision: Revision(2), ordinal: 0 };

/// Wall-clock time from tokio's paused clock.
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp(1_700_000_000_000 + u64::try_from(self.0.elapsed().as_millis()).unwrap())
    }
}

/// A store and its task.
struct Running {
    store: LastSeen,
    _task: JoinSet<()>,
}

impl Running {
    fn start(disk: &SimulatedDisk, cluster: &str, config: LastSeenConfig) -> Self {
        let clock = Arc::new(TestClock(Instant::now()));
        let store = LastSeen::new(disk.clone(), FOLDER.into(), name(cluster), config, clock);
        let (own, mut task) = (store.clone(), JoinSet::new());
        task.spawn(async move { own.maintain(|| own.sweep(&State::default())).await });
        Self { store, _task: task }
    }

    async fn put(&self, tenant: Uid, key: &str) -> bool {
        self.store.put_durably(tenant, Kind::Logs, key, &value(key)).await.is_ok()
    }

    async fn get(&self, tenant: Uid, key: &str) -> Option<v1::LogLine> {
        self.store.get(tenant, Kind::Logs, key).await
    }

    async fn keys(&self, tenant: Uid, prefix: &str) -> Vec<String> {
        let listed = self.store.list(tenant, Kind::Logs, prefix).await;
        listed.into_iter().map(|(key, _)| key).collect()
    }
}

fn value(text: &str) -> v1::LogLine {
    v1::LogLine { text: format!("value of {text}"), ..Default::default() }
}

fn disk() -> SimulatedDisk {
    SimulatedDisk::new(SimulatedDiskConfig::default())
}

/// The number of files, once the task has done its work.
async fn files(disk: &SimulatedDisk) -> usize {
    sleep(Duration::from_secs(1)).await;
    disk.list(Path::new(FOLDER)).await.unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn entries_outlive_a_loss_of_power_and_damage_costs_only_one() {
    let disk = disk();
    let node = Running::start(&disk, "c1", LastSeenConfig::default());
    node.store.put(ACME, Kind::Usage, "a1", &value("usage"));
    node.store.put(ACME, Kind::Logs, "gone", &value("gone"));
    node.store.remove(ACME, Kind::Logs, "gone");
    for (tenant, key) in [(ACME, "a1"), (ACME, "a2"), (ACME, "b1"), (OTHER, "a3")] {
        assert!(node.put(tenant, key).await);
    }
    assert_eq!(node.keys(ACME, "a").await, ["a1", "a2"]);
    assert_eq!(node.get(OTHER, "a1").await, None);

    drop(node);
    let disk = disk.crash(CrashLoss::Unsynced);
    disk.flip_bit(&disk.find(b"value of a2").unwrap(), 9, 0).unwrap();
    let node = Running::start(&disk, "c1", LastSeenConfig::default());
    assert_eq!(node.keys(ACME, "").await, ["a1", "b1"]);
    assert_eq!(node.get(ACME, "a1").await, Some(value("a1")));

    drop(node);
    let node = Running::start(&disk, "another", LastSeenConfig::default());
    assert!(node.keys(ACME, "").await.is_empty(), "another cluster has the same uids");
    assert_eq!(files(&disk).await, 0);
}

#[tokio::test(start_paused = true)]
async fn largest_tenant_loses_its_oldest_entries() {
    let (disk, config) = (disk(), LastSeenConfig { bytes_max: 4 * 4_096, ..Default::default() });
    let node = Running::start(&disk, "c1", config);
    assert!(node.put(OTHER, "oldest").await);
    for key in ["e", "d", "c", "b", "a"] {
        assert!(node.put(ACME, key).await);
    }
    assert_eq!(node.keys(ACME, "").await, ["a", "b", "c"]);
    assert_eq!(node.keys(OTHER, "").await, ["oldest"]);
    assert_eq!(files(&disk).await, 4);
}

#[tokio::test(start_paused = true)]
async fn entries_end_with_their_time_or_their_tenant() {
    let (disk, config) = (disk(), LastSeenConfig { keep_ms: 90_000, ..Default::default() });
    let node = Running::start(&disk, "c1", config);
    let mut state = crate::testing::newest_state();
    let caller = Caller::Operator(name("ann"));
    let stamp = Stamp {
        time: Timestamp(1),
        feature_level: model::FEATURE_LEVEL_MAX,
        caller,
        request_id: None,
    };
    state.apply(&stamp, &tenant("acme")).outcome.result.unwrap();
    let existing = state.tenants.get(&name("acme")).unwrap().meta.uid;
    let deleted = Uid { ordinal: existing.ordinal + 1, ..existing };
    let not_yet_known = Uid { revision: Revision(9), ordinal: 0 };
    for tenant in [existing, deleted, not_yet_known] {
        assert!(node.put(tenant, "a").await);
    }
    node.store.sweep(&state);
    for (tenant, is_kept) in [(existing, true), (deleted, false), (not_yet_known, true)] {
        assert_eq!(node.get(tenant, "a").await.is_some(), is_kept, "{tenant}");
    }
    sleep(Duration::from_secs(100)).await;
    assert_eq!(node.get(existing, "a").await, None);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(files(&disk).await, 0);
}

#[tokio::test(start_paused = true)]
async fn full_disk_costs_only_the_entry() {
    let (disk, config) = (disk(), LastSeenConfig { free_bytes_min: 0, ..Default::default() });
    let node = Running::start(&disk, "c1", config);
    assert!(node.put(ACME, "before").await);
    disk.configure(SimulatedDiskConfig { capacity_bytes: Some(0), ..Default::default() });
    assert!(!node.put(ACME, "during").await);
    disk.configure(SimulatedDiskConfig::default());
    assert!(node.put(ACME, "after").await);
    assert_eq!(node.keys(ACME, "").await, ["after", "before"]);
}

#[tokio::test(start_paused = true)]
async fn nearly_full_disk_gets_no_entries_and_its_space_back() {
    let config = LastSeenConfig { bytes_max: 16 * 4_096, ..Default::default() };
    let disk = disk();
    let resize = |bytes: u64| {
        disk.configure(SimulatedDiskConfig { capacity_bytes: Some(bytes), ..Default::default() });
    };
    let node = Running::start(&disk, "c1", config);
    for (tenant, key) in [(OTHER, "oldest"), (ACME, "a"), (ACME, "b"), (ACME, "c"), (ACME, "d")] {
        assert!(node.put(tenant, key).await);
    }
    // The files have less than a block together: that one is missing, and one is the margin.
    resize(config.free_bytes_min);
    assert!(!node.put(ACME, "e").await);
    assert_eq!(files(&disk).await, 3);
    assert_eq!(node.keys(ACME, "").await, ["c", "d"]);

    // Other files fill the disk, and nobody writes an entry.
    resize(config.free_bytes_min / 2);
    sleep(super::SWEEP).await;
    assert_eq!(files(&disk).await, 0);
    resize(2 * config.free_bytes_min);
    assert!(node.put(ACME, "f").await);
}

#[test]
fn ten_thousand_hosts_fit_while_the_disk_hangs_and_memory_stays_bounded() {
    let (mut index, value) = (Index::new(u64::MAX), Bytes::from(vec![0; 4_096]));
    for number in 0..20_000 {
        let address = Address::new(ACME, Kind::Usage, &number.to_string());
        index.put(address, Timestamp(1), value.clone(), None);
    }
    let kept = index.list(&Address::new(ACME, Kind::Usage, ""), Timestamp(0)).len();
    assert!((10_000..=16_384).contains(&kept), "{kept}");
}

#[test]
fn every_damage_of_a_file_is_noticed() {
    let address = Address::new(ACME, Kind::Logs, "key");
    let record = Record { address, stored_at: Timestamp(7), value: b"value".to_vec() };
    let bytes = record.encode().unwrap();
    assert_eq!(Record::decode(&bytes), Ok(record));
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert_eq!(Record::decode(&flipped), Err(Unreadable::Damaged));
        assert_eq!(Record::decode(&bytes[..at]), Err(Unreadable::Damaged));
    }
}
