//! Answers a restored control plane, and protects the jobs that are newer than its backup.

use std::sync::Arc;

use api::convert::volume::lost_order_to_proto;
use api::v1::{self, agent_message::Message};
use model::{JobKey, LostRevisions, Name, RESTARTS_HERE, Revision, RunningCopy, Value};
use storage::Disk;

use super::{AgentLoop, RunError};
use crate::agent_state::StateRecord;
use crate::control::message;
use crate::host_files::blocking;
use crate::reconcile::ObservedJob;
use crate::volumes::claims::job_of;

impl<D: Disk> AgentLoop<D> {
    /// Tells control which data this host has, which jobs run on it, and which of its orders a restore has lost.
    pub(super) async fn report_data(&mut self, asked: &v1::DataRequest) {
        self.routes.kept.forget_sent();
        let held = self.charts_without_claims().await;
        let state = self.log.state();
        let running = self.found.iter().filter_map(|(key, found)| {
            let launch = state.job(key).and_then(|job| job.launch.as_ref());
            let image = launch.map(|last| last.workload.image);
            let image = if held.contains(key) {
                image.unwrap_or_default()
            } else {
                image.filter(|_| found.is_up())?
            };
            Some(RunningCopy { key: key.clone(), assignment: found.assignment, image })
        });
        let running: Vec<_> = running.collect();
        let lost = asked.lost.iter().map(|lost| LostRevisions {
            after: Revision(lost.after),
            before: Revision(lost.before),
        });
        let newer = state.newer_jobs(&Vec::from_iter(lost));
        // The backup's values arrive under the same names.
        let workloads = newer.iter().filter_map(|job| state.job(&job.key));
        let workloads = Vec::from_iter(workloads.flat_map(|job| job.workloads()).cloned());
        self.executor.secrets.pin(&workloads).await;
        let report = v1::DataReport {
            newer: newer.iter().map(lost_order_to_proto).collect(),
            ..self.volumes.report(state, &running).await
        };
        self.newer_jobs.extend(newer.into_iter().map(|job| job.key));
        if let Some(out) = &self.out {
            // It fails with the session, and the next one asks again.
            drop(out.urgent.send(message(Message::DataReport(report))).await);
        }
    }

    /// The releases that this agent keeps down for a lost claim. They count as running, because control would withdraw
    /// their orders otherwise, and that uninstalls them.
    async fn charts_without_claims(&mut self) -> Vec<JobKey> {
        let is_installed = |found: &ObservedJob| found.has_pods() || found.is_at_zero();
        let store = self.tasks.volumes.clone().filter(|_| self.found.values().any(is_installed));
        let Some(store) = store else { return Vec::new() };
        let tenant = self.deps.tenant.clone();
        if let Ok(lost) = blocking(move || store.lost_claims(&tenant)).await {
            self.volumes.lost_claims = lost;
        }
        let jobs = self.volumes.lost_claims.iter().filter_map(job_of);
        jobs.filter(|key| self.found.get(key).is_some_and(is_installed)).collect()
    }

    /// Takes the jobs and the routes that have to stay as they are.
    pub(super) fn note_kept(&mut self, jobs: &[JobKey], [deployments, hosts]: [Vec<String>; 2]) {
        let names = |all: Vec<String>| all.iter().filter_map(|name| Name::new(name).ok()).collect();
        self.newer_jobs = jobs.iter().cloned().collect();
        self.routes.kept.deployments = names(deployments);
        self.routes.kept.unreported_hosts = names(hosts);
    }

    /// Makes a newer job restart if its first order names the same secrets with other values, which its workload does not show.
    pub(super) async fn restart_for_other_secrets(
        &mut self,
        records: &[StateRecord],
    ) -> Result<(), RunError> {
        let orders = records.iter().filter_map(StateRecord::accepted);
        let mut marked = Vec::new();
        for (key, order) in orders.filter(|(key, _)| self.newer_jobs.contains(*key)) {
            let Some(mut job) = self.log.state().job(key).cloned() else { continue };
            let next = &order.scheduled.workload;
            let Some(launch) = job.launch.as_mut().filter(|last| {
                last.workload.runs_like(next)
                    && self.executor.secrets.differ(&last.workload, next.spec_revision)
            }) else {
                continue;
            };
            let mark = Value::Literal("restored".to_owned());
            Arc::make_mut(&mut launch.workload).env.insert(RESTARTS_HERE.to_owned(), mark);
            let (own, update) = (job.order.clone(), job.update.clone());
            marked.push(StateRecord::Job { key: key.clone(), job: Box::new(job) });
            // That record lacks these two on disk.
            marked.extend(own.map(|order| order.record(key.clone())));
            marked.push(update.record(key));
        }
        if !marked.is_empty() {
            self.log.remember(&marked).await?;
        }
        Ok(())
    }
}
