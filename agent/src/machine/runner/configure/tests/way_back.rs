//! Reverts with damaged records, without free space, and within a lease.

use super::{ALL, Machine};
use std::{fs, os::unix::fs::MetadataExt};

#[tokio::test]
async fn damaged_records_lose_neither_the_settings_nor_the_way_back() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    assert_eq!(machine.finish().await, "configured");
    machine.order("2", &ALL);
    assert_eq!(machine.start().await, None);
    for record in ["data/config/trial.json", "data/config/held.json"] {
        fs::write(machine.path(record), "{").unwrap();
    }
    fs::write(machine.path("boot"), "another").unwrap();
    assert_eq!(machine.finish().await, "reverted, because the machine restarted during the trial");
    assert_eq!([machine.read("old"), machine.setting().unwrap()], ["1", "1"]);
}

#[tokio::test]
async fn lost_trial_fails_its_run() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    assert_eq!(machine.start().await, None);
    for record in ["data/config/trial.json", "data/config/trial.copy"] {
        fs::write(machine.path(record), "{").unwrap();
    }
    assert_eq!(machine.finish().await, "the record of its trial was lost");
    assert_eq!((machine.stamp(), machine.setting()), (None, None));
}

#[tokio::test]
async fn revert_renames_the_kept_file_and_no_copy_outlasts_a_trial() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    assert_eq!(machine.start().await, None);
    let kept = fs::File::open(machine.path(".old.muster-old")).unwrap();
    fs::write(machine.path("boot"), "another").unwrap();
    assert!(machine.finish().await.starts_with("reverted"));
    machine.assert_original();
    assert_eq!(fs::metadata(machine.path("old")).unwrap().ino(), kept.metadata().unwrap().ino());
    machine.order("2", &ALL);
    assert_eq!(machine.finish().await, "configured");
    for name in [".old.muster-old", ".link.muster-old", "data/config/trial.copy"] {
        assert!(fs::symlink_metadata(machine.path(name)).is_err(), "{name}");
    }
}

#[tokio::test]
async fn only_a_new_proxy_has_to_work_within_the_lease() {
    for (key, is_early) in [("network.proxy", true), ("work.steps_max", false)] {
        let mut machine = Machine::new();
        machine.lease_left_ms = Some(10_000);
        machine.order("1", &[]);
        machine.order.reload.clear();
        machine.order.settings.insert(key.to_owned(), "1".to_owned());
        assert_eq!(machine.start().await, None);
        machine.in_contact = false;
        assert_eq!(machine.start().await, None);
        machine.in_contact = true;
        let text = machine.finish().await;
        assert!(text.starts_with("reverted, because it had no contact"), "{text}");
        assert_eq!(text.contains("stop jobs"), is_early, "{text}");
    }
}
