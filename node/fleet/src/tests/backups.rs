//! Backups that are missing or fail, from the reports to the problems.

use crate::testing::Fleet;
use api::v1::backup_entry::State as EntryState;
use model::{
    Backup, BackupCause, BackupCommand, BackupFailure, BackupKey, BackupMethod, BackupPolicy,
    BackupReport, Caller, Command, Component, ObjectSpec, RehearsalKind, RehearsalOutcome,
    RehearsalResult, Schedule, Secret, Timestamp, VolumeCommand, VolumeId,
};
use node_core::testing::{draft, name};

const HOUR_MS: u64 = 3_600_000;

fn key(number: u8) -> BackupKey {
    let (cluster, host) = (name(&format!("c{number:02}")), name(&format!("h{number:02}")));
    BackupKey { tenant: name("acme"), deployment: name("shop"), cluster, host }
}

/// Three hosts have data of `shop`, which is backed up at 03:00, with a drill on the 5th.
/// The third has `third` as the name of its component.
fn fleet(third: &str) -> Fleet {
    let mut fleet = Fleet::running();
    for (number, program) in [(1, Component::RESTIC), (2, Component::RESTIC), (3, third)] {
        let BackupKey { tenant, host, .. } = key(number);
        let mut profile = Box::new(fleet.state.host(&tenant, &host).unwrap().profile());
        let component = Component {
            kind: Component::BACKUP.into(),
            name: program.into(),
            detail: String::new(),
        };
        profile.facts.components.extend([component]);
        fleet.must(Caller::System, Command::ReportHost { tenant, host, profile });
        let volume = key(number).volume(VolumeId::Named(name("data")));
        fleet.user(Command::Volume(Box::new(VolumeCommand::Imported(volume))));
    }
    let (time_zone, overlap, catch_up_ms, suspended, site_time) = Default::default();
    let cron = "0 3 * * *".to_owned();
    let schedule = Schedule { cron, time_zone, overlap, catch_up_ms, suspended, site_time };
    let drill = Some(Schedule { cron: "0 4 5 * *".to_owned(), ..schedule.clone() });
    let policy = BackupPolicy {
        deployments: [(name("shop"), BackupMethod::Pause)].into(),
        schedule,
        repository: "rest:https://nas".to_owned(),
        password: name("nightly"),
        credentials: None,
        retention: None,
        rate: String::new(),
        format: 0.into(),
        before_update: Default::default(),
        host_paths: Default::default(),
        login_per_cluster: Default::default(),
        shared_login: Default::default(),
        rehearse: drill.into(),
        checks: Default::default(),
    };
    let secret =
        Secret { values: [("password".to_owned(), Default::default())].into(), memory_only: false };
    for spec in [ObjectSpec::Secret(secret), ObjectSpec::BackupPolicy(policy)] {
        fleet.user(Command::ApplyObject {
            tenant: name("acme"),
            draft: draft("nightly"),
            spec: Box::new(spec),
        });
    }
    fleet
}

fn report(fleet: &mut Fleet, number: u8, result: Result<Timestamp, BackupCause>) {
    let newest = result.ok().map(|time| Backup {
        id: time.0.to_string(),
        copy: "a".to_owned(),
        number: time.0,
        time,
        mode: Default::default(),
        size_bytes: 1,
        sent_bytes: 1,
        pause_ms: 1,
        has_folders: false.into(),
        omission: None.into(),
        volumes: Vec::new(),
        version: "1".to_owned(),
        repository: format!("rest:https://nas/c{number:02}"),
    });
    let failure = result.err().map(|cause| BackupFailure { cause, detail: String::new() });
    let report =
        BackupCommand::Report(Box::new(BackupReport { newest, failure, ..Default::default() }));
    fleet.must(
        Caller::System,
        Command::Volume(Box::new(VolumeCommand::Backup(key(number), report))),
    );
}

fn titles(fleet: &Fleet) -> Vec<String> {
    let all = fleet.view().problems(None).into_iter().map(|own| fleet.view().problem(own, &[]));
    all.filter(|own| own.id.starts_with("backuppolicies/")).map(|own| own.title).collect()
}

#[test]
fn backup_is_overdue_by_the_age_of_the_last_success_also_without_any_report() {
    let mut fleet = fleet(Component::RESTIC);
    fleet.now = Timestamp(8 * HOUR_MS);
    report(&mut fleet, 1, Ok(Timestamp(3 * HOUR_MS - 5_000)));
    // A clock that is years ahead must not hide the next missing backup.
    report(&mut fleet, 2, Ok(Timestamp(90_000 * HOUR_MS)));
    assert_eq!(titles(&fleet), [""; 0]);
    fleet.now = Timestamp(9 * HOUR_MS);
    assert_eq!(titles(&fleet), ["Backups of shop on c03 are overdue"]);
    let states: Vec<_> =
        fleet.view().backups(None, None, &|_| true).map(|(_, own)| own.state()).collect();
    assert_eq!(states, [EntryState::Ok, EntryState::Ok, EntryState::Overdue]);
    fleet.now = Timestamp(33 * HOUR_MS);
    assert_eq!(titles(&fleet), ["Backups of shop on 3 clusters are overdue"]);
}

#[test]
fn failures_make_one_alert_for_each_cause_until_a_backup_succeeds() {
    let keys = |fleet: &Fleet| Vec::from_iter(fleet.view().causes().present.into_keys());
    let mut fleet = fleet("none");
    report(&mut fleet, 1, Err(BackupCause::WrongPassword));
    report(&mut fleet, 2, Err(BackupCause::WrongPassword));
    let expected =
        ["no-restic", "wrong-password"].map(|own| format!("backuppolicies/nightly/{own}"));
    assert_eq!(keys(&fleet), expected);
    // The key stays when the backups become overdue.
    fleet.now = Timestamp(10 * HOUR_MS);
    assert_eq!(keys(&fleet), expected);
    report(&mut fleet, 1, Ok(Timestamp(10 * HOUR_MS)));
    report(&mut fleet, 2, Ok(Timestamp(10 * HOUR_MS)));
    report(&mut fleet, 2, Err(BackupCause::Interrupted));
    assert_eq!(keys(&fleet), expected[..1]);
}

#[test]
fn drill_is_a_problem_until_one_passes_also_if_it_never_starts() {
    let mut fleet = fleet(Component::RESTIC);
    let now = Timestamp((4 * 24 + 11) * HOUR_MS);
    fleet.now = now;
    (1..=3).for_each(|number| report(&mut fleet, number, Ok(now)));
    assert_eq!(titles(&fleet), ["Backups of shop on 3 clusters are overdue for a drill"]);
    for (number, outcome) in [(1, RehearsalOutcome::Passed), (2, RehearsalOutcome::Failed)] {
        let (id, message, version, backup, restore_ms, checked, left_out, output) =
            Default::default();
        let kind = RehearsalKind::Restore;
        let result = RehearsalResult {
            kind,
            id,
            outcome,
            message,
            version,
            backup,
            restore_ms,
            checked,
            left_out,
            output,
        };
        let mut record = fleet.state.backups.get(&key(number)).unwrap().clone();
        record.rehearsals.0.results.insert(kind, (result, now));
        record.rehearsals.0.restore_passed_at = (number == 1).then_some(now);
        fleet.state.backups.put(key(number), record);
    }
    let expected = ["c02 fail their drill", "c03 are overdue for a drill"];
    assert_eq!(titles(&fleet), expected.map(|end| format!("Backups of shop on {end}")));
    let states = fleet.view().backups(None, None, &|_| true).map(|(_, entry)| entry.state());
    assert_eq!(Vec::from_iter(states), [EntryState::Ok, EntryState::Failing, EntryState::Ok]);
}
