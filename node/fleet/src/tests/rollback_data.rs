//! The wait for a rollback with data.

use super::{intent::Sites, passwords::add_project, pins::request};
use crate::{
    rollback,
    testing::{Fleet, shop},
};
use api::v1::{self, VerdictReason, VerdictState};
use model::{
    BackupCommand, BackupKey, BackupReport, Caller, Command, CopyState, RestoreCommand,
    RestoreProgress, UpdateCopies, UpdateCopy, VolumeCommand, VolumeId,
};
use node_core::testing::{deployment, digest, name, package};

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

    fn shop_row(&self) -> &model::Deployment {
        self.state.deployment(&self.tenant, &name("shop")).unwrap()
    }

    /// Lets the first site report a change of its copies.
    fn change_copies(&mut self, change: impl FnOnce(&mut Vec<UpdateCopy>)) {
        let record = self.state.backups.get(&key(1));
        let mut update = record.map(|record| record.update.0.clone()).unwrap_or_default();
        change(&mut update.copies);
        let report = Box::new(BackupReport { update: update.into(), ..Default::default() });
        self.volume_command(VolumeCommand::Backup(key(1), BackupCommand::Report(report)));
    }

    fn names_way_back(&self) -> bool {
        let progress = self.view().judge(self.shop_row(), None, &v1::AwaitedChange::default());
        let is_named = progress.data_warning().contains("`muster rollback shop --with-data`");
        assert_eq!(progress.has_copy(), is_named);
        is_named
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
    fleet.change_copies(|copies| copies[0].state = CopyState::Restored);
    (0..5).for_each(|_| fleet.settle(|_| false));
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, with_data: true, ..Default::default() };
    let remedy = rollback::command(&fleet.state, &asked).unwrap_err().remedy;
    assert!(remedy.starts_with("`muster backup list shop`"), "{remedy}");
}

#[test]
fn the_wait_for_a_restore_lasts_until_the_jobs_of_its_cluster_run_again() {
    for (crashes, end) in [(false, VerdictState::Done), (true, VerdictState::Failed)] {
        let mut fleet = Fleet::with_copies(&[1], &[1], 5);
        let (backup, options) = (Some("a".to_owned()), Default::default());
        let begin = RestoreCommand::Begin { key: key(1), backup, allow_newer: true, options };
        fleet.volume_command(VolumeCommand::Restore(Box::new(begin)));
        let (revision, cluster) = (fleet.state.globals.revision.0, "c01".to_owned());
        let goal = v1::WaitGoal::Restore.into();
        let change = v1::AwaitedChange { revision, goal, cluster, with_data: false };
        let state = |fleet: &Fleet| {
            fleet.view().judge(fleet.shop_row(), None, &change).verdict.unwrap().state()
        };
        assert_eq!(state(&fleet), VerdictState::Working, "the data is not back");

        fleet.restore_copy(1);
        fleet.crashed = model::Phase::Starting;
        fleet.settle(|cluster| cluster.meta.name == name("c01"));
        assert_eq!(state(&fleet), VerdictState::Working, "the job is starting");

        fleet.crashed = model::Phase::Failed;
        fleet.settle(|cluster| crashes || cluster.meta.name != name("c01"));
        assert_eq!(state(&fleet), end);
    }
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
        fleet.change_copies(|copies| copies[0].state = state);
        assert!(!fleet.names_way_back());
        fleet.crashed = model::Phase::Failed;
        (0..2).for_each(|_| fleet.settle(|_| true));
        assert_eq!(fleet.names_way_back(), is_named, "{state:?}");
        fleet.user(shop("three"));
        (0..2).for_each(|_| fleet.settle(|_| true));
        assert_eq!(fleet.names_way_back(), state == CopyState::Needed, "{state:?}");
    }
}

fn plain_rollback(generation: u64) -> v1::RollbackDeploymentRequest {
    let resource = "tenants/acme/deployments/shop".to_owned();
    v1::RollbackDeploymentRequest { resource, generation, ..Default::default() }
}

#[test]
fn data_completes_a_rollback_that_is_under_way_has_failed_or_has_finished() {
    for (steps, crashes) in [(0, false), (2, true), (5, false)] {
        let mut fleet = Fleet::with_copies(&[1], &[1], 5);
        let written_by = fleet.shop_row().workload_revision;
        fleet.user(rollback::command(&fleet.state, &plain_rollback(0)).unwrap());
        let (wanted, before) = (fleet.shop_row().spec.clone(), fleet.shop_row().workload_revision);
        fleet.change_copies(|copies| {
            let (id, state) = ("b".to_owned(), CopyState::Needed);
            copies.push(UpdateCopy { id, written_by, before, state, ..copies[0].clone() });
        });
        fleet.crashed = model::Phase::Failed;
        (0..steps).for_each(|_| fleet.settle(|_| crashes));
        let has_failed =
            |fleet: &Fleet| fleet.shop_row().rollout.iter().any(|own| own.has_failed());
        assert_eq!(has_failed(&fleet), crashes);

        fleet.roll_back_with_data();
        assert_eq!(fleet.state.restore_at(&key(1)).unwrap().restore.source.id, "a", "{steps}");
        let row = fleet.shop_row();
        let part = fleet.state.target(&fleet.tenant, row, &name("c01")).unwrap();
        assert!(row.spec_at(row.revision_on(part)).1.runs_like(&wanted), "{steps}");
        assert!(!has_failed(&fleet), "{steps}");
    }
}

#[test]
fn a_rollback_without_data_warns_if_it_crosses_a_migration() {
    let mut fleet = Fleet::with_copies(&[1], &[1], 5);
    let warns = |fleet: &Fleet| {
        let effect =
            rollback::effect(&fleet.state, &fleet.tenant, &name("shop"), &plain_rollback(1));
        effect.unwrap().1.iter().any(|warning| warning.code == "DATA_MIGRATED")
    };
    assert!(!warns(&fleet));
    let mut command = package("acme", "shop", digest(1));
    let Command::ApplyPackage { version, applications, .. } = &mut command else { unreachable!() };
    *version = "2".to_owned();
    let mut one_shot = applications[0].clone();
    (one_shot.name, one_shot.process.0.restart.0) = (name("migrate"), model::RestartPolicy::Never);
    applications.push(one_shot);
    fleet.user(command);
    let spec = model::DeploymentSpec { version: "2".to_owned(), ..fleet.shop_row().spec.clone() };
    fleet.user(deployment("acme", "shop", spec));
    assert!(warns(&fleet));
}

#[test]
fn an_update_that_stays_although_it_keeps_crashing_names_the_way_back() {
    let (mut sites, data) = (Sites::running(), VolumeId::Named(name("data")));
    sites.update_to("3");
    sites.fleet.volume_command(VolumeCommand::Imported(key(1).volume(data.clone())));
    let (id, before, state) = ("a".to_owned(), sites.row().workload_revision, CopyState::Proved);
    let copy = UpdateCopy { id, volumes: vec![data], before, state, ..Default::default() };
    sites.fleet.change_copies(|copies| copies.push(copy));
    assert!(!sites.fleet.names_way_back());
    sites.keep_crashing();
    assert!(sites.fleet.names_way_back());
}

#[test]
fn data_that_is_older_than_a_password_needs_consent() {
    for changed in [None, Some("web.TOKEN"), Some("secret db")] {
        let (mut sites, data) = (Sites::running(), VolumeId::Named(name("data")));
        add_project(&mut sites, &[("21", 1), ("22", 1), ("32", 2)]);
        sites.update_to("21");
        sites.fleet.volume_command(VolumeCommand::Imported(key(1).volume(data.clone())));
        let written_by = sites.row().workload_revision;
        sites.update_to("22");
        let (id, before) = ("a".to_owned(), sites.row().workload_revision);
        let (volumes, state) = (vec![data], CopyState::Proved);
        let copy = UpdateCopy { id, volumes, written_by, before, state, ..Default::default() };
        sites.fleet.change_copies(|copies| copies.push(copy));
        match changed {
            Some("web.TOKEN") => _ = sites.deploy("32"),
            Some(_) => sites.set_password(1),
            None => {}
        }
        sites.come_to_rest();

        // A rollback of all sites brings a Compose password back, but not the value of a secret.
        let mut all = v1::RollbackDeploymentRequest { with_data: true, ..plain_rollback(0) };
        if changed == Some("web.TOKEN") {
            let copied = sites.row().revisions.iter().rfind(|past| past.spec.version == "21");
            let generation = copied.unwrap().generation;
            let remedy = rollback::command(&sites.fleet.state, &all).unwrap_err().remedy;
            assert!(remedy.contains(&format!("`--to {generation}`")), "{remedy}");
            all.generation = generation;
            rollback::command(&sites.fleet.state, &all).unwrap();
        } else {
            let rejection = rollback::command(&sites.fleet.state, &all).err();
            let is_asked = rejection.map(|rejection| rejection.message.contains("secret db,"));
            assert_eq!(is_asked, changed.map(|_| true));
            all.allow_removal.push(v1::RemovalKind::Password.into());
            rollback::command(&sites.fleet.state, &all).unwrap();
        }

        let mut asked = v1::PinRequest { with_data: true, ..request("c01", true) };
        if let Some(changed) = changed {
            let message = sites.pin(&asked).unwrap_err();
            assert!(message.contains(&format!("present value of {changed},")), "{message}");
            asked.allow_removal.push(v1::RemovalKind::Password.into());
        }
        sites.pin(&asked).unwrap();
        assert!(sites.fleet.state.restore_at(&key(1)).is_some(), "{changed:?}");
    }
}
