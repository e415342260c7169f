//! `--wait` of the commands whose change may start rollouts.

mod bar;
mod deployment;
mod overwritten;
mod poll;

pub(super) use bar::ProgressBar;
pub(super) use deployment::{Awaited, say_waiting};
pub(super) use overwritten::failure_of_secret;
pub(super) use poll::Poll;

use crate::{
    command::{Session, host::operation},
    failure::{Failure, exit},
    parse,
    render::{job_name, word, words},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1::{self, WaitGoal};
use std::{collections::BTreeSet, time::Duration};

/// The flag `--wait`.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct WaitFlag {
    /// Wait until the change runs on all hosts in contact, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

impl WaitFlag {
    /// The longest wait; `None` if there is nothing to wait for.
    pub(super) fn span(self, session: &Session) -> Option<Duration> {
        self.wait.filter(|_| !session.dry_run)
    }

    /// Waits for the change of one deployment that has this revision; 0 is the newest at the first read.
    pub(super) async fn for_deployment(
        self,
        session: &Session,
        name: &str,
        (goal, revision): (WaitGoal, u64),
    ) -> Result<(), Failure> {
        let Some(span) = self.span(session) else { return Ok(()) };
        for_all(session, vec![Awaited::named(session, name, (goal, revision)).await?], span).await
    }

    /// Waits for a change of one cluster.
    pub(super) async fn for_cluster(
        self,
        session: &Session,
        name: &str,
        change: v1::AwaitedChange,
    ) -> Result<(), Failure> {
        let Some(span) = self.span(session) else { return Ok(()) };
        let awaited = Awaited::named(session, name, (change.goal(), change.revision)).await?;
        let awaited = awaited.on(Some(&change.cluster)).with_data(change.with_data);
        for_all(session, vec![awaited], span).await
    }

    /// Waits for the rollback of this revision.
    pub(super) async fn for_rollback(
        self,
        session: &Session,
        name: &str,
        revision: u64,
        with_data: bool,
    ) -> Result<(), Failure> {
        let Some(span) = self.span(session) else { return Ok(()) };
        let awaited = Awaited::named(session, name, (WaitGoal::Rollback, revision)).await?;
        for_all(session, vec![awaited.with_data(with_data)], span).await
    }

    /// Waits for the deployments that a change names or affects. A change that has changed nothing waits too, or a
    /// repeated command would succeed while its first rollout fails.
    pub(super) async fn for_change(
        self,
        session: &Session,
        answer: &v1::ApplyResponse,
    ) -> Result<(), Failure> {
        let Some(span) = self.span(session) else { return Ok(()) };
        if answer.warnings.iter().any(|warning| warning.code == "LABEL_WAITS") {
            let message = "the labels are stored, but their rollout has to wait".to_owned();
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, "see the warning"));
        }
        // Jobs may wait for the permissions of a configuration.
        let resources =
            Vec::from_iter(answer.outcomes.iter().map(|outcome| outcome.resource.as_str()));
        Box::pin(operation::wait_for_configs(session, &resources, self)).await?;
        let (named, others): (Vec<_>, Vec<_>) =
            answer.outcomes.iter().partition(|own| own.resource.contains("/deployments/"));
        let affected = match &answer.affected {
            Some(affected) => affected.deployments.clone(),
            None => in_progress(session, &others).await?,
        };
        let own = named.iter().map(|own| Awaited::applied(own));
        let affected =
            affected.iter().filter(|resource| named.iter().all(|own| own.resource != **resource));
        let affected =
            affected.map(|resource| Awaited::affected(resource, (WaitGoal::Run, answer.revision)));
        for_all(session, own.chain(affected).collect(), span).await?;
        overwritten::check_labels(session, &others).await?;
        let sets_members = |own: &&v1::Outcome| {
            own.changes.iter().any(|change| change.field.starts_with("spec.members"))
        };
        warn_of_left_data(session, others.into_iter().filter(sets_members)).await
    }
}

/// The deployments that these changes may affect. The answer to a repeated request does not name them.
async fn in_progress(session: &Session, changes: &[&v1::Outcome]) -> Result<Vec<String>, Failure> {
    let tenants = changes.iter().filter_map(|change| api::resource::tenant(&change.resource));
    let mut all = Vec::new();
    for tenant in tenants.collect::<BTreeSet<_>>() {
        let filter = ListFilter { tenant: tenant.to_string(), ..ListFilter::default() };
        let rows = ResourceKind::Deployment.list(&session.client, &filter).await?;
        let busy = rows.iter().filter(|row| row["in_progress"] == true);
        all.extend(busy.map(|row| word(&row["meta"]["resource"])));
    }
    Ok(all)
}

/// Waits for several deployments, and lists those that run.
pub(super) async fn for_all(
    session: &Session,
    all: Vec<Awaited>,
    span: Duration,
) -> Result<(), Failure> {
    let (mut poll, mut rows) = (Poll::new(session, span), Vec::new());
    for awaited in all {
        say_waiting(session, awaited.name(), span);
        rows.extend(awaited.row_once_done(session, &mut poll, span).await?);
    }
    // Programs get one document, which is the answer to the change.
    if !rows.is_empty() && session.printer.is_for_people() {
        session.printer.list(ResourceKind::Deployment, &rows)?;
    }
    rows.iter().for_each(|row| deployment::say_probation(session, row));
    Ok(())
}

/// Names the jobs of these clusters that have moved without their data.
async fn warn_of_left_data(
    session: &Session,
    clusters: impl Iterator<Item = &v1::Outcome>,
) -> Result<(), Failure> {
    let names =
        clusters.filter_map(|own| own.resource.strip_prefix("tenants/")?.split_once("/clusters/"));
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    // Each list reads all jobs of the tenant, so its clusters share one.
    for of_tenant in names.chunk_by(|one, next| one.0 == next.0) {
        let (tenant, first) = of_tenant[0];
        let cluster = (of_tenant.len() == 1).then(|| first.to_owned());
        let filter = ListFilter { tenant: tenant.to_owned(), cluster, ..ListFilter::default() };
        for job in ResourceKind::Job.list(&session.client, &filter).await? {
            if job["volumes_left_on"].as_array().is_some_and(|hosts| !hosts.is_empty())
                && of_tenant.iter().any(|own| job["key"]["cluster"] == own.1)
            {
                let (name, hosts) = (job_name(&job), words(&job["volumes_left_on"]));
                session.printer.say(&format!("warning: job {name} lacks its data from {hosts}"));
            }
        }
    }
    Ok(())
}
