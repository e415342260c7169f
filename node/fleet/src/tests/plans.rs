//! The plans of changes that cost data, their guards, and the views of failed updates.

use super::cells;
use crate::{
    forecast, rollback,
    testing::{Fleet, shop},
};
use api::{convert::command::at_revision, json::Schema, v1};
use model::{
    Caller, ClusterSpec, Command, DeploymentSpec, DriverKind, FEATURE_LEVEL_MAX, HostProfile,
    InfrastructureCommand, JobKey, NodeId, Phase, Slot, Stamp, Targets, Volume, VolumeCommand,
    VolumeKey,
};
use node_core::testing::{application, deployment, digest, draft, host, name, spec};
use serde_json::json;

pub(super) fn connect(fleet: &mut Fleet, number: u8) {
    connect_fenced(fleet, number, false);
}

/// Only a fenced host takes `stop` jobs.
pub(super) fn connect_fenced(fleet: &mut Fleet, number: u8, fenced: bool) {
    let drivers = [DriverKind::Exec, DriverKind::Container].into();
    let profile = Box::new(HostProfile { drivers, fenced, ..node_core::testing::profile() });
    let (tenant, host) = (name("acme"), name(&format!("h{number:02}")));
    let connect =
        Command::ConnectHost { tenant, host, node: NodeId(1), agent_key: digest(number), profile };
    fleet.must(Caller::Node(NodeId(1)), connect);
}

/// The running fleet, whose hosts also run containers.
pub(super) fn newest() -> Fleet {
    let mut fleet = Fleet::running();
    (1..=12).for_each(|number| connect(&mut fleet, number));
    fleet
}

pub(super) fn members(hosts: &[&str]) -> Command {
    let spec = ClusterSpec::of(hosts.iter().map(|own| name(own)).collect());
    Command::ApplyCluster { tenant: name("acme"), draft: draft("data"), spec }
}

pub(super) fn db(change: impl FnOnce(&mut DeploymentSpec)) -> Command {
    let mut wanted = spec("db", "data");
    change(&mut wanted);
    deployment("acme", "db", wanted)
}

fn place(fleet: &mut Fleet) {
    let keys = model::expected_jobs(&fleet.state, &name("acme"), &name("db"));
    fleet.must(Caller::System, Command::SyncJobs { keys });
    let plan = planner::place(&fleet.state, &name("acme"), &name("data"));
    plan.commands.into_iter().for_each(|command| fleet.must(Caller::System, command));
}

/// The cluster `data` has h01 and h02, and the deployment `db` waits for its host. Version 1 has the application `web` with
/// the volume `rows`, version 2 renames that volume, and version 3 renames the application.
pub(super) fn before_placing() -> Fleet {
    let mut fleet = newest();
    for cluster in ["c01", "c02"] {
        let spec = ClusterSpec::of([].into());
        fleet.user(Command::ApplyCluster { tenant: name("acme"), draft: draft(cluster), spec });
    }
    let keys = model::expected_jobs(&fleet.state, &name("acme"), &name("shop"));
    fleet.must(Caller::System, Command::SyncJobs { keys });
    fleet.user(members(&["h01"]));
    let container = model::Application { driver: DriverKind::Container, ..application(digest(2)) };
    let image = Command::RegisterImage {
        tenant: name("acme"),
        digest: digest(2),
        size_bytes: 1,
        application: Box::new(container.clone()),
        parts: Default::default(),
    };
    fleet.must(Caller::Node(NodeId(1)), image);
    for (version, own, volume) in
        [("1", "web", "rows"), ("2", "web", "tables"), ("3", "sql", "rows")]
    {
        let mut one = model::Application { name: name(own), ..container.clone() };
        let volume =
            Volume { path: "/data".into(), name: Some(name(volume)).into(), ..Volume::default() };
        one.process.volumes.push(volume);
        fleet.user(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name("acme"),
            draft: draft("db"),
            version: version.to_owned(),
            applications: vec![one],
        });
    }
    fleet.user(db(|_| {}));
    fleet
}

/// The job of `db` has its volume on h01, and h02 is free.
fn with_data() -> Fleet {
    let mut fleet = before_placing();
    place(&mut fleet);
    fleet.user(members(&["h01", "h02"]));
    fleet
}

fn plan(fleet: &Fleet, command: &Command) -> v1::Forecast {
    let (mut after, caller) = (fleet.state.clone(), Caller::Operator(name("ann")));
    let stamp =
        Stamp { time: fleet.now, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
    let applied = after.apply(&stamp, command);
    applied.outcome.result.unwrap();
    forecast::to_proto(planner::forecast_of(command, [&fleet.state, &after], &applied.changes))
}

/// The losses of a plan that concern `db`, one line each.
fn losses(fleet: &Fleet, command: &Command) -> Vec<String> {
    let all = plan(fleet, command).losses;
    let items = all.iter().flat_map(|loss| loss.items.iter().map(move |item| (loss, item)));
    let own = items.filter(|(_, item)| item.text.starts_with("db/"));
    own.map(|(loss, item)| format!("{}: {}", loss.summary, item.text)).collect()
}

pub(super) fn drain(host: &str) -> Command {
    Command::CordonHost {
        tenant: name("acme"),
        host: name(host),
        cordoned: true,
        drain: true.into(),
        without_data: true.into(),
    }
}

fn declare_lost() -> Command {
    Command::DeclareHostLost { tenant: name("acme"), host: name("h01"), lost: true }
}

fn delete_rows() -> Command {
    let key = VolumeKey::parse(&name("acme"), "db/data/rows", &name("h01")).unwrap();
    Command::Volume(Box::new(VolumeCommand::Delete(key)))
}

/// The code of the rejection of a command that was planned at `revision`; empty if it is applied.
fn rejection(fleet: &mut Fleet, command: Command, revision: u64) -> String {
    let outcome = fleet.apply(Caller::Operator(name("ann")), &at_revision(command, revision));
    outcome.result.err().map(|rejection| rejection.code).unwrap_or_default()
}

const LEFT: &str = "the data of 1 job stays on h01: db/data/web/0";
const UNUSED: &str = "the data of 1 job is no longer used: db/data/web/0 on h01";

#[test]
fn every_way_to_give_up_a_host_names_the_job_whose_data_stays() {
    let mut fleet = with_data();
    let (tenant, own) = (name("acme"), name("h01"));
    let distrust = Command::DistrustHost {
        tenant: tenant.clone(),
        host: own.clone(),
        reason: "stolen".into(),
    };
    let delete = Command::DeleteHost { tenant, host: own, force: false };
    for command in [drain("h01"), members(&[]), distrust] {
        assert_eq!(losses(&fleet, &command), [LEFT], "{command:?}");
    }
    for command in [members(&["h02"]), delete.clone()] {
        assert_eq!(losses(&fleet, &command), [""; 0], "the data follows {command:?}");
    }
    assert_eq!(losses(&fleet, &drain("h02")), [""; 0]);
    fleet.lose("h01", 0);
    assert_eq!(losses(&fleet, &declare_lost()), [LEFT]);
    let planned = plan(&fleet, &declare_lost());
    assert!(planned.moves == 0 && planned.losses[0].effect.starts_with("jobs wait"), "{planned:?}");
    fleet.user(drain("h01"));
    assert_eq!(losses(&fleet, &delete), [LEFT], "the drain has not moved it");
    assert_eq!(losses(&fleet, &drain("h01")), [LEFT], "a second drain names it again");
}

#[test]
fn changes_of_a_deployment_name_its_versions_and_the_data_that_it_drops() {
    let fleet = with_data();
    let version = |number: &str| db(|spec| spec.version = number.to_owned());
    let renamed = "the data of 1 job is no longer mounted: db/data/web/0 on h01: rows";
    assert_eq!(losses(&fleet, &version("2")), [renamed]);
    let named = plan(&fleet, &version("2")).versions;
    assert_eq!(named[0].text, "deployment db changes from db@1 to db@2");
    assert_eq!(losses(&fleet, &version("3")), [""; 0], "the new application mounts the volume");

    let (tenant, own) = (name("acme"), name("db"));
    let elsewhere = db(|spec| spec.targets = Targets::Clusters([name("c03")].into()));
    let delete =
        Command::DeleteDeployment { tenant: tenant.clone(), deployment: own.clone(), force: false };
    for command in [elsewhere, delete] {
        assert_eq!(losses(&fleet, &command), [UNUSED], "{command:?}");
    }
    let purge = VolumeCommand::DeleteWithDeployment { tenant, deployment: own, force: false };
    assert_eq!(
        losses(&fleet, &Command::Volume(Box::new(purge))),
        ["this permanently deletes 1 volume: db/data/rows on h01"]
    );
}

#[test]
fn a_renamed_application_keeps_its_volume_on_a_stopped_cluster() {
    let mut fleet = with_data();
    let stopped = |version: &str| {
        db(|spec| {
            spec.version = version.to_owned();
            spec.stopped.0 = true;
        })
    };
    fleet.user(stopped("1"));
    place(&mut fleet);
    assert_eq!(losses(&fleet, &stopped("3")), [""; 0]);
    assert_eq!(losses(&fleet, &stopped("2")).len(), 1);
}

#[test]
fn a_rollback_restarts_only_the_clusters_that_the_update_has_reached() {
    let mut fleet = newest();
    fleet.user(shop("two"));
    fleet.settle(|_| false);
    let (tenant, own) = (name("acme"), name("shop"));
    let row = fleet.state.deployment(&tenant, &own).unwrap();
    let parts = fleet.state.deployment_clusters_of(&tenant, &own);
    let reached =
        parts.filter(|(_, part)| row.revision_on(part) == row.workload_revision).count() as u64;
    assert!((1..12).contains(&reached), "{reached}");
    let resource = "tenants/acme/deployments/shop".to_owned();
    let asked = v1::RollbackDeploymentRequest { resource, ..Default::default() };
    let planned = plan(&fleet, &rollback::command(&fleet.state, &asked).unwrap());
    assert_eq!((planned.restarts, planned.clusters_total), (reached, reached));
    assert_eq!(plan(&fleet, &shop("three")).restarts, 12);
}

#[test]
fn a_stop_keeps_the_data_and_a_later_drain_without_it_does_not() {
    let mut fleet = with_data();
    let stop = db(|spec| spec.stopped = true.into());
    assert_eq!(losses(&fleet, &stop), [""; 0]);
    fleet.user(stop);
    place(&mut fleet);
    assert_eq!(losses(&fleet, &drain("h01")), [LEFT]);
}

#[test]
fn deleting_jobs_without_volumes_loses_no_data() {
    let delete =
        Command::DeleteDeployment { tenant: name("acme"), deployment: name("shop"), force: false };
    assert!(plan(&newest(), &delete).losses.is_empty());
}

#[test]
fn a_host_that_was_back_after_the_plan_is_not_declared_lost() {
    let mut fleet = with_data();
    fleet.lose("h01", 0);
    let planned = fleet.state.globals.revision.0;
    connect(&mut fleet, 1);
    fleet.lose("h01", 0);
    assert_eq!(rejection(&mut fleet, declare_lost(), planned), "CONFLICT");
    let planned = fleet.state.globals.revision.0;
    fleet.user(host("acme", "another"));
    assert_eq!(rejection(&mut fleet, declare_lost(), planned), "");
}

#[test]
fn data_that_arrives_after_the_plan_is_not_given_up() {
    let mut fleet = before_placing();
    let planned = fleet.state.globals.revision.0;
    place(&mut fleet);
    let (tenant, deployment) = (name("acme"), name("db"));
    let purge = VolumeCommand::DeleteWithDeployment { tenant, deployment, force: false };
    for command in [drain("h01"), members(&[]), delete_rows(), Command::Volume(Box::new(purge))] {
        assert_eq!(rejection(&mut fleet, command.clone(), planned), "CONFLICT", "{command:?}");
    }
}

#[test]
fn changes_that_a_plan_does_not_depend_on_do_not_reject_it() {
    let cluster = |own: &str, kind: &str| {
        let mut draft = draft(own);
        draft.labels.insert("kind".to_owned(), kind.to_owned());
        let spec = ClusterSpec::of([].into());
        Command::ApplyCluster { tenant: name("acme"), draft, spec }
    };
    let mut fleet = with_data();
    let planned = fleet.state.globals.revision.0;
    fleet.user(cluster("depot", "depot"));
    fleet.user(db(|spec| spec.version = "3".to_owned()));
    assert_eq!(rejection(&mut fleet, cluster("office", "office"), planned), "");
    assert_eq!(rejection(&mut fleet, members(&["h01"]), planned), "CONFLICT");
    assert_eq!(rejection(&mut fleet, shop("two"), planned), "");
    // One cluster comes to the selector of `shop`, and one leaves it.
    for change in [cluster("depot", "shop"), cluster("c05", "depot")] {
        let planned = fleet.state.globals.revision.0;
        fleet.user(change);
        assert_eq!(rejection(&mut fleet, shop("three"), planned), "CONFLICT");
    }
}

#[test]
fn a_held_update_shows_the_wave_and_the_cluster_where_it_failed() {
    let mut fleet = Fleet::running();
    fleet.crashed = Phase::Failed;
    fleet.user(shop("two"));
    (0..2).for_each(|_| fleet.settle(|cluster| cluster.meta.name.as_str() == "c04"));
    let report = fleet.report();
    assert_eq!(cells(&report), [("ii", false), ("ifiiiii", false), ("iii", false)]);
    let results: Vec<_> = report.waves.iter().map(|wave| wave.result.as_str()).collect();
    assert_eq!(results, ["rolled back", "failed", "not reached"]);
}

#[test]
fn crash_of_an_update_is_not_blamed_on_the_version_that_returns() {
    let mut fleet = Fleet::running();
    fleet.crashed = Phase::Failed;
    fleet.user(shop("two"));
    fleet.settle(|_| true);
    for step in ["held", "ordered back"] {
        let problems = fleet.view().summary(None).problems;
        let row = fleet.state.deployment(&fleet.tenant, &name("shop")).unwrap();
        assert!(row.rollout.as_ref().unwrap().has_failed());
        let ids = problems.iter().map(|problem| &problem.id).filter(|id| id.starts_with("jobs/"));
        let expected = format!("jobs/shop/{}/web/CRASHED", row.workload_revision);
        assert_eq!(Vec::from_iter(ids), [&expected], "{step}");
        let keys = model::expected_jobs(&fleet.state, &fleet.tenant, &name("shop"));
        fleet.must(model::Caller::System, Command::SyncJobs { keys: keys.into_iter().collect() });
    }
}

#[test]
fn a_held_update_does_not_show_the_waves_of_the_update_before() {
    let mut fleet = newest();
    fleet.user(shop("two"));
    (0..5).for_each(|_| fleet.settle(|_| false));
    let mut narrower = shop("three");
    let Command::ApplyDeployment { spec, .. } = &mut narrower else { unreachable!() };
    spec.strategy.waves.0[0].clusters = model::WaveClusters::Count(1);
    fleet.user(narrower);
    fleet.crashed = Phase::Failed;
    (0..2).for_each(|_| fleet.settle(|_| true));
    assert_eq!(cells(&fleet.report())[0].0, "f");
}

#[test]
fn a_deployment_is_unknown_only_if_all_its_jobs_are_out_of_contact() {
    let mut fleet = Fleet::running();
    let state = |fleet: &Fleet| {
        let asked = Schema::load().unwrap().read(&json!({ "kind": "deployments" })).unwrap();
        fleet.view().list(&asked).unwrap().rows[0].state.clone()
    };
    fleet.lose("h12", 0);
    assert_eq!(state(&fleet), "partly running");
    let row = fleet.state.deployment(&name("acme"), &name("shop")).unwrap();
    let message = api::convert::deployment::to_proto(&name("acme"), row);
    assert_eq!(message.state(), v1::DeploymentState::Unknown, "programs see the stored state");
    assert_eq!(message.shown_state.as_deref(), Some("PARTLY_RUNNING"));
    fleet.user(shop("two"));
    assert_eq!(state(&fleet), "updating");
    (1..=11).for_each(|number| fleet.lose(&format!("h{number:02}"), 0));
    assert_eq!(state(&fleet), "unknown");
}

#[test]
fn the_restart_of_one_job_is_planned_and_is_an_event() {
    let mut fleet = newest();
    let key = JobKey {
        tenant: name("acme"),
        deployment: name("shop"),
        cluster: name("c03"),
        application: name("web"),
        slot: Slot::Partition(0),
    };
    let restart = Command::Infrastructure(Box::new(InfrastructureCommand::RestartJob(key)));
    let planned = plan(&fleet, &restart);
    assert_eq!((planned.restarts, planned.clusters_total, planned.losses.len()), (1, 1, 0));
    let caller = Caller::Operator(name("ann"));
    let stamp =
        Stamp { time: fleet.now, feature_level: FEATURE_LEVEL_MAX, caller, request_id: None };
    let changes = fleet.state.apply(&stamp, &restart).changes;
    let texts: Vec<_> = changes.iter().filter_map(crate::events::text).collect();
    assert!(texts.contains(&"restart requested on h03".to_owned()), "{texts:?}");
}
