//! Stands in for the answers that control nodes before release 0.17 lack.

use crate::{
    command::Session,
    failure::Failure,
    render::word,
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1::{
    self, DeploymentState, VerdictReason as Reason,
    VerdictState::{Done, Failed, NeedsPerson, Working},
};
use std::collections::BTreeSet;

/// The verdict on the newest change. `was_restarting` tells whether an earlier read has shown a restart.
pub(super) async fn verdict(
    session: &Session,
    found: &v1::Deployment,
    change: &v1::AwaitedChange,
    was_restarting: bool,
) -> Result<v1::Verdict, Failure> {
    let (meta, status) = (found.meta.clone().unwrap_or_default(), found.status.as_ref());
    let runs = found.state() == DeploymentState::Running && !found.in_progress;
    let progress = found.progress.clone();
    let progress = progress.unwrap_or(v1::DeploymentProgress { done: runs, ..Default::default() });
    let is_paused = found.rollout.iter().any(|own| own.phase() == v1::RolloutPhase::Paused);
    let (state, reason) = match found.state() {
        _ if change.goal() == v1::WaitGoal::Stop => {
            let has_stopped = has_stopped(session, meta.name.clone(), &change.cluster).await?;
            (if has_stopped { Done } else { Working }, Reason::Stopped)
        }
        _ if !progress.restart_failure.is_empty() => (Failed, Reason::RestartFailed),
        _ if progress.restarting || progress.in_steps() => (Working, Reason::Updating),
        _ if progress.done || was_restarting => (Done, Reason::Running),
        _ if is_paused => (NeedsPerson, Reason::Paused),
        DeploymentState::Stopped => (NeedsPerson, Reason::Stopped),
        DeploymentState::Terminating => (Failed, Reason::Deleted),
        DeploymentState::Error if status.is_none_or(|own| !own.retryable) => {
            (Failed, Reason::JobFailed)
        }
        _ if found.targetless_since.is_some() && progress.leaving.is_none() => {
            (Working, Reason::NoClusters)
        }
        _ => (Working, Reason::Updating),
    };
    let text = format!("deployment {}: {}", meta.name, status.map_or("", |own| &own.text));
    Ok(v1::Verdict { state: state.into(), reason: reason.into(), text })
}

async fn has_stopped(session: &Session, name: String, cluster: &str) -> Result<bool, Failure> {
    let (tenant, cluster) = (session.client.tenant().await?, Some(cluster.to_owned()));
    let cluster = cluster.filter(|name| !name.is_empty());
    let filter = ListFilter { tenant, deployment: Some(name), cluster, ..ListFilter::default() };
    let jobs = ResourceKind::Job.list(&session.client, &filter).await?;
    let copies = jobs.iter().filter_map(|job| job["placements"].as_array()).flatten();
    let (stopped, others): (Vec<_>, Vec<_>) = copies.partition(|copy| {
        copy["scheduled"]["active"] != true && copy["current"]["phase"] == "STOPPED"
    });
    Ok(others.iter().all(|copy| copy["host_lost"] == true && !stopped.is_empty()))
}

/// All deployments that a change of other resources may affect. The answer to a repeated request lacks them too.
pub(super) async fn affected(
    session: &Session,
    others: &[&v1::Outcome],
) -> Result<Vec<String>, Failure> {
    let tenants = others.iter().filter_map(|own| api::resource::tenant(&own.resource));
    let mut all = Vec::new();
    for tenant in tenants.collect::<BTreeSet<_>>() {
        let filter = ListFilter { tenant: tenant.to_string(), ..ListFilter::default() };
        let rows = ResourceKind::Deployment.list(&session.client, &filter).await?;
        let busy = rows.iter().filter(|row| row["in_progress"] == true);
        all.extend(busy.map(|row| word(&row["meta"]["resource"])));
    }
    Ok(all)
}
