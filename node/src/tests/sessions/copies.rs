//! Machines with a copy of another agent's folder.

use super::*;

/// Begins the session of a machine with this folder, and returns its first message.
async fn connect(fixture: &SessionFixture, folder: &str) -> (RawSession, control_message::Message) {
    let mut machine = profile();
    machine.facts.hostname = format!("machine-{folder}");
    let kind = model::Component::FOLDER.to_owned();
    machine.facts.components =
        vec![model::Component { name: kind.clone(), kind, detail: folder.to_owned() }];
    let mut session = RawSession::begin(fixture, "edge", 0, &machine).await;
    let first = session.next_message().await.unwrap();
    (session, first)
}

/// The session's number, if the machine was accepted.
fn accepted(first: &control_message::Message) -> Option<u64> {
    match first {
        control_message::Message::Welcome(welcome) => Some(welcome.session),
        control_message::Message::Goodbye(goodbye) => {
            assert!(goodbye.text.starts_with("HOST_COPIED: "), "{goodbye:?}");
            None
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn copy_of_an_agent_folder_gets_no_session_and_ends_its_jobs() {
    let fixture = SessionFixture::start().await;
    fixture.acme(OnDisconnect::Stop).await;
    let (_before, first) = connect(&fixture, "a").await;
    assert_eq!(accepted(&first), Some(1));
    let (mut original, first) = connect(&fixture, "a").await;
    assert_eq!(accepted(&first), Some(2), "a restarted agent is accepted at once");

    let begun = Instant::now();
    let certain_after = Duration::from_millis(2 * (TTL_MS + GRACE_MS));
    let mut sequence = 0;
    while begun.elapsed() <= certain_after + Duration::from_secs(1) {
        sequence += 1;
        let renew = v1::Renew { sequence, ..v1::Renew::default() };
        original.say(agent_message::Message::Renew(renew)).await;
        sleep(Duration::from_secs(1)).await;
        if begun.elapsed() < certain_after {
            assert_eq!(accepted(&connect(&fixture, "b").await.1), None);
        }
    }
    assert_eq!(fixture.contact().session(), 2, "the original keeps its session");
    let (mut copy, first) = connect(&fixture, "b").await;
    assert_eq!(accepted(&first), Some(0), "the other machine is certainly alive");
    let orders = copy.orders().await;
    assert!(orders.full && orders.orders.is_empty(), "{orders:?}");

    drop(original);
    until("the host is lost", 60_000, || !fixture.is_connected()).await;
    let (_moved, first) = connect(&fixture, "b").await;
    assert_eq!(accepted(&first), Some(3), "the disk may have moved to another machine");
}
