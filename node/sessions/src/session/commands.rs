//! Passes the requests of operators to the agent.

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
}
