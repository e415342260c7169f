//! Reads of whole fleets: shared summaries, and the turns of lists.

use super::*;
use model::{Clock, Timestamp};
use node_core::{SystemClock, limits::QuotaOwner};
use std::sync::Arc;

struct StoppedClock(Timestamp);

impl Clock for StoppedClock {
    fn now(&self) -> Timestamp {
        self.0
    }
}

#[tokio::test]
async fn viewers_share_a_summary_until_somebody_writes() {
    let clock = Arc::new(StoppedClock(SystemClock.now()));
    let node = Box::pin(TestNode::start_with_clock(Config::default(), clock)).await;
    let client = v1::fleet_client::FleetClient::new(admin(&node).await);
    for command in [tenant("acme"), tenant("other"), host("acme", "h1")] {
        node.decide(command).await;
    }
    let hosts = async |tenant: &str| {
        let asked = v1::FleetSummaryRequest { tenant: tenant.to_owned(), group_by: None };
        client.clone().get_summary(asked).await.unwrap().into_inner().hosts
    };
    assert_eq!((hosts("acme").await, hosts("other").await), (1, 0));
    // Nothing can be computed while the test has all turns of the tenant.
    let party = QuotaOwner::Tenant(name("acme"));
    let turns = node.context.turns.views.wait(&party, usize::MAX, node.context.longest()).await;
    assert_eq!(hosts("acme").await, 1);
    drop(turns.unwrap());
    node.decide(host("acme", "h2")).await;
    assert_eq!(hosts("acme").await, 2);
}

#[tokio::test]
async fn list_of_a_large_fleet_has_the_same_pages_and_waits_for_no_view() {
    let small = TestNode::start().await;
    small.bind("root", Scope::Cluster, Role::Admin).await;
    small.decide(tenant("acme")).await;
    small.decide(host("acme", "h0")).await;
    let mut state = small.context.ledger.read(model::State::clone);
    let first = state.host(&name("acme"), &name("h0")).unwrap().clone();
    for number in 1..=crate::service::READ_HERE_ROWS {
        let mut row = first.clone();
        row.meta.name = name(&format!("h{number:04}"));
        state.hosts.put((name("acme"), row.meta.name.clone()), row);
    }
    state.hosts.take_touched();
    let node = small.successor(state, false).await;
    let (party, deadline) = (QuotaOwner::Tenant(name("acme")), node.context.longest());
    let _views = node.context.turns.views.wait(&party, usize::MAX, deadline).await.unwrap();
    let mut client = v1::hosts_client::HostsClient::new(node.client(Some(operator("root"))));
    let mut asked =
        v1::ListRequest { tenant: "acme".to_owned(), page_size: 2, ..Default::default() };
    let mut names = Vec::new();
    for _ in 0..2 {
        let page = client.list(asked.clone()).await.unwrap().into_inner();
        names.extend(page.hosts.into_iter().map(|host| host.meta.unwrap().name));
        asked.page_token = page.next_page_token;
    }
    assert_eq!(names, ["h0", "h0001", "h0002", "h0003"]);
}
