//! A session without an agent.

use super::*;

/// A session whose messages the test sends itself.
pub(super) struct RawSession {
    pub(super) out: mpsc::Sender<v1::AgentMessage>,
    pub(super) inbound: Streaming<v1::ControlMessage>,
}

impl RawSession {
    pub(super) async fn open(fixture: &SessionFixture) -> Self {
        Self::open_for(fixture, "edge").await
    }

    pub(super) async fn open_for(fixture: &SessionFixture, host: &str) -> Self {
        let mut session = Self::begin(fixture, host, 0, &profile()).await;
        let first = session.next_message().await.unwrap();
        assert!(matches!(first, control_message::Message::Welcome(_)), "{first:?}");
        session
    }

    /// Opens a session as an agent with orders of this revision.
    pub(super) async fn say_hello(fixture: &SessionFixture, newest_revision: u64) -> Self {
        Self::begin(fixture, "edge", newest_revision, &profile()).await
    }

    /// Opens a session of a machine with this profile.
    pub(super) async fn begin(
        fixture: &SessionFixture,
        host: &str,
        newest_revision: u64,
        profile: &model::HostProfile,
    ) -> Self {
        let hello = v1::Hello {
            profile: Some(api::convert::host::profile_to_proto(profile)),
            protocol: 1,
            newest_revision,
            watches_lease: true,
            keeps_usage: true,
            sends_last_lines: true,
            applies_routing_changes: true,
            is_renewal: true,
            ..v1::Hello::default()
        };
        let (out, messages) = mpsc::channel(8);
        let mut session = Self {
            out,
            inbound: {
                let channel = fixture.channel(node_core::testing::agent("acme", host));
                let mut client = AgentsClient::new(channel);
                let stream = ReceiverStream::new(messages);
                client.session(stream).await.unwrap().into_inner()
            },
        };
        session.say(agent_message::Message::Hello(hello)).await;
        session
    }

    pub(super) async fn say(&mut self, message: agent_message::Message) {
        self.out.send(v1::AgentMessage { message: Some(message) }).await.unwrap();
    }

    /// The next message, apart from the first grant and the first request for last lines, which every session gets.
    pub(super) async fn next_message(&mut self) -> Option<control_message::Message> {
        use control_message::Message::{LastLinesRequest, LeaseGranted};
        loop {
            match self.inbound.message().await.unwrap()?.message? {
                LeaseGranted(v1::LeaseGranted { sequence: 0, .. }) | LastLinesRequest(_) => {}
                message => return Some(message),
            }
        }
    }

    pub(super) async fn orders(&mut self) -> v1::Orders {
        match self.next_message().await.unwrap() {
            control_message::Message::Orders(orders) => orders,
            other => panic!("{other:?}"),
        }
    }
}
