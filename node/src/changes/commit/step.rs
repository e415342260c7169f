//! Proposes the result of a commit: its batch, its wait or its rejection.

use super::{SyncResult, Work, errors, select::Selection, trial::Trial};
use crate::changes::ChangeApplier;
use api::v1;
use consensus::Ledger;
use model::{
    Command, CommitError, CommitInfo, CommitResult, CommitWarning, Rejection, Reply, SourceCommand,
    SourceStep, State, limits::COMMIT_NOTES_KEPT,
};
use node_core::grpc_status;
use tonic::Status;

fn warnings_of(trial: &Trial) -> Vec<CommitWarning> {
    let stored = |warning: &v1::Warning| {
        let v1::Warning { resource, code, message } = warning.clone();
        CommitWarning { resource, code, message }
    };
    trial.response.warnings.iter().take(COMMIT_NOTES_KEPT).map(stored).collect()
}

impl Work {
    fn command(&self, step: SourceStep) -> Command {
        let (tenant, source) = (self.tenant.clone(), self.source.clone());
        Command::Source(Box::new(SourceCommand { tenant, source, step }))
    }

    /// The last command of a trial. It has the guard of the trial's own state, because a plan needs none.
    pub(super) fn trial_step(&self, state: &State, selection: &Selection) -> Command {
        self.command(SourceStep::Apply {
            guard: state.source_guard(&self.tenant, &self.source).unwrap_or_default(),
            commit: self.info.clone(),
            inventory: selection.inventory.clone(),
            removals: Vec::new(),
            approval: None,
            warnings: Vec::new(),
        })
    }

    /// The causes and the warnings with which this commit is applied already.
    fn earlier_record(&self, state: &State) -> Option<(CommitInfo, Vec<CommitWarning>)> {
        let newest = state.source_sync(&self.tenant, &self.source)?.commits.first()?;
        let is_applied = matches!(newest.result, CommitResult::Applied { .. });
        (is_applied && newest.info.id == self.info.id)
            .then(|| (newest.info.clone(), newest.warnings.clone()))
    }
}

impl ChangeApplier {
    /// Proposes the commands of a trial, which it takes.
    pub(super) async fn propose_commit(
        &self,
        work: &Work,
        selection: &Selection,
        trial: &mut Trial,
    ) -> Result<Result<(), Rejection>, Status> {
        let mut commands = std::mem::take(&mut trial.commands);
        let earlier = self.context.ledger.read(|state| work.earlier_record(state));
        let (commit, warnings) = earlier
            .filter(|_| commands.is_empty())
            .unwrap_or_else(|| (work.with_causes(selection), warnings_of(trial)));
        let step = SourceStep::Apply {
            guard: work.guard,
            commit,
            inventory: selection.inventory.clone(),
            removals: trial.verdict.lines_of_losses(),
            approval: work.is_approved(trial).then(|| trial.plan_id.clone()),
            warnings,
        };
        if commands.is_empty() {
            return self.record(work, step).await.map(Ok);
        }
        commands.push(work.command(step));
        let batch = match trial.since {
            Some(since) => Command::BatchSince { since, commands },
            None => Command::Batch(commands),
        };
        let outcome = self.context.propose(work.call(()).caller, None, batch, work.deadline).await;
        Ok(outcome.map_err(errors::of_whole)?.result.map(drop))
    }

    pub(super) async fn record_waiting(
        &self,
        work: &Work,
        trial: &Trial,
    ) -> Result<SyncResult, Status> {
        let step = SourceStep::Wait {
            guard: work.guard,
            commit: work.info.clone(),
            plan_id: trial.plan_id.clone(),
            removals: trial.asked.clone(),
            warnings: warnings_of(trial),
        };
        self.record(work, step).await.map(|()| SyncResult::Waiting)
    }

    pub(super) async fn record_rejection(
        &self,
        work: &Work,
        v1::ManifestErrors { errors, total }: v1::ManifestErrors,
    ) -> Result<SyncResult, Status> {
        let stored = |error| {
            let v1::ManifestError { file, document, line, column, field, reason, message, remedy } =
                error;
            CommitError { file, document, line, column, field, reason, message, remedy }
        };
        let errors = errors.into_iter().take(COMMIT_NOTES_KEPT).map(stored).collect();
        let step =
            SourceStep::Reject { guard: work.guard, commit: work.info.clone(), errors, total };
        self.record(work, step).await.map(|()| SyncResult::Rejected)
    }

    /// Proposes a step by itself, unless it would leave the source's row as it is.
    async fn record(&self, work: &Work, step: SourceStep) -> Result<(), Status> {
        let (call, command) = (work.call(()), work.command(step));
        let (caller, own) = (call.caller.clone(), command.clone());
        let tried = move |changes: &Self| Ok(changes.context.dry_run(caller, &own).result);
        let tried = self.compute(&call, tried).await?;
        match tried {
            Ok(Reply::Done { changed: false, .. }) => Ok(()),
            Ok(_) => {
                self.context.decided(call.caller, None, command, work.deadline).await.map(drop)
            }
            Err(rejection) => Err(grpc_status::of_rejection(&rejection)),
        }
    }
}
