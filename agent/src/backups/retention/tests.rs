//! Tests of the choice of backups that stay.

use model::{BackupMode, DataMark, Digest};
use proptest::prelude::*;

use super::*;
use crate::backups::Archive;

/// 2027-01-04, a Monday.
const MONDAY: u64 = 1_799_020_800_000;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// A complete backup of `shop` with the id `COPY-NUMBER`.
fn set(copy: &str, number: u64, time: u64, bytes: u64) -> StoredSet {
    let archive = Archive {
        volume: Some("shop/north/data".to_owned()),
        bytes: bytes + 1_536,
        is_empty: bytes == 0,
        digest: Digest([0; 32]),
        mark: DataMark::default(),
        driver: None,
        is_folder: false.into(),
    };
    let record = ClosingRecord {
        format: 1,
        spare_dump: None.into(),
        omission: None.into(),
        deployment: name("shop"),
        cluster: name("north"),
        host: name("h1"),
        host_key: String::new(),
        copy: copy.to_owned(),
        earlier_copies: Vec::new(),
        number,
        time: Timestamp(time),
        mode: BackupMode::Pause,
        version: "1".into(),
        pause_ms: 0,
        files: [("data.tar".to_owned(), archive)].into(),
        dump_application: None,
        dumped_volumes: Vec::new(),
    };
    StoredSet {
        id: format!("{copy}-{number}"),
        host: "h1".to_owned(),
        tags: vec!["deployment=shop".to_owned()],
        record: Some(serde_json::to_string(&record).unwrap()),
    }
}

/// Applies the retention on `h1`, and returns the ids that are left.
fn apply(sets: &mut Vec<StoredSet>, copies: &[&str], retention: &str) -> Vec<String> {
    let copies = copies.iter().map(ToString::to_string).collect();
    let scope =
        Scope { deployment: name("shop"), host: name("h1"), copies, reported: String::new() };
    let expired = expired(sets, &scope, Retention::parse(retention).unwrap());
    sets.retain(|set| !expired.contains(&set.id));
    sets.iter().map(|set| set.id.clone()).collect()
}

#[test]
fn each_period_keeps_its_last_backup() {
    let twice_a_day = |number| set("a", number, MONDAY + number * 12 * HOUR_MS, 9_000);
    let left = |retention| apply(&mut (0..62).map(twice_a_day).collect(), &["a"], retention);
    assert_eq!(left("last=2"), ["a-60", "a-61"]);
    assert_eq!(left("daily=3"), ["a-57", "a-59", "a-61"]);
    assert_eq!(left("weekly=3"), ["a-41", "a-55", "a-61"]);
    assert_eq!(left("hourly=2, monthly=9"), ["a-55", "a-60", "a-61"]);
}

#[test]
fn backup_from_a_wrong_clock_takes_one_place_and_then_expires() {
    let mut sets = vec![set("a", 1, MONDAY, 9_000), set("a", 2, MONDAY + 4_000 * DAY_MS, 9_000)];
    sets.push(set("a", 3, 0, 9_000));
    assert_eq!(apply(&mut sets, &["a"], "daily=3"), ["a-1", "a-2", "a-3"]);
    sets.extend([4, 5].map(|number| set("a", number, MONDAY + number * DAY_MS, 9_000)));
    assert_eq!(apply(&mut sets, &["a"], "daily=2"), ["a-4", "a-5"]);
}

#[test]
fn data_that_was_emptied_in_place_stays_until_the_volume_has_grown_again() {
    let mut sets = Vec::new();
    let mut back_up = |number, bytes| {
        sets.push(set("a", number, MONDAY, bytes));
        apply(&mut sets, &["a"], "last=1")
    };
    back_up(1, 900_000);
    back_up(2, 0);
    back_up(3, 10);
    assert_eq!(back_up(4, 0), ["a-1", "a-3", "a-4"]);
    assert_eq!(back_up(5, 40_000), ["a-1", "a-5"]);
    assert_eq!(back_up(6, 800_000), ["a-6"]);
}

#[test]
fn only_own_incomplete_sets_and_known_records_are_removed() {
    let with = |id: &str, change: fn(&mut StoredSet)| {
        let mut set = StoredSet { id: id.to_owned(), ..set("a", 1, MONDAY, 9_000) };
        change(&mut set);
        set
    };
    fn rewrite(set: &mut StoredSet, from: &str, to: &str) {
        set.record = set.record.as_ref().map(|record| record.replace(from, to));
    }
    let mut sets = vec![
        with("own-remains", |set| set.record = None),
        with("other-host", |set| (set.record, set.host) = (None, "h2".to_owned())),
        with("other-tag", |set| {
            (set.record, set.tags) = (None, vec!["deployment=shop2".to_owned()])
        }),
        with("other-deployment", |set| rewrite(set, "\"shop\"", "\"pos\"")),
        with("newer-format", |set| rewrite(set, "\"format\":1", "\"format\":3")),
        with("unreadable", |set| rewrite(set, "{", "")),
        set("a", 2, MONDAY, 9_000),
    ];
    let others: Vec<_> = sets[1..].iter().map(|set| set.id.clone()).collect();
    assert_eq!(apply(&mut sets, &["a"], "last=1"), others);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A host goes through copies, sizes and clocks of any kind, beside a second host in the same repository.
    #[test]
    fn good_data_survives_and_the_number_of_backups_is_bounded(
        steps in prop::collection::vec((0..6_u8, 0..90 * DAY_MS, 0..4_usize), 1..24),
        (last, daily) in (0..3_usize, 1..4_usize),
    ) {
        const SIZES: [u64; 4] = [0, 10, 50_000, 900_000];
        let retention = format!("last={last} daily={daily}").replace("last=0", "");
        let (mut sets, mut copies) = (Vec::new(), Vec::<(String, u64, u64)>::new());
        for (number, (kind, time, size)) in (1..).zip(steps) {
            if kind == 0 || copies.is_empty() {
                copies.insert(0, (format!("c{number}"), 0, 0));
            }
            let (copy, newest, largest) = &mut copies[0];
            (*newest, *largest) = (number, SIZES[size].max(*largest));
            sets.push(set(copy, number, MONDAY + time, SIZES[size]));
            sets.push(StoredSet { host: "h2".to_owned(), ..set("other", number, MONDAY, 0) });
            let names: Vec<&str> = copies.iter().map(|(copy, ..)| copy.as_str()).collect();
            let left = apply(&mut sets, &names, &retention);
            prop_assert_eq!(&apply(&mut sets, &names, &retention), &left, "a second pass removes nothing");
            let (others, own): (Vec<_>, Vec<_>) = sets.iter().partition(|set| set.host == "h2");
            prop_assert_eq!(others.len() as u64, number);
            prop_assert!(own.len() <= last + daily + SIZES.len() * copies.len());
            let records: Vec<_> = own.iter().filter_map(|set| ClosingRecord::of(set, &name("shop"))).collect();
            for (copy, newest, largest) in &copies {
                let of_copy = || records.iter().filter(|record| record.copy == *copy);
                prop_assert!(of_copy().any(|record| record.number == *newest));
                prop_assert!(of_copy().any(|record| record.size_bytes() == largest + 1_536));
            }
        }
    }
}
