//! The session against a scripted control node, in simulated time.

use std::task::{Context, Poll};

use api::BoxStream;
use api::network::{CallError, in_process_channel};
use api::v1::agents_server::{Agents, AgentsServer};
use api::v1::control_message::Message;
use futures::StreamExt as _;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Request, Response, Status, Streaming};

use super::*;
use crate::drivers::fake::FakeHost;

/// Control nodes that accept every agent, and send all orders. Each session has the next of these revisions. It
/// ends after its orders, unless that is the last.
struct Node {
    revisions: Mutex<&'static [u64]>,
    feature_level: u32,
}

#[tonic::async_trait]
impl Agents for Node {
    type SessionStream = BoxStream<'static, Result<v1::ControlMessage, Status>>;

    async fn session(
        &self,
        _: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let welcome = v1::Welcome {
            session: 1,
            lease_ttl_ms: 120_000,
            renew_every_ms: 30_000,
            feature_level: self.feature_level,
            ..v1::Welcome::default()
        };
        let mut left = storage::lock(&self.revisions);
        let (revision, is_last) = (left[0], left.len() == 1);
        *left = &left[usize::from(!is_last)..];
        let orders = v1::Orders { full: true, revision, ..v1::Orders::default() };
        let said = [Message::Welcome(welcome), Message::Orders(orders)];
        let said = said.map(|message| Ok(v1::ControlMessage { message: Some(message) }));
        let rest = futures::stream::pending().take(usize::from(is_last));
        Ok(Response::new(futures::stream::iter(said).chain(rest).boxed()))
    }

    async fn renew(
        &self,
        _: Request<v1::RenewLeaseRequest>,
    ) -> Result<Response<v1::RenewLeaseResponse>, Status> {
        Err(Status::failed_precondition("this node no longer holds the session"))
    }

    type ExecStream = BoxStream<'static, Result<v1::ExecInput, Status>>;

    async fn exec(
        &self,
        _: Request<Streaming<v1::ExecOutput>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        Err(Status::unimplemented("no operator runs commands"))
    }
}

/// A channel whose connection takes this long.
#[derive(Clone)]
struct Delayed(RpcChannel, Duration);

impl Service<http::Request<Body>> for Delayed {
    type Response = http::Response<Body>;
    type Error = CallError;
    type Future = BoxFuture<'static, Result<Self::Response, CallError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Self(mut calls, delay) = self.clone();
        sleep_until(Instant::now() + delay).then(move |()| calls.call(request)).boxed()
    }
}

/// Runs a session client for 30 s against nodes of these revisions. The agent has orders of revision
/// 7. Its connections take these seconds, and further ones as long as the last.
/// Returns the number of sessions opened, of order sets received and of acceptance notices.
async fn met(revisions: &'static [u64], delays: &'static [u64]) -> (usize, usize, usize) {
    let node = Node { revisions: revisions.into(), feature_level: model::FEATURE_LEVEL_MAX };
    met_node(node, delays).await
}

async fn met_node(node: Node, delays: &'static [u64]) -> (usize, usize, usize) {
    let node = AgentsServer::new(node);
    let dials = Mutex::new(0..);
    let dial = move |_: &str| {
        let at = storage::lock(&dials).next().unwrap_or(0).min(delays.len() - 1);
        let delay = Duration::from_secs(delays[at]);
        Ok(RpcChannel::new(Delayed(in_process_channel(node.clone()), delay)))
    };
    let newest = HelloInfo { newest: Revision(7), ..HelloInfo::default() };
    let (_hello, hello_info) = watch::channel(newest);
    let (events, mut heard) = mpsc::channel(1_024);
    let (notices, mut taken) = mpsc::channel(1_024);
    let link = SessionClient {
        control_nodes: Arc::new(ControlNodePool::with_dial(
            dial,
            (vec!["node-1:7400".to_owned()], 1),
        )),
        driver: Arc::new(FakeHost::new().driver()),
        commands: crate::commands::CommandRunner::new(
            Arc::new(FakeHost::new().driver()),
            Default::default(),
        ),
        config: SessionConfig::default(),
        hello_info,
        events,
        notices: Some(notices),
        usage: None,
        host: (Name::new("acme").unwrap(), Name::new("till-1").unwrap()),
        data: "/agent".into(),
        contact: Default::default(),
        spread_seed: 0,
        incarnation: "1".to_owned(),
        progress: Mutex::new(LeaseProgress::at_start()),
        known_orders: Mutex::default(),
        forwarded: 0.into(),
    };
    assert!(timeout(Duration::from_secs(30), link.run()).await.is_err(), "it never gives up");
    let (mut opened, mut orders, mut told) = (0, 0, 0);
    while let Some(event) = heard.recv().await {
        opened += usize::from(matches!(event, SessionEvent::Opened(..)));
        orders += usize::from(matches!(event, SessionEvent::Received(Message::Orders(_))));
    }
    while taken.recv().await.is_some() {
        told += 1;
    }
    (opened, orders, told)
}

#[tokio::test(start_paused = true)]
async fn outdated_control_node_is_left_and_retried_with_backoff() {
    for revision in [&[7], &[8]] {
        assert_eq!(met(revision, &[0]).await, (1, 1, 1), "{revision:?}");
    }
    let (opened, orders, told) = met(&[6], &[0]).await;
    assert_eq!((orders, told), (0, 0), "nothing that it says counts");
    assert!((3..15).contains(&opened), "asked {opened} times in half a minute");
}

#[tokio::test(start_paused = true)]
async fn session_is_left_if_its_orders_are_older_than_those_that_wait_for_the_main_loop() {
    // The main loop would reject the orders of revision 8, and start no `stop` job for the rest of that session.
    let (opened, orders, _) = met(&[9, 8, 10], &[0]).await;
    assert_eq!((opened, orders), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn slow_connections_run_beside_each_other_and_open_one_session() {
    // A slow link, a first attempt that wins late, and a node that hangs behind a balancer.
    for delays in [&[7][..], &[25, 1_000], &[1_000, 0]] {
        assert_eq!(met(&[7], delays).await, (1, 1, 1), "{delays:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn session_below_the_oldest_level_stays_open_and_its_orders_are_ignored() {
    let node = Node { revisions: Mutex::new(&[8]), feature_level: model::FEATURE_LEVEL_MIN - 1 };
    assert_eq!(met_node(node, &[0]).await, (1, 0, 0));
}
