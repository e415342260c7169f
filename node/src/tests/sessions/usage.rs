//! Summaries and histories of an agent that the test plays.

use super::*;
use api::v1::{fleet_client::FleetClient, usage_client::UsageClient};

const HOST: &str = "tenants/acme/hosts/edge";

async fn connected() -> (SessionFixture, RawSession) {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    fixture.as_node(Command::bind_role(name("ann"), Scope::Cluster, Role::Viewer)).await;
    let session = RawSession::open(&fixture).await;
    (fixture, session)
}

/// Renews the lease, and returns the time in the grant.
async fn renew(session: &mut RawSession, cpu_millicores: Option<u32>) -> u64 {
    let usage = cpu_millicores.map(|_| v1::UsageSummary { cpu_millicores, ..Default::default() });
    let renew = v1::Renew { sequence: 1, usage, ..Default::default() };
    session.say(agent_message::Message::Renew(renew)).await;
    loop {
        match session.next_message().await.unwrap() {
            control_message::Message::LeaseGranted(grant) => return grant.time_ms,
            control_message::Message::UsageRequest(_) => panic!("the agent was asked"),
            _ => {}
        }
    }
}

async fn hosts(fixture: &SessionFixture) -> v1::ListFleetResponse {
    let (tenant, kind) = ("acme".to_owned(), "hosts".to_owned());
    let asked = v1::ListFleetRequest { tenant, kind, with_usage: true, ..Default::default() };
    FleetClient::new(fixture.channel(operator("ann"))).list(asked).await.unwrap().into_inner()
}

async fn history(fixture: &SessionFixture, resource: &str) -> v1::UsageHistory {
    let asked = v1::UsageHistoryRequest { resource: resource.to_owned(), ..Default::default() };
    let mut client = UsageClient::new(fixture.channel(operator("ann")));
    client.get_history(asked).await.unwrap().into_inner()
}

/// Answers the next request with 40 millicores for `job`, and with a job that was not asked for.
async fn answer(session: &mut RawSession, job: &str) -> v1::UsageRequest {
    let request = loop {
        if let control_message::Message::UsageRequest(request) =
            session.next_message().await.unwrap()
        {
            break request;
        }
    };
    let time = api::convert::time_to_proto(model::Timestamp(request.now_ms - 1));
    let series = |job: &str, mean| v1::UsageSeries {
        job: job.to_owned(),
        metric: v1::UsageMetric::Cpu.into(),
        points: vec![v1::UsagePoint { time, mean, peak: mean }],
        capacity: None,
    };
    let series = vec![series(job, 40), series("other/north/web/0", 900)];
    let history = Some(v1::UsageHistory { series, ..Default::default() });
    let reply = v1::UsageReply { id: request.id, history };
    session.say(agent_message::Message::UsageReply(reply)).await;
    request
}

#[tokio::test(start_paused = true)]
async fn last_figures_outlast_the_session_and_the_memory_of_the_node() {
    let (fixture, mut session) = connected().await;
    assert_eq!(renew(&mut session, None).await, 0);
    let revision = || fixture.context.ledger.read(|state| state.globals.revision);
    let before = revision();
    assert!(renew(&mut session, Some(250)).await >= fixture.context.started_at.0);
    assert_eq!(revision(), before, "no sample enters the log");
    let figures = hosts(&fixture).await.rows.remove(0).usage.unwrap();
    assert_eq!((figures.cpu_millicores, figures.memory_bytes), (Some(250), None));
    assert_eq!((figures.recent_cpu_millicores[59], figures.is_stale), (250, false));

    drop(session);
    until("the host is lost", 20_000, || !fixture.is_connected()).await;
    sleep(Duration::from_secs(2)).await;
    let absent = history(&fixture, HOST).await;
    assert_eq!(absent.series[0].points[0].mean, 250);
    assert_eq!((absent.marks[0].kind(), absent.marks[0].end), (v1::UsageMarkKind::Outage, None));
    assert!(absent.notes[0].contains("out of contact"), "{:?}", absent.notes);

    let restarted = node_core::NodeContext { usage: Default::default(), ..fixture.context.clone() };
    tokio::spawn(node_sessions::usage_keeper::run(restarted.clone()));
    let records = || restarted.usage.select(&name("acme"), &[]);
    until("the figures are read from the disk", 5_000, || records().len() == 1).await;
    assert_eq!(records(), fixture.context.usage.select(&name("acme"), &[]));
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_be_reached_is_named_and_fails_no_list() {
    let (fixture, mut session) = connected().await;
    renew(&mut session, Some(250)).await;
    fixture.add_node(NodeId(2), "node-2:7401", "node-2:7400").await;
    let list = hosts(&fixture).await;
    assert_eq!(list.silent_nodes, [2]);
    assert!(list.with_usage && list.rows[0].usage.is_some());
}

#[tokio::test(start_paused = true)]
async fn history_of_a_deployment_comes_from_its_agents() {
    let (fixture, mut session) = connected().await;
    let job = fixture.deploy().await.to_string();
    let agent = answer(&mut session, &job);
    // The point has to be later than the creation of the deployment.
    sleep(Duration::from_millis(10)).await;
    let (read, request) = tokio::join!(history(&fixture, "tenants/acme/deployments/shop"), agent);
    assert!(!request.host && request.jobs.len() == 1 && !request.deployment_uid.is_empty());
    assert_eq!((read.copies, read.copies_total, read.series[0].points[0].mean), (1, 1, 40));
    let unanswered = history(&fixture, HOST).await;
    assert!(unanswered.series.is_empty() && unanswered.notes[0].contains("did not answer"));
}

#[tokio::test(start_paused = true)]
async fn job_that_is_not_in_the_summary_is_read_from_its_host_on_request() {
    let (fixture, mut session) = connected().await;
    let key = super::exec::running_job(&fixture).await;
    let usage = async |ask_host: bool| {
        let asked = v1::ListFleetRequest {
            tenant: "acme".to_owned(),
            kind: "jobs".to_owned(),
            host: Some("edge".to_owned()),
            with_usage: true,
            ask_host,
            ..Default::default()
        };
        let mut client = FleetClient::new(fixture.channel(operator("ann")));
        client.list(asked).await.unwrap().into_inner().rows.remove(0).usage
    };
    assert_eq!(usage(false).await, None);
    renew(&mut session, None).await;
    let job = key.to_string();
    let figures = tokio::join!(usage(true), answer(&mut session, &job)).0.unwrap();
    assert_eq!((figures.cpu_millicores, figures.memory_bytes), (Some(40), None));
    assert_eq!(usage(true).await, None, "an agent that does not answer fails no list");
}
