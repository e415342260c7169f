//! Calls of an agent that arrive at another node than its session, or late. The test is both the operator and the agent.

use super::{
    forward::{node, until_connected},
    *,
};
use api::{network::RpcChannel, status::ClientError, v1::exec_client::ExecClient};
use node_core::testing::agent;
use tonic::Status;

type Operator = (mpsc::Sender<v1::PortForwardInput>, Streaming<v1::PortForwardOutput>);
type Agent = (mpsc::Sender<v1::ExecOutput>, Streaming<v1::ExecInput>);

async fn session(fixture: &SessionFixture) -> RawSession {
    let mut session = RawSession::say_hello(fixture, 0).await;
    session.next_message().await.unwrap();
    until_connected(fixture).await;
    session
}

async fn forward(fixture: &SessionFixture) -> Operator {
    let (input, messages) = mpsc::channel(2);
    let (tenant, host, address) = ("acme".to_owned(), "edge".to_owned(), "camera:80".to_owned());
    let first = v1::PortForwardInput { tenant, host, address, ..Default::default() };
    input.send(first).await.unwrap();
    let mut client = ExecClient::new(fixture.channel(operator("ann")));
    (input, client.tunnel(ReceiverStream::new(messages)).await.unwrap().into_inner())
}

async fn requested_id(session: &mut RawSession) -> u64 {
    loop {
        if let control_message::Message::ExecRequest(asked) = session.next_message().await.unwrap()
        {
            return asked.id;
        }
    }
}

async fn call_back(channel: RpcChannel, id: u64) -> Result<Agent, Status> {
    let (output, messages) = mpsc::channel(2);
    output.send(v1::ExecOutput { id, ..Default::default() }).await.unwrap();
    let input = AgentsClient::new(channel).exec(ReceiverStream::new(messages)).await?;
    Ok((output, input.into_inner()))
}

async fn assert_connected((_, received): &mut Operator, (output, input): &mut Agent) {
    assert_eq!(input.message().await.unwrap().unwrap().forward.unwrap().device, "camera");
    let data = b"hello".to_vec().into();
    output.send(v1::ExecOutput { data, ..Default::default() }).await.unwrap();
    assert_eq!(&received.message().await.unwrap().unwrap().data[..], b"hello");
}

#[tokio::test(start_paused = true)]
async fn any_node_takes_the_call_of_the_host_that_was_asked() {
    let fixture = node().await;
    let other = fixture.other_node(agent("acme", "edge")).await;
    let mut session = session(&fixture).await;
    let mut user = forward(&fixture).await;
    let id = requested_id(&mut session).await;
    for stranger in [agent("acme", "till"), agent("other", "edge")] {
        let channel = fixture.servers(stranger).calls("node-2:7400").unwrap();
        assert_eq!(call_back(channel, id).await.unwrap_err().code(), Code::NotFound);
    }
    let mut host = call_back(other.clone(), id).await.unwrap();
    assert_connected(&mut user, &mut host).await;
    assert_eq!(call_back(other, id).await.unwrap_err().code(), Code::NotFound, "only once");
    drop(host);
    let broken = user.1.message().await.unwrap_err();
    assert_eq!(ClientError::from(broken).reason, api::reason::FORWARD_FAILED);
}

#[tokio::test(start_paused = true)]
async fn request_that_is_lost_with_its_session_is_repeated_and_may_be_answered_late() {
    let fixture = node().await;
    let mut first = session(&fixture).await;
    let mut user = forward(&fixture).await;
    let id = requested_id(&mut first).await;
    drop(first);
    sleep(Duration::from_secs(30)).await;
    let mut second = session(&fixture).await;
    assert_eq!(requested_id(&mut second).await, id);
    sleep(Duration::from_secs(25)).await;
    let mut host = call_back(fixture.channel(agent("acme", "edge")), id).await.unwrap();
    assert_connected(&mut user, &mut host).await;
}

#[tokio::test(start_paused = true)]
async fn operator_hears_of_a_host_that_never_calls() {
    let fixture = node().await;
    let _session = session(&fixture).await;
    let (_input, mut output) = forward(&fixture).await;
    let silent = output.message().await.unwrap_err();
    assert_eq!(ClientError::from(silent).reason, api::reason::HOST_NOT_CONNECTED);
}

#[tokio::test(start_paused = true)]
async fn any_node_renews_a_lease_by_the_rules_of_the_one_that_held_the_session() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    let other = fixture.other_node(agent("acme", "edge")).await;
    let is_confirmed = || fixture.context.ledger.leases().confirmation().is_some();
    until("a majority confirms the node", 1_000, is_confirmed).await;
    drop(RawSession::open(&fixture).await);
    let session = fixture.contact().session();
    let renew = async |incarnation: &str| {
        let request = v1::RenewLeaseRequest { session, incarnation: incarnation.to_owned() };
        let answer = AgentsClient::new(other.clone()).renew(request).await;
        answer.map(|answer| answer.into_inner().ttl_ms).map_err(|status| status.code())
    };
    assert_eq!(renew("another run").await, Err(Code::FailedPrecondition));
    let mut granted_ms = 0;
    for _ in 0..4 {
        sleep(Duration::from_millis(TTL_MS / 2)).await;
        granted_ms = renew("").await.unwrap();
    }
    let lost_after = until("the host is lost", 2 * TTL_MS, || !fixture.is_connected()).await;
    assert!(granted_ms > 0 && lost_after >= Duration::from_millis(granted_ms), "{lost_after:?}");
    assert_eq!(renew("").await, Err(Code::FailedPrecondition));
}
