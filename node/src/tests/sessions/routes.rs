//! Routing tables in a cluster of several hosts.

use super::{
    fleet::{deploy, news, operate, report_address, south},
    *,
};
use api::convert::route::{changes, table_from_proto};

const HOSTS: usize = 8;

/// Follows the messages as the agents do. Returns the number of copies that each was sent.
async fn follow(sessions: &mut [RawSession], tables: &mut [v1::RoutingTable]) -> Vec<usize> {
    let mut counts = Vec::new();
    for (messages, table) in news(sessions).await.into_iter().zip(tables) {
        let mut copies = 0;
        for message in messages {
            let control_message::Message::Orders(orders) = message else { continue };
            if let Some(whole) = orders.routing {
                copies += whole.applications.values().map(|own| own.copies.len()).sum::<usize>();
                *table = whole;
            }
            if let Some(sent) = orders.routing_changes {
                copies += sent.applications.values().map(|own| own.added.len()).sum::<usize>();
                *table = changes::apply(table.clone(), *sent).unwrap();
            }
        }
        counts.push(copies);
    }
    counts
}

fn assert_current(fixture: &SessionFixture, tables: &[v1::RoutingTable]) {
    for (number, table) in tables.iter().enumerate() {
        let (tenant, host) = (name("acme"), name(&format!("h{number}")));
        let wanted = fixture.context.ledger.read(|state| state.routing_table(&tenant, &host));
        assert_eq!(table_from_proto(table.clone()).unwrap(), wanted, "{host}");
    }
}

#[tokio::test(start_paused = true)]
async fn change_is_built_once_for_a_cluster_and_sent_as_a_difference() {
    let fixture = SessionFixture::start().await;
    let mut sessions = south(&fixture, HOSTS).await;
    let mut tables = vec![v1::RoutingTable::default(); HOSTS];
    deploy(&fixture, |web| {
        web.num_partitions = u32::try_from(HOSTS).unwrap();
        // The same number for all puts each copy on another host.
        web.serving.0.ports.insert(name("http"), Some(8080));
    })
    .await;
    assert_eq!(follow(&mut sessions, &mut tables).await, [HOSTS; HOSTS]);
    assert_current(&fixture, &tables);

    let built = || fixture.sessions.route_tables_built();
    for address in ["10.0.1.1", "10.0.1.2"] {
        let before = built();
        report_address(&fixture, "h3", address).await;
        assert_eq!(follow(&mut sessions, &mut tables).await, [1; HOSTS]);
        assert_eq!(built() - before, 1);
        assert_current(&fixture, &tables);
    }

    tables[2] = v1::RoutingTable::default();
    sessions[2].say(agent_message::Message::RoutesRequest(v1::RoutesRequest {})).await;
    assert_eq!(follow(&mut sessions, &mut tables).await, [0, 0, HOSTS, 0, 0, 0, 0, 0]);
    assert_current(&fixture, &tables);

    let (tenant, host) = (name("acme"), name("h1"));
    let spec = model::ClusterSpec::of([host].into());
    let command = Command::ApplyCluster { tenant, draft: node_core::testing::draft("south"), spec };
    fleet::operate(&fixture, command).await;
    follow(&mut sessions, &mut tables).await;
    assert_eq!(tables[2].applications.len(), 0, "a host that has left keeps no routes");
    assert_current(&fixture, &tables);
}

#[tokio::test(start_paused = true)]
async fn port_on_loopback_is_only_in_the_table_of_its_host() {
    let fixture = SessionFixture::start().await;
    let mut sessions = south(&fixture, 3).await;
    let mut tables = vec![v1::RoutingTable::default(); 3];
    deploy(&fixture, |web| {
        web.driver = model::DriverKind::Container;
        web.serving.0.ports.insert(name("http"), Some(8080));
        web.serving.0.ports.insert(name("admin"), Some(9090));
        let admin = model::PublishedPort { address: "127.0.0.1".to_owned(), ..Default::default() };
        let publish = [(name("admin"), admin)].into();
        web.process.0.group.0 = Some(name("till"));
        web.process.0.network.0 = Some(model::Network { publish, ..Default::default() });
    })
    .await;
    let mut counts = follow(&mut sessions, &mut tables).await;
    assert_current(&fixture, &tables);
    let own = counts.iter().position(|count| *count == 2).unwrap();
    counts.remove(own);
    assert_eq!(counts, [1, 1]);

    let built = || fixture.sessions.route_tables_built();
    let before = built();
    report_address(&fixture, &format!("h{own}"), "10.0.1.1").await;
    follow(&mut sessions, &mut tables).await;
    assert_eq!(built() - before, 2, "one for the cluster, and one for that host");
    assert_current(&fixture, &tables);
}

#[tokio::test(start_paused = true)]
async fn report_that_takes_a_copy_out_of_its_routes_waits_for_no_round() {
    let fixture = SessionFixture::start().await;
    let mut sessions = south(&fixture, 2).await;
    // The number of hosts from which reports wait for each other.
    for number in 0..200 {
        operate(&fixture, node_core::testing::host("acme", &format!("other{number}"))).await;
    }
    deploy(&fixture, |web| _ = web.serving.0.ports.insert(name("http"), Some(8080))).await;
    let (host, order) = fixture.context.ledger.read(|state| {
        let order_of = |number| state.orders(&name("acme"), &name(&format!("h{number}"))).pop();
        (0..sessions.len()).find_map(|number| Some((number, order_of(number)?))).unwrap()
    });
    let mut waits = Vec::new();
    for (sequence, phase) in (1..).zip([Phase::Starting, Phase::Running, Phase::Stopping]) {
        let report = Report {
            key: order.key.clone(),
            assignment: order.assignment,
            order: order.scheduled.revision,
            phase,
            spec_revision: order.scheduled.workload.spec_revision,
            image: order.scheduled.workload.image,
            restarts: 0,
            data_left_behind: false,
            still_ready: false.into(),
            ready_on_other_ports: false.into(),
            download: None.into(),
            completed: false.into(),
            error: None,
        };
        let items = vec![api::convert::session::report_to_proto(&report)];
        // A report at the very time of a round would be a part of it.
        tokio::time::advance(Duration::from_millis(1)).await;
        let (session, began) = (&mut sessions[host], Instant::now());
        session.say(agent_message::Message::Reports(v1::Reports { sequence, items })).await;
        while !matches!(
            session.next_message().await.unwrap(),
            control_message::Message::ReportsTaken(_)
        ) {}
        assert_eq!(fixture.phase(&order.key), Some(phase));
        waits.push(began.elapsed());
    }
    assert!(waits[1] > Duration::from_millis(100), "other reports wait: {waits:?}");
    assert!(waits[2] < Duration::from_millis(50), "{waits:?}");
}
