//! Tries commands on a fork of the state, without proposing them.

use crate::{
    NodeContext, access::AuthorizedCall, blocking::aside, grpc_status, limits::WorkPermit,
    validation_time::ValidationTime,
};
use consensus::Ledger;
use model::{Caller, Command, Globals, Outcome, RequestId, RowChange, Stamp, State};
use planner::Forecast;
use tonic::Status;

/// Jobs in a state whose forecast takes less than a few milliseconds.
const FORECAST_HERE_JOBS: usize = 2_000;

impl NodeContext {
    /// The outcome that a command would have on this node's state. Changes and proposes nothing.
    pub fn dry_run(&self, caller: Caller, command: &Command) -> Outcome {
        self.try_on(
            &mut self.ledger.read(State::clone),
            caller,
            command,
            &ValidationTime::default(),
        )
        .0
    }

    /// [`NodeContext::dry_run`], with the effect on jobs. A large fleet or a costly command takes another thread,
    /// because this one serves everybody.
    pub async fn forecast<T>(
        &self,
        call: &AuthorizedCall<T>,
        command: Command,
    ) -> Result<(Outcome, Forecast), Status> {
        let (mut before, context, caller) =
            (self.ledger.read(State::clone), self.clone(), call.caller.clone());
        let is_small = before.jobs.len() + before.clusters.len() <= FORECAST_HERE_JOBS
            && !before.is_costly(&command);
        let make = move || {
            let revision = before.globals.revision;
            before.finish_work_for(std::slice::from_ref(&command));
            let mut after = before.clone();
            let (outcome, changes) =
                context.try_on(&mut after, caller, &command, &ValidationTime::default());
            (
                Outcome { revision, ..outcome },
                planner::forecast_of(&command, [&before, &after], &changes),
            )
        };
        if is_small { Ok(make()) } else { self.plan(call, make).await.map(|(made, _)| made) }
    }

    /// Tries a costly command before it enters the log, which checks only a part of its values and makes every node wait.
    /// The caller keeps the turn until the command is applied.
    pub async fn try_if_costly<T>(
        &self,
        call: &AuthorizedCall<T>,
        command: &Command,
        request_id: Option<&RequestId>,
    ) -> Result<Option<WorkPermit>, Status> {
        if !self.ledger.read(|state| state.is_costly(command) || lacks_package(state, command)) {
            return Ok(None);
        }
        self.linearize(call.deadline).await?;
        if request_id.is_some_and(|id| self.ledger.read(|state| state.answer_to(id).is_some())) {
            return Ok(None);
        }
        let (context, caller, command) = (self.clone(), call.caller.clone(), command.clone());
        let (outcome, turn) = self.plan(call, move || context.dry_run(caller, &command)).await?;
        outcome.result.map(|_| Some(turn)).map_err(|rejection| grpc_status::of_decision(&rejection))
    }

    /// Runs `work` on another thread, in a turn of the caller's party. The work continues if its caller leaves, so it
    /// holds the turn.
    pub async fn plan<T, R: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<(R, WorkPermit), Status> {
        let turn = self.turns.plans.wait(&call.party(self), 1, call.deadline).await?;
        aside(move || (work(), turn)).await
    }

    /// Applies a command to a fork of the state.
    pub fn try_on(
        &self,
        fork: &mut State,
        caller: Caller,
        command: &Command,
        time: &ValidationTime,
    ) -> (Outcome, Vec<RowChange>) {
        if let Some(rejected) = consensus::rejected_by_level(command, fork) {
            return (rejected, Vec::new());
        }
        let Globals { revision, feature_level, .. } = fork.globals;
        let stamp = Stamp { time: self.clock.now(), feature_level, caller, request_id: None };
        let applied = consensus::try_out(fork, &stamp, command, &|matches| time.run(matches));
        (Outcome { revision, ..applied.outcome }, applied.changes)
    }
}

/// Whether a command has values for the parameters of a package that this node may not have yet.
fn lacks_package(state: &State, command: &Command) -> bool {
    match command {
        Command::Batch(commands) | Command::BatchSince { commands, .. } => {
            commands.iter().any(|command| lacks_package(state, command))
        }
        Command::ApplyDeployment { tenant, spec, .. } => {
            let has_values = !spec.parameters.is_empty()
                || spec.on_clusters.iter().any(|overrides| !overrides.parameters.is_empty());
            has_values
                && !state.packages.contains(&(
                    tenant.clone(),
                    spec.package.clone(),
                    spec.version.clone(),
                ))
        }
        _ => false,
    }
}
