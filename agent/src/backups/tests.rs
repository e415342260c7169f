//! Backups and restores through outages, kills and wrong clocks.

mod before_update;
mod charts;
mod site;

use api::v1::{RestoreStep, restore_report::State};
use model::{BackupDump, BackupMethod, Retention, Revision, Schedule, VolumeId};

use self::site::{PASSWORD, START, Site};
use super::*;

/// A backup each hour. The host starts at most 6 minutes late.
fn hourly() -> BackupOrder {
    let name = |text| Name::new(text).unwrap();
    BackupOrder {
        deployment: name("shop"),
        cluster: name("north"),
        method: BackupMethod::Pause,
        volumes: vec![VolumeId::Named(name("data"))],
        schedule: Schedule {
            cron: "0 * * * *".to_owned(),
            time_zone: String::new(),
            overlap: Default::default(),
            catch_up_ms: 0,
            suspended: false,
            site_time: Default::default(),
        },
        repository: "/backups/north".to_owned(),
        password: name("backups"),
        credentials: None,
        login_keys: Vec::new(),
        since: START,
        hold: false,
        retention: Retention::parse("last=2"),
        bytes_per_second: 0,
        version: "1".into(),
        run: Revision(0),
        verify: Revision(0),
        verify_id: String::new(),
        format: 0.into(),
        has_backups: false.into(),
        update: None.into(),
        retired: Default::default(),
        host_folders: Default::default(),
    }
}

/// A site at 00:10 with its first backup of `rows 1`.
async fn backed_up(order: BackupOrder) -> Site {
    let mut site = Site::new(order).await;
    site.pass_minutes(10).await;
    assert_eq!(site.stored(), ["rows 1"]);
    site
}

impl Site {
    async fn write_and_pass_an_hour(&mut self, data: &str) {
        self.world().data = data.to_owned();
        self.pass_minutes(60).await;
    }

    fn cause(&self) -> Option<BackupCause> {
        self.report.failure.as_ref().map(|failure| failure.cause)
    }

    /// The order of `host replace` for the newest backup that control knows.
    fn replacement(&self) -> v1::RestoreOrder {
        let backup = self.report.newest.clone().unwrap();
        v1::RestoreOrder {
            id: 50,
            deployment: "shop".to_owned(),
            cluster: "north".to_owned(),
            backup: backup.id,
            copy: backup.copy,
            number: backup.number,
            volumes: vec!["data".to_owned()],
            ..Default::default()
        }
    }

    async fn allow(&mut self, order: &v1::RestoreOrder, step: RestoreStep) -> State {
        self.restore = Some(v1::RestoreOrder { step: step.into(), ..order.clone() });
        self.send_orders();
        self.pass_minutes(1).await;
        self.restore_report.state()
    }
}

#[tokio::test(start_paused = true)]
async fn schedule_goes_on_without_control_and_missed_times_are_caught_up_once() {
    let mut site = backed_up(hourly()).await;
    tokio::time::sleep(Duration::from_secs(5 * 3_600)).await;
    site.restart().await;
    site.pass_minutes(10).await;
    assert_eq!((site.count("capture"), site.count("save")), (2, 2));
    assert!(site.world().files.is_empty(), "uploaded sets are deleted");
    assert_eq!(site.report.newest, None);
    site.send_orders();
    site.pass_minutes(1).await;
    assert_eq!(site.report.newest.clone().unwrap().id, site.world().repository[1].0.id);
}

#[tokio::test(start_paused = true)]
async fn first_backup_follows_the_first_start_within_five_minutes() {
    let mut site = Site::new(hourly()).await;
    site.world().failures.insert("capture", BackupCause::NoVolumes);
    site.pass_minutes(30).await;
    assert_eq!(site.cause(), None, "the image is still on its way");
    site.world().failures.clear();
    site.pass_minutes(5).await;
    assert_eq!(site.stored(), ["rows 1"]);
    site.restart().await;
    site.pass_minutes(20).await;
    assert_eq!(site.count("save"), 1);
}

#[tokio::test(start_paused = true)]
async fn deployment_that_is_created_again_gets_a_first_backup_and_keeps_the_earlier_one() {
    let mut site =
        backed_up(BackupOrder { retention: Retention::parse("last=1"), ..hourly() }).await;
    site.world().data = "rows 0".to_owned();
    site.world().origin += 1;
    let again = site.order.clone();
    for order in [BackupOrder { repository: String::new(), ..hourly() }, again] {
        site.order = order;
        site.send_orders();
        site.pass_minutes(5).await;
    }
    assert_eq!(site.stored(), ["rows 1", "rows 0"]);
}

#[tokio::test(start_paused = true)]
async fn backups_go_on_after_the_clock_has_jumped_either_way() {
    let mut site = backed_up(hourly()).await;
    for (years, data) in [(9, "rows 2"), (-40, "rows 3"), (0, "rows 4")] {
        site.world().clock_error_ms = years * 365 * 86_400_000;
        site.write_and_pass_an_hour(data).await;
        assert_eq!(site.stored().last().unwrap(), data);
    }
}

#[tokio::test(start_paused = true)]
async fn offline_the_newest_set_waits_and_good_data_is_not_replaced_by_empty_data() {
    let mut site = backed_up(BackupOrder { retention: None, ..hourly() }).await;
    site.world().failures.insert("save", BackupCause::Unreachable);
    for data in ["rows 2", "rows 3", "", ""] {
        site.write_and_pass_an_hour(data).await;
    }
    assert_eq!(site.cause(), Some(BackupCause::Unreachable));
    assert!(!site.report.failure.clone().unwrap().detail.contains(PASSWORD));
    assert!(site.count("save") < 50, "the attempts slow down");
    site.restart().await;
    site.world().failures.clear();
    site.send_orders();
    site.pass_minutes(1).await;
    assert_eq!(site.stored(), ["rows 1", "rows 3", ""]);
    assert_eq!((site.cause(), site.count("forget")), (None, 0));
    assert!(
        site.report.versions.is_some(),
        "the versions of kept backups are listed without a retention too"
    );
}

#[tokio::test(start_paused = true)]
async fn upload_that_outlasts_the_interval_completes() {
    let mut site = Site::new(hourly()).await;
    site.world().minutes.insert("save", 200);
    site.pass_minutes(70 + 200).await;
    assert!(site.report.newest.is_some());
    assert_eq!(site.count("capture"), 2, "one for all times that have passed meanwhile");
}

#[tokio::test(start_paused = true)]
async fn set_that_was_damaged_while_the_agent_was_away_is_made_again() {
    let mut site = Site::new(hourly()).await;
    site.world().minutes.insert("save", 30);
    site.pass_minutes(10).await;
    site.world().files.values_mut().for_each(|data| data.push('!'));
    site.world().files.insert("stray/data.tar".into(), String::new());
    site.restart().await;
    site.pass_minutes(40).await;
    assert_eq!(site.stored(), ["rows 1"]);
    assert!(site.world().files.is_empty());
}

#[tokio::test(start_paused = true)]
async fn request_is_answered_only_by_a_capture_that_began_after_it() {
    let mut site = Site::new(hourly()).await;
    site.world().minutes.insert("save", 15);
    site.pass_minutes(10).await;
    site.order.run = Revision(7);
    site.world().data = "rows 2".to_owned();
    site.send_orders();
    site.pass_minutes(12).await;
    assert_eq!((site.report.newest.is_some(), site.report.ran), (true, Revision(0)));
    site.pass_minutes(20).await;
    assert_eq!((site.stored().pop().unwrap(), site.report.ran), ("rows 2".to_owned(), Revision(7)));
    site.world().failures.insert("capture", BackupCause::PauseTooLong);
    site.order.run = Revision(8);
    site.send_orders();
    site.pass_minutes(10).await;
    assert_eq!((site.cause(), site.report.ran), (Some(BackupCause::PauseTooLong), Revision(8)));
    assert_eq!(site.count("capture"), 3, "jobs are not paused in vain again");
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_an_earlier_copy_prunes_rarely_and_fails_apart_from_the_backup() {
    let mut site = backed_up(hourly()).await;
    site.world().origin += 1;
    for data in ["fresh1", "fresh2", "fresh3", "fresh4"] {
        site.write_and_pass_an_hour(data).await;
    }
    assert_eq!(site.stored(), ["rows 1", "fresh3", "fresh4"]);
    assert_eq!((site.count("forget"), site.count("prune")), (2, 1));
    site.world().failures.insert("forget", BackupCause::Denied);
    site.write_and_pass_an_hour("fresh5").await;
    assert_eq!(site.cause(), Some(BackupCause::Retention));
    assert_eq!(site.report.newest.clone().unwrap().id, site.world().repository[3].0.id);
    site.world().failures = [("save", BackupCause::RepositoryFull)].into();
    site.write_and_pass_an_hour("fresh6").await;
    assert_eq!((site.cause(), site.count("prune")), (Some(BackupCause::RepositoryFull), 2));
}

#[tokio::test(start_paused = true)]
async fn verification_finds_a_changed_backup() {
    let mut site = backed_up(hourly()).await;
    for (request, cause) in [(7, None), (8, Some(BackupCause::Damaged))] {
        site.order.verify = Revision(request);
        site.send_orders();
        site.pass_minutes(1).await;
        let result = site.report.verification.clone().unwrap();
        assert_eq!((result.request.0, result.failure.map(|own| own.cause)), (request, cause));
        site.world().repository[0].1.push('!');
    }
    site.order.verify = Revision(9);
    site.world().minutes.insert("download", 600);
    site.send_orders();
    site.pass_minutes(180).await;
    assert_eq!((site.count("save"), site.count("forget")), (4, 0), "backups go on meanwhile");
    assert_eq!(site.runner.history().list("shop/north").await.unwrap().backups.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn replacement_takes_the_newest_of_the_same_copy_and_restores_only_once() {
    let mut site = backed_up(hourly()).await;
    let order = site.replacement();
    site.write_and_pass_an_hour("rows 2").await;
    site.world().origin += 1;
    site.write_and_pass_an_hour("other!").await;
    site.replace_machine().await;
    assert_eq!(site.allow(&order, RestoreStep::Fetch).await, State::Fetched);
    site.restart().await;
    site.pass_minutes(180).await;
    assert_eq!((site.count("capture"), site.count("place")), (3, 0));
    site.order.hold = true;
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    assert_eq!(site.count("download"), 1);
    assert_eq!(std::mem::replace(&mut site.world().data, "rows 3".to_owned()), "rows 2");
    (site.restore, site.order.hold) = (None, false);
    site.send_orders();
    site.pass_minutes(2).await;
    site.restart().await;
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    assert_eq!((site.count("place"), site.stored().pop().unwrap()), (1, "rows 3".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn backups_of_the_replaced_data_are_not_reported_after_a_restore() {
    let mut site =
        backed_up(BackupOrder { retention: Retention::parse("last=1"), ..hourly() }).await;
    let order = v1::RestoreOrder { overwrite: true, copy: String::new(), ..site.replacement() };
    site.world().failures.insert("save", BackupCause::Unreachable);
    site.write_and_pass_an_hour("wrong!").await;
    site.world().failures.insert("capture", BackupCause::NoSpace);
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    site.world().failures.remove("save");
    site.pass_minutes(20).await;
    assert_eq!(site.report.newest, None);
    assert_eq!(site.stored(), ["rows 1", "wrong!"], "the restored backup stays until the next one");
}

#[tokio::test(start_paused = true)]
async fn failed_restore_changes_nothing_and_never_takes_an_older_backup() {
    let mut site = backed_up(hourly()).await;
    site.write_and_pass_an_hour("rows 2").await;
    let order = site.replacement();
    assert_eq!(site.allow(&order, RestoreStep::Fetch).await, State::NotEmpty);
    let order = v1::RestoreOrder { overwrite: true, ..order };
    site.world().repository[1].1.push('!');
    assert_eq!(site.allow(&order, RestoreStep::Fetch).await, State::Failed);
    assert!(site.restore_report.message.contains("digest"));
    site.world().repository.pop();
    site.pass_minutes(30).await;
    assert!(site.restore_report.message.contains("no complete backup"));
    assert_eq!(site.count("place"), 0);
    assert!(site.world().files.is_empty());
}

#[tokio::test(start_paused = true)]
async fn broken_download_fails_late_and_only_until_it_continues() {
    let mut site = backed_up(hourly()).await;
    let order = v1::RestoreOrder { overwrite: true, ..site.replacement() };
    site.world().failures.insert("download", BackupCause::Unreachable);
    assert_eq!(site.allow(&order, RestoreStep::Fetch).await, State::Fetching);
    site.pass_minutes(60).await;
    assert_eq!(site.restore_report.state(), State::Failed);
    site.world().failures.clear();
    site.world().minutes.insert("download", 60);
    site.pass_minutes(10).await;
    assert_eq!(site.restore_report.state(), State::Fetching);
}

#[tokio::test(start_paused = true)]
async fn dump_waits_for_its_job_and_an_interrupted_load_is_not_repeated() {
    let (application, command) = (Name::new("db").unwrap(), vec!["psql".to_owned()]);
    let method = BackupMethod::Dump(BackupDump {
        application,
        dump: command.clone(),
        load: command,
        files: Default::default(),
        pod: Default::default(),
    });
    let mut site = backed_up(BackupOrder { method, ..hourly() }).await;
    let order = v1::RestoreOrder { overwrite: true, ..site.replacement() };
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Emptied);
    site.world().failures.insert("is_ready", BackupCause::NotRunning);
    assert_eq!(site.allow(&order, RestoreStep::Load).await, State::Emptied);
    site.restart().await;
    site.world().failures.clear();
    site.world().minutes.insert("load", 5);
    assert_eq!(site.allow(&order, RestoreStep::Load).await, State::Emptied);
    site.restart().await;
    assert_eq!(
        (site.allow(&order, RestoreStep::Load).await, site.count("load")),
        (State::Failed, 1)
    );

    site.world().minutes.clear();
    let order = v1::RestoreOrder { id: 60, ..order };
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Emptied);
    assert_eq!(site.allow(&order, RestoreStep::Load).await, State::Done);
    assert_eq!(site.world().data, "rows 1");
}

#[tokio::test(start_paused = true)]
async fn failed_load_is_undone_once_also_after_a_restart() {
    let (application, dump) = (Name::new("db").unwrap(), vec!["psql".to_owned()]);
    let dump = BackupDump {
        application,
        load: dump.clone(),
        dump,
        files: Default::default(),
        pod: Default::default(),
    };
    let mut site = backed_up(BackupOrder { method: BackupMethod::Dump(dump), ..hourly() }).await;
    let order = v1::RestoreOrder { overwrite: true, ..site.replacement() };
    site.world().data = "rows 2".to_owned();
    site.world().failures.insert("load", BackupCause::Command);
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Emptied);
    assert_eq!(site.allow(&order, RestoreStep::Load).await, State::Failed);
    site.restart().await;
    assert_eq!(site.allow(&order, RestoreStep::Undo).await, State::Undone);
    // A control plane that was restored orders the earlier step again.
    site.restart().await;
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Undone);
    assert_eq!(site.world().data, "rows 2");

    // A cancellation also ends the wait for a job that never becomes ready.
    let order = v1::RestoreOrder { id: 60, ..order };
    site.world().failures.insert("is_ready", BackupCause::NotRunning);
    site.allow(&order, RestoreStep::Exchange).await;
    assert_eq!(site.allow(&order, RestoreStep::Load).await, State::Emptied);
    assert_eq!(site.allow(&order, RestoreStep::Undo).await, State::Undone);
    assert_eq!(site.world().data, "rows 2");
}

#[tokio::test(start_paused = true)]
async fn samples_are_limited_and_no_backup_builds_on_the_damage_that_they_find() {
    let mut site = backed_up(BackupOrder { format: 2.into(), retention: None, ..hourly() }).await;
    site.pass_minutes(12 * 60).await;
    assert_eq!((site.count("check"), site.count("read")), (13, 6));

    site.world().corrupt = (["a".to_owned()].into(), false);
    site.pass_minutes(7 * 60).await;
    assert!(site.report.damage.is_some() && site.cause() == Some(BackupCause::Damaged));
    let before = site.stored();
    site.restart().await;
    site.write_and_pass_an_hour("rows 2").await;
    assert_eq!(site.stored(), before);

    site.world().corrupt.1 = true;
    site.send_orders();
    site.pass_minutes(5).await;
    assert_eq!((site.cause(), site.stored().pop().unwrap()), (None, "rows 2".to_owned()));
    assert!(site.report.damage.clone().0.unwrap().detail.contains("mended"));
    site.pass_minutes(60).await;
    assert_eq!(*site.report.damage, None);

    site.world().repository.clear();
    site.pass_minutes(60).await;
    assert!(site.report.damage.clone().0.unwrap().detail.contains("vanished"));
}

#[tokio::test(start_paused = true)]
async fn record_waits_for_the_check_and_the_list_which_run_together() {
    let mut site = backed_up(BackupOrder { format: 2.into(), retention: None, ..hourly() }).await;
    site.world().minutes.extend([("check", 20), ("list", 20)]);
    site.write_and_pass_an_hour("rows 2").await;
    assert_eq!((site.count("save"), site.count("close")), (2, 1));
    site.pass_minutes(20).await;
    assert_eq!(site.stored(), ["rows 1", "rows 2"]);

    site.world().minutes.clear();
    for call in ["check", "list"] {
        site.world().failures = [(call, BackupCause::Unreachable)].into();
        site.write_and_pass_an_hour("rows 3").await;
        assert_eq!((site.count("close"), site.cause()), (2, Some(BackupCause::Unreachable)));
    }
}
