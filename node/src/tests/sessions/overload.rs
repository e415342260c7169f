//! Leases and new connections on a node that is overloaded.

use super::*;

#[tokio::test(start_paused = true)]
async fn node_that_is_behind_the_log_keeps_granting_leases() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::Stop).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let session = fixture.contact().session();
    fixture.context.memory_ledger().set_lag(Duration::from_millis(TTL_MS / 4));
    sleep(Duration::from_millis(10 * TTL_MS)).await;
    assert!(machine.runs());
    assert_eq!((machine.host.starts(), fixture.contact().session()), (1, session));
}

#[tokio::test(start_paused = true)]
async fn new_session_waits_out_a_full_queue() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    fixture.context.memory_ledger().fail_proposal(consensus::Error::Overloaded);
    let _session = RawSession::open(&fixture).await;
    assert!(fixture.is_connected());
}

#[tokio::test(start_paused = true)]
async fn report_of_unknown_outcome_is_repeated_only_when_the_node_has_caught_up() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    let mut session = RawSession::open(&fixture).await;
    session.orders().await;
    let (lag, began) = (Duration::from_millis(TTL_MS / 2), Instant::now());
    fixture.context.memory_ledger().set_lag(lag);
    fixture.context.memory_ledger().fail_proposal(consensus::Error::Unknown);
    let mut grown = profile();
    grown.capacity.cpu_millis += 1;
    let message = agent_message::Message::Profile(api::convert::host::profile_to_proto(&grown));
    let before = *fixture.context.ledger.applied().borrow();
    session.say(message).await;
    until("the report is stored", TTL_MS, || *fixture.context.ledger.applied().borrow() > before)
        .await;
    assert!(began.elapsed() >= lag, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn operators_are_answered_while_the_thread_of_the_sessions_stands_still() {
    let (fixture, addr) = (SessionFixture::start().await, "node-1:7500");
    let never_run = tokio::runtime::Builder::new_current_thread().build().unwrap();
    fixture.open_apart(addr, never_run.handle()).await;
    let mut answered = Vec::new();
    for caller in [node_core::testing::agent("acme", "edge"), operator("root")] {
        let mut client = AgentsClient::new(fixture.servers(caller).calls(addr).unwrap());
        // A refusal is an answer too.
        let call = client.renew(v1::RenewLeaseRequest::default());
        answered.push(tokio::time::timeout(Duration::from_secs(1), call).await.is_ok());
    }
    never_run.shutdown_background();
    assert_eq!(answered, [false, true]);
}

#[tokio::test(start_paused = true)]
async fn operators_are_answered_while_hosts_have_all_turns_for_handshakes() {
    let (fixture, addr) = (SessionFixture::start().await, "node-1:7500");
    fixture.open_apart(addr, &tokio::runtime::Handle::current()).await;
    let dial = || api::Network::dial(&fixture.network, addr.to_owned());
    let [of_host, of_operator] =
        [node_core::testing::agent("acme", "edge"), operator("root")].map(|caller| {
            let (own, time) =
                (fixture.bundle(caller), node_core::clock::time(&fixture.context.clock));
            identity::client_config(own.trust(), Some(&own), time).unwrap()
        });
    let (accept, second) = (fixture.context.config.accept, Duration::from_secs(1));
    let mut stalled = Vec::new();
    for _ in 0..accept.handshakes_max * 3 / 2 {
        let mut handshake = Box::pin(identity::connect(dial().await.unwrap(), of_host.clone()));
        // It sends its first message, and never reads the answer.
        assert!(futures::poll!(tokio::task::unconstrained(&mut handshake)).is_pending());
        stalled.push(handshake);
    }
    let mut late = Box::pin(identity::connect(dial().await.unwrap(), of_host.clone()));
    assert!(tokio::time::timeout(second, &mut late).await.is_err());
    // Together they are more than the port's connections. Those without a place in the queue are closed.
    for _ in 0..accept.handshakes_max {
        let mut handshake = Box::pin(identity::connect(dial().await.unwrap(), of_host.clone()));
        drop(tokio::time::timeout(Duration::from_millis(1), &mut handshake).await);
        stalled.push(handshake);
    }
    let urgent = Box::pin(identity::connect(dial().await.unwrap(), of_operator));
    tokio::time::timeout(second, urgent).await.unwrap().unwrap();
    let limit = Duration::from_millis(accept.handshake_timeout_ms);
    let refusal = tokio::time::timeout(limit / 2, late).await.unwrap().map(drop).unwrap_err();
    assert!(refusal.is_busy(), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn joining_machines_wait_before_their_handshake_and_keep_no_host_waiting() {
    let (fixture, addr) = (SessionFixture::start().await, "node-1:7500");
    fixture.open_apart(addr, &tokio::runtime::Handle::current()).await;
    let own = fixture.bundle(node_core::testing::agent("acme", "edge"));
    let [of_host, of_newcomer] = [Some(&own), None].map(|certificate| {
        let time = node_core::clock::time(&fixture.context.clock);
        identity::client_config(own.trust(), certificate, time).unwrap()
    });
    let connect = |tls: &std::sync::Arc<identity::ClientConfig>| {
        let (dialled, tls) = (api::Network::dial(&fixture.network, addr.to_owned()), tls.clone());
        Box::pin(async move { identity::connect(dialled.await.unwrap(), tls).await })
    };
    let moment = Duration::from_millis(1);
    // They keep their turns, because they make no call.
    let mut admitted = Vec::new();
    for _ in 0..fixture.context.config.accept.handshakes_max / 4 {
        admitted.push(connect(&of_newcomer).await.unwrap());
    }
    // These give up. They would fill the port if they kept their places.
    for _ in 0..1_200 {
        assert!(tokio::time::timeout(moment, connect(&of_newcomer)).await.is_err());
    }
    let mut next = connect(&of_newcomer);
    assert!(tokio::time::timeout(moment, &mut next).await.is_err());
    tokio::time::timeout(moment * 100, connect(&of_host)).await.unwrap().unwrap();
    drop(admitted.pop());
    tokio::time::timeout(moment * 100, next).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn turn_of_a_handshake_ends_when_the_session_has_begun() {
    let mut config = node_core::Config::default();
    config.accept.handshakes_max = 1;
    let fixture = SessionFixture::with_config(config).await;
    fixture.acme(OnDisconnect::Stop).await;
    let connect = || {
        let host = node_core::testing::agent("acme", "edge");
        let mut client = AgentsClient::new(fixture.servers(host).calls("node-1:7400").unwrap());
        async move {
            let (out, messages) = mpsc::channel::<v1::AgentMessage>(1);
            (client.session(ReceiverStream::new(messages)).await.unwrap(), out)
        }
    };
    let second = Duration::from_secs(1);
    let (_inbound, out) = Box::pin(connect()).await;
    let mut next = Box::pin(connect());
    assert!(tokio::time::timeout(second, &mut next).await.is_err());
    let profile = Some(api::convert::host::profile_to_proto(&profile()));
    let hello = v1::Hello { profile, protocol: 1, ..Default::default() };
    let message = Some(agent_message::Message::Hello(hello));
    out.send(v1::AgentMessage { message }).await.unwrap();
    tokio::time::timeout(second, next).await.unwrap();
    assert!(fixture.is_connected());
}

#[tokio::test(start_paused = true)]
async fn only_a_host_with_a_stop_job_passes_sessions_that_have_not_begun() {
    for (policy, passes) in [(OnDisconnect::Stop, true), (OnDisconnect::KeepRunning, false)] {
        let mut config = node_core::Config::default();
        config.accept.handshakes_max = 1;
        let (fixture, machine) = (SessionFixture::with_config(config).await, TestMachine::new());
        fixture.acme(policy).await;
        let _agent = fixture.agent(&machine).await;
        until("the host connects", 5_000, || fixture.is_connected()).await;
        let key = fixture.deploy().await;
        until("the job runs", 20_000, || fixture.phase(&key) == Some(Phase::Running)).await;
        // It keeps the only turn, because it sends no Hello.
        let host = node_core::testing::agent("acme", "edge");
        let mut client = AgentsClient::new(fixture.local_channel(host));
        let (_out, messages) = mpsc::channel::<v1::AgentMessage>(1);
        let _inbound = client.session(ReceiverStream::new(messages)).await.unwrap();
        let session = fixture.contact().session();
        fixture.network.cut();
        fixture.network.mend();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(fixture.contact().session() > session, passes, "{policy:?}");
    }
}
