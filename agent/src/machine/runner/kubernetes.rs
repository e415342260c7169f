//! Installs, upgrades and removes Kubernetes, and looks at it in between.
//!
//! Each run begins with a look at the machine, because control may know an older state. A run that is not meant for
//! the Kubernetes that it finds is skipped, and changes nothing. An interrupted run begins again.

#[cfg(test)]
mod tests;

use super::{ATTEMPTS, OperationRunner, Step, allowed, failed};
use crate::{
    images::distribution::DistributionSource,
    machine::{
        HostKubernetes, OperationOrder, commands,
        journal::OperationResult::{self, Failed, Skipped, Succeeded},
        kubernetes::{Found, Installation},
    },
};
use api::v1;
use guard::files::{removed, wall_ms};
use model::{Component, Digest, HostAction, InstalledKubernetes, KubernetesVersion};
use std::{
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Names of problems of the host, beside [`Component::KUBERNETES_DOWN`].
const INCOMPLETE: &str = "its Kubernetes is only partly installed";
const REPLACED: &str = "its Kubernetes was replaced by another";

/// Pause between two looks at a cluster that is starting.
const READY_POLL: Duration = Duration::from_secs(1);
/// Longest pause between two looks at a cluster with a problem, in ms.
const RECHECK_MS: u64 = 10_000;

fn foreign() -> OperationResult {
    Skipped("the host has a Kubernetes that muster did not install, and leaves it alone".to_owned())
}

impl OperationRunner {
    /// Lets it manage the Kubernetes of its host. The first facts of the agent already have an earlier installation.
    pub(crate) fn with_kubernetes(
        mut self,
        kubernetes: Option<(HostKubernetes, Arc<dyn DistributionSource>)>,
    ) -> Self {
        if let Some((local, _)) = &kubernetes {
            self.publish(local, local.installation(&self.images.1), None);
        }
        self.kubernetes = kubernetes;
        self
    }

    /// Tells the driver and control about the installation.
    fn publish(
        &self,
        local: &HostKubernetes,
        installation: Option<Installation>,
        problem: Option<(&'static str, String)>,
    ) {
        let is_usable = |own: &Installation| own.version.is_some() && !own.is_replaced;
        local.takes_charts.store(installation.as_ref().is_some_and(is_usable), Ordering::Relaxed);
        self.findings.send_modify(|found| {
            found.kubernetes = installation.map(|Installation { id, version, claims, .. }| {
                InstalledKubernetes { id, version, claims }
            });
            for name in [INCOMPLETE, REPLACED, Component::KUBERNETES_DOWN] {
                found.problems.remove(name);
            }
            found.problems.extend(problem);
        });
    }

    /// Keeps the facts about the cluster current. It never returns.
    pub(super) async fn watch_kubernetes(&self) {
        let Some((local, _)) = &self.kubernetes else { return std::future::pending().await };
        loop {
            let every_ms = local.config.check_every_ms;
            let is_well = self.look(local).await;
            let pause_ms = if is_well { every_ms } else { every_ms.min(RECHECK_MS) };
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Publishes the version, the claims and the problem of the installation. Returns whether it has no problem.
    async fn look(&self, local: &HostKubernetes) -> bool {
        let Some(before) = local.installation(&self.images.1) else {
            if !local.has_record() {
                self.publish(local, None, None);
            }
            return true;
        };
        let (mut own, served) = (before.clone(), local.served().await);
        own.is_replaced = served.as_ref().map_or(own.is_replaced, |served| !own.owns(served));
        let mut problem = match served {
            _ if own.is_replaced => {
                drop(local.forget_charts()); // Ending them would uninstall releases of the other cluster.
                Some((REPLACED, "`muster kubernetes remove` makes muster forget it".to_owned()))
            }
            Ok(served) => {
                if let Some(claims) = local.claims().await {
                    own.claims = claims;
                }
                if own.version.is_some() {
                    own.version = Some(served.version);
                }
                let reason = served.ready_nodes.is_empty().then_some("the node is not ready");
                reason.map(|reason| (Component::KUBERNETES_DOWN, reason.to_owned()))
            }
            Err(reason) => Some((Component::KUBERNETES_DOWN, reason)),
        };
        if own.version.is_none() {
            problem = Some((INCOMPLETE, "run `muster kubernetes install` or `remove`".to_owned()));
        }
        if own != before
            && let Err(error) = local.save(&own)
        {
            tracing::warn!(%error, "could not save the state of Kubernetes");
        }
        let is_well = problem.is_none();
        self.publish(local, Some(own), problem);
        is_well
    }

    /// Carries out a run to its end.
    pub(super) async fn change_kubernetes(&self, order: OperationOrder) -> OperationResult {
        let result = self.try_change(order).await.map_or_else(|ending| ending, Succeeded);
        if let Some((local, _)) = &self.kubernetes {
            self.look(local).await;
        }
        result
    }

    async fn try_change(&self, order: OperationOrder) -> Step<String> {
        let config = &self.config.kubernetes;
        let (setting, command) = match order.action {
            HostAction::InstallKubernetes => {
                ("kubernetes.install_command", &config.install_command)
            }
            HostAction::UpgradeKubernetes => {
                ("kubernetes.upgrade_command", &config.upgrade_command)
            }
            _ => ("kubernetes.remove_command", &config.remove_command),
        };
        allowed(!command.is_empty(), setting)?;
        let Some((local, source)) = &self.kubernetes else {
            return Err(Skipped("its agent serves a cluster, and not its machine".to_owned()));
        };
        self.begin(order.id, 0, "looking for Kubernetes").await?;
        let details = self.situation.borrow().kubernetes.clone().unwrap_or_default();
        // The command of a killed agent may still change the machine, and read the files.
        let earlier = commands::wait_for_earlier(&self.data.join("operation.log")).await;
        earlier.map_err(|error| Failed(error.to_string()))?;
        let found = local.find().await.map_err(Failed)?;
        let run = Run { runner: self, local, id: order.id, setting, command };
        let own = local.installation(&self.images.1);
        if order.action == HostAction::RemoveKubernetes {
            return Box::pin(run.remove(own, &found, &details.installation)).await;
        }
        if own.as_ref().is_some_and(|own| own.is_replaced_by(&found)) {
            return Err(foreign());
        }
        let (Ok(version), Ok(manifest)) = (details.version.parse(), details.distribution.parse())
        else {
            return Err(Failed("the order names no stored distribution".to_owned()));
        };
        let wanted = Distribution { version, manifest, source: source.clone() };
        if order.action == HostAction::InstallKubernetes {
            Box::pin(run.install(own, &found, &wanted)).await
        } else {
            Box::pin(run.upgrade(own, &found, &wanted)).await
        }
    }
}

/// The distribution that an order names.
struct Distribution {
    version: KubernetesVersion,
    manifest: Digest,
    source: Arc<dyn DistributionSource>,
}

/// Checks the step from the version that has written the data, and from that of the programs. They differ after an
/// upgrade that has failed.
fn check_step(own: &Installation, found: &Found, wanted: &KubernetesVersion) -> Step {
    let running = found.served.as_ref().map(|served| &served.version).or(own.version.as_ref());
    let mut versions = running.into_iter().chain(&found.installed);
    let obstacle = versions.find_map(|version| version.obstacle_to(wanted));
    obstacle.map_or(Ok(()), |obstacle| Err(Skipped(format!("the host {obstacle}"))))
}

/// One run, with the command of its action.
struct Run<'a> {
    runner: &'a OperationRunner,
    local: &'a HostKubernetes,
    id: u64,
    setting: &'static str,
    command: &'a str,
}

impl Run<'_> {
    async fn install(
        &self,
        own: Option<Installation>,
        found: &Found,
        wanted: &Distribution,
    ) -> Step<String> {
        if found.is_present {
            let own = own.ok_or_else(foreign)?;
            if let Some(known) = &own.version {
                let running = found.served.as_ref().map_or(known, |served| &served.version);
                if !wanted.version.is_met_by(running) {
                    return Err(Skipped(format!(
                        "the host already has Kubernetes {running}: use `muster kubernetes upgrade`"
                    )));
                }
                let version = self.confirm(own, &wanted.version).await?;
                return Ok(format!("Kubernetes {version} was already installed"));
            }
            check_step(&own, found, &wanted.version)?;
        }
        self.download(wanted).await?;
        self.runner.begin(self.id, 0, "installing Kubernetes").await?;
        if !found.is_present {
            // The download may have taken hours.
            if self.local.find().await.map_err(Failed)?.is_present {
                return Err(foreign());
            }
            self.local.forget_charts().map_err(|error| failed(&error))?;
        }
        let seed = format!("{} {}", self.id, wall_ms());
        let own = Installation {
            id: format!("k8s-{:012x}", planner::retry::stable_hash([seed.as_str()]) >> 16),
            tenant: self.runner.images.1.to_string(),
            ..Installation::default()
        };
        self.keep(&own)?;
        if let Some(reason) = self.run_command("installing Kubernetes", Some(wanted)).await? {
            // Otherwise a Kubernetes that somebody installs later would pass for this one.
            if self.local.find().await.is_ok_and(|left| !left.is_present) {
                self.local.forget().map_err(|error| failed(&error))?;
            }
            return Err(Failed(reason));
        }
        let version = self.complete(own, wanted).await?;
        Ok(format!("Kubernetes {version} is installed"))
    }

    async fn upgrade(
        &self,
        own: Option<Installation>,
        found: &Found,
        wanted: &Distribution,
    ) -> Step<String> {
        if own.is_none() && found.is_present {
            return Err(foreign());
        }
        let own = own.filter(|own| found.is_present && own.version.is_some()).ok_or_else(|| {
            Skipped("the host has no Kubernetes: use `muster kubernetes install`".to_owned())
        })?;
        check_step(&own, found, &wanted.version)?;
        let runs_well =
            found.served.as_ref().is_some_and(|served| served.shortfall(&wanted.version).is_none());
        if runs_well && own.distribution == wanted.manifest.to_string() {
            return Ok(format!("Kubernetes {} was already installed", wanted.version));
        }
        self.download(wanted).await?;
        self.runner.begin(self.id, 0, "upgrading Kubernetes").await?;
        if let Some(reason) = self.run_command("upgrading Kubernetes", Some(wanted)).await? {
            return Err(Failed(reason));
        }
        let version = self.complete(own, wanted).await?;
        Ok(format!("Kubernetes is upgraded to {version}"))
    }

    async fn remove(
        &self,
        own: Option<Installation>,
        found: &Found,
        confirmed: &str,
    ) -> Step<String> {
        let Some(own) = own else {
            let gone = (!found.is_present).then(|| "the host has no Kubernetes".to_owned());
            return gone.ok_or_else(foreign);
        };
        if own.id != confirmed {
            return Err(Skipped(
                "its Kubernetes is another installation than the removal has confirmed".to_owned(),
            ));
        }
        if own.is_replaced_by(found) {
            self.local.forget().map_err(|error| failed(&error))?;
            return Err(foreign());
        }
        self.runner.begin(self.id, 0, "removing Kubernetes").await?;
        self.keep(&Installation { version: None, ..own })?;
        if let Some(reason) = self.run_command("removing Kubernetes", None).await? {
            return Err(Failed(reason));
        }
        if self.local.find().await.map_err(Failed)?.is_present {
            let rest = "the host still has Kubernetes or its kubeconfig";
            return Err(Failed(format!("host.{} succeeded, but {rest}", self.setting)));
        }
        self.local.forget().map_err(|error| failed(&error))?;
        Ok("Kubernetes is removed".to_owned())
    }

    fn keep(&self, own: &Installation) -> Step {
        self.local.save(own).map_err(|error| failed(&error))?;
        self.runner.publish(self.local, Some(own.clone()), None);
        Ok(())
    }

    /// Fetches all files, and tries their Helm, before anything on the machine changes.
    async fn download(&self, wanted: &Distribution) -> Step {
        let (files, tenant) = (self.local.files(), &self.runner.images.1);
        let unusable =
            |reason: String| format!("cannot use Kubernetes {}: {reason}", wanted.version);
        for attempt in 0..ATTEMPTS {
            self.runner.begin(self.id, attempt, "downloading Kubernetes").await?;
            let emptied = removed(fs::remove_dir_all(&files)).and_then(|()| fs::create_dir(&files));
            emptied.map_err(|error| failed(&error))?;
            let download = wanted.source.fetch_files(tenant, wanted.manifest, &files);
            match self.runner.while_ordered(self.id, download).await? {
                Ok(()) => break,
                Err(error) if error.permanent => return Err(Skipped(unusable(error.message))),
                Err(_) if attempt + 1 < ATTEMPTS => {}
                Err(error) => return Err(Failed(unusable(error.message))),
            }
        }
        let checked = self.local.check_helm().await;
        checked.map_err(|error| Failed(unusable(format!("{error}; add Helm 4 to its files"))))
    }

    /// Returns the reason if all attempts have failed. The caller has begun the first.
    async fn run_command(&self, step: &str, wanted: Option<&Distribution>) -> Step<Option<String>> {
        let mut variables = Vec::new();
        if let Some(wanted) = wanted {
            variables = vec![
                ("MUSTER_KUBERNETES_VERSION", wanted.version.to_string().into()),
                ("MUSTER_KUBERNETES_FILES", self.local.files().into_os_string()),
                ("MUSTER_REGISTRIES", self.local.config.registries.join(" ").into()),
                ("MUSTER_MIRROR", self.local.config.mirror.clone().into()),
                ("MUSTER_REGISTRY_CA", self.local.authority.clone().into_os_string()),
            ];
        }
        let mut reason = self.runner.command(self.setting, self.command, &variables).await?;
        for attempt in 1..ATTEMPTS {
            if reason.is_none() {
                break;
            }
            self.runner.begin(self.id, attempt, step).await?;
            reason = self.runner.command(self.setting, self.command, &variables).await?;
        }
        Ok(reason)
    }

    /// Takes the steps after a command that has succeeded.
    async fn complete(&self, own: Installation, wanted: &Distribution) -> Step<KubernetesVersion> {
        let kept = self.local.keep_programs();
        kept.and_then(|()| fs::remove_dir_all(self.local.files()))
            .map_err(|error| failed(&error))?;
        let own = Installation { distribution: wanted.manifest.to_string(), ..own };
        self.confirm(own, &wanted.version).await
    }

    /// Waits until the API server and a ready node report the version, and only then saves the installation.
    async fn confirm(
        &self,
        own: Installation,
        wanted: &KubernetesVersion,
    ) -> Step<KubernetesVersion> {
        self.runner.report(self.id, v1::HostRunState::Running, "waiting for the node");
        let (begun, ready_ms) = (Instant::now(), self.local.config.ready_ms);
        loop {
            let is_last = begun.elapsed() >= Duration::from_millis(ready_ms);
            let reason = match self.local.served().await {
                Ok(served) if !own.owns(&served) => {
                    return Err(Failed(
                        "the cluster is another one now, without the earlier data".to_owned(),
                    ));
                }
                Ok(served) => match served.shortfall(wanted) {
                    Some(reason) => reason,
                    None => {
                        let (version, cluster) =
                            (Some(served.version.clone()), Some(served.cluster));
                        self.keep(&Installation { version, cluster, ..own })?;
                        return Ok(served.version);
                    }
                },
                Err(reason) => reason,
            };
            if is_last {
                return Err(Failed(format!("after {} s, {reason}", ready_ms / 1_000)));
            }
            sleep(READY_POLL).await;
        }
    }
}
