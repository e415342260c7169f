//! A commit with a host configuration.

use super::{assert_newest, following};
use api::v1::CommitState::{Held, Updating};
use model::{
    Caller, Command, CommitResult, Component, ConfigContent, HostConfig, HostProfile, ManagedKey,
    ObjectKind, ObjectSpec, State,
};
use node_core::testing::{draft, name};
use node_fleet::testing::Fleet;

/// A fleet whose commit has brought a configuration for the locked host `h01`.
fn with_config() -> Fleet {
    let mut fleet = following();
    let (tenant, source) = (name("acme"), name("stores"));
    let settings = [("host.allow_reboot".to_owned(), "true".to_owned())].into();
    let content = ConfigContent { settings, ..Default::default() };
    let config =
        HostConfig { hosts: [name("h01")].into(), content, parallel: 1, ..Default::default() };
    let spec = Box::new(ObjectSpec::HostConfig(config));
    fleet.must(
        Caller::System,
        Command::ApplyObject { tenant: tenant.clone(), draft: draft("tills"), spec },
    );

    let key = ManagedKey::Object(ObjectKind::HostConfig, name("tills"));
    let mut sync = fleet.state.source_sync(&tenant, &source).unwrap().clone();
    let managed = sync.inventory.values().next().unwrap().clone();
    sync.inventory.insert(key.clone(), managed);
    let CommitResult::Applied { changed, .. } = &mut sync.commits[0].result else { unreachable!() };
    changed.push(key);
    fleet.state.syncs.put((tenant, source), sync);
    fleet.state = State::load(fleet.state.globals.clone(), fleet.state.rows());
    fleet
}

fn consent(fleet: &mut Fleet) {
    let (tenant, host) = (name("acme"), name("h01"));
    let row = fleet.state.host(&tenant, &host).unwrap();
    let mut facts = row.facts.clone();
    facts.components.push(Component {
        kind: Component::MANAGED.to_owned(),
        name: Component::MANAGED_IN_USE.to_owned(),
        detail: String::new(),
    });
    let profile = Box::new(HostProfile {
        facts: *facts,
        capacity: row.capacity,
        drivers: row.drivers.clone(),
        fenced: row.fenced,
        agent: row.agent.clone(),
    });
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    fleet.must(caller, Command::ReportHost { tenant, host, profile });
}

#[test]
fn commit_does_not_run_before_its_configuration_has_reached_or_left_the_hosts() {
    let mut fleet = with_config();
    assert_newest(&fleet, Held, "h01: it is locked");
    consent(&mut fleet);
    assert_newest(&fleet, Updating, "configuration tills is on its way");
    let (tenant, kind) = (name("acme"), ObjectKind::HostConfig);
    fleet.must(Caller::System, Command::DeleteObject { tenant, kind, name: name("tills") });
    assert_newest(&fleet, Updating, "configuration tills is being removed");
}
