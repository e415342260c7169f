//! `muster rollout` and `muster rollback`: updates that go over the clusters of a deployment.

mod files;
mod history;
mod images;
mod pin;
mod promote;

use crate::{
    client::request_id,
    command::{Session, get, print_outcome, status, wait::WaitFlag},
    failure::Failure,
    pages::all_pages,
    parse,
    render::{self, Column, column, number, time_left, word},
    resource_kind::ResourceKind,
};
use api::{
    rpc,
    v1::{self, WaitGoal},
};
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};

/// Verbs of `muster rollout`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Show the progress of an update, by cluster
    #[command(after_help = "Examples:\n  \
        muster rollout status shop\n  \
        muster rollout status shop --wait=10m")]
    Status {
        /// Name of the deployment
        name: String,
        /// Wait until the update runs on all hosts in contact, at most this long [default: 10m]
        #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1,
            default_missing_value = "10m", require_equals = true)]
        wait: Option<Duration>,
    },
    /// Pause an update: no more clusters get it
    #[command(after_help = "Examples:\n  \
        muster rollout pause shop")]
    Pause {
        /// Name of the deployment
        name: String,
    },
    /// Resume a paused update, or retry one that has failed
    #[command(after_help = "Examples:\n  \
        muster rollout resume shop\n  \
        muster rollout resume shop --now")]
    Resume {
        /// Instead, let a waiting update ignore maintenance windows, freezes and idle probes
        #[arg(long)]
        now: bool,
        /// Name of the deployment
        name: String,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Let an update that waits for approval go on to its next wave
    Promote(promote::Arguments),
    /// Keep one cluster on its version and settings, while the others get updates
    Pin(pin::PinArguments),
    /// Let a pinned cluster get the version of the others
    Unpin(pin::UnpinArguments),
    /// After a restore, replace the jobs that are newer than the backup by its version, or stop them if it has none
    #[command(after_help = "Examples:\n  \
        muster rollout accept-backup shop")]
    AcceptBackup {
        /// Name of the deployment
        name: String,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// List the generations of a deployment
    #[command(after_help = "Examples:\n  \
        muster rollout history shop")]
    History {
        /// Name of the deployment
        name: String,
    },
    /// Print the Compose file from which a deployment was deployed
    Files(files::Arguments),
}

/// Flags of `muster rollback`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster rollback shop --wait\n  \
    muster rollback shop --to 3\n  \
    muster rollback shop --cluster north\n  \
    muster rollback shop --with-data\n\
    \n\
    A rollback restores the version and its settings. Targets, scaled replicas,\n\
    the strategy, stops and changed secrets stay as they are.")]
pub struct RollbackArguments {
    /// Name of the deployment
    name: String,
    /// Generation to roll back to, as listed by `muster rollout history` [default: the last one with another version or other settings that has not failed]
    #[arg(long, value_name = "GENERATION", default_value_t = 0, hide_default_value = true)]
    to: u64,
    /// Roll back only this cluster, and pin it until `muster rollout unpin`
    #[arg(long, value_name = "NAME", conflicts_with = "with_targets")]
    cluster: Option<String>,
    /// Also restore the targets of that generation
    #[arg(long)]
    with_targets: bool,
    /// Also restore the data from before the update; later writes are kept in the volumes replaced-*
    #[arg(long)]
    with_data: bool,
    /// Reason, for `muster rollout history`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    wait: WaitFlag,
}

const CLUSTERS: &[Column] = &[
    column("CLUSTER", |cluster| {
        cluster["resource"]
            .as_str()
            .and_then(|resource| resource.rsplit('/').next())
            .unwrap_or_default()
            .to_owned()
    }),
    column("GENERATION", |cluster| word(&cluster["generation"])),
    column(
        "WAVE",
        |cluster| if cluster["wave"] == 0 { "-".to_owned() } else { word(&cluster["wave"]) },
    ),
    column("STATE", |cluster| word(&cluster["state"])),
    render::RUNNING,
    column("IMAGES", |cluster| {
        if cluster["images"]["ready"] == true { "ready" } else { "-" }.to_owned()
    }),
    column("STATUS", render::status),
];

pub(super) async fn run(session: &Session, verb: Verb) -> Result<ExitCode, Failure> {
    match verb {
        Verb::Status { name, wait: Some(span) } => {
            return status::wait(session, &name, 0, span).await;
        }
        Verb::Status { name, wait: None } => show(session, &name).await?,
        Verb::Pause { name } => pause(session, &name, true, false).await?,
        Verb::Resume { name, now, wait } => {
            pause(session, &name, false, now).await?;
            wait.for_deployment(session, &name, (WaitGoal::Update, 0)).await?;
        }
        Verb::Promote(arguments) => promote::run(session, arguments).await?,
        Verb::Pin(arguments) => pin::pin(session, arguments).await?,
        Verb::Unpin(arguments) => pin::unpin(session, arguments).await?,
        Verb::AcceptBackup { name, wait } => {
            accept_backup(session, &name).await?;
            wait.for_deployment(session, &name, (WaitGoal::Update, 0)).await?;
        }
        Verb::History { name } => history::run(session, &name).await?,
        Verb::Files(arguments) => files::run(session, arguments).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn show(session: &Session, name: &str) -> Result<(), Failure> {
    let found = get::read(session, ResourceKind::Deployment, name).await?;
    let clusters = clusters(session, &word(&found["meta"]["resource"])).await?;
    if session.printer.is_structured() {
        return session.printer.document(&json!({ "deployment": found, "clusters": clusters }));
    }
    let images = images::transfers(&clusters).into_iter().chain(images::whole_layers(&clusters));
    for line in [summary(&found)].into_iter().chain(details(&found)).chain(images) {
        session.printer.text(&format!("{line}\n"))?;
    }
    if clusters.is_empty() { Ok(()) } else { session.printer.table(CLUSTERS, &clusters) }
}

/// A deployment on each of its clusters.
async fn clusters(session: &Session, resource: &str) -> Result<Vec<Value>, Failure> {
    all_pages(async |page_token: String| {
        let request = v1::ListDeploymentClustersRequest {
            resource: resource.to_owned(),
            page_size: 500,
            page_token,
            ..v1::ListDeploymentClustersRequest::default()
        };
        let page = session.client.call(rpc::deployments::ListClusters, request).await?;
        let rows = page.deployment_clusters.iter().map(|row| session.client.json(row));
        Ok((rows.collect::<Result<_, _>>()?, page.next_page_token))
    })
    .await
}

/// The newest generation of a deployment, as in `generation 3 (shop@1.2)`.
fn newest(deployment: &Value) -> String {
    let (spec, generation) = (&deployment["spec"], number(&deployment["meta"]["generation"]));
    format!("generation {generation} ({}@{})", word(&spec["package"]), word(&spec["version"]))
}

/// [`summary`], right after a rollback. That its jobs do not run yet is no failure.
fn after_rollback(name: &str, deployment: &Value) -> String {
    let rollout = &deployment["rollout"];
    let is_waiting = rollout["waiting"].as_str().is_some_and(|text| !text.is_empty());
    let is_halted = rollout["phase"] == "PAUSED" || rollout["phase"] == "HELD";
    let is_at_rest = deployment["progress"]["done"] == true || deployment["state"] == "STOPPED";
    if is_waiting || is_halted || is_at_rest {
        return summary(deployment);
    }
    format!("{} is on its way; `muster status {name} --wait` waits for it", newest(deployment))
}

/// Says in a sentence where the update of a deployment is.
pub(super) fn summary(deployment: &Value) -> String {
    let (update, rollout) = (newest(deployment), &deployment["rollout"]);
    let reason = word(&rollout["reason"]);
    match rollout["phase"].as_str() {
        None if deployment["state"] == "STOPPED" => format!("{update} is stopped"),
        None if number(&deployment["progress"]["behind_total"]) > 0 => {
            format!("{update} has not reached all clusters")
        }
        None if deployment["progress"]["leaving"].is_string() => {
            format!("{update} has not left its former hosts")
        }
        None if deployment["progress"]["verdict"]["reason"] == "held" => {
            format!("{update} has taken a failed update back; `muster status` says why")
        }
        None if deployment["progress"]["done"] == false => {
            format!("{update} does not run on all clusters now; `muster status` says why")
        }
        None if status::pinned(deployment).is_some() => {
            format!("{update} is on the clusters that are not pinned")
        }
        None if status::absent(deployment).is_some() => {
            format!("{update} is on all clusters in contact")
        }
        None => format!("{update} is on all clusters"),
        Some("PAUSED") if rollout["awaits_approval"] == true => format!(
            "{update} waits for approval after wave {}; `muster rollout promote {}` lets it go on",
            number(&rollout["wave"]),
            word(&deployment["meta"]["name"])
        ),
        Some("PAUSED") if reason == "by an operator" => {
            format!("{update} is paused by an operator")
        }
        Some("PAUSED") => format!("{update} is paused: {reason}"),
        Some("HELD") => {
            let stable = number(&rollout["stable_revision"]);
            let earlier = rollout["earlier"].as_array().into_iter().flatten();
            let mut runs = earlier.filter(|generation| number(&generation["revision"]) == stable);
            let runs = runs.next().map_or(0, |generation| number(&generation["generation"]));
            format!("{update} is held, and was rolled back to generation {runs}: {reason}")
        }
        Some("SOAKING") => {
            let left = time_left(&rollout["soaks_until"]).unwrap_or_else(|| "0s".to_owned());
            format!("{update} runs in wave {}; the next begins in {left}", number(&rollout["wave"]))
        }
        Some(_) if rollout["waiting"].as_str().is_some_and(|text| !text.is_empty()) => {
            format!("{update}: {}", word(&rollout["waiting"]))
        }
        Some(_) if is_unreached(deployment) => word(&deployment["progress"]["verdict"]["text"]),
        Some(_) => match number(&rollout["wave"]) {
            0 => format!("{update} begins"),
            wave => format!("{update} is in progress, in wave {wave}"),
        },
    }
}

/// Whether an update waits in no wave and for no visible cause, as for a reader who sees only some clusters.
pub(super) fn is_unreached(deployment: &Value) -> bool {
    let (rollout, progress) = (&deployment["rollout"], &deployment["progress"]);
    rollout["phase"] == "UPDATING"
        && number(&rollout["wave"]) == 0
        && progress["verdict"]["reason"] == "waiting"
        && progress["waiting"].as_str().is_none_or(str::is_empty)
}

/// Names the clusters that lack the update, and its obstacle.
fn details(deployment: &Value) -> Vec<String> {
    let progress = &deployment["progress"];
    let behind = progress["behind"].as_object().filter(|all| !all.is_empty()).map(|all| {
        let names = all.iter().map(|(cluster, version)| format!("{cluster} ({})", word(version)));
        format!(
            "another version is running on: {}",
            status::some_of(number(&progress["behind_total"]), names)
        )
    });
    let said = |field: &str, words: &str| {
        progress[field]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(|_| format!("{words}{}", word(&progress[field])))
    };
    let restart = (progress["restarting"] == true)
        .then(|| "the running versions are being restarted".to_owned());
    let phase = &deployment["rollout"]["phase"];
    let has_failed = deployment["rollout"]["reason"] != "by an operator"
        && deployment["rollout"]["awaits_approval"] != true;
    let is_rehearsal = progress["rehearsal_failed"] == true;
    let last_lines = (phase == "HELD" || phase == "PAUSED" && has_failed).then(|| {
        let name = word(&deployment["meta"]["name"]);
        let flag = if is_rehearsal { "--rehearsal" } else { "--previous" };
        format!("`muster logs {name} {flag}` shows the last lines of the jobs that failed")
    });
    let lines = [
        last_lines,
        behind,
        status::downloads(deployment),
        status::absent(deployment),
        status::pinned(deployment),
        said("waiting", "waiting: ").filter(|_| !is_rehearsal),
        said("leaving", "waiting: "),
        restart,
        said("restart_failure", "the restart failed on "),
    ];
    lines.into_iter().flatten().collect()
}

async fn pause(session: &Session, name: &str, paused: bool, now: bool) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let resource = ResourceKind::Deployment.resource(&tenant, name)?;
    let call = session.change(async |validate_only| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::PauseRolloutRequest { resource, paused, now, validate_only, request_id };
        session.client.change(rpc::deployments::PauseRollout, request).await
    });
    let done = match (paused, now) {
        (true, _) => "paused",
        (false, true) => "no longer waits for windows or busy applications",
        (false, false) => "resumed",
    };
    print_outcome(session, ResourceKind::Deployment, name, call.await, done).await
}

async fn accept_backup(session: &Session, name: &str) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    let resource = ResourceKind::Deployment.resource(&tenant, name)?;
    let call = session.change(async |validate_only| {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::AcceptBackupRequest { resource, validate_only, request_id };
        session.client.change(rpc::deployments::AcceptBackup, request).await
    });
    print_outcome(session, ResourceKind::Deployment, name, call.await, "reset to the backup").await
}

pub(super) async fn rollback(
    session: &Session,
    arguments: RollbackArguments,
) -> Result<(), Failure> {
    let RollbackArguments { name, to, cluster, with_targets, with_data, reason, wait } = arguments;
    if let Some(cluster) = cluster {
        let (generation, reason) = (to, reason.unwrap_or_default());
        let asked = v1::PinRequest { cluster, generation, with_data, reason, ..Default::default() };
        return pin::send(session, &name, v1::PinRequest { roll_back: true, ..asked }, wait).await;
    }
    let tenant = session.client.tenant().await?;
    let resource = ResourceKind::Deployment.resource(&tenant, &name)?;
    let send = async |validate_only: bool, at_revision: u64| -> Result<v1::Outcome, Failure> {
        let (resource, request_id) = (resource.clone(), request_id()?);
        let request = v1::RollbackDeploymentRequest {
            resource,
            generation: to,
            with_targets,
            with_data,
            if_revision: None,
            at_revision,
            allow_removal: session.allow_removal(at_revision),
            reason: reason.clone().unwrap_or_default(),
            validate_only,
            request_id,
        };
        let outcome = session.client.change(rpc::deployments::Rollback, request).await?;
        if with_data && validate_only {
            // Says from when each copy is, before anything changes.
            session.warn(&outcome.warnings);
        }
        Ok(outcome)
    };
    if with_data && session.printer.is_structured() && !session.dry_run {
        send(true, 0).await?;
    }
    let answer = session.change_naming_data(send).await;
    let revision = answer.as_ref().map_or(0, |outcome| outcome.revision);
    let is_done = answer.is_ok() && !session.dry_run && !session.printer.is_structured();
    let result = answer.as_ref().ok().and_then(|outcome| outcome.rollback.clone());
    let done = match &result {
        Some(result) if result.only_cancels => {
            format!("kept at {}, with its waiting update cancelled", result.package)
        }
        _ => "rolled back".to_owned(),
    };
    print_outcome(session, ResourceKind::Deployment, &name, answer, &done).await?;
    if let Some(result) = result {
        session.printer.say(&result.text);
    }
    if is_done && wait.span(session).is_none() {
        let now = get::read(session, ResourceKind::Deployment, &name).await?;
        session.printer.say(&after_rollback(&name, &now));
    }
    wait.for_rollback(session, &name, revision, with_data).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_generation_and_reason() {
        let mut deployment = json!({
            "meta": { "generation": "3" }, "spec": { "package": "shop", "version": "1.2" },
        });
        assert_eq!(summary(&deployment), "generation 3 (shop@1.2) is on all clusters");
        deployment["rollout"] = json!({
            "phase": "HELD", "reason": "cluster north: UNHEALTHY", "stable_revision": "7",
            "earlier": [{ "revision": "7", "generation": "2" }],
        });
        let held = "generation 3 (shop@1.2) is held, and was rolled back to generation 2: cluster north: UNHEALTHY";
        assert_eq!(summary(&deployment), held);
        deployment["meta"]["name"] = json!("shop");
        assert!(details(&deployment)[0].starts_with("`muster logs shop --previous` shows"));
        deployment["progress"] = json!({ "rehearsal_failed": true, "waiting": "west is waiting" });
        assert!(matches!(&details(&deployment)[..], [only] if only.contains("shop --rehearsal")));
        deployment["rollout"] = json!({ "phase": "UPDATING", "wave": 2 });
        assert_eq!(summary(&deployment), "generation 3 (shop@1.2) is in progress, in wave 2");
        deployment["rollout"]["wave"] = json!(0);
        deployment["progress"] = json!({ "verdict": { "reason": "waiting", "text": "not here" } });
        assert_eq!(summary(&deployment), "not here");
    }
}
