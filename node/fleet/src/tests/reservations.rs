//! Hosts whose jobs reserve more than they have.

use super::*;

#[test]
fn host_that_has_shrunk_below_its_reservations_is_named() {
    let mut fleet = Fleet::running();
    let capacity = Resources { cpu_millis: 1, memory_bytes: 1 << 30 };
    let profile = HostProfile { capacity, ..profile() };
    let (tenant, host, node) = (name("acme"), name("h01"), model::NodeId(1));
    let (agent_key, profile) = (node_core::testing::digest(1), Box::new(profile));
    fleet.must(Caller::Node(node), Command::ConnectHost { tenant, host, node, agent_key, profile });
    let titles: Vec<_> = fleet.present_problems().into_iter().map(|own| own.title).collect();
    assert_eq!(titles, ["Jobs reserve more than host h01 has"]);
}
