//! The relay between a client and a command that the test plays, and the end of a caller's right.

use super::{relay::*, *};
use crate::tests::node::TestNode;
use futures::{FutureExt, SinkExt, StreamExt};
use model::{Command, Role, Scope, TokenKind};
use node_core::testing::{name, tenant};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{
    io::DuplexStream,
    time::{Instant, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, protocol},
};

const MOMENT: Duration = Duration::from_secs(1);

struct Ends {
    client: WebSocketStream<DuplexStream>,
    typed: mpsc::Receiver<v1::ExecInput>,
    output: mpsc::Sender<Result<v1::ExecOutput, Status>>,
}

impl Ends {
    async fn start() -> Self {
        let (near, far) = tokio::io::duplex(1 << 20);
        let ((input, typed), (output, printed)) = (mpsc::channel(1), mpsc::channel(64));
        tokio::spawn(Box::pin(async move {
            let mut socket = Socket::over(far).await;
            let ended = socket.relay(input, ReceiverStream::new(printed)).await;
            socket.close(ended).await;
        }));
        let client = WebSocketStream::from_raw_socket(near, protocol::Role::Client, None).await;
        let mut ends = Self { client, typed, output };
        assert_eq!(ends.notes().await, [json!({ "started": true })]);
        ends
    }

    /// All messages until the node pauses.
    async fn messages(&mut self) -> Vec<Message> {
        let mut all = Vec::new();
        while let Ok(Some(Ok(message))) = timeout(MOMENT, self.client.next()).await {
            all.push(message);
        }
        all
    }

    async fn notes(&mut self) -> Vec<Value> {
        let texts = self.messages().await.into_iter().filter(Message::is_text);
        texts.map(|note| serde_json::from_slice(&note.into_data()).unwrap()).collect()
    }

    async fn output_bytes(&mut self) -> usize {
        self.messages().await.iter().filter(|message| message.is_binary()).map(Message::len).sum()
    }

    async fn send(&mut self, message: Message) {
        self.client.send(message).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn flood_waits_for_the_client_and_keys_overtake_it() {
    let mut ends = Ends::start().await;
    for _ in 0..40 {
        let part = v1::ExecOutput { data: vec![b'y'; 32 << 10].into(), ..Default::default() };
        ends.output.send(Ok(part)).await.unwrap();
    }
    assert_eq!(ends.output_bytes().await, OUTPUT_BYTES_AHEAD);
    ends.send(Message::binary(vec![3_u8])).await;
    assert_eq!(ends.typed.recv().await.unwrap().data, "\x03");
    ends.send(Message::text(r#"{"size": {"rows": 30, "columns": 100}}"#)).await;
    let size = ends.typed.recv().await.unwrap().terminal.unwrap();
    assert_eq!((size.rows, size.columns), (30, 100));
    ends.send(Message::text(r#"{"shown": 65536}"#)).await;
    assert_eq!(ends.output_bytes().await, 65_536);
}

#[tokio::test(start_paused = true)]
async fn unread_input_is_bounded_and_does_not_hide_a_closed_tab() {
    let (mut closed, mut flooded) = (Ends::start().await, Ends::start().await);
    for ends in [&mut closed, &mut flooded] {
        for _ in 0..=INPUTS_AHEAD {
            ends.send(Message::binary(vec![b'x'; MESSAGE_BYTES_MAX])).await;
        }
        assert_eq!(ends.notes().await, [json!({ "taken": 1 })]);
    }
    drop(closed.client);
    timeout(MOMENT, closed.output.closed()).await.unwrap();
    flooded.send(Message::binary(vec![b'x'])).await;
    assert_eq!(flooded.notes().await[0]["error"]["field"], "message");
    assert!(flooded.output.is_closed());
}

#[tokio::test(start_paused = true)]
async fn bad_messages_end_the_command() {
    for message in [Message::binary(vec![0_u8; MESSAGE_BYTES_MAX + 1]), Message::text("ls")] {
        let mut ends = Ends::start().await;
        ends.send(message).await;
        assert_eq!(ends.notes().await[0]["error"]["field"], "message");
        assert!(ends.typed.recv().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_exit_code_is_a_regular_end() {
    let mut ends = Ends::start().await;
    ends.output
        .send(Ok(v1::ExecOutput { exit_code: Some(3), ..Default::default() }))
        .await
        .unwrap();
    assert_eq!(ends.notes().await, [json!({ "exit_code": 3 })]);
    let mut ends = Ends::start().await;
    ends.output = mpsc::channel(1).0;
    assert_eq!(ends.notes().await[0]["error"]["code"], "UNAVAILABLE");
}

#[tokio::test(start_paused = true)]
async fn idle_terminal_lives_while_its_pings_are_answered() {
    let (began, mut ends) = (Instant::now(), Ends::start().await);
    for count in 1..=10_u32 {
        assert!(ends.client.next().await.unwrap().unwrap().is_ping());
        assert_eq!(began.elapsed().as_secs(), (PING_EVERY * count).as_secs());
        ends.client.flush().await.unwrap();
    }
    timeout(SILENCE + PING_EVERY + MOMENT, ends.output.closed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn first_message_has_a_deadline() {
    let ((_near, far), began) = (tokio::io::duplex(64), Instant::now());
    let late = Socket::over(far).await.opening().await.err().unwrap();
    assert_eq!(late.code(), tonic::Code::DeadlineExceeded);
    assert_eq!(began.elapsed().as_secs(), OPENING.as_secs());
}

#[tokio::test]
async fn right_ends_with_the_role_or_the_token_although_nothing_is_read() {
    let node = TestNode::start().await;
    let acme = name("acme");
    node.decide(tenant("acme")).await;
    node.bind("ann", Scope::Tenant(acme.clone()), Role::Exec).await;
    let token = identity::ApiToken::generate(&*node.context.entropy).unwrap();
    let id = name(token.id());
    let create = Command::CreateToken {
        id: id.clone(),
        kind: TokenKind::Api { name: name("ann") },
        secret_hash: token.hash().to_string(),
        expires_at: node.context.clock.now().plus_ms(3_600_000),
        uses: 1,
    };
    node.decide(create).await;
    let token = RestToken { token, is_browser: false };
    let gateway = RestGateway::new(node.context.clone(), tonic::service::Routes::default());
    let mut denied = Box::pin(gateway.until_denied(&token, Some(&acme)));
    assert!(denied.as_mut().now_or_never().is_none());
    node.bind("ann", Scope::Tenant(acme.clone()), Role::Viewer).await;
    assert_eq!(denied.await.code(), tonic::Code::PermissionDenied);
    node.bind("ann", Scope::Tenant(acme.clone()), Role::Exec).await;
    let mut denied = Box::pin(gateway.until_denied(&token, Some(&acme)));
    assert!(denied.as_mut().now_or_never().is_none());
    node.decide(Command::RevokeToken { id }).await;
    assert_eq!(denied.await.code(), tonic::Code::Unauthenticated);
}
