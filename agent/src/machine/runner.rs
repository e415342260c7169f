//! Takes the steps of the ordered run, and looks for updates in between.

mod configure;
mod idle;
mod kubernetes;
mod os_update;
mod trial;

use super::{
    AgentUpgrade, Handover, HostKubernetes, OperationHandle, OperationInput, OperationOrder,
    OperationOutput, commands,
    host_config::ConfigTrial,
    journal::{OperationJournal, OperationResult},
    probation, programs, units,
};
use crate::{
    config::{MachineConfig, SettingsCheck},
    images::{HostImages, distribution::DistributionSource},
};
use api::v1;
use model::{Digest, HostAction, Name};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

/// Attempts of a command or a download.
const ATTEMPTS: u32 = 3;
const POLL: Duration = Duration::from_millis(200);
/// The interval of reports about a long command.
const REPORT_MINUTES: u64 = 10;

/// The name of a problem of the host.
const UPGRADE_UNDONE: &str = "its upgraded agent kept failing";

pub(crate) struct OperationRunner {
    config: MachineConfig,
    data: PathBuf,
    /// The folder of the installed kernels.
    pub(super) kernels: PathBuf,
    images: (Arc<dyn HostImages>, Name),
    /// `None` on a host whose settings name no kubeconfig.
    kubernetes: Option<(HostKubernetes, Arc<dyn DistributionSource>)>,
    settings_check: Option<SettingsCheck>,
    situation: watch::Receiver<OperationInput>,
    findings: watch::Sender<OperationOutput>,
}

/// A step that fails ends its run.
type Step<T = ()> = Result<T, OperationResult>;

fn failed(error: &io::Error) -> OperationResult {
    OperationResult::Failed(format!("could not use the agent's folder: {error}"))
}

fn allowed(is_allowed: bool, setting: &str) -> Step {
    is_allowed.then_some(()).ok_or_else(|| {
        OperationResult::Skipped(format!(
            "the host does not allow it: set host.{setting} of its agent"
        ))
    })
}

fn deleted() -> OperationResult {
    OperationResult::Skipped("the operation was deleted".to_owned())
}

impl OperationRunner {
    pub(crate) fn new(
        mut config: MachineConfig,
        data: &Path,
        images: (Arc<dyn HostImages>, Name),
    ) -> (Self, OperationHandle) {
        let (tell, situation) = watch::channel(OperationInput::default());
        let undone = probation::verdict(data).map(|text| (UPGRADE_UNDONE, text));
        let problems = undone.into_iter().chain(os_update::correct_commands(&mut config)).collect();
        os_update::use_built_in_commands(&mut config);
        let (findings, found) = watch::channel(OperationOutput {
            program: programs::running(),
            problems,
            is_on_trial: trial::is_recorded(data) || ConfigTrial::load(data).is_some(),
            ..OperationOutput::default()
        });
        let (data, kernels) = (data.to_owned(), "/boot".into());
        let (kubernetes, settings_check) = (None, None);
        let runner =
            Self { config, data, kernels, images, kubernetes, settings_check, situation, findings };
        runner.describe_configs();
        (runner, OperationHandle { situation: tell, findings: found })
    }

    /// Ends only if a program has to start.
    pub(crate) async fn run(mut self) -> Handover {
        if let Some(sign) = programs::trial_sign() {
            if self.situation.wait_for(|now| now.in_contact).await.is_ok() {
                drop(std::fs::write(sign, ""));
            }
            return std::future::pending().await;
        }
        let upkeep = Box::pin(units::maintain(
            self.data.clone(),
            self.situation.clone(),
            self.findings.clone(),
        ));
        tokio::select! {
            biased;
            never = upkeep => match never {},
            handover = self.follow_orders() => handover,
        }
    }

    async fn follow_orders(&mut self) -> Handover {
        Box::pin(self.commit_or_return()).await;
        if Box::pin(self.follow_config_trial()).await == configure::Next::Restart {
            return Handover::Restart;
        }
        let (mut done, mut check_at) = (None, Instant::now());
        loop {
            let is_new =
                |now: &OperationInput| now.order.is_some_and(|order| Some(order.id) != done);
            let mut situation = self.situation.clone();
            let check = async {
                sleep_until(check_at).await;
                self.describe_configs();
                drop(self.check().await);
            };
            let order = tokio::select! {
                biased;
                Some(order) = async { situation.wait_for(is_new).await.ok()?.order } => Some(order),
                () = check => None,
                () = Box::pin(self.watch_kubernetes()) => None,
            };
            if let Some(order) = order {
                if let Some(handover) = self.carry_out(order).await {
                    return handover;
                }
                done = Some(order.id);
            } else {
                check_at = Instant::now() + Duration::from_millis(self.config.check_every_ms);
            }
        }
    }

    fn report(&self, id: u64, state: v1::HostRunState, text: &str) {
        tracing::info!(?state, text, "operation");
        let report = v1::HostRunReport { id, state: state.into(), text: text.to_owned() };
        self.findings.send_modify(|found| found.report = Some(report));
    }

    async fn carry_out(&mut self, order: OperationOrder) -> Option<Handover> {
        let mut journal = OperationJournal::of(&self.data, order.id);
        if !std::mem::replace(&mut journal.has_begun, true) {
            let late = || {
                OperationResult::Skipped("the order reached the host after its window".to_owned())
            };
            journal.ending = journal
                .save(&self.data)
                .err()
                .map(|error| failed(&error))
                .or(order.is_late.then(late));
        }
        let ending = match (journal.ending.clone(), order.action) {
            (Some(ending), _) => Err(ending),
            (None, HostAction::Reboot) => {
                self.reboot(&mut journal).await.map(|()| "rebooted".to_owned())
            }
            (None, HostAction::Update) => Box::pin(self.update(&mut journal)).await,
            (None, HostAction::Upgrade(image))
                if programs::running() == Some(image.to_string()) =>
            {
                probation::begin(&self.data, &self.config.boot_id_file);
                self.findings.send_modify(|found| _ = found.problems.remove(UPGRADE_UNDONE));
                Ok("it already runs this program".to_owned())
            }
            (None, HostAction::Upgrade(image)) => match self.upgrade(&mut journal, image).await {
                Ok(upgrade) => return Some(Handover::Upgrade(Box::new(upgrade))),
                Err(ending) => Err(ending),
            },
            (None, HostAction::Configure) => {
                let ending = Box::pin(self.configure(&mut journal)).await.transpose();
                let Some(ending) = ending else { return Some(Handover::Restart) };
                ending
            }
            (
                None,
                HostAction::InstallKubernetes
                | HostAction::UpgradeKubernetes
                | HostAction::RemoveKubernetes,
            ) => Err(Box::pin(self.change_kubernetes(order)).await),
        };
        let overdue = journal.overdue.as_ref().map(|application| {
            format!("; application {application} was still busy at the end of its maxDefer")
        });
        let ending = ending.map(|text| text + &overdue.unwrap_or_default());
        let ending = ending.map_or_else(|ending| ending, OperationResult::Succeeded);
        journal.ending = Some(ending.clone());
        if let Err(error) = journal.save(&self.data) {
            tracing::warn!(%error, "could not save the result of an operation");
        }
        match &ending {
            OperationResult::Succeeded(text) => {
                self.report(order.id, v1::HostRunState::Succeeded, text)
            }
            OperationResult::Failed(text) => self.report(order.id, v1::HostRunState::Failed, text),
            OperationResult::Skipped(text) => {
                self.report(order.id, v1::HostRunState::Skipped, text)
            }
        }
        None
    }

    /// Waits before a repeated attempt, and makes sure that the run is still ordered.
    async fn begin(&self, id: u64, attempt: u32, step: &str) -> Step {
        if attempt > 0 {
            sleep(Duration::from_millis(planner::retry::next_delay_ms(id, attempt))).await;
        }
        let order = self
            .situation
            .clone()
            .wait_for(|now| now.in_contact)
            .await
            .ok()
            .and_then(|now| now.order);
        if order.is_none_or(|order| order.id != id) {
            return Err(deleted());
        }
        self.report(id, v1::HostRunState::Running, step);
        Ok(())
    }

    /// Waits for a command, which has its own limit. Control fails a run whose report stays the same for too long.
    async fn reporting<T>(&self, id: u64, step: &str, command: impl Future<Output = T>) -> T {
        let (mut command, mut minutes) = (Box::pin(command), 0);
        loop {
            if let Ok(result) = timeout(Duration::from_mins(REPORT_MINUTES), &mut command).await {
                return result;
            }
            minutes += REPORT_MINUTES;
            self.report(id, v1::HostRunState::Running, &format!("{step} for {minutes} minutes"));
        }
    }

    /// Ends a download, which may take days, when its run is no longer ordered.
    async fn while_ordered<T>(&self, id: u64, download: impl Future<Output = T>) -> Step<T> {
        let mut situation = self.situation.clone();
        let is_over = |now: &OperationInput| now.order.is_none_or(|order| order.id != id);
        tokio::select! {
            biased;
            ended = download => Ok(ended),
            _ = situation.wait_for(is_over) => Err(deleted()),
        }
    }

    /// Returns the reason if the command has failed and may be tried again.
    async fn command(
        &self,
        setting: &str,
        command: &str,
        variables: &commands::Variables,
    ) -> Step<Option<String>> {
        let log = self.data.join("operation.log");
        match commands::run(command, variables, &log).await {
            // The shutdown may kill the command that began it.
            Ok(status)
                if status.success() || status.code().is_none() && setting == "reboot_command" =>
            {
                Ok(None)
            }
            Ok(status) => Ok(Some(format!(
                "host.{setting} ended with {status}{}",
                commands::last_words(&log)
            ))),
            Err(error) => Err(OperationResult::Failed(format!("host.{setting}: {error}"))),
        }
    }

    fn reboot_time(&self) -> Duration {
        Duration::from_millis(self.config.reboot_ms)
    }

    fn boot_id(&self) -> Step<String> {
        let file = &self.config.boot_id_file;
        let text = std::fs::read_to_string(file).map_err(|error| {
            OperationResult::Failed(format!("could not read {}: {error}", file.display()))
        })?;
        Ok(text.trim().to_owned())
    }

    async fn reboot(&mut self, journal: &mut OperationJournal) -> Step {
        if journal.boot_id.is_none() {
            allowed(!self.config.reboot_command.is_empty(), "allow_reboot")?;
            self.await_idle(journal).await?;
            (journal.boot_id, journal.unready) =
                (Some(self.boot_id()?), self.situation.borrow().unready.clone());
        }
        let mut problem = "the machine did not reboot".to_owned();
        while journal.boot_id == Some(self.boot_id()?) {
            if journal.reboots >= ATTEMPTS {
                return Err(OperationResult::Failed(problem));
            }
            self.begin(journal.id, journal.reboots, "rebooting").await?;
            journal.reboots += 1;
            journal.save(&self.data).map_err(|error| failed(&error))?;
            let command = self.command("reboot_command", &self.config.reboot_command, &[]);
            match self.reporting(journal.id, "waiting to reboot", command).await? {
                Some(reason) => problem = reason,
                None => self.wait_for_shutdown(journal).await?,
            }
        }
        // The boot may have changed without a restart of the agent.
        if trial::is_recorded(&self.data) {
            Box::pin(self.commit_or_return()).await;
            OperationJournal::of(&self.data, journal.id).ending.map_or(Ok(()), Err)?;
        }
        self.report(journal.id, v1::HostRunState::Running, "rebooted; waiting for its jobs");
        let is_over = |now: &OperationInput| {
            now.order.is_none_or(|order| order.id != journal.id)
                || now.in_contact && now.unready.is_subset(&journal.unready)
        };
        if timeout(self.reboot_time(), self.situation.wait_for(is_over)).await.is_ok() {
            return Ok(());
        }
        let missing = self.situation.borrow().unready.difference(&journal.unready).next().cloned();
        missing.map_or(Ok(()), |job| {
            Err(OperationResult::Failed(format!("rebooted, but job {job} did not come back")))
        })
    }

    async fn wait_for_shutdown(&self, journal: &OperationJournal) -> Step {
        let deadline = Instant::now() + self.reboot_time();
        while journal.boot_id == Some(self.boot_id()?) {
            if Instant::now() > deadline {
                return Err(OperationResult::Failed(
                    "host.reboot_command succeeded, but the machine did not reboot".to_owned(),
                ));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn upgrade(&self, journal: &mut OperationJournal, image: Digest) -> Step<AgentUpgrade> {
        // A control plane of an earlier release lets any operator choose the program, and does not vouch for it.
        let by_default =
            self.situation.borrow().has_admins_program && programs::allows_upgrades(&self.data);
        allowed(self.config.allow_upgrade.unwrap_or(by_default), "allow_upgrade")?;
        let (images, tenant) = &self.images;
        let unusable =
            |error| OperationResult::Failed(format!("could not get the program: {error}"));
        for attempt in 0..ATTEMPTS {
            self.begin(journal.id, attempt, "downloading the program").await?;
            match self.while_ordered(journal.id, images.fetch(tenant, image)).await? {
                Ok(()) => break,
                Err(error) if attempt + 1 == ATTEMPTS => return Err(unusable(error)),
                Err(_) => {}
            }
        }
        let modules = images.modules(image).await.map_err(unusable)?;
        let [module] = &modules[..] else {
            return Err(OperationResult::Failed("the image has more than one module".to_owned()));
        };
        let program =
            programs::keep(&self.data, image, &module.path).map_err(|error| failed(&error))?;
        programs::check(&program, &self.data).await.map_err(OperationResult::Failed)?;
        self.begin(journal.id, 0, "starting the program").await?;
        // If the power fails meanwhile, this program returns and does not try again.
        journal.ending = Some(OperationResult::Failed(
            "the upgrade was interrupted; the previous program runs".to_owned(),
        ));
        journal.save(&self.data).map_err(|error| failed(&error))?;
        let stops_at_ms = self.situation.borrow().stops_at_ms;
        let lease_left_ms = stops_at_ms.and_then(|at| at.checked_sub(guard::files::boottime_ms()));
        let limit = Duration::from_millis(
            self.config.handover_ms.min(lease_left_ms.map_or(u64::MAX, |left| left / 2)),
        );
        Ok(AgentUpgrade {
            data: self.data.clone(),
            image,
            journal: journal.clone(),
            limit,
            boot_id_file: self.config.boot_id_file.clone(),
        })
    }
}
