//! Finds the problems of this control node, and fetches those of the others, so that every node knows them all.

mod judge;
#[cfg(test)]
mod tests;

use api::v1::{self, inspect_client::InspectClient};
use consensus::Ledger;
use futures::future::{join_all, join3};
use identity::RotatingCertificate;
use model::{Caller, NodeId};
use node_core::{
    NodeContext,
    blocking::aside,
    peers::STATUS_TIME,
    vitals::{BACKUP_DISK, DISK, Space},
};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// Longest time between two looks, in ms.
const LOOK_MS: u64 = 5_000;

/// Keeps `context.vitals` current until the node stops.
pub(crate) fn start(context: &NodeContext, certificate: RotatingCertificate) {
    context.vitals.lock().certificate = Some(certificate);
    context.background("vitals").start(context, run);
}

fn pause(context: &NodeContext) -> Duration {
    Duration::from_millis(context.config.alerts.evaluate_every_ms.min(LOOK_MS))
}

async fn run(context: NodeContext) {
    let looks = async {
        loop {
            look(&context).await;
            sleep(pause(&context)).await;
        }
    };
    // A network file system can hang, so nothing else waits for a disk.
    join3(looks, measure(&context, DISK), measure(&context, BACKUP_DISK)).await;
}

async fn measure(context: &NodeContext, kind: &'static str) {
    let backups = &context.config.backups;
    if kind == BACKUP_DISK && backups.every_ms == 0 {
        return;
    }
    loop {
        let data = context.folders.data().to_owned();
        let folder = data.join(&backups.folder);
        let work = move || if kind == DISK { space_of(&data) } else { space_apart(&folder, &data) };
        match aside(work).await.ok().flatten() {
            Some(space) => _ = context.vitals.lock().disks.insert(kind, space),
            None => _ = context.vitals.lock().disks.remove(kind),
        }
        sleep(pause(context)).await;
    }
}

fn space_of(folder: &Path) -> Option<Space> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let inodes_used = disk.f_files.saturating_sub(disk.f_ffree);
    Some(Space {
        used_bytes: disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize),
        available_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        inodes_percent: inodes_used.saturating_mul(100).checked_div(disk.f_files).unwrap_or(0),
    })
}

/// The space of a folder that need not exist yet, unless it shares the file system of `other`.
fn space_apart(folder: &Path, other: &Path) -> Option<Space> {
    let device = |path: &Path| Some(fs::metadata(path).ok()?.dev());
    let (path, own) = folder.ancestors().find_map(|path| Some((path, device(path)?)))?;
    if device(other) == Some(own) { None } else { space_of(path) }
}

/// Judges this node, and asks the others.
pub(crate) async fn look(context: &NodeContext) {
    let (now, own) = (context.clock.now(), context.node_id);
    let problems = judge::problems(context, now);
    context.vitals.lock().reports.insert(own, problems);
    let others: Vec<_> = context.ledger.read(|state| {
        let others = state.nodes.iter().filter(|(id, _)| **id != own);
        others.filter(|(_, node)| node.alive).map(|(id, _)| *id).collect()
    });
    let mut asked = Vec::new();
    for id in &others {
        asked.push(ask(context, *id, context.longest()));
    }
    let answers = join_all(asked).await;
    let mut readings = context.vitals.lock();
    // A node that returns must not show the problems that it had before it went down.
    readings.reports.retain(|id, _| *id == own || others.contains(id));
    readings.silent_since.retain(|id, _| others.contains(id));
    for (id, answer) in others.into_iter().zip(answers) {
        if let Some(status) = answer {
            readings.silent_since.remove(&id);
            readings.reports.insert(id, status.problems);
        } else {
            readings.silent_since.entry(id).or_insert(now);
        }
    }
}

/// The status of another node, if it answers within [`STATUS_TIME`] and before `deadline`.
pub(crate) async fn ask(
    context: &NodeContext,
    id: NodeId,
    deadline: Instant,
) -> Option<v1::NodeStatus> {
    let asking = async {
        let channel = context.peers.channel(id).ok()?;
        let mut request = tonic::Request::new(v1::GetNodeStatusRequest {});
        request.set_timeout(STATUS_TIME);
        InspectClient::new(channel).get_status(request).await.ok()
    };
    let answer =
        timeout_at(deadline.min(Instant::now() + STATUS_TIME), asking).await.ok().flatten();
    if answer.is_none() {
        // The channel may be stuck, so the next request opens a new one.
        context.peers.forget(id);
    }
    Some(answer?.into_inner())
}

/// Adds the problems of the control plane to a tenant's summary, if its reader may know them.
pub(crate) fn add_to_summary(
    context: &NodeContext,
    reader: &Caller,
    summary: &mut v1::FleetSummary,
) {
    for problem in
        context.control_problems_for(reader).into_iter().flat_map(|found| found.all).rev()
    {
        let at = summary.problems.partition_point(|other| other.health() < problem.health());
        summary.problems.insert(at, problem);
        summary.problems_total += 1;
    }
}
