//! Tests of job logs.

use super::{fixture::RunningAgent, *};
use agent::drivers::fake::JobScript;

#[tokio::test(start_paused = true)]
async fn logs_are_read_from_connected_host() {
    let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
    fixture.acme(OnDisconnect::KeepRunning).await;
    let (ann, scope) = (name("ann"), Scope::Cluster);
    fixture.as_node(Command::bind_role(ann, scope, Role::Viewer)).await;
    let _agent = fixture.agent(&machine).await;
    until("the host connects", 5_000, || fixture.is_connected()).await;
    let key = fixture.deploy().await;
    until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
    let asked = v1::ReadLogsRequest {
        job: Some(api::convert::job::key_to_proto(&key)),
        stream: v1::LogStream::Both.into(),
        ..v1::ReadLogsRequest::default()
    };
    let mut logs = LogsClient::new(fixture.channel(operator("ann")));
    let mut all = Vec::new();
    let mut chunks = logs.read(asked.clone()).await.unwrap().into_inner();
    while let Some(chunk) = chunks.message().await.unwrap() {
        all.extend_from_slice(&chunk.data);
    }
    assert_eq!(String::from_utf8(all).unwrap(), "hello\nworld\n");
    let search = Some(v1::LogSearch { text: "WORLD".to_owned(), ..Default::default() });
    let search = v1::ReadLogsRequest { search, ..asked.clone() };
    let with_tail = v1::ReadLogsRequest { tail_lines: Some(1), ..search.clone() };
    assert_eq!(logs.read(with_tail).await.unwrap_err().code(), Code::InvalidArgument);
    let (mut chunks, mut found) = (logs.read(search).await.unwrap().into_inner(), Vec::new());
    read_rest(&mut chunks, &mut found).await.unwrap();
    let found = String::from_utf8(found).unwrap();
    assert!(found.ends_with(" world\n") && !found.contains("hello"), "{found}");
    let last = v1::ReadLogsRequest { tail_lines: Some(1), follow: true, ..asked.clone() };
    let mut chunks = logs.read(last).await.unwrap().into_inner();
    let chunk = chunks.message().await.unwrap().unwrap();
    assert_eq!(&chunk.data[..], b"world\n");
    let chunk = chunks.message().await.unwrap().unwrap();
    assert!(chunk.data.is_empty(), "it says that new output follows");
    drop(chunks);
    assert!(matches!(fixture.contact(), Contact::Connected { .. }));
    for (host, reason) in [("nowhere", "UNKNOWN_HOST"), ("No Host", "FIELD")] {
        let asked = v1::ReadLogsRequest { host: Some(host.to_owned()), ..asked.clone() };
        let refused = logs.read(asked).await.unwrap_err();
        assert_eq!(api::status::ClientError::from(refused).reason, reason);
    }
}

#[tokio::test(start_paused = true)]
async fn logs_of_disconnected_host_are_unavailable() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    let (ann, scope) = (name("ann"), Scope::Cluster);
    fixture.as_node(Command::bind_role(ann, scope, Role::Viewer)).await;
    let session = RawSession::open(&fixture).await;
    let key = fixture.deploy().await;
    drop(session);
    until("the host is lost", 20_000, || !fixture.is_connected()).await;
    let asked = v1::ReadLogsRequest {
        job: Some(api::convert::job::key_to_proto(&key)),
        ..v1::ReadLogsRequest::default()
    };
    let refused = LogsClient::new(fixture.channel(operator("ann"))).read(asked).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert_eq!(api::status::ClientError::from(refused).reason, api::reason::HOST_NOT_CONNECTED);
}

#[tokio::test(start_paused = true)]
async fn outdated_agent_gets_no_request_and_the_refusal_names_the_upgrade() {
    let fixture = super::forward::node().await;
    let _first = RawSession::open(&fixture).await;
    let key = super::exec::running_job(&fixture).await;
    let mut outdated = profile();
    outdated.agent.feature_level = model::FEATURE_LEVEL_MIN - 1;
    let _second = RawSession::begin(&fixture, "edge", 0, &outdated).await;
    until("the agent is replaced", 5_000, || fixture.contact().session() == 2).await;

    let (job, channel) =
        (Some(api::convert::job::key_to_proto(&key)), fixture.channel(operator("bob")));
    let asked = v1::ReadLogsRequest { job: job.clone(), ..Default::default() };
    let of_log = LogsClient::new(channel.clone()).read(asked).await.unwrap_err();
    let first = v1::ExecInput { job, command: vec!["sh".to_owned()], ..Default::default() };
    let mut exec = v1::exec_client::ExecClient::new(channel);
    let of_command = exec.run(tokio_stream::once(first)).await.unwrap_err();
    for refusal in [of_log, of_command].map(api::status::ClientError::from) {
        assert_eq!(refusal.reason, "AGENT_TOO_OLD");
        assert!(refusal.remedy.contains("`muster host upgrade edge --to "), "{refusal:?}");
    }
}

/// A host on a link that takes 10 s for its log, and a reader beside the node who has the first part of that log.
struct SlowLog {
    fixture: SessionFixture,
    machine: TestMachine,
    agent: RunningAgent,
    whole: Vec<u8>,
    read: Vec<u8>,
    chunks: Streaming<v1::LogsChunk>,
    /// Its connection ends with it.
    _logs: LogsClient<api::network::RpcChannel>,
}

impl SlowLog {
    async fn begin(follow: bool) -> Self {
        let (fixture, machine) = (SessionFixture::start().await, TestMachine::new());
        let whole: Vec<u8> =
            (0..8_000).flat_map(|line| format!("{line:079}\n").into_bytes()).collect();
        machine.host.script("web", JobScript { output: whole.clone(), ..JobScript::default() });
        fixture.network.limit_rate(64_000);
        fixture.acme(OnDisconnect::KeepRunning).await;
        fixture.as_node(Command::bind_role(name("ann"), Scope::Cluster, Role::Viewer)).await;
        let agent = fixture.agent(&machine).await;
        until("the host connects", 5_000, || fixture.is_connected()).await;
        let key = fixture.deploy().await;
        until("the job runs", 10_000, || fixture.phase(&key) == Some(Phase::Running)).await;
        let job = Some(api::convert::job::key_to_proto(&key));
        let mut logs = LogsClient::new(fixture.local_channel(operator("ann")));
        let asked = v1::ReadLogsRequest { job, follow, ..Default::default() };
        let mut chunks = logs.read(asked).await.unwrap().into_inner();
        let read = chunks.message().await.unwrap().unwrap().data.to_vec();
        Self { fixture, machine, agent, whole, read, chunks, _logs: logs }
    }
}

async fn read_rest(chunks: &mut Streaming<v1::LogsChunk>, read: &mut Vec<u8>) -> Result<(), Code> {
    while let Some(chunk) = chunks.message().await.map_err(|status| status.code())? {
        read.extend_from_slice(&chunk.data);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn large_log_fills_a_slow_link_and_lets_renewals_pass() {
    let mut log = Box::pin(SlowLog::begin(false)).await;
    let (began, contact) = (Instant::now(), log.fixture.contact());
    read_rest(&mut log.chunks, &mut log.read).await.unwrap();
    assert!(log.read == log.whole && began.elapsed() < Duration::from_secs(12));
    assert_eq!(log.fixture.contact(), contact);
}

#[tokio::test(start_paused = true)]
async fn log_continues_after_breaks_without_a_gap_or_a_repetition() {
    let mut log = Box::pin(SlowLog::begin(false)).await;
    for away_s in [0, 30, 1] {
        log.fixture.network.cut();
        sleep(Duration::from_secs(away_s)).await;
        log.fixture.network.mend();
        let goal = log.read.len() + 100_000;
        while log.read.len() < goal {
            log.read.extend_from_slice(&log.chunks.message().await.unwrap().unwrap().data);
        }
    }
    read_rest(&mut log.chunks, &mut log.read).await.unwrap();
    assert!(log.read == log.whole);
}

#[tokio::test(start_paused = true)]
async fn log_that_cannot_continue_ends_with_an_error() {
    for comes_back in [true, false] {
        let mut log = Box::pin(SlowLog::begin(false)).await;
        log.agent.stop().await;
        let mut _next = None;
        if comes_back {
            _next = Some(log.fixture.agent(&log.machine).await);
        }
        let expected = if comes_back { Code::Aborted } else { Code::Unavailable };
        assert_eq!(read_rest(&mut log.chunks, &mut log.read).await, Err(expected));
        assert!(log.whole.starts_with(&log.read));
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_follower_outlasts_breaks_and_hears_of_a_lost_host() {
    let mut log = Box::pin(SlowLog::begin(true)).await;
    while !log.chunks.message().await.unwrap().unwrap().data.is_empty() {}
    for _ in 0..2 {
        log.fixture.network.cut();
        log.fixture.network.mend();
        let next = tokio::time::timeout(Duration::from_secs(70), log.chunks.message()).await;
        assert!(next.is_err(), "{next:?}");
    }
    log.fixture.network.cut();
    let began = Instant::now();
    assert_eq!(log.chunks.message().await.unwrap_err().code(), Code::Unavailable);
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
}
