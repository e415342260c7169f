//! Copies before updates through retries, full disks and kills.

use model::{BeforeUpdate, CopyEventKind, CopyState, JobKey, Slot, UpdateTerms, VolumeId};

use super::*;
use crate::reconcile::{DueCopy, Programs};

const DAY: u64 = 24 * 60;

fn programs(revision: u64) -> Programs {
    [(Name::new("db").unwrap(), revision)].into()
}

/// A site on which revision 10 runs, and that makes no scheduled backup.
async fn shop(mode: BeforeUpdate, restores_data: bool) -> Site {
    let terms = UpdateTerms { mode, restores_data, ..UpdateTerms::default() };
    let mut site =
        Site::new(BackupOrder { hold: true, update: Some(terms).into(), ..hourly() }).await;
    let [tenant, deployment, cluster, application] =
        ["acme", "shop", "north", "db"].map(|name| Name::new(name).unwrap());
    site.users.jobs =
        vec![JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) }];
    site.succeed(10).await;
    site
}

impl Site {
    fn set_terms(&mut self, change: impl FnOnce(&mut UpdateTerms)) {
        change(self.order.update.0.as_mut().unwrap());
        self.send_orders();
    }

    async fn succeed(&mut self, number: u64) {
        let revision = Revision(number);
        self.set_terms(|terms| {
            (terms.revision, terms.stable, terms.is_settled) = (revision, revision, true)
        });
        self.users.good = [(Name::new("db").unwrap(), (number, revision))].into();
        (self.users.due, self.users.programs) = (None, programs(number));
        (self.users.settled_at, self.users.is_shaky) = (Some(revision), false);
        self.pass_minutes(1).await;
    }

    /// Orders the program of an earlier or the same revision. Returns whether the update may go on.
    async fn update(&mut self, number: u64, program: u64) -> bool {
        let (revision, writers) = (Revision(number), self.users.jobs.clone());
        self.set_terms(|terms| (terms.revision, terms.is_settled) = (revision, false));
        let programs = programs(program);
        self.users.due =
            Some(DueCopy { revision, writers, programs, deadline_ms: 600_000, awaits_idle: false });
        self.pass_minutes(1).await;
        self.is_cleared(number)
    }

    fn is_cleared(&self, number: u64) -> bool {
        self.runner.copy_rules().values().all(|rule| rule.cleared == Revision(number))
    }

    /// The update ruins the data, and the earlier version fails on it.
    async fn fail(&mut self) {
        self.world().data = "ruined".to_owned();
        let users = &mut self.users;
        (users.due, users.settled_at, users.orders_revision) = (None, None, Revision(21));
        (users.has_fallen_back, users.is_failing, users.is_shaky) = (true, true, true);
        self.pass_minutes(1).await;
    }

    fn restore_of_first_copy(&self, id: u64) -> v1::RestoreOrder {
        v1::RestoreOrder {
            id,
            deployment: "shop".to_owned(),
            cluster: "north".to_owned(),
            backup: self.report.update.copies[0].id.clone(),
            volumes: vec!["data".to_owned()],
            overwrite: true,
            ..Default::default()
        }
    }

    /// Gets the copies of the volume `data` by a move, whose order it returns.
    async fn receive_from(&mut self, old: &Self) -> v1::MoveOrder {
        let volume = v1::MovedVolume { name: "shop/north/data".to_owned(), driver: 0 };
        let order =
            v1::MoveOrder { id: 5, stepped: 6, volumes: vec![volume], ..Default::default() };
        let mut moved = old.runner.copies_to_move(&order);
        let staged = std::path::PathBuf::from("staged/data");
        let path = std::mem::replace(&mut moved.folders[0].path, staged.clone());
        let data = old.world().files[&path].clone();
        self.world().files.insert(staged.clone(), data);
        self.runner.receive_copies(&order, &moved).await;
        self.world().files.remove(&staged);
        order
    }

    /// Begins to delete a volume of a host that has these. Returns whether that waits for its copies.
    async fn delete(&mut self, volume: &str, present: Option<&[&str]>) -> bool {
        let names =
            |all: &[&str]| BTreeSet::from_iter(all.iter().map(|name| format!("shop/north/{name}")));
        let waiting = self.runner.delete_copies_of(&names(&[volume]), present.map(names).as_ref());
        self.pass_minutes(1).await;
        !waiting.is_empty()
    }

    /// The contents of the local sets, the oldest first.
    fn copies(&self) -> Vec<String> {
        self.world().files.values().cloned().collect()
    }

    fn event(&self) -> Option<CopyEventKind> {
        self.report.update.event.clone().map(|event| event.kind)
    }
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_failed_update_outlasts_corrections_and_expires_only_after_a_success() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.fail().await;
    assert_eq!(site.world().data, "ruined", "nobody has asked for the data");
    for correction in [30, 40] {
        assert!(site.update(correction, correction).await);
        site.fail().await;
    }
    site.pass_minutes(30 * DAY).await;
    assert!(site.copies()[0] == "rows 1" && site.copies().len() == 2, "{:?}", site.copies());
    site.succeed(40).await;
    assert!(site.copies().is_empty() && site.report.update.copies.is_empty());
}

#[tokio::test(start_paused = true)]
async fn copy_from_before_a_failed_migration_is_needed_at_first_and_outlasts_retries() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    site.users.well_ms = Some(3_600_000);
    assert!(site.update(20, 20).await);
    site.users.due = None;
    site.world().data = "ruined".to_owned();
    site.set_terms(|terms| terms.revision = Revision(10));
    for state in [CopyState::Needed, CopyState::Needed, CopyState::Outlived] {
        site.pass_minutes(6).await;
        assert_eq!(site.report.update.copies[0].state, state);
    }
    assert!(site.update(30, 20).await && site.update(40, 20).await);
    assert_eq!(site.copies()[0], "rows 1");
}

#[tokio::test(start_paused = true)]
async fn update_that_has_settled_on_this_host_does_not_displace_the_copy_of_a_failed_one() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.users.good = [(Name::new("db").unwrap(), (20, Revision(20)))].into();
    (site.users.programs, site.users.settled_at) = (programs(20), Some(Revision(20)));
    site.world().data = "before 30".to_owned();
    site.pass_minutes(1).await;
    assert!(site.update(30, 30).await);
    site.fail().await;
    assert!(site.update(40, 40).await);
    assert_eq!(site.copies()[1..], ["before 30", "ruined"]);
}

#[tokio::test(start_paused = true)]
async fn next_update_replaces_a_copy_but_a_rollback_does_not() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    for revision in [20, 30] {
        site.world().data = format!("before {revision}");
        assert!(site.update(revision, revision).await);
        site.succeed(revision).await;
    }
    assert_eq!(site.copies(), ["before 30"]);
    site.world().data = "converted".to_owned();
    assert!(site.update(40, 20).await);
    assert_eq!(site.copies(), ["before 30", "converted"]);
}

#[tokio::test(start_paused = true)]
async fn update_without_room_proceeds_with_a_warning_unless_the_copy_is_required() {
    let mut site = shop(BeforeUpdate::Required, false).await;
    site.world().failures.insert("capture", BackupCause::NoSpace);
    assert!(!site.update(20, 20).await && site.runner.suspended().is_empty());
    assert!(matches!(site.event(), Some(CopyEventKind::Blocked(_))));
    site.set_terms(|terms| terms.mode = BeforeUpdate::Optional);
    site.pass_minutes(1).await;
    assert!(site.is_cleared(20) && matches!(site.event(), Some(CopyEventKind::Skipped(_))));
}

#[tokio::test(start_paused = true)]
async fn copy_ends_a_rehearsal_and_waits_for_its_room() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    site.runner.share_disk(true);
    assert!(!site.update(20, 20).await);
    assert!(site.runner.handles_data(&(Name::new("a").unwrap(), Name::new("b").unwrap())));
    site.runner.share_disk(false);
    assert!(site.update(20, 20).await && site.event().is_none());
}

#[tokio::test(start_paused = true)]
async fn kill_leaves_no_half_copy_and_no_job_down_and_a_slow_copy_is_given_up() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    site.world().minutes.insert("capture", 2);
    assert!(!site.update(20, 20).await && site.runner.suspended().is_empty());
    site.pass_minutes(2).await;
    assert_eq!((site.runner.suspended().len(), site.copies().len()), (1, 1));
    site.restart().await;
    site.world().minutes.insert("capture", 60);
    assert!(site.runner.suspended().is_empty() && !site.is_cleared(20));
    site.pass_minutes(6).await;
    assert!(site.is_cleared(20) && site.copies().is_empty());
}

#[tokio::test(start_paused = true)]
async fn host_restores_its_copy_once_also_without_room_and_without_control() {
    for has_room in [true, false] {
        let mut site = shop(BeforeUpdate::Optional, true).await;
        assert!(site.update(20, 20).await);
        site.restart().await;
        site.world().failures.extend((!has_room).then_some(("stage", BackupCause::NoSpace)));
        site.fail().await;
        assert_eq!(site.world().data, "rows 1");
        site.fail().await;
        assert!(site.count("place") == 1 && site.runner.suspended().is_empty());
        site.send_orders();
        site.pass_minutes(1).await;
        assert_eq!(site.event(), Some(CopyEventKind::Returned(Revision(21))));
        assert_eq!(site.report.update.copies.len(), usize::from(has_room));
    }
}

#[tokio::test(start_paused = true)]
async fn late_failure_of_the_earlier_version_sets_no_data_aside() {
    let mut site = shop(BeforeUpdate::Optional, true).await;
    assert!(site.update(20, 20).await);
    (site.users.due, site.users.has_fallen_back) = (None, true);
    site.users.well_ms = Some(3_600_000);
    site.pass_minutes(10).await;
    site.pass_minutes(1).await;
    site.users.well_ms = None;
    site.fail().await;
    assert_eq!((site.count("place"), site.report.update.copies[0].state), (0, CopyState::Outlived));
}

#[tokio::test(start_paused = true)]
async fn copy_is_verified_and_restored_without_the_repository() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.fail().await;
    let order = site.restore_of_first_copy(50);
    (site.order.verify, site.order.verify_id) = (Revision(30), order.backup.clone());
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    assert!(site.report.verification.as_ref().is_some_and(|own| own.failure.is_none()));
    assert_eq!(site.count("list"), 0);
    assert_eq!(site.world().data, "rows 1");
    assert_eq!(site.report.update.copies[0].state, CopyState::Restored);
}

#[tokio::test(start_paused = true)]
async fn restore_of_one_copy_keeps_that_of_a_retry_but_not_for_a_repeated_rollback() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    for attempt in [20, 30] {
        assert!(site.update(attempt, attempt).await);
        site.fail().await;
    }
    assert_eq!(site.copies(), ["rows 1", "ruined"]);
    let order = site.restore_of_first_copy(50);
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    let states = Vec::from_iter(site.report.update.copies.iter().map(|copy| copy.state));
    assert_eq!(states, [CopyState::Restored; 2]);
    assert!(site.copies().iter().any(|copy| copy == "ruined"));
}

#[tokio::test(start_paused = true)]
async fn update_that_overtakes_a_rollback_with_data_waits_for_a_copy_of_the_restored_data() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.fail().await;
    let order = site.restore_of_first_copy(30);
    site.allow(&order, RestoreStep::Fetch).await;
    assert!(!site.update(40, 40).await);
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    assert!(site.update(40, 40).await);
    assert_eq!(site.report.update.copies.last().unwrap().before, Revision(40));
    assert_eq!(site.copies().last().unwrap(), "rows 1");
}

#[tokio::test(start_paused = true)]
async fn copy_follows_its_volume_across_a_restart_and_expires_on_the_old_host() {
    let mut old = shop(BeforeUpdate::Optional, false).await;
    let mut new = shop(BeforeUpdate::Optional, false).await;
    new.world().data = "of an earlier stay".to_owned();
    assert!(new.update(15, 15).await && old.update(20, 20).await);
    new.users.due = None;
    old.fail().await;

    let order = new.receive_from(&old).await;
    new.restart().await;
    new.send_orders();
    new.runner.adopt_copies(&[&order]);
    new.pass_minutes(1).await;
    assert_eq!(new.report.update.copies[0].before, Revision(15), "the move may still go back");
    new.runner.adopt_copies(&[]);
    new.pass_minutes(1).await;
    assert_eq!(new.report.update.copies, old.report.update.copies);
    assert_eq!(new.copies(), ["rows 1"]);

    old.runner.order(Some(&[]), Vec::new());
    old.pass_minutes(7 * DAY).await;
    old.pass_minutes(1).await;
    assert!(old.copies().is_empty());
}

#[tokio::test(start_paused = true)]
async fn copy_without_a_policy_is_limited_unless_required_and_builds_on_no_needed_one() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    site.order.repository.clear();
    assert!(site.update(20, 20).await && site.runner.secret_keys().is_empty());
    let first = site.world().request.clone().unwrap();
    assert_eq!((first.base, first.bytes_max), (None, Some(5 << 30)));
    site.succeed(20).await;
    site.set_terms(|terms| terms.mode = BeforeUpdate::Required);
    assert!(site.update(30, 30).await);
    let second = site.world().request.clone().unwrap();
    assert_eq!((second.base, second.bytes_max), (Some(first.set), None));
    site.fail().await;
    assert!(site.update(40, 40).await);
    assert_eq!(site.world().request.clone().unwrap().base, None);
}

#[tokio::test(start_paused = true)]
async fn deletion_of_a_volume_waits_until_even_a_needed_copy_of_it_is_gone() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.fail().await;
    assert!(!site.delete("cache", None).await);
    site.world().failures.insert("remove", BackupCause::Disk);
    for _ in 0..2 {
        assert!(site.delete("data", None).await);
        site.world().failures.clear();
    }
    assert!(!site.delete("data", None).await);
    assert!(site.copies().is_empty() && site.report.update.copies.is_empty());
}

#[tokio::test(start_paused = true)]
async fn drained_host_keeps_the_copies_of_other_volumes_until_the_last_one_is_deleted() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    (site.order.volumes, site.order.update.0) = (Vec::new(), None);
    site.send_orders();
    assert!(site.delete("cache", None).await, "it may be the last one");
    assert!(!site.delete("cache", Some(&["cache", "data"])).await);
    assert_eq!(site.copies(), ["rows 1"]);
    assert!(site.delete("cache", Some(&["cache"])).await);
    assert!(site.copies().is_empty());
}

#[tokio::test(start_paused = true)]
async fn host_forgets_which_version_wrote_the_data_that_has_left_it() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    let knows_version =
        |site: &Site| site.runner.copy_rules().values().any(|rule| !rule.good.is_empty());
    site.users = Default::default();
    site.pass_minutes(1).await;
    assert!(knows_version(&site), "a stopped stack needs a copy before its next update");
    let with_data = site.order.clone();
    (site.order.volumes, site.order.update.0) = (Vec::new(), None);
    site.send_orders();
    site.pass_minutes(1).await;
    site.order = with_data;
    site.send_orders();
    site.pass_minutes(1).await;
    assert!(!knows_version(&site));
}

#[tokio::test(start_paused = true)]
async fn copy_that_waits_for_its_adoption_is_deleted_with_its_volume() {
    let mut old = shop(BeforeUpdate::Optional, false).await;
    let mut new = shop(BeforeUpdate::Optional, false).await;
    assert!(old.update(20, 20).await);
    new.receive_from(&old).await;
    assert!(!new.delete("cache", None).await && new.copies() == ["rows 1"]);
    assert!(new.delete("data", None).await && !new.delete("data", None).await);
    new.runner.adopt_copies(&[]);
    new.pass_minutes(1).await;
    assert!(new.copies().is_empty() && new.report.update.copies.is_empty());
}

#[tokio::test(start_paused = true)]
async fn host_sets_aside_the_volume_that_the_update_has_created() {
    let mut site = shop(BeforeUpdate::Optional, true).await;
    site.order.volumes =
        ["data", "store"].map(|name| VolumeId::Named(Name::new(name).unwrap())).into();
    assert!(site.update(20, 20).await);
    site.fail().await;
    assert_eq!(site.world().emptied, ["shop/north/store"]);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_keep_their_orders_are_down_from_the_exchange_until_the_restore_ends() {
    let mut site = shop(BeforeUpdate::Optional, false).await;
    assert!(site.update(20, 20).await);
    site.fail().await;
    let order = v1::RestoreOrder {
        volumes: vec!["data".to_owned(), "store".to_owned()],
        set_aside: vec!["store".to_owned()],
        keeps_jobs: true,
        ..site.restore_of_first_copy(50)
    };
    assert_eq!(site.allow(&order, RestoreStep::Fetch).await, State::Fetched);
    assert!(site.runner.suspended().is_empty());
    assert_eq!(site.allow(&order, RestoreStep::Exchange).await, State::Done);
    assert_eq!(site.runner.suspended().len(), 1);
    assert_eq!(site.world().emptied, ["shop/north/store"]);
    site.restore = None;
    site.send_orders();
    assert!(site.runner.suspended().is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_a_rollback_with_data_leaves_the_version_of_the_update() {
    for (wanted, is_left) in [(20, false), (30, true), (10, true)] {
        let mut site = shop(BeforeUpdate::Optional, false).await;
        assert!(site.update(20, 20).await);
        let step = RestoreStep::Exchange.into();
        site.restore = Some(v1::RestoreOrder { step, ..site.restore_of_first_copy(30) });
        site.set_terms(|terms| terms.revision = Revision(wanted));
        site.pass_minutes(1).await;
        site.set_terms(|terms| terms.revision = Revision(40));
        site.restore = None;
        site.send_orders();
        site.pass_minutes(DAY).await;
        site.restart().await;
        let left = site.runner.copy_rules().into_values().next().unwrap().left.unwrap();
        assert_eq!(left.contains(&Revision(20)), is_left, "{wanted}");
    }
}
