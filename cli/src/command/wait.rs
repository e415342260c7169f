//! `--wait` of the commands whose change may start rollouts.

use crate::{
    command::{Session, get, status},
    failure::{Failure, exit},
    parse,
    render::{number, short, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The flag `--wait`.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct WaitFlag {
    /// Wait until the change runs everywhere, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

/// The deployments of a tenant before a change, to find those that it affects.
pub(super) struct Rollouts {
    span: Option<Duration>,
    tenant: String,
    before: BTreeMap<String, Value>,
}

impl WaitFlag {
    /// The longest wait; `None` if there is nothing to wait for.
    pub(super) fn span(self, session: &Session) -> Option<Duration> {
        self.wait.filter(|_| !session.dry_run)
    }

    /// Waits until one deployment runs.
    pub(super) async fn for_deployment(self, session: &Session, name: &str) -> Result<(), Failure> {
        let Some(span) = self.span(session) else { return Ok(()) };
        until_all_run(
            session,
            vec![get::read(session, ResourceKind::Deployment, name).await?],
            span,
        )
        .await
    }

    /// Notes the deployments of a tenant before a change.
    pub(super) async fn before_change(
        self,
        session: &Session,
        tenant: &str,
    ) -> Result<Rollouts, Failure> {
        let span = self.span(session);
        let rows = if span.is_some() { deployments(session, tenant).await? } else { Vec::new() };
        let before = rows.iter().map(|row| (word(&row["meta"]["resource"]), target(row))).collect();
        Ok(Rollouts { span, tenant: tenant.to_owned(), before })
    }
}

impl Rollouts {
    /// Waits for the deployments that the change names or affects. A change that has changed nothing waits too, or a
    /// repeated command would succeed while its first rollout fails.
    pub(super) async fn wait(
        self,
        session: &Session,
        answer: &v1::ApplyResponse,
    ) -> Result<(), Failure> {
        let Some(span) = self.span else { return Ok(()) };
        if answer.warnings.iter().any(|warning| warning.code == "LABEL_WAITS") {
            let message = "the labels are stored, but their rollout has to wait".to_owned();
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, "see the warning"));
        }
        let of_kinds = |kinds: &'static [&str]| {
            let is_of = move |own: &&v1::Outcome| {
                own.resource.split('/').nth(2).is_some_and(|kind| kinds.contains(&kind))
            };
            answer.outcomes.iter().filter(is_of)
        };
        let mut all: Vec<_> = of_kinds(&["deployments"]).map(|own| own.resource.clone()).collect();
        let labelled: Vec<_> = of_kinds(&["clusters", "hosts", "sites", "regions"]).collect();
        // A folder with deployments often repeats its clusters, and need not wait for the rollouts of others.
        let has_labels = labelled.iter().any(|own| own.changed || all.is_empty());
        for row in deployments(session, &self.tenant).await? {
            let resource = word(&row["meta"]["resource"]);
            // A deployment that has lost its last cluster will never run.
            if all.contains(&resource) || number(&row["counts"]["total"]) == 0 {
                continue;
            }
            let is_affected = self.before.get(&resource) != Some(&target(&row))
                || has_labels && may_get_labels(session, &row).await?;
            all.extend(is_affected.then_some(resource));
        }
        for_deployments(session, &all, span).await
    }
}

async fn deployments(session: &Session, tenant: &str) -> Result<Vec<Value>, Failure> {
    let filter = ListFilter { tenant: tenant.to_owned(), ..ListFilter::default() };
    match ResourceKind::Deployment.list(&session.client, &filter).await {
        // The change may create the tenant, or concern none.
        Err(failure) if failure.code == "NOT_FOUND" || tenant.is_empty() => Ok(Vec::new()),
        rows => rows,
    }
}

/// The facts of a deployment that differ once a change has given it something to roll out.
fn target(row: &Value) -> Value {
    let has_rollout = row["rollout"].is_object();
    json!([
        row["meta"]["generation"],
        row["workload_revision"],
        row["counts"]["total"],
        has_rollout
    ])
}

/// Whether new labels may reach a deployment later: behind its present rollout, or in the steps of a large change.
async fn may_get_labels(session: &Session, row: &Value) -> Result<bool, Failure> {
    if row["rollout"].is_object() || row["state"] == "DEPLOYING" {
        return Ok(true);
    }
    let found =
        ResourceKind::Deployment.get(&session.client, &word(&row["meta"]["resource"])).await?;
    Ok(found["state"] == "RUNNING" && found["progress"]["done"] == false)
}

/// Waits until all these deployments run, except for those that are not meant to.
pub(super) async fn for_deployments(
    session: &Session,
    resources: &[String],
    span: Duration,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for resource in resources {
        let row = ResourceKind::Deployment.get(&session.client, resource).await?;
        let is_unused =
            row["spec"]["targets"]["required"] == true && row["state"] == "NO_TARGET_CLUSTERS";
        if is_unused || row["state"] == "STOPPED" || row["state"] == "TERMINATING" {
            session.printer.say(&format!(
                "not waiting for {}, which is {}",
                short(resource),
                word(&row["state"])
            ));
        } else {
            rows.push(row);
        }
    }
    until_all_run(session, rows, span).await
}

async fn until_all_run(
    session: &Session,
    mut rows: Vec<Value>,
    span: Duration,
) -> Result<(), Failure> {
    let deadline = Instant::now() + span;
    for row in &mut rows {
        status::say_waiting(session, &word(&row["meta"]["name"]), span);
        let running = status::until_running(session, row.take(), span, deadline);
        *row = running.await.map_err(|(_, failure)| failure)?;
        status::absent(row).inspect(|text| session.printer.say(text));
    }
    // Programs get one document, which is the answer to the change.
    if rows.is_empty() || !session.printer.is_for_people() {
        return Ok(());
    }
    session.printer.list(ResourceKind::Deployment, &rows)
}
