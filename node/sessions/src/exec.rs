//! Connects an operator with a command in a job, or with a forwarded port.
//!
//! The agent hears of the command in its session and calls back, once for each command. Then the node passes messages
//! from one call to the other. Neither waits for the session, which has the leases.

use super::{Sessions, logs::SessionCommand};
use api::{BoxStream, v1};
use consensus::Ledger;
use futures::{StreamExt, future};
use model::{HostState, State};
use node_core::{limits::PoolShare, rows::HostKey};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};
use storage::lock;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tonic::{Status, Streaming};

/// An operator's messages to a command. The first one names it.
pub type ExecInputs = BoxStream<'static, Result<v1::ExecInput, Status>>;

/// A command whose agent has not called yet.
struct Waiting {
    host: HostKey,
    input: ExecInputs,
    answer: oneshot::Sender<Streaming<v1::ExecOutput>>,
}

/// The commands whose agents have not called yet, by id.
#[derive(Default)]
pub(crate) struct ExecCalls(Mutex<BTreeMap<u64, Waiting>>);

impl ExecCalls {
    fn add(&self, id: u64, waiting: Waiting) {
        lock(&self.0).insert(id, waiting);
    }

    fn take(&self, id: u64, host: &HostKey) -> Option<Waiting> {
        let mut calls = lock(&self.0);
        calls.get(&id).filter(|waiting| waiting.host == *host)?;
        calls.remove(&id)
    }
}

/// Ends a command when its operator has gone, in whatever way.
struct EndExec {
    sessions: Sessions,
    host: HostKey,
    id: u64,
    commands: mpsc::Sender<SessionCommand>,
    _slot: PoolShare,
}

impl Drop for EndExec {
    fn drop(&mut self) {
        drop(self.sessions.inner.execs.take(self.id, &self.host));
        // If this fails, the command ends with its call.
        drop(self.commands.try_send(SessionCommand::EndExec(self.id)));
    }
}

impl Sessions {
    /// Runs a command on a host with a session on this node. Returns its output.
    ///
    /// # Errors
    /// As [`Sessions::read_logs`]; UNAVAILABLE `HOST_NOT_CONNECTED` too if the agent does not call back in time.
    pub async fn exec(
        &self,
        host: &HostKey,
        input: ExecInputs,
    ) -> Result<BoxStream<'static, Result<v1::ExecOutput, Status>>, Status> {
        self.call_back(host, self.request_to(host)?, input).await
    }

    /// Like [`Sessions::exec`], for a forwarded connection. A browser opens many, so they have slots of their own.
    pub async fn forward(
        &self,
        host: &HostKey,
        input: ExecInputs,
    ) -> Result<BoxStream<'static, Result<v1::ExecOutput, Status>>, Status> {
        self.call_back(host, self.request_in(&self.inner.forward_slots, host)?, input).await
    }

    /// A slot for a forwarded connection that this node relays to another.
    pub fn forward_slot(&self, tenant: &model::Name) -> Result<PoolShare, Status> {
        self.inner.forward_slots.one_for(tenant)
    }

    async fn call_back(
        &self,
        host: &HostKey,
        (commands, slot, id): (mpsc::Sender<SessionCommand>, PoolShare, u64),
        input: ExecInputs,
    ) -> Result<BoxStream<'static, Result<v1::ExecOutput, Status>>, Status> {
        let (answer, answered) = oneshot::channel();
        self.inner.execs.add(id, Waiting { host: host.clone(), input, answer });
        let (sessions, host) = (self.clone(), host.clone());
        let end = EndExec { sessions, host, id, commands: commands.clone(), _slot: slot };
        let asked = async {
            commands.send(SessionCommand::Exec(id)).await.ok()?;
            answered.await.ok()
        };
        let limit = Duration::from_millis(self.config().hello_ms);
        let output = timeout(limit, asked).await.ok().flatten();
        let output = output.ok_or_else(api::status::host_not_connected)?;
        Ok(Box::pin(output.map(move |message| {
            let _end = &end;
            let message = message?;
            match message.rejection.clone().map(api::convert::rejection::from_proto) {
                Some(Ok(rejection) | Err(rejection)) => Err(api::status::rejected(&rejection)),
                None => Ok(message),
            }
        })))
    }

    /// The messages for a command, in exchange for its output. The output begins with the command's id.
    ///
    /// # Errors
    /// NOT_FOUND when no operator waits for this command of the host.
    pub(crate) async fn answer_exec(
        &self,
        host: &HostKey,
        mut output: Streaming<v1::ExecOutput>,
    ) -> Result<ExecInputs, Status> {
        let limit = Duration::from_millis(self.config().hello_ms);
        let first = timeout(limit, output.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for the id"))??;
        let waiting = first.and_then(|first| self.inner.execs.take(first.id, host));
        let gone = || Status::not_found("no operator is waiting for this command");
        let Waiting { input, answer, .. } = waiting.ok_or_else(gone)?;
        answer.send(output).map_err(|_| gone())?;
        // A host that is in other hands need not end its call with its session.
        let (ledger, host) = (self.context().ledger.clone(), host.clone());
        Ok(Box::pin(input.take_while(move |_| {
            future::ready(ledger.read(|state: &State| {
                state.host(&host.0, &host.1).is_some_and(|row| row.state != HostState::Untrusted)
            }))
        })))
    }
}
