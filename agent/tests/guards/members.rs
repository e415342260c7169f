//! Shared networks between two deployments, on the host of `network`.

use std::fs;

use agent::driver::JobSpec;
use guard::network::HostPort;
use model::{Added, Network, Protocol};
use serde_json::{Value, json};

use crate::fixture::GuardedFixture;
use crate::network::{expect, open, server, up};

const MEMBERS_PORT: u16 = 7001;
const REFUSED: &str = "ConnectionRefused";

fn member(fixture: &GuardedFixture, app: &str, network: &str) -> JobSpec {
    let shared = Added([network.to_owned()].into());
    server(fixture, app, Network { shared, ..Network::default() })
}

/// Replaces the table. By mistake it gives the members' port of `db` to `cache` too, and puts `db` into `front`.
fn write_table(fixture: &GuardedFixture, host: &str, ready: bool) {
    let service: Value = json!({"partitions": 0, "copies": [{
        "slot": member(fixture, "db", "back").slot, "host": host, "address": "192.0.2.2", "ports": {},
        "ready": ready, "host_lost": false,
        "access": {"shared": ["back", "front"], "members_port": MEMBERS_PORT},
    }]});
    let table =
        json!({"routes": {}, "applications": {"store/db": service, "store/cache": service}});
    fs::create_dir_all(fixture.path("routes")).unwrap();
    fs::write(fixture.path("table"), table.to_string()).unwrap();
    fs::rename(fixture.path("table"), fixture.path("routes/endpoints.json")).unwrap();
}

pub(crate) async fn only_members_reach_the_unpublished_ports_of_a_container() {
    let Some(fixture) = open(&[]).await else { return };
    let key = json!({"host": "h1", "key": vec![7; 32]});
    fs::write(fixture.path("network-key.json"), key.to_string()).unwrap();
    write_table(&fixture, "h1", true);
    let mut db = JobSpec { deployment: "store".into(), ..member(&fixture, "db", "back") };
    let (number, protocol) = (MEMBERS_PORT, Protocol::Tcp);
    db.published =
        vec![HostPort { address: None, number, target: 0, protocol, cluster_only: true }];
    up(&fixture, "db", db).await;
    up(&fixture, "web", member(&fixture, "web", "back")).await;
    up(&fixture, "proxy", member(&fixture, "proxy", "front")).await;
    up(&fixture, "sibling", server(&fixture, "sibling", Network::default())).await;

    let steps = [
        ("tcp db:80", "db"),
        ("tcp db.store.internal:53", "db"),
        ("tcp db:81", REFUSED),
        ("tcp cache:80", REFUSED),
    ];
    expect(&fixture, "web", &steps).await;
    expect(&fixture, "proxy", &[("tcp db:80", REFUSED)]).await;
    let steps = [("lookup db", "unknown"), ("tcp db.store.internal:80", REFUSED)];
    expect(&fixture, "sibling", &steps).await;

    // In the first table the caller finds a way, but the container there is not the one that serves.
    for (host, ready, result) in [("h2", true, REFUSED), ("h1", true, "db"), ("h1", false, "db")] {
        write_table(&fixture, host, ready);
        expect(&fixture, "web", &[("tcp db:80", result)]).await;
    }
    let awaiting = json!([format!("store/db/{}", member(&fixture, "db", "back").slot)]);
    fs::write(fixture.path(guard::network::AWAITING_DUMPS), awaiting.to_string()).unwrap();
    expect(&fixture, "web", &[("tcp db:80", REFUSED)]).await;
}
