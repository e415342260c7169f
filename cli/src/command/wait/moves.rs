//! Waits for the jobs that a change of a cluster's hosts moves or places. The progress of their deployment does not show them.

use crate::{
    command::{Session, status::POLL_INTERVAL},
    failure::{Failure, exit},
    render::{detail, job_name, word, words},
    resource_kind::{ListFilter, ResourceKind},
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::{Instant, sleep};

/// Waits until the jobs of these clusters are on their members, and returns the resource names of their deployments.
pub(super) async fn until_on_members(
    session: &Session,
    clusters: &BTreeSet<String>,
    deadline: Instant,
) -> Result<BTreeSet<String>, Failure> {
    let mut tenants = BTreeMap::<&str, BTreeMap<String, Vec<Value>>>::new();
    for resource in clusters {
        let found = ResourceKind::Cluster.get(&session.client, resource).await?;
        let members = found["spec"]["members"].as_array().cloned().unwrap_or_default();
        let own = tenants.entry(tenant_of(resource)).or_default();
        own.insert(word(&found["meta"]["name"]), members);
    }
    let mut deployments = BTreeSet::new();
    for (tenant, members) in tenants {
        // Each list reads all jobs of the tenant, so several clusters share one.
        let cluster = members.keys().next().filter(|_| members.len() == 1).cloned();
        let filter = ListFilter { tenant: tenant.to_owned(), cluster, ..ListFilter::default() };
        let members_of = |job: &Value| members.get(&word(&job["key"]["cluster"]));
        let obstacle = |job: &Value| {
            let members = members_of(job)?;
            let is_placed = copies(job).any(|copy| members.contains(&copy["host"]));
            // A job for every host has none while that host is out of contact.
            let needs_host = job["active"] == true && !job["key"]["host"].is_string();
            let unplaced = (needs_host && !is_placed).then(|| "has no host".to_owned());
            still_outside(job, members).or(unplaced)
        };
        let jobs = until_none_waits(session, &filter, deadline, obstacle).await?;
        for job in jobs.iter().filter(|job| members_of(job).is_some()) {
            if job["volumes_left_on"].as_array().is_some_and(|hosts| !hosts.is_empty()) {
                let (name, hosts) = (job_name(job), words(&job["volumes_left_on"]));
                session.printer.say(&format!("warning: job {name} lacks its data from {hosts}"));
            }
            let name = word(&job["key"]["deployment"]);
            deployments.insert(format!("tenants/{tenant}/deployments/{name}"));
        }
    }
    Ok(deployments)
}

/// The resource names of the clusters of these hosts.
pub(super) async fn clusters_of(session: &Session, hosts: &[&str]) -> Result<Vec<String>, Failure> {
    let hosts: BTreeSet<_> = hosts.iter().copied().collect();
    let mut clusters = Vec::new();
    for tenant in hosts.iter().map(|host| tenant_of(host)).collect::<BTreeSet<_>>() {
        let filter = ListFilter { tenant: tenant.to_owned(), ..ListFilter::default() };
        let is_named =
            |host: &Value| hosts.contains(&*format!("tenants/{tenant}/hosts/{}", word(host)));
        for row in ResourceKind::Cluster.list(&session.client, &filter).await? {
            if row["spec"]["members"].as_array().is_some_and(|all| all.iter().any(is_named)) {
                clusters.push(word(&row["meta"]["resource"]));
            }
        }
    }
    Ok(clusters)
}

fn tenant_of(resource: &str) -> &str {
    resource.split('/').nth(1).unwrap_or_default()
}

fn copies(job: &Value) -> impl Iterator<Item = &Value> {
    job["placements"].as_array().into_iter().flatten()
}

/// Names a copy on another host than these. A host that is out of contact cannot confirm that it has stopped one.
fn still_outside(job: &Value, hosts: &[Value]) -> Option<String> {
    let may_run = |copy: &Value| copy["host_lost"] != true || copy["scheduled"]["active"] == true;
    let copy = copies(job).find(|copy| !hosts.contains(&copy["host"]) && may_run(copy))?;
    Some(format!("is still on {}", word(&copy["host"])))
}

/// Returns the jobs once none has an obstacle.
async fn until_none_waits(
    session: &Session,
    filter: &ListFilter,
    deadline: Instant,
    obstacle: impl Fn(&Value) -> Option<String>,
) -> Result<Vec<Value>, Failure> {
    let mut has_said = false;
    loop {
        let began = Instant::now();
        let jobs = ResourceKind::Job.list(&session.client, filter).await?;
        let Some((job, why)) = jobs.iter().find_map(|job| Some((job, obstacle(job)?))) else {
            return Ok(jobs);
        };
        let (name, left) = (job_name(job), deadline.saturating_duration_since(Instant::now()));
        if left.is_zero() {
            let more = Some(detail(job)).filter(|text| !text.is_empty());
            let more = more.map(|text| format!(": {text}")).unwrap_or_default();
            let remedy = format!("the change stays in force; see `muster describe job {name}`");
            let message = format!("job {name} {why}{more}");
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy));
        }
        if !std::mem::replace(&mut has_said, true) {
            session.printer.say(&format!("waiting for job {name}, which {why}"));
        }
        // A list of a large fleet takes the node some time, which the change needs more.
        let pause = (began.elapsed() * 10).min(left).max(POLL_INTERVAL);
        session.client.renew().await;
        sleep(pause).await;
    }
}
