//! The driver of a host that may have its own Kubernetes: Helm gets the charts, and the guards get all other jobs.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;

use super::helm::HelmDriver;
use crate::driver::{
    Capability, Cause, CommandSpec, Driver, DriverError, DriverKind, GuardWatcher, JobCommand,
    JobId, JobSpec, JobState, LogChunk, LogPosition, LogStream, RecoveredJob, SecretVariable,
    Winsize,
};

pub(crate) struct WithCharts {
    pub(crate) guards: Arc<dyn Driver>,
    pub(crate) charts: HelmDriver,
    /// Whether Kubernetes is installed.
    pub(crate) takes_charts: Arc<AtomicBool>,
}

impl WithCharts {
    fn of(&self, job: &JobId) -> &dyn Driver {
        if self.charts.has_job(job) { &self.charts } else { &*self.guards }
    }

    /// An update may turn a container into a chart or back, and then ends the job in the other driver.
    async fn take(&self, job: &JobId, spec: JobSpec) -> Result<(), DriverError> {
        if spec.driver != DriverKind::Helm {
            if self.charts.has_job(job) {
                self.charts.remove(job).await?;
            }
            return self.guards.prepare(job, spec).await;
        }
        if !self.takes_charts.load(Ordering::Relaxed) {
            let message = "this host has no Kubernetes: run `muster kubernetes install`";
            return Err(DriverError::transient(Cause::NoDriver, message));
        }
        match self.guards.stop(job, spec.stop_grace_ms).await {
            Ok(_) => self.guards.remove(job).await?,
            Err(error) if error.cause() == Cause::Unknown => {}
            Err(error) => return Err(error),
        }
        self.charts.prepare(job, spec).await
    }
}

impl Driver for WithCharts {
    fn capabilities(&self) -> Vec<Capability> {
        let mut all = self.guards.capabilities();
        if self.takes_charts.load(Ordering::Relaxed) {
            all.extend(self.charts.capabilities());
        }
        all
    }

    fn recheck(&self, jobs: Vec<JobId>) -> BoxFuture<'_, crate::driver::Recheck> {
        self.guards.recheck(jobs)
    }

    fn boottime_ms(&self) -> u64 {
        self.guards.boottime_ms()
    }

    fn boot_id(&self) -> String {
        self.guards.boot_id()
    }

    fn renew(&self, deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        self.guards.renew(deadline_boot_ms)
    }

    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.take(job, spec).boxed()
    }

    fn check_fit<'a>(
        &'a self,
        workload: &'a model::Workload,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.guards.check_fit(workload)
    }

    fn start<'a>(
        &'a self,
        job: &'a JobId,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.of(job).start(job, secrets)
    }

    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.of(job).probe(job)
    }

    fn watcher(&self) -> Option<GuardWatcher> {
        self.guards.watcher()
    }

    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.of(job).stop(job, grace_ms)
    }

    fn end_release<'a>(
        &'a self,
        job: &'a JobId,
        ending: model::ChartCleanup,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.of(job).end_release(job, ending)
    }

    fn pods(&self) -> Option<&dyn crate::driver::pods::Pods> {
        self.charts.pods()
    }

    fn hide(&self, values: &mut dyn Iterator<Item = &[u8]>) {
        let values: Vec<&[u8]> = values.collect();
        self.guards.hide(&mut values.iter().copied());
        self.charts.hide(&mut values.iter().copied());
    }

    fn exec<'a>(
        &'a self,
        job: &'a JobId,
        command: &'a CommandSpec,
        terminal: Option<Winsize>,
    ) -> BoxFuture<'a, Result<JobCommand, DriverError>> {
        self.of(job).exec(job, command, terminal)
    }

    fn connect<'a>(
        &'a self,
        job: &'a JobId,
        port: u16,
    ) -> BoxFuture<'a, Result<tokio::net::TcpStream, DriverError>> {
        self.of(job).connect(job, port)
    }

    fn logs<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
        from: LogPosition,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<LogChunk, DriverError>> {
        self.of(job).logs(job, stream, from, bytes_max)
    }

    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>> {
        self.of(job).log_ends(job, stream)
    }

    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>> {
        self.of(job).remove(job)
    }

    fn reserve(&self) -> Option<Arc<crate::host_files::reserve::DiskReserve>> {
        self.guards.reserve()
    }

    fn check_server<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<()>> {
        self.guards.check_server(host, port)
    }

    fn saved_routes(&self) -> model::RoutingTable {
        self.guards.saved_routes()
    }

    fn write_routes(
        &self,
        table: model::RoutingTable,
        certificates: String,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        self.guards.write_routes(table, certificates)
    }

    fn write_network_members(
        &self,
        members: guard::network::OrderedMembers,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        self.guards.write_network_members(members)
    }

    fn listeners(&self) -> Vec<SocketAddr> {
        self.guards.listeners()
    }

    fn busy<'a>(&'a self, job: &'a JobId, timeout_ms: u64) -> BoxFuture<'a, Option<String>> {
        self.guards.busy(job, timeout_ms)
    }

    fn replace_certificates<'a>(
        &'a self,
        job: &'a JobId,
        files: Vec<SecretVariable>,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.of(job).replace_certificates(job, files)
    }

    fn remove_data<'a>(&'a self, data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        self.guards.remove_data(data_dir)
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        async move {
            let mut all = self.guards.recover().await?;
            all.extend(self.charts.recover().await?);
            all.sort_by(|one, other| one.job.cmp(&other.job));
            Ok(all)
        }
        .boxed()
    }
}
