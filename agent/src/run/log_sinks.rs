//! Connects the main loop with the tasks that send logs to sinks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::v1;
use futures::FutureExt;
use model::{ChartCleanup, Component, DriverKind, Facts, JobKey, Name, Revision, Version};
use storage::Disk;

use super::AgentLoop;
use crate::driver::ReleaseState;
use crate::host::{add_component, naming};
use crate::logs::sinks::pods::{self, WantedRelease};
use crate::logs::sinks::{ForwardingHost, LogSinks, SinkOrder, label::label_logs};
use crate::reconcile::ActiveStep;

/// Stands for the spec of a sink, which always gets the newest value of a secret.
pub(super) const NEWEST: Revision = Revision(u64::MAX);

impl<D: Disk> AgentLoop<D> {
    /// Continues with the sinks of the last run, which needs no contact with control.
    pub(super) async fn resume_forwarding(&mut self) {
        let is_real = self.hello.borrow().profile.facts.forwards_logs();
        if is_real {
            let orders = LogSinks::saved_orders(&self.config.data).await;
            self.follow_sinks(orders).await;
        }
    }

    /// Takes all sinks of this host.
    pub(super) async fn accept_log_sinks(&mut self, sent: v1::LogSinkOrders) {
        let orders = self.log_sinks.orders_of(sent, self.deps.clock.now());
        self.follow_sinks(orders).await;
        self.log_sinks.save(&self.config.data).await;
    }

    /// Repeats the writes for which the disk had no room, and deletes the logs of former pods.
    pub(super) async fn repair_forwarding(&mut self) {
        if !self.log_sinks.is_empty() {
            label_logs(&self.config.data, self.running_versions()).await;
        }
        self.log_sinks.save(&self.config.data).await;
        if self.deps.driver.pods().is_some() && self.orders_received {
            let jobs = self.log.state().jobs().filter_map(|(key, _)| naming::job_id(key));
            let resuming = jobs.filter(|job| !self.log_sinks.pods.has_listed(job)).collect();
            let boot_id = self.deps.driver.boot_id();
            self.log_sinks.delete_sent(&self.config.data, &boot_id, resuming).await;
        }
    }

    /// Copies the output of the releases that a sink wants.
    pub(super) fn follow_pod_logs(&mut self) {
        if self.deps.driver.pods().is_none() {
            return;
        }
        let mut wanted = BTreeMap::new();
        for (key, _) in self.log.state().jobs() {
            if let Some(found) = self.found.get(key)
                && let Some(ReleaseState::Ended(ending)) = &found.release
                && matches!(ending, ChartCleanup::Uninstall { delete_claims: true, .. })
                && let Some(job) = naming::job_id(key)
            {
                pods::delete_logs(&self.config.data, &job);
                continue;
            }
            let Some(workload) = self.started_workload(key) else { continue };
            let is_own_chart =
                workload.driver == DriverKind::Helm && key.tenant == self.deps.tenant;
            let since = self.log_sinks.wanted_since(&key.deployment).filter(|_| is_own_chart);
            let Some(since) = since else { continue };
            let Some(job) = naming::job_id(key) else { continue };
            // A copy would outlast the knowledge that its mask is incomplete.
            if self.log_sinks.pods.has(&job) || self.executor.secrets.mask_of(&job).is_some() {
                let version = workload.version.clone();
                wanted.insert(job, WantedRelease { key: key.clone(), version, since });
            }
        }
        self.log_sinks.pods.follow(wanted, &self.deps.driver, &self.config.data);
    }

    /// Tells control when a sink begins to fail, and when it works again.
    pub(super) fn report_log_sinks(&mut self) {
        if self.log_sinks.has_new_problems() {
            self.refresh_profile();
        }
    }

    pub(super) fn add_sink_problems(&self, facts: &mut Facts) {
        for (text, remedy) in self.log_sinks.problems() {
            add_component(facts, Component::PROBLEM, &text, remedy);
        }
    }

    async fn follow_sinks(&mut self, orders: Vec<SinkOrder>) {
        if orders.is_empty() && self.log_sinks.is_empty() {
            return;
        }
        self.executor.labels_logs.store(!orders.is_empty(), Ordering::Relaxed);
        if self.log_sinks.is_empty() {
            label_logs(&self.config.data, self.running_versions()).await;
        }
        let executor = self.executor.clone();
        let secrets = move |name: Name, key: String| {
            let executor = executor.clone();
            async move { executor.secrets.value(&name, &key, NEWEST).await }.boxed()
        };
        let host = ForwardingHost {
            config: self.config.log_forwarding,
            data: self.config.data.clone(),
            tenant: self.deps.tenant.clone(),
            name: self.deps.host.clone(),
            boot_id: self.deps.driver.boot_id(),
            clock: self.deps.clock.clone(),
            secrets: Box::new(secrets),
            masks: self.masks(),
        };
        self.log_sinks.follow(orders, &Arc::new(host));
    }

    /// The jobs that guards have, with their versions. A start labels its own log, and a removal moves the label.
    fn running_versions(&self) -> Vec<(JobKey, Version)> {
        let mut all = Vec::new();
        for (key, found) in &self.found {
            let is_changing =
                matches!(self.busy.get(key), Some(ActiveStep::Starting | ActiveStep::Stopping));
            let workload = self.log.state().job(key).and_then(|job| {
                let launched = job.launch.iter().map(|launch| &launch.workload);
                let mut known = launched.chain(&job.last_good);
                known.find(|workload| workload.spec_revision == found.spec_revision)
            });
            let is_chart = found.release.is_some()
                || workload.is_some_and(|workload| workload.driver == DriverKind::Helm);
            if !is_changing && !is_chart {
                let version = workload.map(|workload| workload.version.clone());
                all.push((key.clone(), version.unwrap_or_default()));
            }
        }
        all
    }
}
