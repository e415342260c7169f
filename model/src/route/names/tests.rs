//! The names of a routing table, and the ways that they lead.

use super::*;
use crate::Service;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// A ready replica in the network `shop` that publishes its port 5432 as 20000.
fn copy(host: u8) -> Endpoint {
    Endpoint {
        slot: "0".to_owned(),
        host: name(&format!("h{host}")),
        address: format!("192.0.2.{host}"),
        ports: [(name("sql"), 20_000)].into(),
        ready: true,
        host_lost: false,
        access: Access {
            targets: [(name("sql"), 5432)].into(),
            shared: shop(),
            members_port: 20_001,
            ..Access::default()
        },
    }
}

fn shop() -> BTreeSet<String> {
    ["shop".to_owned()].into()
}

fn table(keys: &[&str], copies: &[Endpoint]) -> RoutingTable {
    let service = Service { partitions: 0, copies: copies.to_vec() };
    let applications = keys.iter().map(|key| ((*key).to_owned(), service.clone())).collect();
    RoutingTable { applications, ..RoutingTable::default() }
}

fn caller(shared: &BTreeSet<String>) -> NameCaller<'_> {
    NameCaller { host: None, deployment: "web", shared, is_internal: false }
}

fn ports(table: &RoutingTable, port: u16, caller: NameCaller<'_>) -> Vec<u16> {
    table.ways("data/db", Protocol::Tcp, port, caller).iter().map(|way| way.port).collect()
}

#[test]
fn a_short_name_never_leads_to_another_project_by_chance() {
    let (shop, none) = (shop(), BTreeSet::new());
    let found = |keys: &[&str], text: &str| {
        table(keys, &[Endpoint { ready: false, ..copy(1) }]).look_up(text, caller(&shop))
    };
    assert_eq!(found(&["data/db", "web/db"], "db"), Lookup::Application("web/db".to_owned()));
    assert_eq!(found(&["data/my-db"], "my_db.shop"), Lookup::Application("data/my-db".to_owned()));
    let both = vec!["data/db".to_owned(), "old/db".to_owned()];
    assert_eq!(found(&["data/db", "old/db"], "db"), Lookup::Ambiguous(both));
    assert_eq!(table(&["data/db"], &[copy(1)]).look_up("db", caller(&none)), Lookup::Unknown);
}

#[test]
fn a_short_name_stays_with_its_project_while_that_has_no_copy() {
    let (shop, mut other) = (shop(), copy(1));
    other.access.namesakes.insert("web/my-db".to_owned());
    let (table, key) = (table(&["data/my-db"], &[other]), "data/my-db".to_owned());
    for text in ["my-db", "my_db", "my-db.shop"] {
        assert_eq!(table.look_up(text, caller(&shop)), Lookup::Absent, "{text}");
    }
    let third = NameCaller { deployment: "till", ..caller(&shop) };
    assert_eq!(table.look_up("my-db", third), Lookup::Application(key.clone()));
    assert_eq!(table.look_up("my-db.data.internal", caller(&shop)), Lookup::Application(key));
}

#[test]
fn other_names_below_internal_stay_unknown() {
    let (table, none) = (table(&["data/db", "docker/host"], &[copy(1)]), BTreeSet::new());
    let known = table.look_up("db.data.internal", caller(&none));
    assert_eq!(known, Lookup::Application("data/db".to_owned()));
    for text in ["x.db.data.internal", "db.corp.internal", "host.docker.internal"] {
        assert_eq!(table.look_up(text, caller(&none)), Lookup::Unknown, "{text}");
    }
    let internal = NameCaller { is_internal: true, ..caller(&none) };
    assert_eq!(table.look_up("db.data.internal", internal), Lookup::Unknown);
}

#[test]
fn only_the_newest_copy_of_a_slot_gets_connections() {
    let none = BTreeSet::new();
    let ways = |table: &RoutingTable| table.ways("data/db", Protocol::Tcp, 5432, caller(&none));
    let first = ways(&table(&["data/db"], &[copy(1)])).remove(0);
    let both = ways(&table(&["data/db"], &[copy(1), copy(2)]));
    assert_eq!(Vec::from_iter(both.iter().map(|way| way.host.as_str())), ["h2"]);
    assert!(
        table(&["data/db"], &[Endpoint { ready: false, ..copy(1) }]).still_has("data/db", &first)
    );

    let mut old = copy(1);
    old.access.superseded = true;
    let crashed = table(&["data/db"], &[old, Endpoint { ready: false, ..copy(2) }]);
    assert!(ways(&crashed).is_empty());
    assert!(!crashed.still_has("data/db", &first));
}

#[test]
fn only_members_reach_unpublished_ports() {
    let (shop, none) = (shop(), BTreeSet::new());
    let open = table(&["data/db"], &[copy(1)]);
    assert_eq!(ports(&open, 5432, caller(&none)), [20_000]);
    assert_eq!(ports(&open, 20_000, caller(&none)), [20_000]);
    assert!(ports(&open, 9187, caller(&none)).is_empty());
    assert_eq!(ports(&open, 9187, caller(&shop)), [20_001]);
    assert_eq!(ports(&open, 5432, NameCaller { is_internal: true, ..caller(&shop) }), [20_001]);
    assert!(ports(&open, 5432, NameCaller { is_internal: true, ..caller(&none) }).is_empty());

    let mut bound = Endpoint { address: "127.0.0.1".to_owned(), ..copy(1) };
    bound.access.bound.insert(name("sql"));
    let usual = Endpoint { ports: BTreeMap::new(), access: bound.access.clone(), ..copy(1) };
    let (private, host) = (table(&["data/db"], &[usual, bound]), name("h1"));
    assert!(ports(&private, 5432, NameCaller { host: Some(&host), ..caller(&none) }).is_empty());
    assert_eq!(ports(&private, 5432, caller(&shop)), [20_001]);
}

#[test]
fn only_members_reach_an_unready_copy_and_only_while_none_is_ready() {
    let (shop, none) = (shop(), BTreeSet::new());
    let unready = |host: u8| Endpoint { ready: false, ..copy(host) };
    let hosts = |copies: &[Endpoint]| {
        let ways = table(&["data/db"], copies).ways("data/db", Protocol::Tcp, 5432, caller(&shop));
        Vec::from_iter(ways.iter().map(|way| format!("{}:{}", way.host, way.port)))
    };
    assert_eq!(hosts(&[unready(1), unready(2)]), ["h2:20001"]);
    assert_eq!(hosts(&[copy(1), unready(2)]), ["h1:20000"]);
    assert!(hosts(&[unready(1), Endpoint { host_lost: true, ..unready(2) }]).is_empty());
    assert!(ports(&table(&["data/db"], &[unready(1)]), 5432, caller(&none)).is_empty());
}

#[test]
fn a_host_known_by_its_loopback_is_reached_only_from_itself() {
    let (none, host) = (BTreeSet::new(), name("h1"));
    let table = table(&["data/db"], &[Endpoint { address: "127.0.0.1".to_owned(), ..copy(1) }]);
    assert!(ports(&table, 5432, caller(&none)).is_empty());
    assert!(table.host_entries(None).is_empty());
    assert_eq!(ports(&table, 5432, NameCaller { host: Some(&host), ..caller(&none) }), [20_000]);
    let line = (IpAddr::V4(Ipv4Addr::LOCALHOST), "db.data.internal".to_owned());
    assert_eq!(table.host_entries(Some(&host)), [line]);
}
