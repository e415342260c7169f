//! Reverts with damaged records, without free space, and within a lease.

use super::{ALL, ConfigTrial, Machine, recover_config};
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
async fn agent_that_keeps_failing_reverts_at_the_end_of_the_trial() {
    let mut machine = Machine::new();
    machine.order("1", &ALL);
    assert_eq!(machine.start().await, None);
    let mut trial = ConfigTrial::load(&machine.config.data).unwrap();
    trial.until_ms = 0;
    trial.save(&machine.config.data).unwrap();
    recover_config(&machine.config.data, &machine.config.machine);
    machine.assert_original();
}

impl Machine {
    pub(super) fn stops_in(&self, left_ms: u64) -> Option<u64> {
        (self.in_contact && self.trip_ms.is_some()).then(|| guard::files::boottime_ms() + left_ms)
    }
}

#[tokio::test]
async fn change_that_breaks_the_contact_reverts_within_the_lease_where_that_saves_jobs() {
    for (cause, trip_ms, is_early) in [
        ("network.proxy", Some(20), true),
        ("file", Some(20), true),
        ("reload", Some(20), true),
        ("late reload", Some(20), true),
        ("work.steps_max", Some(20), false),
        ("reload", Some(5_000), false),
        ("reload", None, false),
    ] {
        let mut machine = Machine::new();
        machine.trip_ms = trip_ms;
        machine.order("1", &ALL[..usize::from(cause == "file")]);
        machine.order.settings.insert(cause.to_owned(), "1".to_owned());
        if !cause.ends_with("reload") {
            machine.order.reload.clear();
        }
        for _ in 0..=u8::from(cause == "late reload") {
            assert_eq!(machine.start().await, None);
        }
        machine.in_contact = false;
        assert_eq!(machine.start().await, None);
        machine.in_contact = true;
        let text = machine.finish().await;
        assert!(text.starts_with("reverted, because it had no contact"), "{cause}: {text}");
        assert_eq!(text.contains("stop jobs"), is_early, "{cause}: {text}");
    }
}

#[tokio::test]
async fn reload_is_given_up_only_when_the_renewals_stay_out() {
    let mut machine = Machine::new();
    machine.trip_ms = Some(20);
    machine.order("1", &ALL);
    assert_eq!(machine.finish().await, "configured");
    machine.order("2", &ALL);
    (machine.order.reload, machine.hurries_at) = ("sleep 600".to_owned(), "reloading");
    assert!(machine.finish().await.contains("stop jobs"));
    assert_eq!(machine.read("old"), "1");
}
