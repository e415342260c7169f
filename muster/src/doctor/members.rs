//! Turns the status of the control plane into findings: majority, versions and backups.

use super::{now_ms, report::Section};
use api::{json::Schema, v1};
use cli::duration_text;
use model::FEATURE_LEVEL_MAX;
use std::collections::BTreeSet;

/// Twice the default of `backups.every_ms`.
const BACKUP_OLD_MS: u64 = 2 * 86_400_000;

pub(super) const NO_MAJORITY: &str = "start the control nodes that are down, and check their peer \
    ports; if they are permanently lost, see docs/recovery.md";

pub(super) fn judge(section: &mut Section, status: &v1::ControlPlaneStatus) {
    judge_majority(section, status);
    judge_versions(section, status);
    judge_backups(section, status);
    // The other kinds have checks of their own.
    for found in &status.problems {
        if ["disk", "/actors", "/audit", "/restore"].iter().any(|kind| found.id.ends_with(kind)) {
            section.warning("problems", &found.title, &found.text);
        }
    }
    if let Ok(facts) = Schema::load().and_then(|schema| schema.write(status)) {
        section.attach("control-plane.json", facts);
    }
}

/// The web ports of the members that answer; the others have not named theirs.
pub(super) fn web_ports(status: &v1::ControlPlaneStatus) -> Vec<(u64, String)> {
    answering(status).map(|member| (member.id, member.web.clone())).collect()
}

fn answering(status: &v1::ControlPlaneStatus) -> impl Iterator<Item = &v1::Member> {
    status.members.iter().filter(|member| member.answers)
}

fn judge_majority(section: &mut Section, status: &v1::ControlPlaneStatus) {
    const CHECK: &str = "majority";
    let v1::Quorum { voters, up, needed } = status.quorum.unwrap_or_default();
    let count = format!("{up} of {voters} voters are up");
    match status.leader.filter(|_| up >= needed) {
        None if up < needed => {
            let message = format!("{count}, and writes need {needed}");
            section.failed(CHECK, &message, NO_MAJORITY);
        }
        None => {
            let remedy = "try again after an election; if this stays, read the logs of the nodes";
            section.failed(CHECK, &format!("{count}, but none leads"), remedy);
        }
        Some(leader) if up > needed => section.ok(CHECK, &format!("{count}; node {leader} leads")),
        Some(_) => {
            let remedy = if up < voters {
                "start the control nodes that are down"
            } else {
                "run three control nodes: `muster control add HOST`"
            };
            section.warning(CHECK, &format!("{count}: writes stop if one fails"), remedy);
        }
    }
    for id in &status.leaving {
        let remedy = format!("run `muster control remove {id}` again");
        section.warning(CHECK, &format!("the removal of node {id} has not finished"), &remedy);
    }
}

/// Reports the members that the answering node does not reach.
pub(super) fn judge_peer_ports(section: &mut Section, status: &v1::ControlPlaneStatus) {
    for member in status.members.iter().filter(|member| !member.answers) {
        let (id, addr) = (member.id, &member.peer_addr);
        let message = format!("node {} does not reach node {id} at {addr}", status.answered_by);
        let remedy = "run `muster doctor` on its machine; if that is lost, see docs/recovery.md";
        section.failed("peer port", &message, remedy);
    }
}

fn judge_versions(section: &mut Section, status: &v1::ControlPlaneStatus) {
    const CHECK: &str = "versions";
    let releases: BTreeSet<_> =
        answering(status).map(|member| (&member.version, member.rules_max)).collect();
    let level = status.rules;
    let Some(&(version, level_max)) = releases.first() else {
        return section.skipped(CHECK, "no control node has told its version", NO_MAJORITY);
    };
    if releases.len() > 1 {
        let each = answering(status).map(|member| {
            format!("node {} runs {} (level {})", member.id, member.version, member.rules_max)
        });
        let message = format!("the nodes differ: {}", each.collect::<Vec<_>>().join(", "));
        section.warning(CHECK, &message, "upgrade the older nodes: docs/upgrades.md");
    } else if level < level_max {
        let message = format!("the nodes support feature level {level_max}, but use {level}");
        let remedy = "when all nodes are upgraded, run `muster control raise-feature-level`";
        section.warning(CHECK, &message, remedy);
    } else {
        let all = answering(status).count() == status.members.len();
        let nodes = if all { "all nodes" } else { "the nodes that answer" };
        section.ok(CHECK, &format!("{nodes} run {version}, at feature level {level}"));
    }
    if releases.iter().any(|(_, level_max)| *level_max < FEATURE_LEVEL_MAX) {
        let message = format!("this program, {}, is newer than a node", env!("CARGO_PKG_VERSION"));
        section.warning(CHECK, &message, "upgrade the control nodes, or use their release");
    }
}

fn judge_backups(section: &mut Section, status: &v1::ControlPlaneStatus) {
    for member in status.members.iter().filter(|member| !member.backup_problem.is_empty()) {
        let message = format!("node {} has skipped one: {}", member.id, member.backup_problem);
        let remedy = "remove the cause; the node tries again within ten minutes";
        section.warning("backups", &message, remedy);
    }
    let times = status.members.iter().filter_map(|member| member.last_backup_at);
    let newest = times.filter_map(|at| u64::try_from(at.seconds).ok()).max();
    judge_backup_age(section, newest.map(|seconds| seconds * 1_000), "the control plane");
}

pub(super) fn judge_backup_age(section: &mut Section, newest_ms: Option<u64>, owner: &str) {
    let Some(age_ms) = newest_ms.map(|at| now_ms().saturating_sub(at)) else {
        let remedy = "a node makes its first one ten minutes after its start, unless \
                      backups.every_ms is 0; `muster control backup FILE` makes one now";
        let message = format!("no automatic backup of {owner} was found");
        return section.warning("backups", &message, remedy);
    };
    let message = format!("the newest backup of {owner} is {} old", duration_text(age_ms));
    if age_ms > BACKUP_OLD_MS {
        let remedy =
            "check the setting backups.every_ms; `muster control backup FILE` makes one now";
        section.warning("backups", &message, remedy);
    } else {
        section.ok("backups", &message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status;

    #[test]
    fn differing_releases_and_old_or_skipped_backups_are_warnings() {
        let member = |id, rules_max, backup_age_ms: u64| v1::Member {
            id,
            answers: true,
            rules_max,
            last_backup_at: api::convert::time_to_proto(model::Timestamp(now_ms() - backup_age_ms)),
            ..v1::Member::default()
        };
        let judged = |members: [v1::Member; 2]| {
            let (members, rules) = (members.into(), FEATURE_LEVEL_MAX);
            let status = v1::ControlPlaneStatus { members, rules, ..Default::default() };
            let mut section = Section::new("");
            judge_versions(&mut section, &status);
            judge_backups(&mut section, &status);
            let warnings = section.findings.iter().filter(|found| found.status != Status::Ok);
            warnings.map(|found| found.check).collect::<Vec<_>>()
        };
        let (level, old) = (FEATURE_LEVEL_MAX, 2 * BACKUP_OLD_MS);
        assert_eq!(judged([member(1, level, 0), member(2, level, old)]), [""; 0]);
        assert_eq!(judged([member(1, level, 0), member(2, level + 1, 0)]), ["versions"]);
        assert_eq!(judged([member(1, level, old), member(2, level, old)]), ["backups"]);
        let full = v1::Member { backup_problem: "full".into(), ..member(2, level, 0) };
        assert_eq!(judged([member(1, level, 0), full]), ["backups"]);
    }
}
