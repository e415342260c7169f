//! `muster volume restore`: brings a backup back into a deployment's volumes.

use super::{SHOWN, list, named, need_consent, plain_name};
use crate::{
    client::request_id,
    command::{
        Session,
        wait::{Awaited, Poll},
    },
    failure::{Failure, exit},
    parse,
    render::{age, count, number, visible, word},
    resource_kind::{ListFilter, ResourceKind},
    retry::CallKind,
};
use api::{rpc, v1};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};

/// Flags of `muster volume restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster volume restore shop/north --wait\n  \
    muster volume restore shop/north --backup 4f2a9c1e\n  \
    muster volume restore store/north --from shop\n  \
    muster volume restore shop/north --cancel\n\
    \n\
    A backup has all volumes of the deployment on one host, and all are restored. Their\n\
    jobs stop once the backup is downloaded, and start again afterwards. The data that\n\
    it replaces is kept in volumes whose names begin with `replaced-`, and\n\
    `muster volume use` returns to it. After a failure the jobs continue on that data.")]
pub struct Arguments {
    /// DEPLOYMENT/CLUSTER, one of its volumes, or DEPLOYMENT if that has volumes on only one cluster
    name: String,
    /// Id of the backup, as `muster backup list` shows it [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Host that gets the data [default: the one that has the volumes]
    #[arg(long)]
    host: Option<String>,
    /// Restore the backup even if a newer version of the package wrote it
    #[arg(long)]
    allow_newer: bool,
    /// Deployment that made the backup, if that had another name
    #[arg(long, value_name = "DEPLOYMENT")]
    from: Option<String>,
    /// Load the backup's dump, although the backup has the files too
    #[arg(long)]
    dump: bool,
    /// End a restore that has not succeeded, and return to the earlier data
    #[arg(long, conflicts_with_all = ["backup", "allow_newer", "wait", "from", "dump"])]
    cancel: bool,
    /// Wait until the data is back and its jobs run, at most this long [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span, num_args = 0..=1, default_missing_value = "1h", require_equals = true)]
    wait: Option<Duration>,
}

/// The deployment and the cluster that a name stands for.
async fn place(session: &Session, name: &str) -> Result<(String, String), Failure> {
    let mut parts = plain_name(name).split('/').map(str::to_owned);
    let deployment = parts.next().unwrap_or_default();
    if let Some(cluster) = parts.next() {
        return Ok((deployment, cluster));
    }
    let rows = named(session, ListFilter::default(), name, false).await?;
    let mut clusters: BTreeSet<String> = rows.iter().map(|row| word(&row["cluster"])).collect();
    let message =
        format!("{deployment} has volumes on {}", count(clusters.len() as u64, "cluster"));
    match clusters.pop_first() {
        Some(cluster) if clusters.is_empty() => Ok((deployment, cluster)),
        _ => {
            Err(Failure::usage(message, &format!("name one, as in {deployment}/CLUSTER"))
                .at("name"))
        }
    }
}

pub(super) async fn run(session: &Session, arguments: Arguments) -> Result<(), Failure> {
    let (deployment, cluster) = place(session, &arguments.name).await?;
    let tenant = session.client.tenant().await?;
    let request = v1::RestoreVolumesRequest {
        resource: ResourceKind::Deployment.resource(&tenant, &deployment)?,
        cluster,
        host: arguments.host.unwrap_or_default(),
        backup: arguments.backup.unwrap_or_default(),
        allow_newer: arguments.allow_newer,
        cancel: arguments.cancel,
        from: arguments.from.unwrap_or_default(),
        dump: arguments.dump,
        validate_only: true,
        request_id: request_id()?,
    };
    let mut plan = session.client.change(rpc::volumes::Restore, request.clone()).await?;
    if !arguments.cancel {
        if plan.taken_at.is_none() {
            plan.taken_at = look_up(session, &request, &plan).await?.and_then(|own| own.time);
        }
        session.warn(plan.outcome.as_ref().map_or(&[], |outcome| &outcome.warnings));
        let what = describe(session, &plan)?;
        need_consent(session, &what)?;
    }
    if !session.dry_run {
        let (host, request_id) = (plan.host.clone(), request_id()?);
        let request =
            v1::RestoreVolumesRequest { host, request_id, validate_only: false, ..request };
        plan = session.client.change(rpc::volumes::Restore, request).await?;
    }
    let since = plan.outcome.as_ref().map_or(0, |outcome| outcome.revision);
    if session.printer.is_structured() {
        session.printer.document(&session.client.json(&plan)?)?;
    } else {
        let done = match (arguments.cancel, session.dry_run) {
            (true, true) => "would no longer be restored",
            (true, false) => "no longer being restored",
            (false, true) => "would be restored",
            (false, false) => "restore requested",
        };
        session.printer.outcome(&session.client.json(&plan.outcome.unwrap_or_default())?, done)?;
    }
    if !arguments.cancel && !session.dry_run {
        session
            .printer
            .say(&format!("files that it replaces are kept in the volumes replaced-{since}-*"));
    }
    let Some(span) = arguments.wait.filter(|_| !session.dry_run) else { return Ok(()) };
    wait(session, &plan.host, (plan.volumes.into_iter().collect(), since), span).await
}

/// Finds a backup that control does not know, so that a mistyped id begins no restore. `None` if the host cannot list its
/// repository now.
async fn look_up(
    session: &Session,
    request: &v1::RestoreVolumesRequest,
    plan: &v1::VolumesRestore,
) -> Result<Option<v1::VolumeBackup>, Failure> {
    let (mut resource, cluster) = (request.resource.clone(), request.cluster.clone());
    if !request.from.is_empty() {
        resource =
            ResourceKind::Deployment.resource(&session.client.tenant().await?, &request.from)?;
    }
    let asked = v1::BackupsRequest { resource, cluster, ..Default::default() };
    let listed = session.client.call_as(CallKind::Read, rpc::backups::History, asked).await;
    let Ok(history) = listed else { return Ok(None) };
    // A longer list is cut.
    let is_whole = history.backups.len() < 1_000 && history.warning.is_none();
    let found = history.backups.into_iter().find(|backup| backup.id == plan.backup);
    if found.is_none() && is_whole {
        let message = format!(
            "the repository of {} has no backup {} of this deployment",
            request.cluster, plan.backup
        );
        let remedy = "`muster backup list DEPLOYMENT/CLUSTER` shows the ids; --from names an earlier name of the deployment";
        return Err(Failure::of(exit::ERROR, "NO_BACKUP", message, remedy).at("backup"));
    }
    Ok(found)
}

/// Lists the volumes that a restore replaces, and returns the question about them.
fn describe(session: &Session, plan: &v1::VolumesRestore) -> Result<String, Failure> {
    let taken_at = &session.client.json(plan)?["taken_at"];
    let old = if taken_at.is_null() {
        String::new()
    } else {
        format!(", which is {} old,", age(taken_at))
    };
    session.printer.say(&format!(
        "the backup {}{old} replaces on {}:",
        visible(&plan.backup),
        plan.host
    ));
    plan.volumes
        .iter()
        .take(SHOWN)
        .for_each(|name| session.printer.say(&format!("  {}", visible(name))));
    if plan.volumes.len() > SHOWN {
        session.printer.say(&format!("  and {} more", plan.volumes.len() - SHOWN));
    }
    Ok(format!(
        "this stops the jobs of {}, and sets their present data aside",
        count(plan.volumes.len() as u64, "volume")
    ))
}

/// Waits until the restores on a host have filled these volumes and their jobs run, and prints each step. `since` is the
/// revision of the request. Without volumes it waits for all restores of the host.
pub(in crate::command) async fn wait(
    session: &Session,
    host: &str,
    (mut volumes, since): (BTreeSet<String>, u64),
    span: Duration,
) -> Result<(), Failure> {
    let filter = ListFilter { host: Some(host.to_owned()), ..ListFilter::default() };
    let (mut poll, mut said) = (Poll::new(session, span), BTreeSet::new());
    loop {
        let mut rows = list(session, &filter, false).await?;
        if volumes.is_empty() {
            let restoring = rows.iter().filter(|row| row["restore"].is_object());
            volumes.extend(restoring.map(|row| word(&row["name"])));
        }
        // Their jobs wait for another volume, which the caller reports.
        let lacking: BTreeSet<_> =
            rows.iter().filter(|row| row["state"] == "lost").map(place_of).collect();
        rows.retain(|row| volumes.contains(&word(&row["name"])));
        let pending: Vec<&Value> =
            rows.iter().map(|row| &row["restore"]).filter(|own| own.is_object()).collect();
        let is_undoing =
            |row: &Value| row["restore"]["step"] == "undo" && row["state"] == "restoring";
        let failed = pending.iter().find(|own| own["failed"] == true);
        if let Some(failed) = failed.filter(|_| !rows.iter().any(is_undoing)) {
            let remedy = "`muster volume restore` begins again, with --backup from another backup; --cancel gives up";
            return Err(Failure::of(exit::FAILED, "RESTORE_FAILED", word(&failed["text"]), remedy));
        }
        for text in pending.iter().map(|own| word(&own["text"])) {
            if said.insert(text.clone()) {
                session.printer.say(&text);
            }
        }
        let Some(first) = pending.first() else {
            report(session, host, &rows, (&volumes, since)).await?;
            let places = &rows.iter().map(place_of).collect::<BTreeSet<_>>() - &lacking;
            return Box::pin(await_jobs(session, places, since, (poll, span))).await;
        };
        if !poll.again().await {
            let message = format!("after {} s, {}", span.as_secs(), word(&first["text"]));
            let remedy = "the restore continues, and `muster get volumes` shows it";
            return Err(Failure::of(exit::NOT_REACHED, "NOT_REACHED", message, remedy));
        }
    }
}

/// The deployment and the cluster of a volume.
fn place_of(row: &Value) -> [String; 2] {
    [&row["deployment"], &row["cluster"]].map(word)
}

/// Waits until the jobs of these deployments and clusters run again.
async fn await_jobs(
    session: &Session,
    places: BTreeSet<[String; 2]>,
    since: u64,
    (mut poll, span): (Poll<'_>, Duration),
) -> Result<(), Failure> {
    let tenant = session.client.tenant().await?;
    for [name, cluster] in places {
        session.printer.say(&format!("waiting until deployment {name} runs on {cluster}"));
        let resource = ResourceKind::Deployment.resource(&tenant, &name)?;
        let awaited = Awaited::affected(&resource, (v1::WaitGoal::Restore, since));
        awaited.on(Some(&cluster)).row_once_done(session, &mut poll, span).await?;
    }
    Ok(())
}

/// Tells how the restores have ended. Only one that succeeds makes a copy the current one anew.
async fn report(
    session: &Session,
    host: &str,
    rows: &[Value],
    (volumes, since): (&BTreeSet<String>, u64),
) -> Result<(), Failure> {
    let is_restored = |name: &String| {
        rows.iter().any(|row| {
            row["name"] == *name && row["loss"].is_null() && number(&row["current_since"]) > since
        })
    };
    let (restored, others): (Vec<_>, Vec<_>) = volumes.iter().partition(|name| is_restored(name));
    for name in others {
        let copies = named(session, ListFilter::default(), name, false).await?;
        if !restored.is_empty() && copies.iter().all(|row| row["name"] != *name) {
            session
                .printer
                .say(&format!("volume {name} is younger than that data, and was set aside"));
            continue;
        }
        let message = format!(
            "volume {name} was not restored: the backup lacks it, or the restore was cancelled"
        );
        let remedy = "`muster get volumes` shows its state";
        return Err(Failure::of(exit::FAILED, "RESTORE_FAILED", message, remedy));
    }
    session.printer.say(&format!("{} restored on {host}", count(restored.len() as u64, "volume")));
    Ok(())
}
