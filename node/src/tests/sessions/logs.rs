//! Tests of job logs.

use super::*;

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
async fn node_searches_the_log_of_an_agent_that_does_not() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::KeepRunning).await;
    fixture.as_node(Command::bind_role(name("ann"), Scope::Cluster, Role::Viewer)).await;
    let mut session = RawSession::open(&fixture).await;
    let key = fixture.deploy().await;
    let asked = v1::ReadLogsRequest {
        job: Some(api::convert::job::key_to_proto(&key)),
        search: Some(v1::LogSearch { text: "WORLD".to_owned(), ..Default::default() }),
        ..v1::ReadLogsRequest::default()
    };
    let mut logs = LogsClient::new(fixture.channel(operator("ann")));
    let with_tail = v1::ReadLogsRequest { tail_lines: Some(1), ..asked.clone() };
    assert_eq!(logs.read(with_tail).await.unwrap_err().code(), Code::InvalidArgument);
    let mut chunks = logs.read(asked).await.unwrap().into_inner();
    let request = loop {
        if let control_message::Message::LogRequest(request) = session.next_message().await.unwrap()
        {
            break request;
        }
    };
    assert!(request.timestamps && request.search.is_some(), "{request:?}");
    let data = b"- hello\n- world\n- bye\n".to_vec().into();
    let part = v1::LogPart { id: request.id, data, ..Default::default() };
    session.say(agent_message::Message::LogPart(part)).await;
    session
        .say(agent_message::Message::LogEnd(v1::LogEnd { id: request.id, rejection: None }))
        .await;
    assert_eq!(&chunks.message().await.unwrap().unwrap().data[..], b"- world\n");
    assert!(chunks.message().await.unwrap().is_none());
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
