//! Several hosts with sessions in one cluster.

use super::*;
use model::{Application, Caller, ClusterSpec, Component, HostProfile};
use node_core::testing::{application, deployment, draft, spec};

pub(super) async fn operate(fixture: &SessionFixture, command: Command) {
    fixture.decide(Caller::Operator(name("ann")), command).await;
}

/// Reports that a host has this address.
pub(super) async fn report_address(fixture: &SessionFixture, host: &str, address: &str) {
    let mut machine: HostProfile = profile();
    machine.drivers.insert(model::DriverKind::Container);
    machine.agent.0.addresses = vec![address.to_owned()];
    let kind = Component::LOG_FORWARDER.to_owned();
    machine.facts.components.push(Component { kind, name: String::new(), detail: String::new() });
    let (tenant, host) = (name("acme"), name(host));
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    fixture.decide(caller, Command::ReportHost { tenant, host, profile: Box::new(machine) }).await;
}

/// Creates cluster `south` of the hosts `h0`, `h1` and so on.
pub(super) async fn south(fixture: &SessionFixture, hosts: usize) -> Vec<RawSession> {
    fixture.acme(OnDisconnect::KeepRunning).await;
    let names: Vec<String> = (0..hosts).map(|number| format!("h{number}")).collect();
    let mut sessions = Vec::new();
    for own in &names {
        fixture.join(own).await;
        sessions.push(RawSession::open_for(fixture, own).await);
    }
    for (number, own) in names.iter().enumerate() {
        report_address(fixture, own, &format!("10.0.0.{}", number + 1)).await;
    }
    let members = names.iter().map(|own| name(own)).collect();
    let spec = ClusterSpec::of(members);
    operate(fixture, Command::ApplyCluster { tenant: name("acme"), draft: draft("south"), spec })
        .await;
    sessions
}

/// Deploys the usual application with a change on `south`, and gives its jobs hosts.
pub(super) async fn deploy(fixture: &SessionFixture, change: impl FnOnce(&mut Application)) {
    let (tenant, mut web) = (name("acme"), application(digest(1)));
    change(&mut web);
    let package = Command::ApplyPackage {
        catalog: Default::default(),
        tenant: tenant.clone(),
        draft: draft("till"),
        version: "1".to_owned(),
        applications: vec![web],
    };
    operate(fixture, package).await;
    operate(fixture, deployment("acme", "till", spec("till", "south"))).await;
    let ledger = &fixture.context.ledger;
    let keys = ledger.read(|state| model::expected_jobs(state, &tenant, &name("till")));
    fixture.as_node(Command::SyncJobs { keys }).await;
    let plan = ledger.read(|state| planner::plan_cluster(state, &tenant, &name("south")));
    for command in plan.commands {
        fixture.as_node(command).await;
    }
}

/// The messages that each session gets until the node has nothing left to do.
pub(super) async fn news(sessions: &mut [RawSession]) -> Vec<Vec<control_message::Message>> {
    let until = Instant::now() + Duration::from_millis(300);
    let mut all = Vec::new();
    for session in sessions {
        let mut own = Vec::new();
        let until = until.max(Instant::now() + Duration::from_millis(5));
        while let Ok(Some(message)) = tokio::time::timeout_at(until, session.next_message()).await {
            own.push(message);
        }
        all.push(own);
    }
    all
}
