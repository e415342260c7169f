//! Passes the requests of operators to the agent, and its logs to them.

use super::{AgentGone, Session, cancel};
use crate::logs::SessionCommand;
use api::v1::{self, control_message};

impl Session {
    pub(super) async fn handle_command(&mut self, ask: SessionCommand) -> Result<(), AgentGone> {
        match ask {
            SessionCommand::Start(request, reader) => {
                self.readers.add(request.id, reader);
                self.send(control_message::Message::LogRequest(*request)).await
            }
            SessionCommand::More(more) if self.readers.holds(more.id) => {
                self.send(control_message::Message::LogMore(more)).await
            }
            SessionCommand::Exec(id) => {
                self.send(control_message::Message::ExecRequest(v1::ExecRequest { id })).await
            }
            SessionCommand::Usage(request) => {
                self.send(control_message::Message::UsageRequest(*request)).await
            }
            SessionCommand::EndExec(id) => self.send(cancel(id)).await,
            SessionCommand::Cancel(id) if self.readers.remove(id) => self.send(cancel(id)).await,
            SessionCommand::More(_) | SessionCommand::Cancel(_) => Ok(()),
        }
    }

    pub(super) async fn pass_log(&mut self, part: v1::LogPart) -> Result<(), AgentGone> {
        let (id, number) = (part.id, part.number);
        if !self.readers.pass(part) {
            self.send(cancel(id)).await?;
        }
        if number == 0 {
            return Ok(());
        }
        // Also for a log that nobody reads any more: the part has left the link.
        self.send(control_message::Message::LogReceipt(v1::LogReceipt { id, number })).await
    }
}
