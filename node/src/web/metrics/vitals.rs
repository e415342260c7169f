//! The series of this node's disks, backups, certificates and problems.

use super::Series;
use node_core::{NodeContext, vitals::Space};

pub(super) fn write(context: &NodeContext, out: &mut Series) {
    let problems = context.vitals.report_of(context.node_id).into_iter().map(|problem| {
        let kind = problem.id.rsplit('/').next().unwrap_or_default().to_owned();
        let health = node_fleet::word(problem.health()).to_owned();
        (vec![("node", context.node_id.to_string()), ("kind", kind), ("health", health)], 1.0)
    });
    out.of(
        "muster_node_problem",
        "Each problem that this control node has found in itself.",
        problems,
    );
    let last = context.backups.last().map(|at| (Vec::new(), (at.0 / 1_000) as f64));
    out.of("muster_backup_timestamp_seconds", "Time of this node's newest automatic backup.", last);
    let is_failing = !context.backups.problem().is_empty();
    out.one(
        "muster_backup_failing",
        "Whether its last automatic backup failed.",
        is_failing.into(),
    );
    let of = |kind: &str, value: u64| (vec![("kind", kind.to_owned())], value as f64);
    let readings = context.vitals.lock();
    let disks = |figure: fn(&Space) -> u64| {
        readings.disks.iter().map(|(kind, space)| of(kind, figure(space))).collect::<Vec<_>>()
    };
    let help = "Used space on the disks of this node's data and backups.";
    out.of("muster_node_disk_used_bytes", help, disks(|space| space.used_bytes));
    let help = "Available space on the disks of this node's data and backups.";
    out.of("muster_node_disk_available_bytes", help, disks(|space| space.available_bytes));
    let ends = readings.certificates().map(|(kind, (_, end_ms))| of(kind, end_ms / 1_000));
    out.of("muster_certificate_expiry_timestamp_seconds", "End of this node's certificates.", ends);
}
