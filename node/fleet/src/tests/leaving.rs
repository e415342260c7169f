//! The waits and the advice while the volume of a stopped deployment leaves its host.

use super::plans::{before_placing, db, drain, members};
use crate::testing::Fleet;
use api::v1::{
    self, VerdictReason,
    VerdictState::{self, NeedsPerson, Working},
};
use model::{
    Caller, Command, Component, DriverKind, HostProfile, MoveCommand, MoveProgress, NodeId,
    VolumeCommand, VolumeKey,
};
use node_core::testing::{digest, name, profile};

fn volume(command: VolumeCommand) -> Command {
    Command::Volume(Box::new(command))
}

fn rows() -> VolumeKey {
    VolumeKey::parse(&name("acme"), "db/data/rows", &name("h01")).unwrap()
}

/// Ends the job that h01 had in its former cluster, so that only data can hold up its deletion.
fn end_former_job(fleet: &mut Fleet) {
    fleet.lose("h01", 0);
    let (tenant, cluster, keep_releases) = (name("acme"), name("c01"), false.into());
    fleet.user(Command::DeleteCluster { tenant, cluster, force: true, keep_releases });
    let keys = fleet.state.jobs_on(&fleet.tenant, &name("h01")).map(|(key, _)| key.clone());
    let keys = keys.collect();
    fleet.must(Caller::System, Command::SyncJobs { keys });
    assert_eq!(fleet.state.jobs_on(&fleet.tenant, &name("h01")).count(), 0);
}

/// The deployment `db` is stopped, and has its volume on h01. The cluster's other host is h02.
fn stopped() -> Fleet {
    let mut fleet = before_placing();
    end_former_job(&mut fleet);
    for number in [1, 2] {
        let mut profile = HostProfile { drivers: [DriverKind::Container].into(), ..profile() };
        let kind = Component::MOVER.to_owned();
        let mover = Component { kind, name: "1".to_owned(), detail: String::new() };
        profile.facts.components.push(mover);
        let connect = Command::ConnectHost {
            tenant: name("acme"),
            host: name(&format!("h{number:02}")),
            node: NodeId(1),
            agent_key: digest(number),
            profile: Box::new(profile),
        };
        fleet.must(Caller::Node(NodeId(1)), connect);
    }
    fleet.user(db(|spec| spec.stopped.0 = true));
    fleet.user(volume(VolumeCommand::Imported(rows())));
    fleet.user(members(&["h01", "h02"]));
    fleet
}

fn advance(fleet: &mut Fleet) {
    while fleet.state.has_move_to_advance(&fleet.tenant, &name("data")) {
        let command = MoveCommand::Advance { tenant: name("acme"), cluster: name("data") };
        fleet.must(Caller::System, volume(VolumeCommand::Move(command)));
    }
}

/// Reports on the step of the move as the host that carries it out. Returns whether there was a move.
fn report(fleet: &mut Fleet, progress: MoveProgress) -> bool {
    advance(fleet);
    let tenant = name("acme");
    let Some(open) = fleet.state.moves_of(&tenant, &name("h01")).next() else { return false };
    let (host, stepped) = (open.actor().unwrap().clone(), open.stepped);
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    let command = MoveCommand::Report { tenant, host, stepped, progress };
    fleet.must(caller, volume(VolumeCommand::Move(command)));
    true
}

fn fail_checks(fleet: &mut Fleet) {
    assert!(report(fleet, MoveProgress::Unfit("port 80 is taken".to_owned())));
}

fn cordon_other_host(fleet: &mut Fleet) {
    let (tenant, host) = (name("acme"), name("h02"));
    let (drain, without_data) = (false.into(), false.into());
    fleet.user(Command::CordonHost { tenant, host, cordoned: true, drain, without_data });
    advance(fleet);
}

fn delete_host(fleet: &mut Fleet) {
    fleet.user(Command::DeleteHost { tenant: name("acme"), host: name("h01"), force: false });
}

fn progress(fleet: &Fleet) -> v1::DeploymentProgress {
    let change = v1::AwaitedChange { goal: v1::WaitGoal::Run.into(), ..Default::default() };
    fleet.view().judge(fleet.state.deployment(&fleet.tenant, &name("db")).unwrap(), None, &change)
}

#[track_caller]
fn assert_leaving(fleet: &Fleet, state: VerdictState, words: &str) {
    let progress = progress(fleet);
    let verdict = progress.verdict.unwrap();
    assert_eq!((verdict.state(), verdict.reason()), (state, VerdictReason::Leaving));
    assert!(!progress.done && verdict.text.contains(words), "{verdict:?}");
    assert_eq!(progress.leaving, Some(verdict.text));
}

/// The text of a problem; empty if there is none.
fn problem(fleet: &Fleet, id: &str) -> String {
    let mut all = fleet.view().summary(None).problems.into_iter();
    all.find(|problem| problem.id == id).map(|problem| problem.text).unwrap_or_default()
}

#[track_caller]
fn assert_advice(fleet: &Fleet, id: &str, words: &str) {
    let text = problem(fleet, id);
    assert!(text.contains(words), "{text}");
}

#[test]
fn the_wait_for_a_removed_host_lasts_until_its_idle_volume_has_moved() {
    let mut fleet = stopped();
    fleet.user(members(&["h02"]));
    assert_leaving(&fleet, Working, "db/data is still on h01");
    advance(&mut fleet);
    assert_leaving(&fleet, Working, "from h01 to h02 copies the data");
    while report(&mut fleet, MoveProgress::Done(1)) {}
    assert!(fleet.state.is_current_copy(&VolumeKey { host: name("h02"), ..rows() }));
    assert_eq!(progress(&fleet).verdict.unwrap().reason(), VerdictReason::Stopped);
}

#[test]
fn an_empty_start_is_not_advised_for_jobs_that_could_not_run_on_the_other_host() {
    let mut fleet = stopped();
    fleet.user(members(&["h02"]));
    fail_checks(&mut fleet);
    assert_leaving(&fleet, NeedsPerson, "port 80 is taken");
    assert_advice(&fleet, "drain/h01", "port 80 is taken");
    assert!(!problem(&fleet, "drain/h01").contains("--without-data"));
    cordon_other_host(&mut fleet);
    assert_advice(&fleet, "drain/h01", "`muster drain h01 --without-data` lets them start empty");
}

#[test]
fn a_deletion_that_waits_for_data_names_ways_out_that_work() {
    let mut fleet = stopped();
    delete_host(&mut fleet);
    fail_checks(&mut fleet);
    assert_advice(&fleet, "drain/h01", "Correct that and run `muster drain h01`");
    cordon_other_host(&mut fleet);
    assert_advice(&fleet, "drain/h01", "no other host fits");
    fleet.user(members(&["h01"]));
    assert_advice(&fleet, "drain/h01", "`muster cluster add-host data HOST`");
    let consent = "`muster drain h01 --without-data` and then `muster volume accept-loss db/data`";
    assert_advice(&fleet, "drain/h01", consent);

    fleet.user(drain("h01"));
    assert!(fleet.state.host(&fleet.tenant, &name("h01")).is_none());
    assert_advice(&fleet, "data/db", "Let h01 join again with its disk");
    fleet.user(volume(VolumeCommand::AcceptLoss(rows())));
    assert_eq!(problem(&fleet, "data/db"), "");
}

#[test]
fn the_deletion_of_an_absent_host_waits_for_its_data_or_for_force() {
    let mut fleet = stopped();
    fleet.lose("h01", 0);
    delete_host(&mut fleet);
    assert_advice(&fleet, "drain/h01", "`muster host delete h01 --force`");
    fleet.user(Command::DeleteHost { tenant: name("acme"), host: name("h01"), force: true });
    assert!(fleet.state.host(&fleet.tenant, &name("h01")).is_none());
}

#[test]
fn a_volume_that_never_had_its_data_is_not_listed_as_lost() {
    let fleet = stopped();
    let state = |cause| {
        let mut copy = fleet.state.volumes.get(&rows()).unwrap().clone();
        let loss = model::DataLoss { since: fleet.now, host: name("h01"), cause };
        (copy.doubt.0, copy.loss.0) = (Some(model::CopyConflict::Lost), Some(Box::new(loss)));
        api::convert::volume::to_proto(&fleet.state, &rows(), &copy).state()
    };
    assert_eq!(state(model::LossCause::External), v1::VolumeState::AwaitingData);
    assert_eq!(state(model::LossCause::Missing), v1::VolumeState::Lost);
}
