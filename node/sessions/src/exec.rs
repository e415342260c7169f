//! Connects an operator with a command in a job, or with a forwarded port.
//!
//! The agent hears of the command in its session and calls back, once for each command. Then the node passes messages
//! from one call to the other. Neither waits for the session, which has the leases, and neither ends with it.

use super::{Sessions, logs::SessionCommand};
use api::{BoxStream, limits::HOST_WAIT_MAX, v1};
use consensus::Ledger;
use futures::{StreamExt, TryStreamExt, future, stream};
use model::{HostState, State};
use node_core::{limits::PoolShare, rows::HostKey};
use std::{collections::BTreeMap, sync::Mutex};
use storage::lock;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tonic::Status;

/// An operator's messages to a command. The first one names it.
pub type ExecInputs = BoxStream<'static, Result<v1::ExecInput, Status>>;

/// The messages of a command.
pub(crate) type ExecOutputs = BoxStream<'static, Result<v1::ExecOutput, Status>>;

/// A command whose agent has not called yet.
struct Waiting {
    host: HostKey,
    input: ExecInputs,
    answer: oneshot::Sender<Result<ExecOutputs, Status>>,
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
    _slot: PoolShare,
}

impl Drop for EndExec {
    fn drop(&mut self) {
        drop(self.sessions.inner.execs.take(self.id, &self.host));
        // If this fails, the command ends with its call.
        if let Some(commands) = self.sessions.commands_of(&self.host) {
            drop(commands.try_send(SessionCommand::EndExec(self.id)));
        }
    }
}

impl Sessions {
    /// Runs a command on a host with a session on this node. Returns its output.
    ///
    /// # Errors
    /// As [`Sessions::read_logs`]; the output has `HOST_NOT_CONNECTED` if the agent does not call back in time.
    pub fn exec(&self, host: &HostKey, input: ExecInputs) -> Result<ExecOutputs, Status> {
        Ok(self.call_back(host, self.request_to(host)?, input))
    }

    /// Like [`Sessions::exec`], for a forwarded connection. A browser opens many, so they have slots of their own.
    pub fn forward(&self, host: &HostKey, input: ExecInputs) -> Result<ExecOutputs, Status> {
        Ok(self.call_back(host, self.request_in(&self.inner.forward_slots, host)?, input))
    }

    /// A slot for a stream that has a connection of its own between this node and another.
    pub fn forward_slot(&self, tenant: &model::Name) -> Result<PoolShare, Status> {
        self.inner.forward_slots.one_for(tenant)
    }

    /// The wait for the agent is a part of the output, so that it does not count towards the deadline of a call.
    fn call_back(
        &self,
        host: &HostKey,
        (commands, slot, id): (mpsc::Sender<SessionCommand>, PoolShare, u64),
        input: ExecInputs,
    ) -> ExecOutputs {
        let (answer, answered) = oneshot::channel();
        self.inner.execs.add(id, Waiting { host: host.clone(), input, answer });
        let (sessions, host) = (self.clone(), host.clone());
        let end = EndExec { sessions: sessions.clone(), host: host.clone(), id, _slot: slot };
        let output = async move {
            let answer = tokio::select! {
                biased;
                answer = timeout(HOST_WAIT_MAX, answered) => answer.ok().and_then(Result::ok),
                never = sessions.ask_to_call(&host, id, commands) => match never {},
            };
            answer.unwrap_or_else(|| match sessions.commands_of(&host) {
                Some(_) => Err(api::status::host_silent("the host's agent did not answer in time")),
                None => Err(api::status::host_not_connected()),
            })
        };
        Box::pin(stream::once(output).try_flatten().map(move |message| {
            let _end = &end;
            let message = message?;
            match message.rejection.clone().map(api::convert::rejection::from_proto) {
                Some(Ok(rejection) | Err(rejection)) => Err(api::status::rejected(&rejection)),
                None => Ok(message),
            }
        }))
    }

    /// Asks in each session of the host, because a request may be lost with its session. Only one call gets the command.
    async fn ask_to_call(
        &self,
        host: &HostKey,
        id: u64,
        mut commands: mpsc::Sender<SessionCommand>,
    ) -> ! {
        loop {
            if commands.send(SessionCommand::Exec(id)).await.is_ok() {
                commands.closed().await;
            }
            sleep(crate::SWEEP).await;
            commands = self.commands_of(host).unwrap_or(commands);
        }
    }

    /// The messages for a host's command, in exchange for its output.
    ///
    /// # Errors
    /// NOT_FOUND when no operator waits for this command of the host. `OVERLOADED` when the output `is_relayed` by
    /// another node, and this one has no slot for that connection.
    pub fn answer_exec(
        &self,
        (host, id): (&HostKey, u64),
        output: ExecOutputs,
        is_relayed: bool,
    ) -> Result<ExecInputs, Status> {
        let gone = || Status::not_found("no operator is waiting for this command");
        let Waiting { input, answer, .. } = self.inner.execs.take(id, host).ok_or_else(gone)?;
        let slot = match is_relayed.then(|| self.forward_slot(&host.0)).transpose() {
            Ok(slot) => slot,
            Err(full) => {
                drop(answer.send(Err(full.clone())));
                return Err(full);
            }
        };
        let output = output.inspect(move |_| {
            let _slot = &slot;
        });
        answer.send(Ok(output.boxed())).map_err(|_| gone())?;
        // A host that is in other hands need not end its call with its session.
        let (ledger, host) = (self.context().ledger.clone(), host.clone());
        Ok(Box::pin(input.take_while(move |_| {
            future::ready(ledger.read(|state: &State| {
                state.host(&host.0, &host.1).is_some_and(|row| row.state != HostState::Untrusted)
            }))
        })))
    }
}
