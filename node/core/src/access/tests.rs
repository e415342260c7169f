//! Access ends with a role, a certificate, or the trust in a host.

use super::{AuthorizedCall, stream_auth::CallAuth};
use crate::{
    Config,
    testing::{TestContext, agent, host, name, operator, tenant},
};
use consensus::Ledger;
use futures::{StreamExt, stream};
use model::{Caller, Command, Role, Scope, TokenKind};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

async fn seeded() -> TestContext {
    let mut config = Config::default();
    config.server.judge_ms = 10;
    let node = TestContext::new(config);
    node.decide(Command::Batch(vec![tenant("acme"), host("acme", "h1")])).await;
    node.bind("acme-viewer", Scope::Tenant(name("acme")), Role::Viewer).await;
    node
}

#[tokio::test]
async fn untrusted_agent_gets_no_image() {
    let node = seeded().await;
    let reason = "stolen".to_owned();
    let distrust = Command::DistrustHost { tenant: name("acme"), host: name("h1"), reason };
    node.decide(distrust).await;
    let requirement = api::access::requirement("/muster.v1.Artifacts/Download").unwrap();
    let judged = |host: &str| {
        let (agent, acme) = (agent("acme", host), name("acme"));
        let need = (requirement, Some(&acme));
        node.context.ledger.read(|state| super::authorized(state, Some(&agent), need))
    };
    assert_eq!(judged("h1"), Err(crate::grpc_status::AccessError::NotVisible));
    assert_eq!(judged("never-registered"), Err(crate::grpc_status::AccessError::NotVisible));
    node.decide(host("acme", "h2")).await;
    assert_eq!(judged("h2"), Ok(()));
}

/// A call to read a tenant's logs, with a certificate that expires at `not_after_ms`.
fn reader(not_after_ms: u64) -> AuthorizedCall<()> {
    let auth = CallAuth {
        principal: Some(operator("acme-viewer")),
        requirement: api::access::requirement("/muster.v1.Logs/Read").unwrap(),
        tenant: Some(name("acme")),
        not_after_ms: Some(not_after_ms),
        token: None,
        is_limited: false,
    };
    AuthorizedCall { auth, ..AuthorizedCall::for_test(Caller::Operator(name("acme-viewer")), ()) }
}

#[tokio::test]
async fn active_and_idle_streams_end_when_caller_loses_role() {
    let node = seeded().await;
    let call = reader(u64::MAX);
    let (sender, receiver) = mpsc::channel(4);
    let mut flowing = node.context.while_granted(&call, Box::pin(ReceiverStream::new(receiver)));
    let quiet = stream::pending::<Result<u8, Status>>();
    let mut quiet = node.context.while_granted(&call, Box::pin(quiet));
    sender.send(Ok(1_u8)).await.unwrap();
    assert_eq!(flowing.next().await.unwrap().unwrap(), 1);

    let (operator, scope) = (name("acme-viewer"), Scope::Tenant(name("acme")));
    node.decide(Command::UnbindRole { operator, scope }).await;
    sender.send(Ok(2)).await.unwrap();
    for stream in [&mut flowing, &mut quiet] {
        let refused = stream.next().await.unwrap().unwrap_err();
        assert_eq!(refused.code(), Code::NotFound);
        assert!(stream.next().await.is_none(), "nothing follows the rejection");
    }
    assert!(sender.is_closed(), "the producer is told to stop");
}

#[tokio::test]
async fn stream_ends_when_caller_certificate_expires() {
    let node = seeded().await;
    let now = node.context.clock.now().0;
    for (not_after_ms, ends) in [(now, true), (now + 3_600_000, false)] {
        let call = reader(not_after_ms);
        assert_eq!(call.check_not_expired(&node.context).is_err(), ends);
        let flows = stream::once(async { Ok::<_, Status>(1_u8) });
        let mut flows = node.context.while_granted(&call, Box::pin(flows));
        let code = flows.next().await.unwrap().map_err(|refused| refused.code());
        assert_eq!(code, if ends { Err(Code::Unauthenticated) } else { Ok(1) });
    }
    let quiet = stream::pending::<Result<u8, Status>>();
    let mut quiet = node.context.while_granted(&reader(now + 100), Box::pin(quiet));
    assert_eq!(quiet.next().await.unwrap().unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn stream_ends_with_the_api_token_of_its_caller() {
    let (node, id) = (seeded().await, name("k3x9a2"));
    let (kind, secret_hash) = (TokenKind::Api { name: name("acme-viewer") }, "0".repeat(64));
    let expires_at = node.context.clock.now().plus_ms(3_600_000);
    node.decide(Command::CreateToken { id: id.clone(), kind, secret_hash, expires_at, uses: 1 })
        .await;
    let mut call = reader(u64::MAX);
    call.auth.token = Some(id.clone());
    assert!(call.check_not_expired(&node.context).is_ok());
    let later = expires_at.plus_ms(60_000);
    assert!(node.context.ledger.read(|state| call.auth.check_not_expired(state, later).is_err()));

    let quiet = stream::pending::<Result<u8, Status>>();
    let mut quiet = node.context.while_granted(&call, Box::pin(quiet));
    node.decide(Command::RevokeToken { id }).await;
    assert_eq!(quiet.next().await.unwrap().unwrap_err().code(), Code::Unauthenticated);
}
