//! The wait for a rollback with data.

use crate::{
    rollback,
    testing::{Fleet, shop},
};
use api::v1::{self, VerdictReason, VerdictState};
use model::{
    BackupCommand, BackupKey, BackupReport, Caller, Command, CopyState, RestoreCommand,
    RestoreProgress, UpdateCopies, UpdateCopy, VolumeCommand, VolumeId,
};
use node_core::testing::name;

fn key(number: u8) -> BackupKey {
    let (cluster, host) = (name(&format!("c{number:02}")), name(&format!("h{number:02}")));
    BackupKey { tenant: name("acme"), deployment: name("shop"), cluster, host }
}

impl Fleet {
    fn volume_command(&mut self, command: VolumeCommand) {
        self.must(Caller::System, Command::Volume(Box::new(command)));
    }

    /// These sites have data, and a copy if they are among `copied`. The update has taken so many steps.
    fn with_copies(sites: &[u8], copied: &[u8], steps: usize) -> Self {
        let (mut fleet, data) = (Self::running(), VolumeId::Named(name("data")));
        for number in sites {
            fleet.volume_command(VolumeCommand::Imported(key(*number).volume(data.clone())));
        }
        let revision = |fleet: &Self| {
            fleet.state.deployment(&name("acme"), &name("shop")).unwrap().workload_revision
        };
        let written_by = revision(&fleet);
        fleet.user(shop("two"));
        (0..steps).for_each(|_| fleet.settle(|_| false));
        let (id, before, state) = ("a".to_owned(), revision(&fleet), CopyState::Proved);
        let copy =
            UpdateCopy { id, volumes: vec![data], written_by, before, state, ..Default::default() };
        let update = UpdateCopies { copies: vec![copy], ..Default::default() }.into();
        let report = BackupCommand::Report(Box::new(BackupReport { update, ..Default::default() }));
        for number in copied {
            fleet.volume_command(VolumeCommand::Backup(key(*number), report.clone()));
        }
        fleet
    }

    /// Returns the revision of the change.
    fn roll_back_with_data(&mut self) -> u64 {
        let resource = "tenants/acme/deployments/shop".to_owned();
        let asked =
            v1::RollbackDeploymentRequest { resource, with_data: true, ..Default::default() };
        self.user(rollback::command(&self.state, &asked).unwrap());
        self.state.globals.revision.0
    }

    fn restore_copy(&mut self, number: u8) {
        let id = self.state.restore_at(&key(number)).unwrap().restore.id;
        let report =
            RestoreCommand::Report { key: key(number), id, progress: RestoreProgress::Done };
        self.volume_command(VolumeCommand::Restore(Box::new(report)));
    }

    fn verdict_on_data(&self, revision: u64) -> v1::Verdict {
        let row = self.state.deployment(&self.tenant, &name("shop")).unwrap();
        let change = v1::AwaitedChange { revision, with_data: true, ..Default::default() };
        self.view().judge(row, None, &change).verdict.unwrap()
    }
}

#[test]
fn the_wait_lasts_until_an_absent_site_has_its_data_and_a_repeated_command_changes_nothing() {
    let mut fleet = Fleet::with_copies(&[1, 2], &[1, 2], 5);
    fleet.lose("h02", 0);
    let first = fleet.roll_back_with_data();
    let pending = fleet.state.restore_at(&key(2)).unwrap().restore.clone();
    let second = fleet.roll_back_with_data();
    assert_eq!(*fleet.state.restore_at(&key(2)).unwrap().restore, pending);
    fleet.restore_copy(1);
    for revision in [first, second] {
        let verdict = fleet.verdict_on_data(revision);
        assert_eq!(verdict.state(), VerdictState::Working);
        assert!(verdict.text.contains("shop/c02 on h02 waits"), "{}", verdict.text);
    }
    fleet.restore_copy(2);
    assert_eq!(fleet.verdict_on_data(second).reason(), VerdictReason::Updating);
}

#[test]
fn a_second_rollback_with_data_does_not_advise_a_return_to_the_bad_version() {
    let mut fleet = Fleet::with_copies(&[1], &[1], 5);
    fleet.roll_back_with_data();
    fleet.restore_copy(1);
    (0..5).for_each(|_| fleet.settle(|_| false));
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, with_data: true, ..Default::default() };
    let remedy = rollback::command(&fleet.state, &asked).unwrap_err().remedy;
    assert!(remedy.starts_with("`muster backup list shop`"), "{remedy}");
}

#[test]
fn the_wait_fails_for_a_cancelled_restore() {
    let mut fleet = Fleet::with_copies(&[1], &[1], 5);
    let revision = fleet.roll_back_with_data();
    // The first one begins to undo it, and the second one gives the absent host up.
    fleet.lose("h01", 0);
    for _ in 0..2 {
        fleet.volume_command(VolumeCommand::Restore(Box::new(RestoreCommand::Cancel(key(1)))));
    }
    assert_eq!(fleet.verdict_on_data(revision).reason(), VerdictReason::DataNotBack);
}

#[test]
fn a_site_without_a_copy_fails_the_wait_only_if_the_update_has_reached_it() {
    for (steps, has_failed) in [(2, false), (5, true)] {
        let mut fleet = Fleet::with_copies(&[1, 12], &[1], steps);
        fleet.lose("h12", 0);
        let revision = fleet.roll_back_with_data();
        fleet.restore_copy(1);
        let verdict = fleet.verdict_on_data(revision);
        assert_eq!(verdict.state() == VerdictState::Failed, has_failed, "{}", verdict.text);
        assert_eq!(verdict.text.contains("shop/c12"), has_failed, "{}", verdict.text);
    }
}

#[test]
fn a_failed_update_names_the_way_back_only_if_a_host_has_a_copy_for_it() {
    for (state, is_named) in
        [(CopyState::Needed, true), (CopyState::Outlived, true), (CopyState::Restored, false)]
    {
        let mut fleet = Fleet::with_copies(&[1], &[1], 0);
        let mut update = fleet.state.backups.get(&key(1)).unwrap().update.0.clone();
        update.copies[0].state = state;
        let report = Box::new(BackupReport { update: update.into(), ..Default::default() });
        fleet.volume_command(VolumeCommand::Backup(key(1), BackupCommand::Report(report)));
        let names_way_back = |fleet: &Fleet| {
            let row = fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap();
            let warning = fleet.view().data_warning(row).unwrap_or_default();
            warning.contains("`muster rollback shop --with-data`")
        };
        assert!(!names_way_back(&fleet));
        fleet.crashed = model::Phase::Failed;
        (0..2).for_each(|_| fleet.settle(|_| true));
        assert_eq!(names_way_back(&fleet), is_named, "{state:?}");
        fleet.user(shop("three"));
        (0..2).for_each(|_| fleet.settle(|_| true));
        assert_eq!(names_way_back(&fleet), state == CopyState::Needed, "{state:?}");
    }
}
