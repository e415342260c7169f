//! `muster restart` for one job.

use super::RestartArguments;
use crate::{
    client::request_id,
    command::{Session, print_outcome, wait::Poll},
    failure::{Failure, exit},
    resource_kind::ResourceKind,
};
use api::{rpc, v1};
use std::time::Duration;

/// The name of a job, if `name` has more parts than that of a deployment. Answers put `job/` before it.
pub(super) fn name_in(name: &str) -> Option<&str> {
    match name.split('/').count() {
        0..=2 => None,
        5 => Some(name.strip_prefix("job/").unwrap_or(name)),
        _ => Some(name),
    }
}

pub(super) async fn restart(
    session: &Session,
    name: &str,
    arguments: &RestartArguments,
) -> Result<(), Failure> {
    if arguments.cluster.is_some() || arguments.app.is_some() {
        let message = "--cluster and --app apply to a deployment, and this names a job".to_owned();
        return Err(Failure::usage(message, "omit them, or name the deployment").at("name"));
    }
    let resource = ResourceKind::Job.resource(&session.client.tenant().await?, name)?;
    let request = v1::RestartJobRequest {
        resource: resource.clone(),
        validate_only: session.dry_run,
        request_id: request_id()?,
        ..Default::default()
    };
    let answer = session.client.change(rpc::jobs::Restart, request).await;
    let order = answer.as_ref().map_or(0, |outcome| outcome.revision);
    print_outcome(session, ResourceKind::Job, name, answer, "restarted").await?;
    match arguments.wait.filter(|_| !session.dry_run) {
        Some(span) => wait(session, (name, &resource), order, span).await,
        None => Ok(()),
    }
}

/// The report of a job's newest copy, if its host is in contact and follows the order of this revision or a later one.
fn report_since(job: &v1::Job, order: u64) -> Option<&v1::Current> {
    let copy = job.placements.last().filter(|copy| !copy.host_lost)?;
    copy.current.as_ref().filter(|current| current.order >= order)
}

/// Waits until the job has run for the anti-flap time since its restart.
async fn wait(
    session: &Session,
    (name, resource): (&str, &str),
    order: u64,
    span: Duration,
) -> Result<(), Failure> {
    let mut poll = Poll::new(session, span);
    let remedy = format!("see the reason with `muster describe job {name}`");
    loop {
        let request = v1::GetRequest { resource: resource.to_owned(), ..Default::default() };
        let job = session.client.call(rpc::jobs::Get, request).await?;
        match report_since(&job, order).map(|current| (current.phase(), current.settled)) {
            Some((v1::Phase::Running, true)) => return Ok(()),
            Some((v1::Phase::Failed, _)) => {
                let message = format!("job {name} failed after its restart");
                return Err(Failure::of(exit::FAILED, "FAILED", message, &remedy));
            }
            _ => {}
        }
        if !poll.again().await {
            let message = format!("job {name} does not run again after {} s", span.as_secs());
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, &remedy));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_is_told_from_a_deployment_by_its_parts() {
        assert_eq!((name_in("shop"), name_in("deployment/shop")), (None, None));
        assert_eq!(name_in("job/shop/north/web/0"), Some("shop/north/web/0"));
        assert_eq!(name_in("job/north/web/0"), Some("job/north/web/0"));
    }

    #[test]
    fn report_from_before_the_restart_or_of_an_absent_host_proves_nothing() {
        let job = |order, host_lost| {
            let current = Some(v1::Current { order, ..Default::default() });
            let placements = vec![v1::Placement { current, host_lost, ..Default::default() }];
            v1::Job { placements, ..Default::default() }
        };
        assert!(report_since(&job(7, false), 7).is_some());
        assert!(report_since(&job(6, false), 7).is_none());
        assert!(report_since(&job(7, true), 7).is_none());
    }
}
