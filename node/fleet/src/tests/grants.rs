//! The settings that a plan asks of hosts.

use super::plans::newest;
use crate::{grants, testing::Fleet};
use model::{
    AgentCapabilities, Application, Caller, ClusterSpec, Command, ConfigContent, DeploymentSpec,
    DriverKind, FEATURE_LEVEL_MAX, HostConfig, HostProfile, NodeId, ObjectSpec, Targets, Volume,
};
use node_core::testing::{application, deployment, digest, draft, name, spec};

/// Connects a host that allows these paths.
fn allow(fleet: &mut Fleet, number: u8, paths: &[&str]) {
    let paths = Vec::from_iter(paths.iter().map(|path| (*path).to_owned())).into();
    let agent = AgentCapabilities { feature_level: FEATURE_LEVEL_MAX, paths, ..Default::default() };
    let drivers = [DriverKind::Container].into();
    let profile = Box::new(HostProfile { drivers, agent: agent.into(), ..Default::default() });
    let (tenant, host) = (name("acme"), name(&format!("h{number:02}")));
    let connect =
        Command::ConnectHost { tenant, host, node: NodeId(1), agent_key: digest(number), profile };
    fleet.must(Caller::Node(NodeId(1)), connect);
}

/// A fleet with the package `cam`, which mounts these paths.
fn needing(paths: &[&str]) -> Fleet {
    let mut fleet = newest();
    let mut one = Application { driver: DriverKind::Container, ..application(digest(2)) };
    let image = Command::RegisterImage {
        tenant: name("acme"),
        digest: digest(2),
        size_bytes: 1,
        application: Box::new(one.clone()),
        parts: Default::default(),
    };
    fleet.must(Caller::Node(NodeId(1)), image);
    let volume = |path: &&str| Volume {
        path: (*path).into(),
        host_path: (*path).into(),
        ..Volume::default()
    };
    one.process.volumes.extend(paths.iter().map(volume));
    fleet.user(Command::ApplyPackage {
        catalog: Default::default(),
        tenant: name("acme"),
        draft: draft("cam"),
        version: "1".to_owned(),
        applications: vec![one],
    });
    fleet
}

fn plan(fleet: &mut Fleet, label: (&str, &str)) -> Vec<String> {
    let targets = Targets::Selector([(label.0.to_owned(), label.1.to_owned())].into());
    let command = deployment("acme", "cam", DeploymentSpec { targets, ..spec("cam", "c01") });
    fleet.user(command.clone());
    grants::warnings(&fleet.state, &[command]).into_iter().map(|own| own.message).collect()
}

#[test]
fn container_in_the_network_of_the_host_is_named_with_a_command() {
    let (mut fleet, tenant) = (needing(&[]), name("acme"));
    let finding = |fleet: &Fleet| {
        crate::FleetView::new(&fleet.state, &tenant, fleet.now).host_network_finding()
    };
    assert_eq!(finding(&fleet), None);
    fleet.user(deployment("acme", "cam", spec("cam", "c01")));
    let found = finding(&fleet).unwrap();
    assert!(found.text.contains(": cam/"), "{found:?}");
    let command = format!("`muster deploy {} -t acme --name cam --app ", digest(2));
    assert!(found.remedy.contains(&command), "{found:?}");
}

#[test]
fn project_with_joined_networks_is_named() {
    let (mut fleet, tenant) = (needing(&[]), name("acme"));
    let finding = |fleet: &Fleet| {
        crate::FleetView::new(&fleet.state, &tenant, fleet.now).joined_networks_finding()
    };
    let mut marked = draft("till");
    marked.annotations.insert(model::JOINED_NETWORKS_ANNOTATION.to_owned(), "true".to_owned());
    fleet.user(Command::ApplyPackage {
        catalog: Default::default(),
        tenant: name("acme"),
        draft: marked,
        version: "1".to_owned(),
        applications: vec![Application { driver: DriverKind::Container, ..application(digest(2)) }],
    });
    fleet.user(deployment("acme", "cam", spec("cam", "c01")));
    assert_eq!(finding(&fleet), None);
    fleet.user(deployment("acme", "till", spec("till", "c01")));
    assert!(finding(&fleet).unwrap().text.ends_with(": till"));
}

#[test]
fn hosts_are_told_exactly_what_they_lack() {
    let mut fleet = needing(&["/srv/it's", "/srv/it's/inner", "/dev/dri"]);
    allow(&mut fleet, 1, &["/srv", "/dev"]);
    allow(&mut fleet, 2, &["/srv"]);
    let words = r"host_paths=/dev/dri 'host_paths=/srv/it'\''s'";
    let all = format!(
        "for deployment cam, hosts h03, h04, h05 and 1 more lack containers.host_paths = [\"/dev/dri\", \"/srv/it's\"]
  # As root on the host:
  muster agent allow {words} && systemctl restart muster-agent
  # For a new host:
  muster host add --allow {words}"
    );
    let part = "for deployment cam, host h02 lacks containers.host_paths = [\"/dev/dri\"]
  # As root on the host:
  muster agent allow host_paths=/dev/dri && systemctl restart muster-agent";
    assert_eq!(plan(&mut fleet, ("region", "north")), [all.as_str(), part]);

    (2..=6).for_each(|number| allow(&mut fleet, number, &["/"]));
    assert_eq!(plan(&mut fleet, ("region", "north")), [""; 0]);
    assert!(plan(&mut fleet, ("region", "west"))[0].ends_with(&format!("add --allow {words}")));
}

#[test]
fn one_fitting_host_is_enough_for_a_cluster() {
    let mut fleet = needing(&["/srv"]);
    for (cluster, members) in [("c02", &[][..]), ("c01", &["h01", "h02"])] {
        let spec = ClusterSpec::of(members.iter().map(|own| name(own)).collect());
        let mut draft = draft(cluster);
        draft.labels.insert("own".to_owned(), cluster.to_owned());
        fleet.user(Command::ApplyCluster { tenant: name("acme"), draft, spec });
    }
    assert!(plan(&mut fleet, ("own", "c01"))[0].contains("hosts h01, h02 lack"));
    allow(&mut fleet, 2, &["/srv"]);
    assert_eq!(plan(&mut fleet, ("own", "c01")), [""; 0]);
}

#[test]
fn output_is_bounded_and_a_path_cannot_forge_a_line() {
    let paths = ["/a", "/b", "/c", "/d", "/e", "/f", "/g\n  reboot"];
    let mut fleet = needing(&paths);
    (1..=6).for_each(|number| allow(&mut fleet, number, &paths[..usize::from(number)]));
    let all = plan(&mut fleet, ("kind", "shop"));
    assert!(all.len() == 5 && all[4].contains("lack some of"), "{all:#?}");
    assert!(all.iter().all(|message| message.ends_with(r#""/g\u000A  reboot"]"#)), "{all:#?}");
}

#[test]
fn permission_that_gives_the_host_away_has_a_caution() {
    assert!(plan(&mut needing(&["/etc"]), ("kind", "shop"))[0].contains("# Caution"));
}

#[test]
fn managed_hosts_get_one_command_at_the_centre() {
    let mut fleet = needing(&["/etc"]);
    (1..=5).for_each(|number| fleet.consent(number, false));
    let command = "muster host allow host_paths=/etc --deployment cam";
    let mixed = plan(&mut fleet, ("region", "north")).remove(0);
    assert!(mixed.contains(command) && mixed.contains("on each locked host"), "{mixed}");
    fleet.consent(6, false);
    let managed = plan(&mut fleet, ("region", "north")).remove(0);
    assert!(managed.contains(command) && !managed.contains("agent allow"), "{managed}");

    let (tenant, cluster) = (name("acme"), name("c01"));
    let row = fleet.state.deployment(&tenant, &name("cam")).unwrap();
    let (missing, remedy) =
        grants::missing_on(&fleet.state, &tenant, row, &[&cluster].into()).unwrap();
    assert_eq!((missing.allow, remedy.as_str()), (vec!["host_paths=/etc".to_owned()], command));
    assert!(missing.caution.starts_with("Caution"));

    fleet.make_admin();
    let allow = ["host_paths=/etc".to_owned()].into();
    let content = ConfigContent { allow, ..Default::default() };
    let config = HostConfig { content, parallel: 1, ..Default::default() };
    let spec = Box::new(ObjectSpec::HostConfig(config));
    fleet.user(Command::ApplyObject { tenant, draft: draft("cams"), spec });
    assert_eq!(plan(&mut fleet, ("region", "north")), [""; 0], "the permission is on its way");
    let problems = fleet.view().summary(None).problems;
    let locked = problems.iter().find(|problem| problem.id == "operations/config-cams/locked");
    assert_eq!(locked.unwrap().title, "Configuration cams selects 6 locked hosts");
}
