//! Tests of commands in jobs. The test is both the operator and the agent.

use super::{
    forward::{node, until_connected},
    *,
};
use api::{status::ClientError, v1::exec_client::ExecClient};
use model::{Caller, JobKey};
use tokio::time::timeout;

/// One side of a command.
struct Side<Sent, Received> {
    sends: mpsc::Sender<Sent>,
    receives: Streaming<Received>,
}

type OperatorSide = Side<v1::ExecInput, v1::ExecOutput>;
type AgentSide = Side<v1::ExecOutput, v1::ExecInput>;

pub(super) async fn running_job(fixture: &SessionFixture) -> JobKey {
    let key = fixture.deploy().await;
    let copy = fixture.job(&key).unwrap().placements.remove(0);
    let items = vec![Report {
        key: key.clone(),
        assignment: copy.assignment,
        order: copy.scheduled.revision,
        phase: Phase::Running,
        spec_revision: copy.scheduled.workload.spec_revision,
        image: copy.scheduled.workload.image,
        restarts: 0,
        data_left_behind: false,
        still_ready: false.into(),
        ready_on_other_ports: false.into(),
        download: None.into(),
        completed: false.into(),
        error: None,
    }];
    let (tenant, host) = (name("acme"), name("edge"));
    let first = fixture.context.ledger.read(|state| state.next_report(&tenant, &host));
    let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
    fixture.decide(caller, Command::ReportJobs { tenant, host, first, items }).await;
    key
}

/// Begins a command of `bob`.
async fn shell(fixture: &SessionFixture) -> (RawSession, OperatorSide, AgentSide) {
    let mut session = RawSession::say_hello(fixture, 0).await;
    until_connected(fixture).await;
    let job = Some(api::convert::job::key_to_proto(&running_job(fixture).await));
    let user = async {
        let (sends, messages) = mpsc::channel(2);
        let first = v1::ExecInput { job, command: vec!["sh".to_owned()], ..Default::default() };
        sends.send(first).await.unwrap();
        let mut client = ExecClient::new(fixture.channel(operator("bob")));
        let receives = client.run(ReceiverStream::new(messages)).await.unwrap().into_inner();
        OperatorSide { sends, receives }
    };
    let host = async {
        let id = loop {
            let message = session.next_message().await.unwrap();
            if let control_message::Message::ExecRequest(asked) = message {
                break asked.id;
            }
        };
        let (sends, messages) = mpsc::channel(2);
        sends.send(v1::ExecOutput { id, ..Default::default() }).await.unwrap();
        let mut client =
            AgentsClient::new(fixture.channel(node_core::testing::agent("acme", "edge")));
        let mut receives = client.exec(ReceiverStream::new(messages)).await.unwrap().into_inner();
        assert_eq!(receives.message().await.unwrap().unwrap().command, ["sh"]);
        AgentSide { sends, receives }
    };
    let (user, host) = tokio::join!(Box::pin(user), Box::pin(host));
    (session, user, host)
}

async fn key_arrives(user: &OperatorSide, host: &mut AgentSide) -> bool {
    let key = v1::ExecInput { data: b"x".to_vec().into(), ..Default::default() };
    user.sends.send(key).await.unwrap();
    matches!(host.receives.message().await, Ok(Some(_)))
}

async fn revoke(fixture: &SessionFixture) {
    let viewer = Command::bind_role(name("bob"), Scope::Tenant(name("acme")), Role::Viewer);
    fixture.as_node(viewer).await;
}

#[tokio::test(start_paused = true)]
async fn revoked_operator_who_reads_nothing_cannot_type() {
    let fixture = node().await;
    let (_session, mut user, mut host) = Box::pin(shell(&fixture)).await;
    let part = v1::ExecOutput { data: vec![7_u8; 32 << 10].into(), ..Default::default() };
    while let Ok(sent) = timeout(Duration::from_millis(200), host.sends.send(part.clone())).await {
        sent.unwrap();
    }
    assert!(key_arrives(&user, &mut host).await);
    revoke(&fixture).await;
    assert!(!key_arrives(&user, &mut host).await);
    drop(host);
    let refused = loop {
        match user.receives.message().await {
            Ok(part) => assert!(part.is_some(), "the output ends without a reason"),
            Err(refused) => break refused,
        }
    };
    assert_eq!(ClientError::from(refused).reason, "ROLE");
}

#[tokio::test(start_paused = true)]
async fn revoked_operator_learns_why_the_command_has_ended() {
    let fixture = node().await;
    let (_session, mut user, host) = Box::pin(shell(&fixture)).await;
    revoke(&fixture).await;
    drop(host.sends);
    assert_eq!(ClientError::from(user.receives.message().await.unwrap_err()).reason, "ROLE");
}

#[tokio::test(start_paused = true)]
async fn distrusted_host_gets_no_more_input() {
    let fixture = node().await;
    let (_session, user, mut host) = Box::pin(shell(&fixture)).await;
    assert!(key_arrives(&user, &mut host).await);
    let (tenant, reason) = (name("acme"), "stolen".to_owned());
    fixture.as_node(Command::DistrustHost { tenant, host: name("edge"), reason }).await;
    assert!(!key_arrives(&user, &mut host).await);
}
