//! Applies a configuration, and keeps it only if a restarted agent reaches the control plane and the jobs are back.
//!
//! Only the beginning needs the order. Each start of the agent goes on with the trial by its record, and the result
//! waits in the journal for a session.

mod lease;
#[cfg(test)]
mod tests;

use super::{OperationRunner, Step, allowed, deleted, failed};
use crate::{
    config::AgentConfig,
    machine::{
        commands,
        host_config::{self, Change, ConfigTrial, Phase, Reboot, UNDOS_MAX},
        journal::{OperationJournal, OperationResult},
    },
};
use api::v1::{self, HostRunState};
use guard::files::boottime_ms;
use std::{io, time::Duration};
use tokio::time::sleep;

/// The time for contact and jobs to be back, in ms. After a reboot it is `host.reboot_ms`.
const TRIAL_MS: u64 = 120_000;
/// Contact and jobs must hold this long.
const HOLD: Duration = Duration::from_secs(10);
const RELOAD_LIMIT: Duration = Duration::from_secs(60);
const RESTORE_EVERY: Duration = Duration::from_secs(60);
const PROXY_KEYS: [&str; 2] = ["network.proxy", "network.no_proxy"];

/// Names of problems of the host.
const EDITED: &str = "a configured file was edited";
const NOT_REVERTED: &str = "its configuration could not be reverted";

/// The next step of the agent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    GoOn,
    Restart,
}

fn unchanged(reason: String) -> OperationResult {
    OperationResult::Failed(format!("nothing was changed: {reason}"))
}

fn unrecorded(error: io::Error) -> String {
    format!("it could not write its record: {error}")
}

impl OperationRunner {
    pub(crate) fn with_layer(mut self, config: &AgentConfig) -> Self {
        self.settings_check.clone_from(&config.managed.check);
        self.findings.send_modify(|found| found.problems.extend(config.managed.problems.clone()));
        self
    }

    /// Reports the committed configurations, and their files that were edited.
    pub(super) fn describe_configs(&self) {
        if !self.config.managed {
            return;
        }
        let (stamps, edited) =
            (host_config::stamps(&self.data), host_config::edited_files(&self.data));
        let paths = Vec::from_iter(edited.iter().map(|path| path.display().to_string()));
        self.findings.send_modify(|found| {
            found.configs = Some(stamps);
            found.problems.remove(EDITED);
            found.problems.extend((!paths.is_empty()).then(|| (EDITED, paths.join(", "))));
        });
    }

    fn change_for(&self, order: &v1::HostConfigOrder) -> Step<Change> {
        let change = Change::of(&self.data, order).map_err(unchanged)?;
        if let Some(check) = &self.settings_check {
            check(&change.settings).map_err(unchanged)?;
        }
        let may_reboot = !self.config.reboot_command.is_empty()
            || order.settings.contains_key("host.reboot_command")
            || order.settings.get("host.allow_reboot").is_some_and(|value| value == "true");
        if change.trial.reboot != Reboot::No && !change.is_empty && !may_reboot {
            return Err(unchanged("reboot needs the setting host.allow_reboot".to_owned()));
        }
        Ok(change)
    }

    /// Begins a change. Returns the text of a success that needs no trial; otherwise the agent has to restart.
    pub(super) async fn configure(&self, journal: &mut OperationJournal) -> Step<Option<String>> {
        allowed(self.config.managed, "managed")?;
        let now = self.situation.borrow().clone();
        now.order.filter(|order| order.id == journal.id).ok_or_else(deleted)?;
        let order = now.config.ok_or_else(|| unchanged("the order has no content".to_owned()))?;
        let mut change = self.change_for(&order)?;
        if change.is_empty {
            host_config::hold(&self.data, &order.name, change.trial.next.as_ref())
                .map_err(|error| unchanged(unrecorded(error)))?;
            self.describe_configs();
            let text = if order.stamp.is_empty() { "removed" } else { "already configured" };
            return Ok(Some(text.to_owned()));
        }
        if journal.has_tried {
            return Err(OperationResult::Failed("the record of its trial was lost".to_owned()));
        }
        if change.trial.reboot != Reboot::No {
            self.await_idle(journal).await?;
        }
        let reserve_ms = if self.may_break_contact(&change) {
            self.lease_reserve(journal.id).await
        } else {
            None
        };
        self.begin(journal.id, 0, "writing files").await?;
        // The waits may have been long.
        change = self.change_for(&order)?;
        change.trial.reserve_ms = reserve_ms;
        let trial = &mut change.trial;
        (trial.run, trial.boot_id) = (journal.id, self.boot_id()?);
        trial.ready.clone_from(&self.situation.borrow().ready);
        trial.reboot_command.clone_from(&self.config.reboot_command);
        trial.reconnects = !change.reload.is_empty() && trial.reboot == Reboot::No;
        journal.has_tried = true;
        journal.save(&self.data).map_err(|error| failed(&error))?;
        trial.save(&self.data).map_err(|error| unchanged(unrecorded(error)))?;
        if let Err(reason) = self.apply(&mut change).await {
            change.trial.give_up(&self.data, &reason);
            self.revert(change.trial, Next::Restart).await;
        }
        Ok(None)
    }

    /// Whether a quick revert could save `stop` jobs. A reboot ends them in any case.
    fn may_break_contact(&self, change: &Change) -> bool {
        let (before, after) =
            (host_config::managed_settings(&self.data).settings, &change.settings.settings);
        let has_new_proxy = PROXY_KEYS.into_iter().any(|key| before.get(key) != after.get(key));
        change.trial.reboot == Reboot::No
            && (has_new_proxy || change.has_writes() || !change.reload.is_empty())
    }

    async fn apply(&self, change: &mut Change) -> Result<(), String> {
        change.write()?;
        let reserve_ms = change.trial.reserve_ms;
        self.within_lease(reserve_ms, Box::pin(self.reload(&change.trial, &change.reload))).await?;
        change.trial.contact_until_ms = self.restart_deadline(reserve_ms).await?;
        change.trial.phase = Phase::Applied;
        change.trial.until_ms = boottime_ms() + TRIAL_MS;
        change.trial.save(&self.data).map_err(unrecorded)
    }

    async fn reload(&self, trial: &ConfigTrial, command: &str) -> Result<(), String> {
        if command.is_empty() {
            return Ok(());
        }
        self.report(trial.run, HostRunState::Running, "reloading");
        let log = host_config::record_path(&self.data, "reload.log");
        match commands::run_within(command, &log, RELOAD_LIMIT).await {
            Ok(Some(status)) if status.success() => Ok(()),
            // Its output may quote a file.
            Ok(Some(status)) if trial.has_secrets => Err(format!("reload ended with {status}")),
            Ok(Some(status)) => {
                Err(format!("reload ended with {status}{}", commands::last_words(&log)))
            }
            Ok(None) => Err("reload did not end in time".to_owned()),
            Err(error) => Err(format!("reload could not start: {error}")),
        }
    }

    /// Goes on with the trial of an earlier start, if there is one.
    pub(super) async fn follow_config_trial(&self) -> Next {
        let Some(mut trial) = ConfigTrial::load(&self.data) else { return Next::GoOn };
        // Unless the revert was recorded before this start, the agent has the settings of the trial.
        let after_revert = if trial.is_reverting() { Next::GoOn } else { Next::Restart };
        trial.review(&self.data, &self.config);
        if !trial.is_reverting() {
            match self.try_config(&mut trial).await {
                Ok(next) => return next,
                Err(reason) => trial.give_up(&self.data, &reason),
            }
        }
        self.revert(trial, after_revert).await
    }

    async fn try_config(&self, trial: &mut ConfigTrial) -> Result<Next, String> {
        if !trial.is_committed(&self.data) {
            if matches!(trial.reboot, Reboot::Due | Reboot::Asked) {
                if !self.config.reboot_command.is_empty() {
                    trial.reboot_command.clone_from(&self.config.reboot_command);
                }
                trial.reboot = Reboot::Asked;
                trial.until_ms = boottime_ms().saturating_add(self.config.reboot_ms);
                trial.save(&self.data).map_err(unrecorded)?;
                return self.reboot_for(trial).await.map(|()| Next::Restart);
            }
            self.report(trial.run, HostRunState::Running, "on trial");
            if let Some(until_ms) = trial.contact_until_ms.take() {
                if until_ms < trial.until_ms {
                    self.await_lease(until_ms).await?;
                }
                // A later start must not be held to it.
                trial.save(&self.data).map_err(unrecorded)?;
            }
            let left = Duration::from_millis(trial.until_ms.saturating_sub(boottime_ms()));
            let ready = trial.ready.clone();
            let is_needed = move |job: &str| ready.contains(job);
            self.within_lease(trial.reserve_ms, self.steady(&is_needed, left, HOLD)).await?;
            if std::mem::take(&mut trial.reconnects) {
                trial.contact_until_ms = self.restart_deadline(trial.reserve_ms).await?;
                trial.until_ms = boottime_ms() + TRIAL_MS;
                return trial.save(&self.data).map(|()| Next::Restart).map_err(unrecorded);
            }
            host_config::hold(&self.data, &trial.name, trial.next.as_ref()).map_err(unrecorded)?;
        }
        let text = if trial.next.is_some() { "configured" } else { "removed" };
        self.end_config_trial(trial, OperationResult::Succeeded(text.to_owned()));
        Ok(Next::GoOn)
    }

    /// Returns only if the agent outlives the boot, or the machine does not go down.
    async fn reboot_for(&self, trial: &ConfigTrial) -> Result<(), String> {
        if trial.reboot_command.is_empty() {
            return Err("reboot needs the setting host.allow_reboot".to_owned());
        }
        self.report(trial.run, HostRunState::Running, "rebooting");
        let journal = OperationJournal { boot_id: self.boot_id().ok(), ..Default::default() };
        let command = self.command("reboot_command", &trial.reboot_command, &[]);
        let asked = self.reporting(trial.run, "waiting to reboot", command).await;
        if asked != Ok(None) || self.wait_for_shutdown(&journal).await.is_err() {
            return Err("the machine did not reboot".to_owned());
        }
        Ok(())
    }

    /// `next` is the step that the present settings call for.
    async fn revert(&self, mut trial: ConfigTrial, next: Next) -> Next {
        let Phase::Reverting(reason) = trial.phase.clone() else { return next };
        tracing::error!(%reason, name = %trial.name, "reverting a configuration");
        let mut text = format!("reverted, because {reason}");
        if trial.undos < UNDOS_MAX {
            while let Err(error) = trial.restore() {
                // The earlier settings may bring the contact back.
                if next == Next::Restart && trial.save(&self.data).is_ok() {
                    return next;
                }
                // So may the files that are restored.
                if !std::mem::replace(&mut trial.has_undone_part, true) {
                    drop(trial.save(&self.data));
                    drop(self.reload(&trial, &trial.undo).await);
                }
                let told =
                    format!("it has failed, because {reason}, and cannot be reverted: {error}");
                self.report(trial.run, HostRunState::Failed, &told);
                self.findings.send_modify(|found| _ = found.problems.insert(NOT_REVERTED, error));
                sleep(RESTORE_EVERY).await;
            }
            self.findings.send_modify(|found| _ = found.problems.remove(NOT_REVERTED));
            (trial.undos, trial.boot_id) = (trial.undos + 1, self.boot_id().unwrap_or_default());
            drop(trial.save(&self.data));
            if let Err(error) = self.reload(&trial, &trial.undo).await {
                tracing::warn!(%error, "the reload of the earlier files has failed");
            }
            trial.undos = UNDOS_MAX;
        }
        if trial.reboot == Reboot::Done && self.boot_id().is_ok_and(|now| now == trial.boot_id) {
            // With an outdated record the machine would reboot forever.
            if trial.save(&self.data).is_err() {
                self.end_config_trial(&trial, OperationResult::Failed(text.clone()));
            }
            match self.reboot_for(&trial).await {
                Ok(()) => return Next::Restart,
                Err(_) => text += "; the earlier files need a reboot, which has failed",
            }
        }
        self.end_config_trial(&trial, OperationResult::Failed(text));
        next
    }

    fn end_config_trial(&self, trial: &ConfigTrial, ending: OperationResult) {
        let mut journal = OperationJournal::of(&self.data, trial.run);
        (journal.has_begun, journal.ending) = (true, Some(ending));
        let saved = journal.save(&self.data);
        // On a full disk the end of the trial makes room.
        let ended = trial.end(&self.data);
        if let Err(error) = saved.or_else(|_| journal.save(&self.data)).and(ended) {
            tracing::warn!(%error, "could not record the result of a configuration");
        }
        self.describe_configs();
        self.findings.send_modify(|found| found.is_on_trial = false);
    }
}
