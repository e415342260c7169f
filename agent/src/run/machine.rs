//! Connects the main loop with the operator of the machine, and downloads images before their update.

use super::AgentLoop;
use crate::agent_state::needed_by;
use crate::download_watch::{Contact, DownloadState, DownloadWatch};
use crate::host::add_component;
use crate::images::HostImages;
use crate::machine::{OperationHandle, OperationInput, OperationOrder, OperationOutput};
use crate::reconcile::{Deferrer, IdleWait};
use api::v1::{self, agent_message::Message};
use model::{Component, Digest, Facts, HostAction, InstalledKubernetes, OnDisconnect};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use storage::Disk;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// Pause after a download that has failed.
const PREFETCH_PAUSE: Duration = Duration::from_secs(60);

/// The ordered work on the machine.
#[derive(Default)]
pub(super) struct MachineWork {
    /// A simulated host has none.
    pub(super) link: Option<OperationHandle>,
    order: Option<OperationOrder>,
    /// Whether the order asks no idle probe.
    is_urgent: bool,
    is_frozen: bool,
    has_admins_program: bool,
    kubernetes: Option<v1::KubernetesOrder>,
    config: Option<v1::HostConfigOrder>,
    /// Whether a move or a restore was ordered.
    pub(super) gets_data: bool,
    /// Whether the host has ever had work, which then no longer waits for configurations. `None` until it is read.
    is_used: Option<bool>,
    findings: OperationOutput,
    /// The report that the present session has.
    pub(super) told: Option<v1::HostRunReport>,
    upcoming: BTreeSet<Digest>,
    /// The images for which there is no order yet, by their use.
    upcoming_uses: BTreeMap<String, Digest>,
    /// The downloads of whole layers that the host has reported.
    whole: BTreeMap<Digest, model::WholeLayer>,
    download: JoinSet<Result<Digest, String>>,
    /// The error of the last download, unless a later one has succeeded.
    pub(super) download_failure: Option<String>,
    /// The image of `download`.
    fetched: Option<Digest>,
    /// The images that the host had when it last described itself.
    described: BTreeSet<Digest>,
    /// Follows the download of the ordered operation.
    watch: Option<DownloadWatch>,
    /// Whether this process has had orders.
    pub(super) has_had_orders: bool,
}

impl MachineWork {
    pub(super) fn accept(&mut self, orders: &v1::MachineOrders) {
        self.upcoming = orders.prefetch.iter().filter_map(|text| text.parse().ok()).collect();
        let uses = orders.image_uses.iter();
        self.upcoming_uses =
            uses.filter_map(|(name, text)| Some((name.clone(), text.parse().ok()?))).collect();
        if self.fetched.take_if(|image| !self.upcoming.contains(image)).is_some() {
            self.download.abort_all();
        }
        self.download_failure.take_if(|_| self.upcoming.is_empty());
        self.has_had_orders = true;
        (self.is_urgent, self.is_frozen) = (orders.is_urgent, orders.is_frozen);
        self.has_admins_program = orders.has_admins_program;
        self.kubernetes.clone_from(&orders.kubernetes);
        self.config.clone_from(&orders.config);
        self.order = orders.run.as_ref().and_then(|run| {
            Some(OperationOrder {
                id: run.id,
                is_late: orders.is_late,
                action: api::convert::operation::action_from_proto(run.action, &run.image).ok()?,
            })
        });
    }

    /// Looks at the download of an upgrade or of Kubernetes.
    pub(super) fn follow_download(&mut self, images: &dyn HostImages, contact: Contact) {
        let image = self.order.and_then(|order| match order.action {
            HostAction::Upgrade(image) => Some(image),
            action if action.is_of_kubernetes() => {
                self.kubernetes.as_ref()?.distribution.parse().ok()
            }
            _ => None,
        });
        let Some(progress) = image.and_then(|image| images.progress(image)) else {
            self.watch = None;
            return;
        };
        let now = Instant::now();
        self.watch.get_or_insert_with(|| DownloadWatch::new(now)).update(
            Some(progress),
            contact,
            now,
        );
    }

    /// Whether there is neither an order nor a download. Both are followed at each tick.
    pub(super) fn is_idle(&self) -> bool {
        self.order.is_none() && self.download.is_empty()
    }

    /// Whether the ordered operation may reboot the host or replace the agent.
    pub(super) fn may_end_agent(&self) -> bool {
        use HostAction::{Reboot, Update, Upgrade};
        self.order.is_some_and(|order| matches!(order.action, Reboot | Update | Upgrade(_)))
    }

    /// Waits until the operator has new findings. `None` without an operator.
    pub(super) async fn changed(&mut self) -> Option<()> {
        self.link.as_mut()?.findings.changed().await.ok()
    }

    /// The images to keep; `None` while an operation may download one.
    pub(super) fn images(&self) -> Option<&BTreeSet<Digest>> {
        let downloads = self.order.is_some_and(|order| {
            matches!(order.action, HostAction::Upgrade(_)) || order.action.is_of_kubernetes()
        });
        (!downloads).then_some(&self.upcoming)
    }

    pub(super) fn add_facts(&self, facts: &mut Facts) {
        let OperationOutput { updates, program, problems, kubernetes, configs, .. } =
            &self.findings;
        // Each component goes to the front.
        for part in kubernetes.iter().flat_map(InstalledKubernetes::components).rev() {
            add_component(facts, &part.kind, &part.name, &part.detail);
        }
        for (name, detail) in problems {
            add_component(facts, Component::PROBLEM, name, detail);
        }
        if !updates.is_empty() {
            add_component(
                facts,
                Component::UPDATES,
                &updates.len().to_string(),
                &updates.join(", "),
            );
        }
        if let Some(image) = program {
            add_component(facts, "program", image, "from an upgrade");
        }
        let Some(configs) = configs else { return };
        for (name, stamp) in configs {
            add_component(facts, Component::CONFIG, name, stamp);
        }
        let is_used = self.is_used == Some(true);
        let state = if is_used { Component::MANAGED_IN_USE } else { Component::MANAGED_NEW };
        add_component(facts, Component::MANAGED, state, "");
    }
}

impl<D: Disk> AgentLoop<D> {
    /// Runs after each event.
    pub(super) fn follow_machine(&mut self) {
        self.follow_uses();
        self.prefetch();
        // Each profile costs an entry in the log, so one names all images of an update.
        let is_done = self.downloads.running.is_empty() && self.machine.download.is_empty();
        let named = self.named_images();
        let whole = self.deps.images.whole_layers();
        let has_news = whole.iter().any(|(image, why)| self.machine.whole.get(image) != Some(why));
        self.machine.whole = whole;
        if has_news || is_done && !named.is_subset(&self.machine.described) {
            self.refresh_profile();
        }
        self.machine.described.retain(|image| named.contains(image));
        self.machine.described.extend(named.into_iter().filter(|_| is_done));
        let situation = self.situation();
        let Some(link) = &self.machine.link else { return };
        link.situation.send_if_modified(|known| std::mem::replace(known, situation) != *known);
        self.follow_findings();
        let work = &mut self.machine;
        let report = work
            .findings
            .report
            .as_ref()
            .filter(|report| work.order.is_some_and(|order| order.id == report.id));
        // Each new text renews the time limit of the run.
        let download = work.watch.as_ref().and_then(DownloadWatch::state).map(DownloadState::text);
        let report = report.cloned().map(|report| match download {
            Some(text) if report.state() == v1::HostRunState::Running => {
                v1::HostRunReport { text, ..report }
            }
            _ => report,
        });
        if let (Some(out), Some(report)) = (&self.out, report)
            && work.told.as_ref() != Some(&report)
            && out
                .urgent
                .try_send(v1::AgentMessage { message: Some(Message::RunReport(report.clone())) })
                .is_ok()
        {
            work.told = Some(report);
        }
    }

    /// Describes the host again if the operator has news, or the host has its first work.
    pub(super) fn follow_findings(&mut self) {
        let Some(link) = &self.machine.link else { return };
        let findings = link.findings.borrow().clone();
        let marker = || crate::machine::used_path(&self.config.data);
        let was_used = self.machine.is_used.unwrap_or_else(|| marker().exists());
        let is_used = was_used
            || self.machine.gets_data
            || self.log.state().jobs().next().is_some()
            || self.tasks.orders().next().is_some();
        if is_used
            && !was_used
            && let Err(error) = std::fs::write(marker(), "")
        {
            tracing::warn!(%error, "could not record that the host is in use");
        }
        self.machine.is_used = Some(is_used);
        let has_news =
            std::mem::replace(&mut self.machine.findings, findings) != self.machine.findings;
        if has_news || is_used != was_used {
            self.refresh_profile();
        }
    }

    pub(super) fn situation(&mut self) -> OperationInput {
        let mut situation = OperationInput {
            order: self.machine.order,
            kubernetes: self.machine.kubernetes.clone(),
            config: self.machine.config.clone(),
            has_admins_program: self.machine.has_admins_program,
            in_contact: self.orders_received,
            ..OperationInput::default()
        };
        self.add_idleness(&mut situation);
        let is_on_trial = |link: &OperationHandle| link.findings.borrow().is_on_trial;
        if situation.order.is_none() && !self.machine.link.as_ref().is_some_and(is_on_trial) {
            return situation;
        }
        for (key, job) in self.log.state().jobs() {
            let Some(order) = job.order.as_ref().filter(|order| order.scheduled.active) else {
                continue;
            };
            let has_completed = job.reported.as_ref().is_some_and(|report| *report.completed);
            if !has_completed
                && !self
                    .found
                    .get(key)
                    .is_some_and(|found| found.is_ready(self.busy.get(key).copied()))
            {
                situation.unready.insert(key.to_string());
            } else {
                situation.ready.insert(key.to_string());
            }
            if order.scheduled.workload.on_disconnect == OnDisconnect::Stop
                && let Some((until_boot_ms, round_trip_ms)) = self.lease.last_grant()
            {
                // Its guard begins the stop early, so that it has ended when the lease does.
                let workload = &order.scheduled.workload;
                let early = workload.stop_grace_ms + crate::executor::KILL_MARGIN_MS;
                // An earlier version with a shorter `stopAfter` may still be running.
                let stopping =
                    job.workloads().filter(|own| own.on_disconnect == OnDisconnect::Stop);
                let longer_ms = stopping.map(|own| *own.process.stop_after_ms).min();
                let ends_at = until_boot_ms.saturating_add(longer_ms.unwrap_or(0));
                let stops_at = ends_at.saturating_sub(early);
                situation.stops_at_ms = situation.stops_at_ms.into_iter().chain([stops_at]).min();
                situation.round_trip_ms = round_trip_ms;
            }
        }
        situation
    }

    /// Tells an operation whether it has to ask idle probes, and their answer once it does.
    fn add_idleness(&mut self, situation: &mut OperationInput) {
        let asks = situation.order.is_some() && !self.machine.is_urgent;
        let jobs = self.log.state().jobs().filter(|_| asks).filter_map(|(key, job)| {
            Deferrer::of(key, job, self.found.get(key), self.busy.get(key).copied())
        });
        let deferrers = Vec::from_iter(jobs);
        (situation.has_idle_probes, situation.is_frozen) =
            (!deferrers.is_empty(), self.machine.is_frozen);
        let since = self.machine.link.as_ref().and_then(|link| link.findings.borrow().asks_since);
        let wait = since.map(|since| {
            let waited_ms = self.deps.driver.boottime_ms().saturating_sub(since);
            (since, IdleWait::new(&deferrers, &self.idle.answers, waited_ms))
        });
        situation.idleness = wait.as_ref().map(|(since, wait)| (*since, wait.idleness.clone()));
        self.idle.of_machine = wait.and_then(|(_, wait)| wait.question);
    }

    /// The ordered and the upcoming images that are here.
    fn named_images(&self) -> BTreeSet<Digest> {
        let ordered = self.log.state().jobs().filter_map(|(_, job)| job.order.as_ref());
        let all = ordered.map(|order| &order.scheduled.workload);
        let all =
            all.flat_map(|workload| needed_by(workload).chain(workload.process.further_images()));
        let all = all.chain(self.machine.upcoming.iter().copied());
        let is_counted = |image: &Digest| self.deps.images.transfer(*image).is_some();
        all.filter(|image| self.images.contains(image) && is_counted(image)).collect()
    }

    /// Tells control which images are here, and what they have cost.
    pub(super) fn add_images(&self, facts: &mut Facts) {
        let room = model::limits::COMPONENTS_MAX.saturating_sub(facts.components.len());
        let described = |image| Some(self.deps.images.transfer(image)?.component(image));
        let whole = self.machine.whole.iter().filter(|(image, _)| !self.images.contains(image));
        let whole = whole.map(|(image, why)| why.component(*image));
        let all = self.named_images().into_iter().filter_map(described).chain(whole);
        facts.components.extend(all.take(room));
    }

    pub(super) fn follow_uses(&self) {
        let of_jobs = self.log.state().jobs().flat_map(|(key, job)| {
            job.workloads().flat_map(|own| own.image_uses(&key.deployment, &key.application))
        });
        // A task may have the key of the job whose volumes it mounts.
        let of_tasks = self.tasks.orders().flat_map(|order| {
            let uses = order.workload.image_uses(&order.job.deployment, &order.job.application);
            uses.map(|(name, image)| (format!("~task/{name}"), image))
        });
        self.deps.images.follow_uses(&mut of_jobs.chain(of_tasks), &self.machine.upcoming_uses);
        // A tag means the image of the chart that is starting, and otherwise that of the newest started version.
        let jobs = || self.log.state().jobs();
        let launched = jobs().filter_map(|(key, job)| Some((key, &job.launch.as_ref()?.workload)));
        let mut launched = Vec::from_iter(
            launched.filter(|(_, workload)| !workload.process.chart.images.is_empty()),
        );
        let is_starting = |key| self.busy.get(key) == Some(&crate::reconcile::ActiveStep::Starting);
        launched.sort_by_key(|(key, workload)| (is_starting(*key), workload.spec_revision));
        let launched = launched.into_iter().rev().map(|(_, workload)| workload);
        let all = launched.chain(jobs().flat_map(|(_, job)| job.workloads()));
        self.deps.images.serve(
            all.flat_map(|workload| workload.process.chart.images.iter()).cloned().collect(),
        );
    }

    fn prefetch(&mut self) {
        let work = &mut self.machine;
        if let Some(Ok(result)) = work.download.try_join_next() {
            self.images.extend(&result);
            work.download_failure = result.err();
        }
        // The images that jobs wait for get the link first.
        let is_free = work.download.is_empty() && self.downloads.running.is_empty();
        // After a failure the next one has its turn.
        let mut missing = work.upcoming.difference(&self.images);
        let next = missing.clone().find(|image| Some(**image) > work.fetched);
        let Some(&image) = next.or_else(|| missing.next()).filter(|_| is_free) else { return };
        let (images, tenant) = (self.deps.images.clone(), self.deps.tenant.clone());
        work.fetched = Some(image);
        work.download.spawn(async move {
            if let Err(error) = images.fetch_ahead(&tenant, image).await {
                tracing::warn!(%image, %error, "could not download an image before its update");
                sleep(PREFETCH_PAUSE).await;
                return Err(error.to_string());
            }
            Ok(image)
        });
    }
}
