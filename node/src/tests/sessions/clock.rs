//! A machine whose clock has no battery.

use super::*;
use identity::{CertificateRequest, JoinToken, Principal};
use model::{Clock, Timestamp, TokenKind};
use std::sync::Arc;

struct Behind(Arc<dyn Clock>, u64);

impl Clock for Behind {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.now().0.saturating_sub(self.1))
    }
}

#[tokio::test(start_paused = true)]
async fn machine_joins_with_a_clock_that_is_hours_or_years_behind() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let context = &fixture.context;
    let token = JoinToken::generate(context.authority.sha256(), &*context.entropy).unwrap();
    let create = Command::CreateToken {
        id: name(token.id()),
        kind: TokenKind::Agent { rules: Default::default(), tenant: name("acme") },
        secret_hash: token.hash().to_string(),
        expires_at: context.clock.now().plus_ms(600_000),
        uses: 2,
    };
    fixture.decide(model::Caller::Operator(name("ann")), create).await;
    let mut config = agent::AgentConfig::new("/agent".into());
    config.servers = vec![fixture::ADDR.to_owned()];
    for (host, behind_ms) in [("hours", 7_200_000), ("years", context.clock.now().0)] {
        let clock: Arc<dyn Clock> = Arc::new(Behind(context.clock.clone(), behind_ms));
        let join = agent::JoinOptions { token: token.clone(), host: name(host) };
        let request = CertificateRequest::generate(&Principal::Node { id: 0 }).unwrap();
        let joining = agent::credentials::enrol::enrol(
            &fixture.network,
            &config,
            (&join, request),
            (&clock, &*context.entropy),
        );
        let bundle = tokio::time::timeout(Duration::from_secs(60), joining).await.unwrap().unwrap();
        assert_eq!(bundle.identity().principal, node_core::testing::agent("acme", host));
    }
}
