//! The table of a host, and its files.

use std::os::unix::fs::PermissionsExt;

use model::Slot;
use serde_json::json;

use super::*;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// `shop/web` with a route, and partitions 0 and 1 on the hosts `h0` and `h1`.
fn table() -> RoutingTable {
    let copy = |n: u16| {
        json!({
            "slot": n.to_string(), "host": format!("h{n}"), "address": format!("10.0.0.{n}"),
            "ports": { "http": 80 }, "ready": true, "host_lost": false,
        })
    };
    let route = json!({ "host": "", "path": "/", "deployment": "shop", "application": "web", "port": "http", "strip_prefix": false });
    let applications = json!({ "shop/web": { "partitions": 2, "copies": [copy(0), copy(1)] } });
    serde_json::from_value(json!({ "routes": { "shop": route }, "applications": applications }))
        .unwrap()
}

fn job() -> JobKey {
    JobKey {
        tenant: name("acme"),
        deployment: name("shop"),
        cluster: name("north"),
        application: name("web"),
        slot: Slot::Partition(0),
    }
}

fn addresses(routes: &mut HostRoutes) -> Option<Vec<String>> {
    let table = routes.take_unwritten(0)?;
    Some(
        table
            .backends(&table.routes[&name("shop")])
            .into_iter()
            .map(|(_, address)| address)
            .collect(),
    )
}

#[test]
fn own_copies_follow_the_agent_without_control() {
    let mut routes = HostRoutes::new(name("h0"), table());
    routes.set_own(ReadyCopies::new());
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.1:80"]);
    routes.set_own(ReadyCopies::new());
    assert_eq!(addresses(&mut routes), None, "nothing is written twice");
    let own = ReadyCopies::from([(place_of(&job()), Some([(name("http"), 81)].into()))]);
    routes.set_own(own.clone());
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.0:81", "10.0.0.1:80"]);
    routes.receive(table());
    routes.set_own(own);
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.0:81", "10.0.0.1:80"]);
}

#[test]
fn only_a_routed_copy_with_a_substitute_is_drained() {
    let can_drain = |change: fn(&mut RoutingTable)| {
        let mut table = table();
        change(&mut table);
        let mut routes = HostRoutes::new(name("h0"), table);
        routes.take_unwritten(0);
        routes.drain_ms(&job(), 5_000, 0) == 5_000
    };
    assert!(can_drain(|_| {}));
    assert!(!can_drain(|table| table.routes.clear()));
    assert!(!can_drain(
        |table| table.applications.get_mut("shop/web").unwrap().copies[0].ready = false
    ));
    assert!(!can_drain(
        |table| table.applications.get_mut("shop/web").unwrap().copies[1].ready = false
    ));
}

#[test]
fn copy_that_left_its_route_before_its_stop_gets_the_rest_of_the_time() {
    let mut routes = HostRoutes::new(name("h0"), table());
    routes.take_unwritten(0);
    routes.receive(RoutingTable::default());
    assert_eq!(routes.drain_ms(&job(), 5_000, 60_000), 5_000);
    routes.take_unwritten(60_000);
    assert_eq!([61_000, 70_000].map(|now| routes.drain_ms(&job(), 5_000, now)), [4_000, 0]);
}

#[test]
fn files_outlast_the_agent_and_any_user_reads_them() {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(RouteFolder::of(root.path()).read(), RoutingTable::default());
    RouteFolder::of(root.path()).write(&table(), "").unwrap();
    assert_eq!(RouteFolder::of(root.path()).read(), table());
    let files = std::fs::read_dir(root.path().join(guard::layout::ROUTES)).unwrap();
    let modes: Vec<_> =
        files.map(|file| file.unwrap().metadata().unwrap().permissions().mode() & 0o777).collect();
    assert_eq!(modes, [0o644; 3]);
}

#[test]
fn own_port_keeps_the_address_on_which_it_is_published() {
    let mut table = table();
    let copies = &mut table.applications.get_mut("shop/web").unwrap().copies;
    let (address, ports) = ("127.0.0.1".to_owned(), [(name("admin"), 90)].into());
    copies.insert(0, model::Endpoint { address, ports, ..copies[0].clone() });
    let mut routes = HostRoutes::new(name("h0"), table);
    let ports = [(name("admin"), 90), (name("http"), 81)].into();
    routes.set_own([(place_of(&job()), Some(ports))].into());
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.0:81", "10.0.0.1:80"]);
    assert_eq!(routes.routed_ports(&job()), [("10.0.0.0", 81)].into());
}

fn replica(slot: &str, address: &str) -> api::site::ReadyReplica {
    let (application, ports) = ("shop/web".to_owned(), [("http".to_owned(), 81)].into());
    api::site::ReadyReplica { application, slot: slot.into(), address: address.into(), ports }
}

#[test]
fn silent_peer_with_the_only_replica_stays_in_the_route() {
    let mut routes = HostRoutes::new(name("h0"), table());
    routes.set_own(ReadyCopies::new());
    let peers = [(name("h1"), PeerNews::Dead)].into();
    routes.correct(Corrections { peers, ..Default::default() });
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.1:80"]);
}

#[test]
fn routes_of_kept_jobs_outlast_the_table_of_a_backup() {
    let mut routes = HostRoutes::new(name("h0"), table());
    routes.kept.deployments = [name("shop")].into();
    routes.receive(model::RoutingTable::default());
    assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.0:80", "10.0.0.1:80"]);

    // The backup has the same address under another name, and knows only one replica.
    let mut backup = table();
    backup.routes = backup.routes.into_values().map(|route| (name("earlier"), route)).collect();
    backup.applications.values_mut().for_each(|service| service.copies.truncate(1));
    routes.receive(backup.clone());
    assert_eq!(routes.take_unwritten(0), Some(table()));

    routes.kept.deployments.clear();
    routes.receive(backup.clone());
    assert_eq!(routes.take_unwritten(0), Some(backup));
}

#[test]
fn route_to_a_host_that_has_not_reported_stays_unless_it_is_deleted() {
    let mut routes = HostRoutes::new(name("proxy"), table());
    routes.kept.unreported_hosts = [name("h1")].into();
    for _ in 0..2 {
        routes.receive(RoutingTable::default());
        assert_eq!(addresses(&mut routes).unwrap(), ["10.0.0.1:80"]);
    }

    // A ready replica takes the place of the host's, but the backup may be wrong about it.
    for (ready, address) in [(true, "10.0.0.0:80"), (false, "10.0.0.1:80")] {
        let mut moved = table();
        for service in moved.applications.values_mut() {
            let slot = service.copies[1].slot.clone();
            service.copies = vec![model::Endpoint { slot, ready, ..service.copies[0].clone() }];
        }
        routes.receive(moved);
        assert_eq!(addresses(&mut routes).unwrap(), [address]);
    }

    routes.receive(table());
    routes.receive(RoutingTable::default());
    assert_eq!(routes.take_unwritten(0), Some(RoutingTable::default()));

    // The host has reported no newer job.
    let mut routes = HostRoutes::new(name("proxy"), table());
    routes.receive(RoutingTable::default());
    assert_eq!(routes.take_unwritten(0), Some(RoutingTable::default()));
}

#[test]
fn peer_corrects_only_its_own_slots_and_only_while_it_has_news() {
    let mut routes = HostRoutes::new(name("h0"), table());
    let mut with = |news: Option<PeerNews>| {
        let peers = news.map(|replicas| (name("h1"), replicas)).into_iter().collect();
        routes.correct(Corrections { peers, ..Default::default() });
        addresses(&mut routes).unwrap()
    };
    assert_eq!(with(Some(PeerNews::Dead)), ["10.0.0.0:80"]);
    assert_eq!(with(Some(PeerNews::Doubtful)), ["10.0.0.0:80"]);
    assert_eq!(with(None), ["10.0.0.0:80", "10.0.0.1:80"]);
    let claims = vec![replica("0", "10.0.0.9"), replica("1", "10.0.0.9"), replica("2", "10.0.0.9")];
    assert_eq!(with(Some(PeerNews::Ready(claims))), ["10.0.0.0:80", "10.0.0.9:81"]);
    for wrong in ["a; include /etc/passwd", "unknown.example", "127.0.0.1"] {
        assert_eq!(with(Some(PeerNews::Ready(vec![replica("1", wrong)]))), ["10.0.0.0:80"]);
    }
}

#[test]
fn peer_brings_back_a_replica_only_while_control_is_away() {
    let mut table = table();
    table.applications.get_mut("shop/web").unwrap().copies[1].ready = false;
    let is_ready = |news: fn(Vec<_>) -> PeerNews| {
        let peers = [(name("h1"), news(vec![replica("1", "10.0.0.1")]))].into();
        let corrected = Corrections { peers, ..Default::default() }.apply(&name("h0"), &table);
        corrected.applications["shop/web"].copies[1].ready
    };
    assert!(is_ready(PeerNews::Ready) && !is_ready(PeerNews::AtMost));
}

#[test]
fn own_copies_follow_a_new_address_unless_their_ports_are_bound() {
    let first = |addresses: &[&str], bound: &[&str]| {
        let texts = |all: &[&str]| Vec::from_iter(all.iter().map(ToString::to_string));
        let (addresses, bound) = (texts(addresses), texts(bound).into_iter().collect());
        let corrections = Corrections { addresses, bound, ..Default::default() };
        let own = corrections.own_replicas(&name("h0"), &corrections.apply(&name("h0"), &table()));
        own.into_iter().map(|replica| replica.address).collect::<Vec<_>>().concat()
    };
    assert_eq!(first(&["10.0.0.7"], &[]), "10.0.0.7");
    assert_eq!(first(&["10.0.0.7"], &["10.0.0.0"]), "10.0.0.0");
    assert_eq!(first(&["10.0.0.7", "10.0.0.0"], &[]), "10.0.0.0");
    assert_eq!(first(&[], &[]), "10.0.0.0");
}
