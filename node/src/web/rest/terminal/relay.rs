//! The messages of a terminal's WebSocket; `docs/rest.md` lists them.
//!
//! Each side acknowledges the other's messages, and sends only a window ahead. So the socket can always be read: Ctrl-C
//! overtakes a flood of output, and a closed tab is noticed while the command reads no input.

use api::{reason::bad_field, v1};
use bytes::Bytes;
use futures::{SinkExt, Stream, StreamExt};
use node_core::grpc_status::rejected;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::VecDeque, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
    time::{Instant, interval_at, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        protocol::{Role, WebSocketConfig},
    },
};
use tonic::Status;

/// Most bytes of a client's message.
pub(super) const MESSAGE_BYTES_MAX: usize = 32 << 10;
/// Most messages of input that the command has not taken.
pub(super) const INPUTS_AHEAD: usize = 16;
/// Output pauses while the client has not shown this many bytes.
pub(super) const OUTPUT_BYTES_AHEAD: usize = 128 << 10;
/// Time for the first message.
pub(super) const OPENING: Duration = Duration::from_secs(10);
/// Proxies commonly close a connection after 60 s of silence.
pub(super) const PING_EVERY: Duration = Duration::from_secs(20);
/// A client is gone if it neither answers nor reads for this long.
pub(super) const SILENCE: Duration = Duration::from_secs(60);
/// Time for the last message and the closing handshake.
const FAREWELL: Duration = Duration::from_secs(2);

/// The first message of a client.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Opening {
    /// The header of a browser's sign-in. Other clients send `Authorization` with their request.
    pub(super) sign_in: Option<String>,
    /// The first message of `Exec.Run`, in the JSON of REST.
    pub(super) run: Value,
}

/// A later text message of a client.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Note {
    /// It has shown this many more bytes of output.
    Shown(usize),
    Size {
        rows: u32,
        columns: u32,
    },
}

/// The node's end of the WebSocket.
pub(super) struct Socket<Io>(WebSocketStream<Io>);

impl<Io: AsyncRead + AsyncWrite + Unpin> Socket<Io> {
    pub(super) async fn over(io: Io) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(4 << 10)
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        Self(WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await)
    }

    pub(super) async fn opening(&mut self) -> Result<Opening, Status> {
        let first = timeout(OPENING, self.receive()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("the first message did not arrive"))??;
        serde_json::from_slice(&first.into_data())
            .map_err(|_| invalid("the first message is not an object with sign_in and run"))
    }

    /// Passes input and output on until the command has ended.
    pub(super) async fn relay(
        &mut self,
        input: mpsc::Sender<v1::ExecInput>,
        mut output: impl Stream<Item = Result<v1::ExecOutput, Status>> + Unpin,
    ) -> Result<(), Status> {
        let mut waiting: VecDeque<v1::ExecInput> = VecDeque::new();
        let (mut unshown, mut heard) = (0_usize, Instant::now());
        let mut ping = interval_at(heard + PING_EVERY, PING_EVERY);
        self.send(text(&json!({ "started": true }))).await?;
        loop {
            tokio::select! {
                biased;
                room = input.reserve(), if !waiting.is_empty() => {
                    // Without room the command has ended, and its output says how.
                    if let (Ok(room), Some(next)) = (room, waiting.pop_front()) {
                        room.send(next);
                    }
                    self.send(text(&json!({ "taken": 1 }))).await?;
                }
                message = self.receive() => {
                    heard = Instant::now();
                    waiting.extend(input_of(message?, &mut unshown)?);
                    if waiting.len() > INPUTS_AHEAD {
                        return Err(invalid("too many messages were sent before they were taken"));
                    }
                }
                _ = ping.tick() => {
                    if heard.elapsed() >= SILENCE {
                        return Err(gone());
                    }
                    self.send(Message::Ping(Bytes::new())).await?;
                }
                message = output.next(), if unshown < OUTPUT_BYTES_AHEAD => {
                    let broken = || Status::unavailable("the connection to the host broke");
                    let message = message.ok_or_else(broken)??;
                    if !message.data.is_empty() {
                        unshown += message.data.len();
                        self.send(Message::Binary(message.data)).await?;
                    }
                    if let Some(code) = message.exit_code {
                        return self.send(text(&json!({ "exit_code": code }))).await;
                    }
                }
            }
        }
    }

    /// Sends the error, if any, as the last message.
    pub(super) async fn close(mut self, ended: Result<(), Status>) {
        let farewell = async {
            if let Err(status) = ended {
                let line = String::from_utf8_lossy(&api::rest::error(status).1).into_owned();
                self.send(Message::text(line)).await?;
            }
            self.send(Message::Close(None)).await?;
            // Unread input would reset the connection, and the last message with it.
            while self.receive().await.is_ok() {}
            Ok::<(), Status>(())
        };
        drop(timeout(FAREWELL, farewell).await);
    }

    async fn receive(&mut self) -> Result<Message, Status> {
        match self.0.next().await {
            Some(Err(Error::Capacity(_))) => {
                Err(invalid(&format!("a message has more than {} KiB", MESSAGE_BYTES_MAX >> 10)))
            }
            None | Some(Err(_) | Ok(Message::Close(_))) => Err(gone()),
            Some(Ok(message)) => Ok(message),
        }
    }

    async fn send(&mut self, message: Message) -> Result<(), Status> {
        timeout(SILENCE, self.0.send(message)).await.map_err(|_| gone())?.map_err(|_| gone())
    }
}

/// The input for the command in a client's message. An acknowledgement lowers `unshown` instead.
fn input_of(message: Message, unshown: &mut usize) -> Result<Option<v1::ExecInput>, Status> {
    let note = match message {
        Message::Binary(data) => return Ok(Some(v1::ExecInput { data, ..Default::default() })),
        Message::Text(note) => serde_json::from_str::<Note>(note.as_str()),
        _ => return Ok(None),
    };
    match note.map_err(|_| invalid("a text message is not an object with shown or size"))? {
        Note::Shown(bytes) => {
            *unshown = unshown.saturating_sub(bytes);
            Ok(None)
        }
        Note::Size { rows, columns } => {
            let terminal = Some(v1::TerminalSize { rows, columns });
            Ok(Some(v1::ExecInput { terminal, ..Default::default() }))
        }
    }
}

fn text(note: &Value) -> Message {
    Message::text(note.to_string())
}

fn gone() -> Status {
    Status::cancelled("the client has gone, or no longer answers")
}

fn invalid(message: &str) -> Status {
    rejected(bad_field("message", message, "send the messages that docs/rest.md lists"))
}
