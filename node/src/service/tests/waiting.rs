//! Tests of machines that ask with a token for images.

use super::{enrol, reason, token};
use crate::tests::node::TestNode;
use api::{reason::WAITING_FOR_APPROVAL, v1};
use consensus::Ledger;
use model::{Clock, JoinRules, Timestamp, TokenKind};
use node_core::{
    Config, SystemClock,
    testing::{name, tenant},
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst))
    }
}

#[tokio::test]
async fn repeated_requests_write_nothing_before_or_after_the_token_expires() {
    let clock = Arc::new(ManualClock(SystemClock.now().0.into()));
    let node = Box::pin(TestNode::start_with_clock(Config::default(), clock.clone())).await;
    node.decide(tenant("acme")).await;
    let rules = JoinRules { approval: true, for_image: true.into(), ..JoinRules::default() };
    let token = token(&node, TokenKind::Agent { tenant: name("acme"), rules: rules.into() }).await;
    let (_, mut asked) = enrol(&token, v1::EnrolKind::Agent);
    asked.host = Some("box".to_owned());
    let mut client = v1::enrol_client::EnrolClient::new(node.pinned());
    let revision = || node.context.ledger.read(|state| state.globals.revision);

    assert_eq!(reason(&client.enrol(asked.clone()).await.unwrap_err()), WAITING_FOR_APPROVAL);
    let before = revision();
    for wanted in [WAITING_FOR_APPROVAL, "TOKEN_EXPIRED"] {
        assert_eq!(reason(&client.enrol(asked.clone()).await.unwrap_err()), wanted);
        assert_eq!(revision(), before);
        clock.0.fetch_add(61_000, Ordering::SeqCst);
    }
}
