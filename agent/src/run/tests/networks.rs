//! The addresses that cluster-only ports accept.

use super::*;

#[tokio::test]
async fn addresses_of_neighbours_stay_while_a_restore_may_lack_them() {
    let mut bench = Bench::with_images(Arc::new(FakeImages::default()), |_| {}).await;
    bench.opens().await;
    let path = bench.core.config.data.join(guard::network::CLUSTER_ADDRESSES);
    for (revision, address, keeps_addresses, accepted) in [
        (7, "10.0.0.2", false, r#"["10.0.0.2"]"#),
        (8, "10.0.0.1", true, r#"["10.0.0.1","10.0.0.2"]"#),
        (9, "10.0.0.1", false, r#"["10.0.0.1"]"#),
    ] {
        let cluster_addresses = vec![address.to_owned()];
        let machine =
            Some(v1::MachineOrders { cluster_addresses, keeps_addresses, ..Default::default() });
        let orders = v1::Orders { full: true, revision, machine, ..Default::default() };
        bench.core.on_session_event(SessionEvent::Received(Message::Orders(orders))).await.unwrap();
        bench.core.publish_network_members().await;
        assert_eq!(std::fs::read_to_string(&path).unwrap(), accepted);
    }
}

#[tokio::test]
async fn the_key_of_the_shared_networks_outlasts_orders_without_one() {
    let mut bench = Bench::with_images(Arc::new(FakeImages::default()), |_| {}).await;
    bench.opens().await;
    let path = bench.core.config.data.join(guard::network::NETWORK_KEY);
    for (revision, key) in [(7, vec![5_u8; 32]), (8, Vec::new())] {
        let machine = Some(v1::MachineOrders { network_key: key.into(), ..Default::default() });
        let orders = v1::Orders { full: true, revision, machine, ..Default::default() };
        bench.core.on_session_event(SessionEvent::Received(Message::Orders(orders))).await.unwrap();
        bench.core.publish_network_members().await;
        let saved: guard::network::NetworkKey =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        assert_eq!(saved.key, [5_u8; 32]);
    }
}
