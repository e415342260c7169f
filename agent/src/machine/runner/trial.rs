//! Keeps or gives up the new system of a machine with two system slots.
//!
//! The boot loader returns to the previous system unless `host.commit_command` runs. A new system earns that by contact
//! and running jobs. Any other boot is committed at once, so that a site without a link never changes its system.

use super::{ATTEMPTS, OperationRunner, Step, failed};
use crate::{
    host_files::{Unusable, blocking, load},
    machine::{
        OperationInput,
        host_config::ConfigTrial,
        journal::{self, OperationJournal, OperationResult},
    },
};
use api::v1::HostRunState;
use guard::files::{boottime_ms, removed};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fs, io, path::Path, time::Duration};
use tokio::time::{sleep, timeout};

const FILE: &str = "trial.json";
/// The name of a problem of the host.
const NOT_COMMITTED: &str = "its system is not committed";
/// Contact and jobs must hold for this part of `host.reboot_ms`, because a job may crash soon after its start.
const STEADY_PART: u32 = 30;

/// A system that may be installed, but is not committed. Both systems read it, so fields are optional.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Trial {
    run: u64,
    /// The boot that has installed it.
    installed: Boot,
    /// The jobs that were not ready before.
    unready: BTreeSet<String>,
    /// The boot that tries it, and the time since that boot at which the trial began, in ms.
    began: Option<(String, u64)>,
    /// The boot that has given it up.
    given_up: Option<Boot>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Boot {
    id: String,
    /// The kernel's command line, which usually names the slot.
    system: String,
}

pub(super) fn is_recorded(data: &Path) -> bool {
    data.join(FILE).exists()
}

fn sync() -> io::Result<()> {
    rustix::fs::sync();
    Ok(())
}

impl Trial {
    fn save(&self, data: &Path) -> io::Result<()> {
        journal::replace(&data.join(FILE), &serde_json::to_vec(self)?)
    }
}

impl OperationRunner {
    fn present_boot(&self) -> Boot {
        let system = fs::read_to_string("/proc/cmdline").unwrap_or_default();
        Boot { id: self.boot_id().unwrap_or_default(), system }
    }

    /// It comes before the update's command, because a power cut just after that boots the new system too.
    pub(super) fn prepare_trial(&self, run: u64) -> Step {
        if !self.has_slots() {
            return Ok(());
        }
        let unready = self.situation.borrow().unready.clone();
        let trial = Trial { run, installed: self.present_boot(), unready, ..Trial::default() };
        trial.save(&self.data).map_err(|error| failed(&error))
    }

    /// Makes the next boot an ordinary one.
    pub(super) fn end_trial(&self) {
        if let Err(error) = removed(fs::remove_file(self.data.join(FILE))) {
            tracing::warn!(%error, "could not end the trial of the new system");
        }
    }

    /// Runs at each start of the agent, without waiting for an order.
    pub(super) async fn commit_or_return(&self) {
        if self.has_slots() {
            let problem = self.judge_boot().await.err();
            self.findings.send_modify(|found| {
                found.problems.extend(problem.map(|text| (NOT_COMMITTED, text)))
            });
        }
        let is_on_trial = ConfigTrial::load(&self.data).is_some();
        self.findings.send_modify(|found| found.is_on_trial = is_on_trial);
    }

    async fn judge_boot(&self) -> Result<(), String> {
        let boot = self.present_boot();
        let mut trial = match load::<Trial>(&self.data.join(FILE)) {
            Ok(trial) => trial,
            Err(Unusable::Missing) => return self.commit().await,
            // This may be the new system, so it has to earn its commit.
            Err(Unusable::Damaged | Unusable::Unreadable(_)) => Trial::default(),
        };
        match &trial.given_up {
            None if trial.installed.id == boot.id => return Ok(()),
            None => match self.try_system(&mut trial, &boot).await {
                Ok(()) => {}
                Err(reason) => return self.give_up(trial, boot, &reason).await,
            },
            Some(failed) if failed.id == boot.id => return self.reboot_to_return().await,
            // A damaged record does not tell the earlier system.
            Some(failed)
                if failed.system == boot.system
                    && boot.system != trial.installed.system
                    && !trial.installed.id.is_empty() =>
            {
                return Err("the boot loader has started the failed system again: reboot until it returns, and allow it one attempt".to_owned());
            }
            // It is committed without a trial, so that two failing systems cause no endless reboots.
            Some(_) => self.commit().await?,
        }
        self.end_trial();
        Ok(())
    }

    async fn try_system(&self, trial: &mut Trial, boot: &Boot) -> Result<(), String> {
        // A restart of the agent does not renew the time.
        if trial.began.as_ref().is_none_or(|(id, _)| *id != boot.id) {
            trial.began = Some((boot.id.clone(), boottime_ms()));
            drop(trial.save(&self.data));
        }
        let used_ms = trial.began.as_ref().map_or(0, |(_, at)| boottime_ms().saturating_sub(*at));
        let left = self.reboot_time().saturating_sub(Duration::from_millis(used_ms));
        self.report(trial.run, HostRunState::Running, "rebooted; waiting for its jobs");
        let (unready, hold) = (trial.unready.clone(), self.reboot_time() / STEADY_PART);
        self.steady(&move |job: &str| !unready.contains(job), left, hold).await?;
        self.commit().await
    }

    /// Waits at most `left` until the contact and the needed jobs have held for `hold`. Returns the reason otherwise.
    pub(super) async fn steady(
        &self,
        is_needed: &(dyn Fn(&str) -> bool + Sync),
        left: Duration,
        hold: Duration,
    ) -> Result<(), String> {
        let missing =
            |now: &OperationInput| now.unready.iter().find(|job| is_needed(job.as_str())).cloned();
        let is_well = |now: &OperationInput| now.in_contact && missing(now).is_none();
        let mut situation = self.situation.clone();
        let steady = async {
            while situation.wait_for(is_well).await.is_ok() {
                let relapse = situation.wait_for(|now| !is_well(now));
                if timeout(hold, relapse).await.is_err() {
                    return;
                }
            }
            std::future::pending().await
        };
        if timeout(left, steady).await.is_ok() {
            return Ok(());
        }
        let now = self.situation.borrow();
        Err(match missing(&now) {
            _ if !now.in_contact => "it had no contact with the control plane".to_owned(),
            Some(job) => format!("job {job} did not come back"),
            None => "its contact or its jobs were not steady".to_owned(),
        })
    }

    async fn commit(&self) -> Result<(), String> {
        let mut reason = String::new();
        for attempt in 0..ATTEMPTS {
            sleep(Duration::from_secs(u64::from(attempt) * 2)).await;
            match self.command("commit_command", &self.config.commit_command, &[]).await {
                // The command may have left the boot loader's file in the page cache.
                Ok(None) => return blocking(sync).await.map_err(|error| error.to_string()),
                Ok(Some(text)) | Err(OperationResult::Failed(text)) => reason = text,
                Err(_) => {}
            }
        }
        Err(reason)
    }

    async fn give_up(&self, mut trial: Trial, boot: Boot, reason: &str) -> Result<(), String> {
        tracing::error!(reason, "the new system is not kept: rebooting into the previous one");
        if let Some(mut journal) =
            OperationJournal::last(&self.data).filter(|run| run.ending.is_none())
        {
            let text = format!("the new system was not kept, because {reason}");
            journal.ending = Some(OperationResult::Failed(text));
            drop(journal.save(&self.data));
        }
        trial.given_up = Some(boot);
        // Without the record the previous system would be on trial too, and the machine could reboot forever.
        trial.save(&self.data).map_err(|error| format!("{reason}: reboot it by hand; {error}"))?;
        self.reboot_to_return().await
    }

    async fn reboot_to_return(&self) -> Result<(), String> {
        let journal = OperationJournal { boot_id: self.boot_id().ok(), ..Default::default() };
        let asked = self.command("reboot_command", &self.config.reboot_command, &[]).await;
        if asked != Ok(None) || self.wait_for_shutdown(&journal).await.is_err() {
            return Err(
                "its new system has failed, but it does not reboot: reboot it by hand".to_owned()
            );
        }
        Box::pin(self.judge_boot()).await
    }
}
