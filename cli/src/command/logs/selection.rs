//! The jobs whose logs are read.

use crate::{
    command::{Session, get},
    failure::Failure,
    render::job_name,
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1::{self, job_key::Slot};
use serde_json::Value;

/// One job, or all jobs of a deployment, of its part in a cluster, or of an application there.
pub(in crate::command) struct JobSelection {
    tenant: String,
    /// Deployment, cluster, application and slot; the later ones may be missing.
    parts: Vec<String>,
    /// Only copies on this host.
    host: Option<String>,
}

/// One copy of a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::command) struct JobCopy {
    /// `deployment/cluster/application/slot`.
    pub(in crate::command) job: String,
    /// Its host. `None` lets the control node choose the copy.
    pub(in crate::command) host: Option<String>,
}

impl JobSelection {
    /// Parses `[KIND/]DEPLOYMENT[/CLUSTER[/APPLICATION[/SLOT]]]`.
    pub(in crate::command) fn parse(
        tenant: String,
        text: &str,
        host: Option<String>,
    ) -> Result<Self, Failure> {
        let mut parts: Vec<_> = text.split('/').map(str::to_owned).collect();
        let is_job = matches!(parts.as_slice(), [_, _, _, slot] if slot_of(slot).is_ok());
        let kind = parts.first().and_then(|word| word.parse().ok());
        let is_kind = matches!(kind, Some(ResourceKind::Deployment | ResourceKind::Job));
        if parts.len() > 1 && is_kind && !is_job {
            parts.remove(0);
        }
        if parts.len() > 4 || parts.iter().any(String::is_empty) {
            let remedy =
                "write DEPLOYMENT, DEPLOYMENT/CLUSTER, or a job as `muster get jobs` shows it";
            return Err(
                Failure::usage(format!("{text:?} is not a valid job name"), remedy).at("job")
            );
        }
        if let [_, _, _, slot] = parts.as_slice() {
            slot_of(slot)?;
        }
        Ok(Self { tenant, parts, host })
    }

    /// The name without its kind.
    pub(in crate::command) fn name(&self) -> String {
        self.parts.join("/")
    }

    /// Reads the jobs. NOT_FOUND if the job or the deployment does not exist.
    pub(in crate::command) async fn jobs(&self, session: &Session) -> Result<Vec<Value>, Failure> {
        if self.parts.len() == 4 {
            return Ok(vec![get::read(session, ResourceKind::Job, &self.name()).await?]);
        }
        let filter = ListFilter {
            tenant: self.tenant.clone(),
            deployment: self.parts.first().cloned(),
            cluster: self.parts.get(1).cloned(),
            ..ListFilter::default()
        };
        let mut jobs = ResourceKind::Job.list(&session.client, &filter).await?;
        let prefix = format!("{}/", self.name());
        jobs.retain(|job| job_name(job).starts_with(&prefix));
        if jobs.is_empty()
            && let Some(deployment) = self.parts.first()
        {
            // This fails if the deployment does not exist.
            get::read(session, ResourceKind::Deployment, deployment).await?;
        }
        Ok(jobs)
    }

    /// The request for the last lines of these jobs.
    pub(super) fn last_lines(&self) -> v1::ListLastLinesRequest {
        v1::ListLastLinesRequest {
            tenant: self.tenant.clone(),
            jobs: self.name(),
            host: self.host.clone().unwrap_or_default(),
            ..Default::default()
        }
    }

    /// The error for a name without jobs.
    pub(in crate::command) fn no_jobs(&self) -> Failure {
        let deployment = self.parts.first().map_or("", String::as_str);
        if self.parts.len() == 1 {
            let message = format!("deployment {deployment} has no jobs yet");
            return Failure::usage(message, "see the reason with `muster status`").at("job");
        }
        let message = format!("deployment {deployment} has no job {}/..", self.name());
        let remedy = format!("see `muster get jobs --deployment {deployment}`");
        Failure::usage(message, &remedy).at("job")
    }

    /// The copies of these jobs.
    pub(in crate::command) fn copies(&self, jobs: &[Value]) -> Vec<JobCopy> {
        let mut copies = Vec::new();
        for job in jobs {
            for placement in job["placements"].as_array().into_iter().flatten() {
                let host = placement["host"].as_str().map(str::to_owned);
                if self.host.is_none() || self.host == host {
                    copies.push(JobCopy { job: job_name(job), host });
                }
            }
        }
        copies
    }

    /// The first copy that runs.
    pub(in crate::command) fn running_copy(&self, jobs: &[Value]) -> Option<JobCopy> {
        let mut running = jobs.to_vec();
        for job in &mut running {
            if let Some(copies) = job["placements"].as_array_mut() {
                copies.retain(|copy| copy["current"]["phase"] == "RUNNING");
                // An older copy may be on a lost host, with data that the job has left behind.
                copies.reverse();
            }
        }
        self.copies(&running).into_iter().next()
    }

    /// A copy that does not exist, for which the control node gives the reason.
    pub(in crate::command) fn missing_copy(&self, jobs: &[Value]) -> Option<JobCopy> {
        jobs.first().map(|job| JobCopy { job: job_name(job), host: self.host.clone() })
    }

    /// The key of a job in the API.
    pub(in crate::command) fn key(&self, copy: &JobCopy) -> v1::JobKey {
        let mut parts = copy.job.split('/').map(str::to_owned);
        let mut next = || parts.next().unwrap_or_default();
        v1::JobKey {
            tenant: self.tenant.clone(),
            deployment: next(),
            cluster: next(),
            application: next(),
            slot: slot_of(&next()).ok(),
        }
    }
}

fn slot_of(text: &str) -> Result<Slot, Failure> {
    let bad = || {
        let message = format!("{text:?} is not a slot");
        Failure::usage(message, "write the number of a replica, host-NAME or run-N").at("job")
    };
    if let Some(host) = text.strip_prefix("host-") {
        return Ok(Slot::Host(host.to_owned()));
    }
    match text.strip_prefix("run-") {
        Some(run) => run.parse().map(Slot::Run).map_err(|_| bad()),
        None => text.parse().map(Slot::Partition).map_err(|_| bad()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_select_jobs() {
        for (text, name) in [
            ("shop", "shop"),
            ("deployment/shop", "shop"),
            ("deploy/shop/north", "shop/north"),
            ("shop/north/web", "shop/north/web"),
            ("deployment/shop/north/web", "shop/north/web"),
            ("shop/north/web/3", "shop/north/web/3"),
            ("job/shop/north/web/host-h1", "shop/north/web/host-h1"),
            // A deployment may have the name of a kind.
            ("job", "job"),
            ("deployment/north/web/0", "deployment/north/web/0"),
        ] {
            let selection = JobSelection::parse("acme".into(), text, None).unwrap();
            assert_eq!(selection.name(), name, "{text}");
        }
        for text in ["", "shop/", "shop/north/web/x", "a/b/c/d/0"] {
            assert!(JobSelection::parse("acme".into(), text, None).is_err(), "{text}");
        }
    }
}
