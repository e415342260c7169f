//! Stored positions of every format, old rows, and the journal's limits.

use super::*;
use crate::log::{
    entry::AppliedCommand,
    raft_types::{LogId, StoredMembership},
};
use model::{Caller, Command, Globals, Key, NodeId, Outcome, Reply, Row, Timestamp};
use storage::kv::{
    KvFactory,
    simulated::{SimulatedKvConfig, SimulatedKvFactory},
};

fn position() -> Position {
    let membership =
        openraft::Membership::new_with_defaults(vec![std::collections::BTreeSet::from([1])], [1]);
    let globals = Globals { revision: Revision(300), applied_index: 7, ..Globals::default() };
    let leader =
        <crate::log::raft_types::LeaderId as openraft::vote::RaftLeaderIdExt>::new_committed(2, 1);
    let log_id = LogId::new(leader, 7);
    let membership = StoredMembership::new(Some(log_id), membership);
    Position { applied: Some(log_id), membership, globals, hash: 1 << 100 }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Positions written by releases. The first had no journal size, the second no hash format.
const GOLDEN: [&str; 3] = [
    "0100010201070102010701010101010000fb2c0100010700fe00000000000000000000000010000000",
    "0101010201070102010701010101010000fb2c0100010700fe0000000000000000000000001000000003fb9001fb2a01",
    "0102012801010201070102010701010101010000fb2c0100010700fe0000000000000000000000001000000003fb9001fb2a01",
];

#[test]
fn golden_bytes_of_a_position_stay_as_they_were_written() {
    let journal_size = JournalSize { rows: 3, bytes: 400, oldest: 298 };
    let stored = [
        PositionRecord::V1(position()),
        PositionRecord::V2(position(), journal_size),
        PositionRecord::V3(VersionedPosition::new(&position()).unwrap(), journal_size),
    ];
    for (stored, golden) in stored.iter().zip(GOLDEN) {
        let bytes = codec::encode(stored).unwrap();
        assert_eq!(hex(&bytes), golden);
        let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
        let mut batch = Batch::new();
        batch.put(b"mstate-position".to_vec(), bytes);
        Kv::apply(&kv, batch).unwrap();
        let store = StateStore::open(Arc::new(kv), JournalLimits::none()).unwrap();
        let (stored, _) = store.position().unwrap().unwrap();
        assert_eq!(stored, StoredPosition::without_format(position()));
    }
}

#[test]
fn rows_of_an_old_store_are_read_and_a_damaged_one_is_rejected() {
    use crate::state::row_interner::tests::row;
    let state = State::load(position().globals, (0..1_000).map(row));
    let position = Position { hash: state.hash(), ..position() };
    let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
    put_rows(&kv, &position, state.rows());
    let store = StateStore::open(Arc::new(kv.clone()), JournalLimits::none()).unwrap();
    let (found, again) = store.load().unwrap().unwrap();
    assert!(found.position == position && again.unwrap().rows().eq(state.rows()));
    put_rows(&kv, &position, [(row(3).0, row(2).1)]);
    assert!(store.load().unwrap_err().is_corrupt());
}

/// Writes rows and their position as releases before 0.15 did.
fn put_rows(kv: &impl Kv, position: &Position, rows: impl IntoIterator<Item = (Key, Row)>) {
    let mut batch = kv::format_batch(kv::FORMAT_WITH_STATE).unwrap();
    for (key, row) in rows {
        batch
            .put(KeyPrefix::State.key(&codec::encode(&key).unwrap()), codec::encode(&row).unwrap());
    }
    let stored = PositionRecord::V1(position.clone());
    batch.put(KeyPrefix::Meta.key(POSITION), codec::encode(&stored).unwrap());
    Kv::apply(kv, batch).unwrap();
}

/// Gives a store the format of releases before 0.15. `state` is that at its position.
pub(crate) async fn make_old(kv: impl Kv, state: &State) {
    let store = StateStore::open(Arc::new(kv.clone()), JournalLimits::none()).unwrap();
    put_rows(&kv, &store.position().unwrap().unwrap().0.position, state.rows());
    store.sync().await.unwrap();
}

fn step(revision: u64, bytes: usize) -> AppliedCommand {
    let command = Command::RaiseFeatureLevel { level: bytes as u32 };
    let (revision, time) = (Revision(revision), Timestamp(revision));
    let queued = crate::log::entry::QueuedCommand {
        caller: Caller::Node(NodeId(1)),
        request_id: None,
        command,
    };
    let result = Ok(Reply::Done { resource: String::new(), changed: false });
    let outcome = Outcome { revision, result };
    let applied = model::ApplyResult { outcome, events: Vec::new(), changes: Vec::new() };
    AppliedCommand { revision, time, queued, applied }
}

#[test]
fn large_journal_row_is_stored_in_parts_and_removed_as_a_whole() {
    let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
    let limits = JournalLimits { rows_max: 4, bytes_max: u64::MAX };
    let store = StateStore::open(Arc::new(kv.clone()), limits).unwrap();
    for revision in 1..=9 {
        let mut step = step(revision, 1);
        // Sizes around those of one part and of several.
        let note = "x".repeat(4_060 * (revision as usize % 4) + revision as usize);
        let name = model::Name::new("t").unwrap();
        let (labels, annotations) = Default::default();
        let draft = model::Draft { name, labels, annotations, if_revision: None };
        step.queued.command = Command::ApplyTenant { draft, display_name: note };
        store.write(&position(), &[step.into()]).unwrap();
        assert_eq!(store.stored_journal_size().unwrap(), store.count_journal().unwrap());
    }
    let rows = store.journal(Revision(0), (100, usize::MAX)).unwrap();
    assert_eq!(rows.iter().map(|row| row.revision.0).collect::<Vec<_>>(), [6, 7, 8, 9]);
    for (max, after) in [(1, 6), (2, 7), (3, 5)] {
        let some = store.journal(Revision(after), (max, usize::MAX)).unwrap();
        assert_eq!(some, rows[after as usize - 5..][..max]);
    }
    // Rows 6 to 8 have about 8, 12 and 0 KiB.
    for (bytes_max, found) in [(0, 1), (8_000, 1), (16 << 10, 2), (1 << 20, 4)] {
        let some = store.journal(Revision(5), (100, bytes_max)).unwrap();
        assert_eq!(some, rows[..found], "{bytes_max}");
    }
    let (from, to) = KeyPrefix::Journal.bounds();
    let stored = Kv::range(&kv, &from, &to, usize::MAX).unwrap();
    assert!(stored.iter().all(|(_, part)| part.len() <= 4 << 10));
    assert!(stored.len() >= 7, "{} parts", stored.len());
}

#[test]
fn journal_row_that_is_removed_during_a_read_is_not_damage() {
    let without_part = |part: usize| {
        let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
        let store = StateStore::open(Arc::new(kv.clone()), JournalLimits::none()).unwrap();
        let (mut large, name) = (step(1, 1), model::Name::new("t").unwrap());
        let (labels, annotations) = Default::default();
        let draft = model::Draft { name, labels, annotations, if_revision: None };
        large.queued.command = Command::ApplyTenant { draft, display_name: "x".repeat(10_000) };
        store.write(&position(), &[large.into(), step(2, 1).into()]).unwrap();
        let (from, to) = KeyPrefix::Journal.bounds();
        let mut batch = Batch::new();
        batch.remove(Kv::range(&kv, &from, &to, 3).unwrap().swap_remove(part).0);
        Kv::apply(&kv, batch).unwrap();
        store.journal(Revision(0), (100, usize::MAX))
    };
    assert!(without_part(0).unwrap().is_empty());
    assert!(without_part(2).unwrap_err().is_corrupt());
}

#[test]
fn journal_without_stored_size_is_counted_and_shrinks_step_by_step_to_a_lower_limit() {
    let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
    let kv: Arc<dyn AnyKv> = Arc::new(kv);
    kv.apply(kv::format_batch(kv::FORMAT_JOURNAL_ONLY).unwrap()).unwrap();
    let store = StateStore::open(kv.clone(), JournalLimits::none()).unwrap();
    for revision in 1..=300 {
        store.write(&position(), &[step(revision, 1).into()]).unwrap();
    }
    let full = store.stored_journal_size().unwrap();
    assert_eq!((full.rows, full.oldest), (300, 1));
    // The store as the first releases left it.
    let mut batch = Batch::new();
    let stored = PositionRecord::V1(position());
    batch.put(KeyPrefix::Meta.key(POSITION), codec::encode(&stored).unwrap());
    kv.apply(batch).unwrap();
    let limits = JournalLimits { rows_max: 250, bytes_max: full.bytes / 3 };
    let store = StateStore::open(kv, limits).unwrap();
    let mut rows = vec![store.count_journal().unwrap().rows];
    for revision in 301..=310 {
        store.write(&position(), &[step(revision, 1).into()]).unwrap();
        let journal_size = store.stored_journal_size().unwrap();
        assert_eq!(journal_size, store.count_journal().unwrap(), "the count is right");
        rows.push(journal_size.rows);
    }
    assert_eq!(rows[0], 300);
    assert!(rows.windows(2).all(|pair| pair[0] - pair[1] <= 65), "{rows:?}");
    assert!(store.stored_journal_size().unwrap().bytes <= limits.bytes_max, "{rows:?}");
    assert_eq!(store.journal_bounds().unwrap().map(|(_, newest)| newest), Some(310));
    // The newest entry stays, however large it is.
    let many: Vec<_> = (311..=600).map(|revision| step(revision, 1).into()).collect();
    store.write(&position(), &many).unwrap();
    store.write(&position(), &[]).unwrap();
    let journal_size = store.stored_journal_size().unwrap();
    assert_eq!((journal_size.oldest, journal_size.rows), (311, 290));
}

#[test]
fn entries_in_quick_succession_share_a_batch_with_their_position_and_reads_see_them() {
    let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
    Kv::apply(&kv, kv::format_batch(kv::FORMAT_JOURNAL_ONLY).unwrap()).unwrap();
    let open = || StateStore::open(Arc::new(kv.clone()), JournalLimits::none()).unwrap();
    let store = open();
    let write = |revision, time| {
        let mut position = Position { membership: Default::default(), ..position() };
        (position.globals.revision, position.globals.time) = (Revision(revision), Timestamp(time));
        store.write(&position, &[step(revision, 1).into()]).unwrap();
    };
    // The revisions of position and journal that a start would find.
    let stored = || {
        let position = open().position().unwrap().unwrap().0.position;
        (position.globals.revision.0, open().journal_bounds().unwrap().unwrap().1)
    };
    for (revision, time, newest) in [(1, 1_000, 1), (2, 1_050, 1), (3, 1_100, 3), (4, 1_101, 3)] {
        write(revision, time);
        assert_eq!(stored(), (newest, newest));
    }
    assert_eq!(store.journal(Revision(0), (9, usize::MAX)).unwrap().len(), 4);
    assert_eq!(stored(), (4, 4));
}

#[test]
fn failed_batch_is_the_last_one_and_does_not_look_like_a_pruned_journal() {
    use crate::ledger::publish::EventHistory as _;
    let home = SimulatedKvFactory::new(SimulatedKvConfig::default());
    let store = StateStore::open(Arc::new(home.open().unwrap()), JournalLimits::none()).unwrap();
    store.write(&position(), &[step(1, 1).into()]).unwrap();
    for (revision, writes) in [(2, 0), (3, u64::MAX)] {
        home.fill_disk_after(writes);
        store.write(&position(), &[step(revision, 1).into()]).unwrap_err();
    }
    assert_eq!(store.journal_bounds().unwrap(), Some((1, 1)));
    assert_eq!(store.oldest(), Some(Revision(1)));
}
