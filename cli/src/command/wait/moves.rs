//! Waits for the jobs that a change of a cluster's members moves. Until they leave, they count as running.

use crate::{
    command::{Session, status::POLL_INTERVAL},
    failure::{Failure, exit},
    render::word,
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

/// Returns the resource names of a cluster's deployments, once their jobs have left its former members.
pub(super) async fn until_jobs_have_left(
    session: &Session,
    resource: &str,
    deadline: Instant,
) -> Result<Vec<String>, Failure> {
    let found = ResourceKind::Cluster.get(&session.client, resource).await?;
    let members = found["spec"]["members"].as_array().cloned().unwrap_or_default();
    let tenant = resource.split('/').nth(1).unwrap_or_default().to_owned();
    let name = word(&found["meta"]["name"]);
    let filter = ListFilter { tenant, cluster: Some(name.clone()), ..ListFilter::default() };
    let not_reached =
        |message, remedy: String| Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy);
    // A host that is out of contact cannot confirm that it has stopped a job.
    let is_left = |copy: &&Value| {
        !members.contains(&copy["host"])
            && (copy["host_lost"] != true || copy["scheduled"]["active"] == true)
    };
    loop {
        let jobs = ResourceKind::Job.list(&session.client, &filter).await?;
        // The progress of a deployment would count such a cluster as out of contact.
        if members.is_empty() && jobs.iter().any(|job| job["active"] == true) {
            let remedy = format!("add one with `muster cluster add-host {name} HOST`");
            return Err(not_reached(format!("cluster {name} has no host for its jobs"), remedy));
        }
        let mut copies = jobs.iter().filter_map(|job| job["placements"].as_array()).flatten();
        let Some(left) = copies.find(is_left) else {
            let deployment = |job: &Value| {
                format!("tenants/{}/deployments/{}", filter.tenant, word(&job["key"]["deployment"]))
            };
            return Ok(jobs.iter().map(deployment).collect());
        };
        if Instant::now() >= deadline {
            let host = word(&left["host"]);
            let remedy = format!("see the reason with `muster get jobs --host {host}`");
            return Err(not_reached(format!("{host} still has jobs of cluster {name}"), remedy));
        }
        session.client.renew().await;
        sleep(POLL_INTERVAL).await;
    }
}
