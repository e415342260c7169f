//! Whether a change of a deployment has taken effect. Waits, Git sources and the console all use this answer.

mod pins;
mod probation;
mod replaced;
mod restore;
mod windows;

use crate::{FleetView, health::awaits_upgrade, rollback};
use api::{
    convert::rollout::progress_to_proto,
    v1::{
        self, AwaitedChange, Verdict, VerdictReason as Reason,
        VerdictState::{self, Done, Failed, NeedsPerson, Working},
        WaitGoal,
    },
    wording::{for_people, shown_status},
};
use model::{
    Deployment, DeploymentState, Name, Revision, RolloutPhase, RolloutProgress, RolloutStep,
    Timestamp, rollout_step, without_retry_note,
};

fn verdict(state: VerdictState, reason: Reason, text: String) -> Verdict {
    Verdict { state: state.into(), reason: reason.into(), text }
}

/// The earlier generation is said to run only if all its replicas are ready.
fn rollback_verdict(name: &Name, cause: &str, generation: u64, counts: &v1::Counts) -> Verdict {
    let (ready, total) = (counts.running + counts.running_earlier(), counts.total);
    let effect = if ready >= total {
        format!(", and generation {generation} keeps running")
    } else {
        format!(
            " to generation {generation}, but only {ready} of {total} replicas are known to be ready"
        )
    };
    let text =
        format!("the update of deployment {name} failed on {cause}; it was rolled back{effect}");
    verdict(Failed, Reason::Held, text)
}

impl FleetView<'_> {
    /// The progress of a deployment, with the verdict on `change`. `outage_end` is that of a recent outage of control.
    pub fn judge(
        self,
        row: &Deployment,
        outage_end: Option<Timestamp>,
        change: &AwaitedChange,
    ) -> v1::DeploymentProgress {
        let (asked, change) = (change.goal(), &windows::with_plain_goal(change));
        let facts = self.state.progress((self.tenant, row), outage_end, self.now);
        let mut progress = progress_to_proto(row, &facts);
        let moving = self.move_of(row, &facts);
        progress.leaving = moving.as_ref().map(|status| status.text.clone()).or(progress.leaving);
        progress.in_steps = self.state.is_in_steps(self.tenant, &row.meta.name).then_some(true);
        let own = match change.goal() {
            _ if row.meta.deletion.is_some() => None,
            _ if change.revision > self.state.globals.revision.0 => {
                let text =
                    format!("the control plane has not reached revision {}", change.revision);
                Some(verdict(Working, Reason::Waiting, text))
            }
            WaitGoal::Pin => Some(self.of_pin(row, change)),
            WaitGoal::Restore => Some(self.of_restore(row, change)),
            WaitGoal::Stop => Some(self.of_stop(row, &facts, &change.cluster)),
            WaitGoal::Restart => self.of_restart(row, &progress, change.revision),
            WaitGoal::Run if facts.leaving.is_empty() => self
                .of_unsent_data(row)
                .inspect(|unsent| {
                    (progress.done, progress.leaving) = (false, Some(unsent.text.clone()));
                })
                .or_else(|| replaced::verdict(self, row, change)),
            _ => replaced::verdict(self, row, change),
        };
        let goal = change.goal();
        let is_update = matches!(goal, WaitGoal::Unspecified | WaitGoal::Update | WaitGoal::Canary);
        let has_run = |own: &Verdict| change.with_data && own.state() == Done;
        let is_open = is_update && own.as_ref().is_none_or(has_run);
        let of_data = is_open.then(|| self.of_returning_data(row, change, None)).flatten();
        progress.done &= of_data.is_none();
        let outdated = self.outdated_note(row);
        progress.data_warning = self.data_warning(row, outdated.clone());
        let has_copy = progress.data_warning.is_some() && self.failed_update_advice(row).is_some();
        progress.has_copy = has_copy.then_some(true);
        let mut verdict = of_data.or(own).unwrap_or_else(|| {
            self.before_window(row, asked, self.of_newest_change(row, &progress, is_update))
        });
        if goal != WaitGoal::Pin {
            verdict = self.with_pins(row, change, verdict);
            progress.done &= row.pins.is_empty() || verdict.state() == Done;
        }
        verdict = self.of_unreached(row, verdict);
        let has_run = row.rollout.as_ref().is_some_and(|rollout| *rollout.has_run);
        let is_tried = || has_run && !self.state.is_wave_untried(self.tenant, row);
        if goal == WaitGoal::Canary && verdict.reason() == Reason::Approval && is_tried() {
            verdict.set_state(Done);
        }
        if verdict.reason() == Reason::Leaving && moving.is_some_and(|status| status.has_failed) {
            verdict.set_state(NeedsPerson);
        }
        if let Some(note) = outdated.filter(|_| verdict.state() == Working) {
            verdict.text = format!("{}; {note}", verdict.text);
        }
        if verdict.state() == Done {
            progress.probation = self.probation_note(row, change);
            if let Some(failed) = self.of_probation(row).filter(|_| is_update) {
                (verdict, progress.probation, progress.done) = (failed, None, false);
            }
        }
        // A script that reads only `done` must not take the rollback for its update.
        let done = progress.done && !(is_update && row.undone_failure().is_some());
        let rehearsal_failed = self.state.failed_rehearsal(self.tenant, row).map(|_| true);
        let (verdict, rehearsing) = (Some(verdict), self.rehearsing(row));
        v1::DeploymentProgress { verdict, done, rehearsing, rehearsal_failed, ..progress }
    }

    /// The state of the move that keeps a job on a host that has left its cluster.
    fn move_of(self, row: &Deployment, facts: &RolloutProgress<'_>) -> Option<model::MoveStatus> {
        let mut all = self.state.move_statuses(self.tenant, facts.leaving.first()?.1).into_iter();
        all.find(|status| status.job.deployment == row.meta.name)
    }

    /// The verdict while a former member of a cluster still has volumes that no job mounts.
    fn of_unsent_data(self, row: &Deployment) -> Option<Verdict> {
        let (state, tenant, name) = (self.state, self.tenant, &row.meta.name);
        let mut volumes = state.volumes_of(tenant, Some(name)).map(|(key, _)| key);
        let left = volumes.find(|key| {
            state.cluster_of(tenant, &key.host) != Some(&key.cluster)
                && state.unsent_data(tenant, &key.host).iter().any(|group| group.has(key))
        })?;
        let mut statuses = state.move_statuses(tenant, &left.host).into_iter();
        let status = statuses.find(|status| status.job.deployment == *name)?;
        let outcome = if status.has_failed { NeedsPerson } else { Working };
        Some(verdict(outcome, Reason::Leaving, status.text))
    }

    /// Names the hosts of a deployment that are in contact, but count as absent because their agents are outdated.
    fn outdated_note(self, row: &Deployment) -> Option<String> {
        let has_part = |cluster: &Name| {
            let at = (self.tenant.clone(), row.meta.name.clone(), cluster.clone());
            self.state.deployment_clusters.contains(&at)
        };
        let hosts = self.hosts().filter(|host| awaits_upgrade(host)).map(|host| &host.meta.name);
        let mut hosts =
            hosts.filter(|host| self.state.cluster_of(self.tenant, host).is_some_and(has_part));
        let first = hosts.next()?;
        let subject = match hosts.count() {
            0 => format!("host {first} has an outdated agent, and gets"),
            more => format!("host {first} and {more} more have outdated agents, and get"),
        };
        Some(format!("{subject} no changes until you run `muster host upgrade`"))
    }

    /// The verdict while the data of a rollback is not back. The earlier version may well run on the other data.
    fn of_returning_data(
        self,
        row: &Deployment,
        change: &AwaitedChange,
        only: Option<&Name>,
    ) -> Option<Verdict> {
        let (state, tenant) = (self.state, self.tenant);
        let pin = only.and_then(|cluster| row.pins.of(cluster));
        let mut since = pin.map_or(*row.note.revision, |pin| pin.since);
        if row.meta.deletion.is_some() {
            return None;
        }
        if change.with_data {
            since = since.min(Revision(change.revision));
        }
        let mut all = rollback::returns(state, tenant, row, only);
        all.retain(|set| set.restore.id >= since || change.with_data && !set.has_ended);
        if let Some(failed) = all.iter().find(|set| set.restore.failure.is_some()) {
            return Some(verdict(Failed, Reason::DataNotBack, state.restore_text(failed)));
        }
        if let Some(pending) = all.first() {
            return Some(verdict(Working, Reason::Waiting, state.restore_text(pending)));
        }
        let since = change.with_data.then_some(since)?;
        let (key, copy) = rollback::unrestored_copy(state, tenant, row, only, since)?;
        let text = format!(
            "the data of {key} is not back; `muster volume restore {}/{} --backup {}` restores its copy",
            key.deployment, key.cluster, copy.id
        );
        Some(verdict(Failed, Reason::DataNotBack, text))
    }

    /// `is_update` says whether the caller needs the version that was last asked for.
    fn of_newest_change(
        self,
        row: &Deployment,
        progress: &v1::DeploymentProgress,
        is_update: bool,
    ) -> Verdict {
        let (name, model::Counts { total, running, .. }) = (&row.meta.name, row.counts);
        let running_earlier = Some(self.state.running_earlier(self.tenant, name, None));
        let counts = v1::Counts { total, running, running_earlier, ..Default::default() };
        let status = shown_status(&row.status.text, &counts).unwrap_or(row.status.text.clone());
        let rollout = row.rollout.as_deref();
        let cause = |reason: &str| for_people(without_retry_note(reason));
        let rolled_back =
            |reason: &str, runs: u64| rollback_verdict(name, &cause(reason), runs, &counts);
        let halted = |reason, why: String| {
            verdict(NeedsPerson, reason, format!("deployment {name} is not progressing: {why}"))
        };
        let open = |state, reason, more: &str| {
            let gap = if more.is_empty() || status.contains(more) { "" } else { "; " };
            let (word, more) = (row.shown_state(), if gap.is_empty() { "" } else { more });
            verdict(state, reason, format!("deployment {name} is {word}: {status}{gap}{more}"))
        };
        let leaving = progress.leaving.as_deref().map(|text| open(Working, Reason::Leaving, text));
        if row.meta.deletion.is_some() {
            verdict(Failed, Reason::Deleted, format!("deployment {name} is being deleted"))
        } else if progress.in_steps() {
            open(Working, Reason::InSteps, "")
        } else if row.state == DeploymentState::Stopped {
            leaving.unwrap_or_else(|| halted(Reason::Stopped, "it is stopped".to_owned()))
        } else if !progress.restart_failure.is_empty() {
            failed_restart(name, progress)
        } else if let Some(paused) = rollout.filter(|own| own.phase == RolloutPhase::Paused) {
            halted(Reason::Paused, format!("its update is paused ({})", cause(&paused.reason)))
        } else if let Some(held) = rollout.filter(|own| own.phase == RolloutPhase::Held) {
            rolled_back(&held.reason, row.spec_at(held.stable).0)
        } else if let Some(failure) = row.undone_failure().filter(|_| is_update) {
            rolled_back(failure, row.meta.generation)
        } else if row.state == DeploymentState::InternalError {
            halted(Reason::Unreconciled, format!("it cannot be reconciled: {status}"))
        } else if !progress.done && self.has_failed(row) {
            verdict(Failed, Reason::JobFailed, format!("deployment {name} failed: {status}"))
        } else if let Some(leaving) = leaving {
            leaving
        } else if rollout.is_some_and(model::Rollout::awaits_approval) && !progress.restarting {
            verdict(NeedsPerson, Reason::Approval, self.approval_text(row))
        } else if is_update && self.state.waits_at_gate(self.tenant, row, None) {
            // The clusters at the gate may not be targets yet, so the counts lack them.
            open(Working, Reason::Uncertified, "")
        } else if progress.done {
            open(Done, Reason::Running, "")
        } else if row.state == DeploymentState::NoTargetClusters {
            halted(Reason::NoClusters, "it matches no cluster".to_owned())
        } else if row.targetless_since.is_some() {
            open(Working, Reason::NoClusters, "")
        } else if !progress.waiting.is_empty() {
            open(Working, Reason::Waiting, &progress.waiting)
        } else if progress.restarting {
            open(Working, Reason::Restarting, "")
        } else {
            open(Working, Reason::Updating, "")
        }
    }

    /// Says where an update that waits for approval runs, and what is left.
    pub(crate) fn approval_text(self, row: &Deployment) -> String {
        const NAMED_MAX: usize = 3;
        let name = &row.meta.name;
        let parts = self.state.deployment_clusters_of(self.tenant, name);
        let parts = parts.filter(|(_, part)| row.follows_updates(part));
        let (mut updated, rest): (Vec<_>, Vec<_>) =
            parts.partition(|(_, part)| row.revision_on(part) == row.workload_revision);
        if self.state.is_wave_untried(self.tenant, row) {
            return format!(
                "generation {} of deployment {name} is untried, because the wave that needs approval is stopped or has no jobs",
                row.meta.generation
            );
        }
        updated.retain(|(at, _)| !row.spec.is_stopped_on(&at.2));
        let places = match updated.len() {
            0 => "no cluster".to_owned(),
            1..=NAMED_MAX => Vec::from_iter(updated.iter().map(|(at, _)| at.2.as_str())).join(", "),
            number => crate::counted(number, "cluster"),
        };
        let (generation, rest) = (row.meta.generation, crate::counted(rest.len(), "more cluster"));
        format!(
            "generation {generation} of deployment {name} is on {places}, and waits for approval before it goes to {rest}"
        )
    }

    /// Whether a job has failed permanently. During a rollout, the failure of an earlier spec may be what the update
    /// repairs, and a failure that halts the rollout counts only then, so that the verdict does not change once more.
    fn has_failed(self, row: &Deployment) -> bool {
        let (tenant, name) = (self.tenant, &row.meta.name);
        let fails_with_update = || {
            let mut parts = self.state.deployment_clusters_of(tenant, name);
            parts.any(|(_, part)| {
                part.state == DeploymentState::Error
                    && row.revision_on(part) == row.workload_revision
            }) && !matches!(
                rollout_step(self.state, tenant, name, self.now),
                Some(RolloutStep::Fail { .. } | RolloutStep::Halt { .. })
            )
        };
        row.state == DeploymentState::Error
            && !row.status.retryable
            && (row.rollout.is_none() || fails_with_update())
    }

    /// The verdict on a restart of the running versions. Any other restart is an update.
    fn of_restart(
        self,
        row: &Deployment,
        progress: &v1::DeploymentProgress,
        revision: u64,
    ) -> Option<Verdict> {
        let name = &row.meta.name;
        if !progress.restart_failure.is_empty() {
            return Some(failed_restart(name, progress));
        }
        if progress.restarting {
            let text = format!("deployment {name} has not restarted: {}", progress.waiting);
            return Some(verdict(Working, Reason::Restarting, text.trim_end_matches(": ").into()));
        }
        let mut parts = self.state.deployment_clusters_of(self.tenant, name);
        parts
            .any(|(_, part)| {
                part.restart.as_ref().is_some_and(|own| (1..=own.id.0).contains(&revision))
            })
            .then(|| verdict(Done, Reason::Running, format!("deployment {name} has restarted")))
    }

    /// The verdict on a stop of one cluster, or of all if `cluster` is empty.
    fn of_stop(self, row: &Deployment, facts: &RolloutProgress<'_>, cluster: &str) -> Verdict {
        let (name, only) = (&row.meta.name, Name::new(cluster).ok());
        if !only.as_ref().map_or(*row.spec.stopped, |only| row.spec.is_stopped_on(only)) {
            let by = only.map_or_else(|| format!(" by {}", row.note.by), |_| String::new());
            let text = format!("deployment {name} was started again{by}");
            return verdict(Failed, Reason::Replaced, text);
        }
        let is_meant = |own: &Name| only.as_ref().is_none_or(|only| only == own);
        let working = |why: &str| {
            verdict(Working, Reason::Leaving, format!("deployment {name} has not stopped: {why}"))
        };
        if let Some((_, host)) = facts.leaving.iter().find(|(cluster, _)| is_meant(cluster)) {
            return working(&format!("a job has yet to stop on host {host}"));
        }
        // Without a single host in contact nothing was seen.
        let jobs = self.state.jobs_of(self.tenant, name).filter(|(key, _)| is_meant(&key.cluster));
        let mut copies = jobs.flat_map(|(_, job)| &job.placements).peekable();
        if copies.peek().is_some() && !copies.any(model::has_stopped) {
            return working("its hosts are out of contact");
        }
        let place = only.as_ref().map(|only| format!(" on {only}")).unwrap_or_default();
        verdict(Done, Reason::Stopped, format!("deployment {name} has stopped{place}"))
    }
}

fn failed_restart(name: &Name, progress: &v1::DeploymentProgress) -> Verdict {
    let text = format!("the restart of deployment {name} failed on {}", progress.restart_failure);
    verdict(Failed, Reason::RestartFailed, text)
}
