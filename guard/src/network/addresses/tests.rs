//! The choice of addresses, and the life of names.

use proptest::prelude::*;

use super::*;

const SMALL: &str = "10.9.0.0/29";

/// A member such as `web/0`, with the name before the slash.
fn member(id: &str, subnet: &str, addresses: &[&str]) -> Member {
    Member {
        id: id.to_owned(),
        deployment: "my-shop".to_owned(),
        names: id.split('/').take(1).map(str::to_owned).collect(),
        subnet: subnet.to_owned(),
        addresses: addresses.iter().map(|text| (*text).to_owned()).collect(),
        ..Member::default()
    }
}

/// The member's addresses, and then its gateway.
fn admit(book: &mut AddressBook, member: &Member) -> String {
    let (addresses, gateway) = book.admit(member).unwrap();
    let addresses: Vec<_> = addresses.iter().map(|address| address.ip.to_string()).collect();
    format!("{} via {gateway}", addresses.join(" "))
}

fn resolve(book: &AddressBook, name: &str) -> Vec<String> {
    book.resolve(name, &[]).iter().map(Ipv4Addr::to_string).collect()
}

#[test]
fn address_is_known_before_the_start_and_outlasts_a_restart() {
    let (web, db) = (member("web/0", "", &[]), member("db/0", "", &[]));
    let mut book = AddressBook::default();
    book.set_default_subnet("10.8.0.0/24");
    book.set_ordered(vec![db.clone(), web.clone()]);
    assert_eq!(admit(&mut book, &web), "10.8.0.253 via 10.8.0.1");
    assert_eq!(resolve(&book, "db"), ["10.8.0.254"]);
    assert_eq!(admit(&mut book, &db), "10.8.0.254 via 10.8.0.1");
    assert!(book.admit(&db).unwrap_err().contains("still connected"));
    book.release("db/0");
    assert_eq!(admit(&mut book, &member("new/0", "", &[])), "10.8.0.252 via 10.8.0.1");
    assert_eq!(admit(&mut book, &db), "10.8.0.254 via 10.8.0.1");
    assert_eq!(book.name_of(Ipv4Addr::new(10, 8, 0, 254)), Some("db"));
}

#[test]
fn static_addresses_of_later_members_stay_free() {
    let (low, high) =
        (member("low/0", "", &["10.9.0.1/29"]), member("high/0", SMALL, &["10.9.0.6/29"]));
    let mut book = AddressBook::default();
    book.set_ordered(vec![low.clone(), high.clone()]);
    assert_eq!(admit(&mut book, &member("web/0", SMALL, &[])), "10.9.0.5 via 10.9.0.2");
    assert_eq!(admit(&mut book, &low), "10.9.0.1 via 10.9.0.2");
    assert_eq!(admit(&mut book, &high), "10.9.0.6 via 10.9.0.2");
    let guest = member("low/run 1", "", &["10.9.0.1/29"]).into_guest();
    assert_eq!(admit(&mut book, &guest), "10.9.0.4 via 10.9.0.2");
    assert_eq!(resolve(&book, "low"), ["10.9.0.1"]);
}

#[test]
fn running_member_gives_way_to_a_static_address_when_it_restarts() {
    let (web, late) = (member("web/0", SMALL, &[]), member("late/0", "", &["10.9.0.6/29"]));
    let mut book = AddressBook::default();
    admit(&mut book, &web);
    book.set_ordered(vec![web.clone(), late.clone()]);
    assert_eq!(book.admit(&late).unwrap_err(), "web/0 has the address 10.9.0.6 until it restarts");
    let error = book.admit(&member("first/0", "", &["10.9.0.1/29"])).unwrap_err();
    assert!(error.starts_with("the gateway has the address 10.9.0.1"), "{error}");
    book.release("web/0");
    assert_eq!(admit(&mut book, &web), "10.9.0.5 via 10.9.0.1");
    assert_eq!(admit(&mut book, &late), "10.9.0.6 via 10.9.0.1");
}

#[test]
fn name_has_the_running_replicas_and_ends_with_the_last_order() {
    let replicas = [member("web/0", SMALL, &[]), member("web/1", SMALL, &[])];
    let mut book = AddressBook::default();
    book.set_ordered(replicas.to_vec());
    assert_eq!(resolve(&book, "web"), ["10.9.0.6", "10.9.0.5"]);
    admit(&mut book, &replicas[1]);
    book.set_ordered(Vec::new());
    assert_eq!(resolve(&book, "web"), ["10.9.0.5"]);
    book.release("web/1");
    assert!(resolve(&book, "web").is_empty());
}

#[test]
fn member_of_two_subnets_is_found_in_that_of_the_asker() {
    let mut book = AddressBook::default();
    let both = member("both/0", SMALL, &["10.7.0.9/24"]);
    assert_eq!(admit(&mut book, &both), "10.7.0.9 10.9.0.6 via 10.7.0.1");
    let (asker, _) = book.admit(&member("web/0", SMALL, &[])).unwrap();
    assert_eq!(book.resolve("both", &asker), [Ipv4Addr::new(10, 9, 0, 6)]);
    book.release("both/0");
    admit(&mut book, &member("both/0", SMALL, &[]));
    assert!(!book.covers(Ipv4Addr::new(10, 7, 0, 9)), "the unused subnet has ended");
}

#[test]
fn full_subnet_takes_back_the_addresses_of_removed_members_only() {
    let members: Vec<_> = (0..6).map(|slot| member(&format!("web/{slot}"), SMALL, &[])).collect();
    let mut book = AddressBook::default();
    book.set_ordered(members[..5].to_vec());
    assert_eq!(book.admit(&members[5]).unwrap_err(), "the subnet 10.9.0.0/29 has no free address");
    book.set_ordered(members[1..].to_vec());
    assert_eq!(admit(&mut book, &members[5]), "10.9.0.6 via 10.9.0.1");
}

#[test]
fn replica_has_the_names_of_docker_compose() {
    let mut web = member("web/1", SMALL, &[]);
    web.names.extend(replica_name("my-shop", "web", "1"));
    let mut book = AddressBook::default();
    book.set_ordered(vec![web]);
    for name in ["my-shop-web-2", "my_shop-web-2", "web.my_shop_default"] {
        assert_eq!(resolve(&book, name), ["10.9.0.6"], "{name}");
    }
    for name in ["my-shop-web-1", "web.other_default", "web.my-shop"] {
        assert!(resolve(&book, name).is_empty(), "{name}");
    }
    let long = "a".repeat(63);
    assert_eq!(replica_name(&long, &long, "4294967295").unwrap().len(), 63);
}

#[test]
fn renamed_member_also_has_the_address_that_its_alias_had() {
    let [old, new, twin] = ["old/0", "new/0", "twin/0"].map(|id| {
        let mut member = member(id, SMALL, &[]);
        member.names.push("api".into());
        member
    });
    let mut book = AddressBook::default();
    book.set_ordered(vec![old.clone(), twin.clone()]);
    assert_eq!(admit(&mut book, &old), "10.9.0.6 via 10.9.0.1");
    book.release("old/0");
    assert_eq!(admit(&mut book, &twin), "10.9.0.5 via 10.9.0.1", "the other only restarts");
    book.set_ordered(vec![new.clone(), twin.clone()]);
    assert_eq!(resolve(&book, "new"), ["10.9.0.4"]);
    for _ in 0..2 {
        book.release("new/0");
        assert_eq!(admit(&mut book, &new), "10.9.0.4 10.9.0.6 via 10.9.0.1");
    }
    // A rollback is ordered while the new one still runs.
    book.set_ordered(vec![old.clone(), twin]);
    book.release("new/0");
    assert_eq!(admit(&mut book, &old), "10.9.0.3 10.9.0.4 10.9.0.6 via 10.9.0.1");
}

proptest! {
    #[test]
    fn no_address_is_in_use_twice(steps in prop::collection::vec((0..4_u8, 0..8_u8, 0..16_u8), 0..60)) {
        let (mut book, mut ordered) = (AddressBook::default(), BTreeMap::new());
        for (verb, number, choice) in steps {
            let id = format!("app{number}/0");
            let mut one = match choice {
                0..8 => member(&id, "", &[&format!("10.9.0.{choice}/29")]),
                8..14 => member(&id, SMALL, &[]),
                _ => member(&id, "10.9.0.0/28", &[]),
            };
            one.names.push(format!("alias{}", number % 2));
            match verb {
                0 => drop(book.admit(&one)),
                1 => book.release(&id),
                2 => drop(ordered.insert(id, one)),
                _ => drop(ordered.remove(&id)),
            }
            book.set_ordered(ordered.values().cloned().collect());
            let used = book.running.values().flat_map(|placed| &placed.addresses);
            let used: Vec<_> = used.map(|own| own.ip).chain(book.gateways.values().copied()).collect();
            prop_assert_eq!(used.iter().collect::<BTreeSet<_>>().len(), used.len());
        }
    }
}
