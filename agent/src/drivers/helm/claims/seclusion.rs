//! Keeps the other pods of a chart away from a database that waits for its dump. They would read no data, and write their own.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::super::pods::{self, PAUSED};
use super::super::release::HelmRelease;
use super::super::workloads::{Workloads, identity};
use super::owners::mounted;
use super::pause::{PauseHandle, is_active};
use super::survey::ClusterClaims;
use crate::driver::{Cause, DriverError, JobId};

/// A seclusion outlasts its value by this time, which bridges the steps of a restore.
const GRACE: Duration = Duration::from_secs(10);

/// The workloads of a release without that of the dump's pod. It is empty if that is none of them.
pub(super) fn others<'a>(workloads: &[&'a Value], pod: &str) -> Vec<&'a Value> {
    let pod = pod.rsplit('/').next().unwrap_or(pod);
    let is_above = |name: &&str| {
        pod.strip_prefix(*name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    let names = workloads.iter().map(|workload| identity(workload).2);
    let owner = names.filter(is_above).max_by_key(|name| name.len());
    let is_server = |workload: &Value| {
        let (kind, _, name) = identity(workload);
        let has_claim = mounted(workload).next().is_some()
            || workload["spec"]["volumeClaimTemplates"][0].is_object();
        owner == Some(name) || pod.is_empty() && has_claim && !kind.ends_with("Job")
    };
    let has_server = workloads.iter().any(|workload| is_server(workload));
    let is_other =
        |workload: &&Value| has_server && workload["kind"] != "Pod" && !is_server(workload);
    workloads.iter().copied().filter(is_other).collect()
}

impl ClusterClaims {
    /// Scales the [`others`] to zero. Fails while one has pods. The first survey after the end starts them again.
    pub(super) async fn begin_seclusion(
        self: Arc<Self>,
        job: &JobId,
        pod: &str,
    ) -> Result<PauseHandle, DriverError> {
        let (cluster, release) =
            (&self.driver.kubernetes, HelmRelease::of(&self.driver.spec(job)?));
        let mut token = Arc::new(());
        self.memory.send_modify(|memory| {
            if let Some(earlier) = memory.pauses.get(job).and_then(std::sync::Weak::upgrade) {
                token = earlier;
            }
            memory.pauses.insert(job.clone(), Arc::downgrade(&token));
        });
        let (end, ended) = oneshot::channel::<()>();
        let (claims, own) = (self.clone(), job.clone());
        self.runtime.spawn(async move {
            // No further operation of Helm begins. One under way is not awaited: its hook may need the other pods.
            let no_helm = async {
                let _turn = claims.turn(&own).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                _ = ended => {}
                () = no_helm => {}
            }
            sleep(GRACE).await;
            drop(token);
            claims.expect_changes();
        });
        let all = Workloads::new(cluster.list(pods::KINDS).await?);
        let others = others(&Vec::from_iter(all.of(&release)), pod);
        let has_pods = |workload: &Value| all.pods_below([workload]).into_iter().any(is_active);
        // A suspended one is about to get its replicas back, and the note would have zero.
        let is_due = |workload: &&Value| {
            !pods::is_stopped(workload)
                && (workload["metadata"]["annotations"][PAUSED].is_null() || has_pods(workload))
        };
        let due = Vec::from_iter(others.iter().copied().filter(is_due));
        if !due.is_empty() {
            // With `whenScaled: Delete`, their claims would go with the pods.
            super::protect(cluster, &release).await?;
        }
        for workload in due {
            pods::stop(cluster, workload, PAUSED).await?;
        }
        if others.iter().any(|workload| pods::is_stopped(workload) || has_pods(workload)) {
            let message = "other pods of the chart still run";
            return Err(DriverError::transient(Cause::Running, message));
        }
        Ok(PauseHandle { end, frozen: Vec::new(), began: Instant::now() })
    }
}
