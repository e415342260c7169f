//! `--wait` of the commands whose change may start rollouts.

mod moves;

use crate::{
    command::{Session, get, status},
    failure::{Failure, exit},
    parse,
    render::{number, short, word},
    resource_kind::{ListFilter, ResourceKind},
};
use api::v1;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// The flag `--wait`.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct WaitFlag {
    /// Wait until the change runs on all hosts in contact, at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
        default_missing_value = "10m", require_equals = true)]
    wait: Option<Duration>,
}

/// The deployments before a change, to find those that it affects.
pub(super) struct Rollouts {
    span: Option<Duration>,
    tenants: BTreeSet<String>,
    before: BTreeMap<String, Value>,
    sets_hosts: bool,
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

    /// Notes the deployments of the tenants that a request names, before it is sent.
    pub(super) async fn before_change(
        self,
        session: &Session,
        request: &v1::ApplyManifestsRequest,
    ) -> Result<Rollouts, Failure> {
        let span = self.span(session);
        let tenants = span.map(|_| tenants_of(session, request)).unwrap_or_default();
        let rows = deployments(session, &tenants).await?;
        let before = rows.iter().map(|row| (word(&row["meta"]["resource"]), target(row))).collect();
        Ok(Rollouts { span, tenants, before, sets_hosts: false })
    }
}

/// The tenant of a request and those of its manifests. The control node reports the manifests that cannot be read.
fn tenants_of(session: &Session, request: &v1::ApplyManifestsRequest) -> BTreeSet<String> {
    let documents = manifest::documents(&request.files).unwrap_or_default();
    let named = documents.iter().filter_map(|document| {
        let draft = document.draft(session.client.schema(), &request.tenant).ok()?;
        let resource = manifest::Target::of(&draft)?.resource;
        Some(resource.strip_prefix("tenants/")?.split_once('/')?.0.to_owned())
    });
    named.chain([request.tenant.clone()]).filter(|tenant| !tenant.is_empty()).collect()
}

impl Rollouts {
    /// Says whether the change is about members or their labels, even if it is repeated and changes nothing.
    pub(super) fn sets_hosts(self, sets_hosts: bool) -> Self {
        Self { sets_hosts, ..self }
    }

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
        let began = Instant::now();
        for resource in self.before.keys() {
            let may_leave = has_labels || all.contains(resource);
            until_change_arrives(session, resource, may_leave, began + span).await?;
        }
        let is_repeated = all.is_empty() && labelled.iter().all(|own| !own.changed);
        let changing = |kinds, field: &'static str| {
            let sets_field = move |own: &&v1::Outcome| {
                self.sets_hosts && is_repeated
                    || own.changes.iter().any(|change| change.field.starts_with(field))
            };
            of_kinds(kinds).filter(sets_field).map(|own| own.resource.as_str())
        };
        let mut clusters: BTreeSet<_> =
            changing(&["clusters"], "spec.members").map(str::to_owned).collect();
        // A job may have waited for a host with such a label.
        let hosts: Vec<_> = changing(&["hosts"], "metadata.labels").collect();
        clusters.extend(moves::clusters_of(session, &hosts).await?);
        let moved = moves::until_on_members(session, &clusters, began + span).await?;
        for row in deployments(session, &self.tenants).await? {
            let resource = word(&row["meta"]["resource"]);
            // A deployment that has lost its last cluster will never run.
            if all.contains(&resource) || number(&row["counts"]["total"]) == 0 {
                continue;
            }
            let is_affected = self.before.get(&resource) != Some(&target(&row))
                || moved.contains(&resource)
                // New labels wait behind a rollout that is under way.
                || has_labels && (row["rollout"].is_object() || row["state"] == "DEPLOYING");
            all.extend(is_affected.then_some(resource));
        }
        let left = span.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
        for_deployments(session, &all, left).await
    }
}

async fn deployments(session: &Session, tenants: &BTreeSet<String>) -> Result<Vec<Value>, Failure> {
    let mut all = Vec::new();
    for tenant in tenants {
        let filter = ListFilter { tenant: tenant.clone(), ..ListFilter::default() };
        match ResourceKind::Deployment.list(&session.client, &filter).await {
            // The change may create the tenant.
            Err(failure) if failure.code == "NOT_FOUND" => {}
            rows => all.extend(rows?),
        }
    }
    Ok(all)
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

/// A large change reaches the clusters in steps. Only after the last one does a deployment show its effect. If it
/// `may_leave` clusters, its jobs there have to stop too, even if it is not waited for afterwards.
async fn until_change_arrives(
    session: &Session,
    resource: &str,
    may_leave: bool,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut has_said = false;
    loop {
        let began = Instant::now();
        let found = match ResourceKind::Deployment.get(&session.client, resource).await {
            Err(failure) if failure.code == "NOT_FOUND" => return Ok(()),
            found => found?,
        };
        let message = match found["progress"]["leaving"].as_str().filter(|_| may_leave) {
            _ if found["progress"]["in_steps"] == true => {
                "the change has not reached all clusters yet".to_owned()
            }
            Some(leaving) => format!("{}: {leaving}", short(resource)),
            None => {
                // Without jobs it is not waited for, so nothing else would name these clusters.
                let has_left = may_leave && number(&found["counts"]["total"]) == 0;
                if let Some(text) = status::absent(&found).filter(|_| has_left) {
                    session.printer.say(&format!("{}: {text}", short(resource)));
                }
                return Ok(());
            }
        };
        if Instant::now() >= deadline {
            let remedy = "it continues; follow it with `muster status` and `muster get jobs`";
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
        if !std::mem::replace(&mut has_said, true) {
            session.printer.say(&format!("waiting: {message}"));
        }
        // The progress of a large fleet takes the node some time, which the change needs more.
        let pause = (began.elapsed() * 10).clamp(status::POLL_INTERVAL, status::POLL_INTERVAL * 8);
        session.client.renew().await;
        tokio::time::sleep(pause).await;
    }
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
