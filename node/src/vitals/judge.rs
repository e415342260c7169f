//! Turns the readings of this node into problems.

use api::{
    convert::time_to_proto,
    v1::{self, Health},
};
use consensus::Ledger;
use model::Timestamp;
use node_core::{
    NodeContext,
    vitals::{
        ACTORS, AUDIT, AUTHORITY, BACKUP_UPLOADS, BACKUPS, CERTIFICATE, DISK, RULE_PANIC, Space,
        key,
    },
};

const DAY_MS: u64 = 86_400_000;
const GIB: u64 = 1 << 30;
/// The longest delay of a backup that is no problem, in ms.
const BACKUP_GRACE_MS: u64 = 3_600_000;
const TEXT_MAX: usize = 400;

/// The health, the title after the name of the node, and the text of a problem.
type Finding = (Health, String, String);

/// The problems of this node. Each keeps the time at which the node first found it.
pub(super) fn problems(context: &NodeContext, now: Timestamp) -> Vec<v1::Problem> {
    let (node, audit) = (context.node_id, context.audit.problem());
    let audit = (!audit.is_empty())
        .then(|| (Health::Degraded, "cannot write its audit log".to_owned(), audit));
    let mut all = vec![
        (BACKUPS, backups(context, now)),
        (BACKUP_UPLOADS, uploads(context, now)),
        (ACTORS, restarts(context)),
        (AUDIT, audit),
        (RULE_PANIC, rule_panic(context, now)),
    ];
    let before = context.vitals.report_of(node);
    let readings = context.vitals.lock();
    all.extend(readings.disks.iter().map(|(&kind, &space)| (kind, disk(kind, space))));
    all.extend(readings.certificates().map(|(kind, valid)| (kind, certificate(kind, valid, now))));
    let problems = all.into_iter().filter_map(|(kind, finding)| {
        let ((health, title, text), id) = (finding?, key(node, kind));
        let since = before.iter().find(|known| known.id == id).and_then(|known| known.since);
        Some(v1::Problem {
            id,
            health: health.into(),
            title: format!("Control node {node} {title}"),
            text: text.chars().take(TEXT_MAX).collect::<String>().replace(char::is_control, " "),
            since: since.or(time_to_proto(now)),
            ..v1::Problem::default()
        })
    });
    problems.collect()
}

fn date(at: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(at.0).unwrap_or_default());
    time.unwrap_or_default().strftime("%Y-%m-%d %H:%M UTC").to_string()
}

fn disk(kind: &str, space: Space) -> Option<Finding> {
    let Space { used_bytes, available_bytes, inodes_percent } = space;
    let size = used_bytes.saturating_add(available_bytes);
    let percent = used_bytes.saturating_mul(100).checked_div(size)?;
    // A tenth of a large disk is still much room.
    let exceeds = |most: u64, room: u64| {
        (percent >= most && available_bytes < room) || inodes_percent >= most
    };
    let (name, harm, cure) = if kind == DISK {
        let cure = "Delete old images with `muster prune` in each tenant";
        ("data", "The node stops when it cannot write its log.", cure)
    } else {
        ("backup", "Backups are skipped when space is short.", "Free some space")
    };
    let is_full = exceeds(98, GIB);
    let health = if is_full && kind == DISK { Health::Failing } else { Health::Degraded };
    let text = format!(
        "{percent} % of its space and {inodes_percent} % of its inodes are in use, and {} MiB are left. {harm} \
         {cure}, or enlarge the disk.",
        available_bytes >> 20
    );
    let title = format!("has a {}full {name} disk", if is_full { "" } else { "nearly " });
    exceeds(90, 10 * GIB).then_some((health, title, text))
}

/// The health of a series of backups, unless it is fine.
fn backup_health(
    context: &NodeContext,
    every_ms: u64,
    (last, problem): (Option<Timestamp>, &str),
    now: Timestamp,
) -> Option<Health> {
    let due = last.map_or(context.started_at, |at| at.plus_ms(every_ms));
    let grace_ms = every_ms.saturating_mul(2).min(BACKUP_GRACE_MS);
    let late_ms = now.since_ms(due).saturating_sub(grace_ms);
    if every_ms == 0 || (problem.is_empty() && late_ms == 0) {
        return None;
    }
    // A node that was switched off gets the time to catch up.
    let has_missed_two = late_ms > every_ms && now.since_ms(context.started_at) > grace_ms;
    Some(if has_missed_two { Health::Failing } else { Health::Degraded })
}

fn uploads(context: &NodeContext, now: Timestamp) -> Option<Finding> {
    let (last, problem) = context.backups.uploads().clone();
    let every_ms = context.config.backups.uploads_every_ms();
    if context.config.backups.repository.is_empty() && !problem.is_empty() {
        return Some((Health::Degraded, "uploads no backups".to_owned(), problem));
    }
    let health = backup_health(context, every_ms, (last, &problem), now)?;
    let newest = last.map_or_else(
        || "It knows no backup there.".to_owned(),
        |at| format!("The newest backup there is from {}.", date(at)),
    );
    Some(if problem.is_empty() {
        let text = format!("{newest} `muster control backup --upload` makes one now.");
        (health, "is late with its backup in the repository".to_owned(), text)
    } else {
        let text = format!("{newest} Last attempt: {problem}");
        (health, "has a problem with its backup repository".to_owned(), text)
    })
}

fn backups(context: &NodeContext, now: Timestamp) -> Option<Finding> {
    let (last, problem) = context.backups.lock().clone();
    let health = backup_health(context, context.config.backups.every_ms, (last, &problem), now)?;
    let newest = last.map_or_else(
        || "It has no backup.".to_owned(),
        |at| format!("Its newest backup is from {}.", date(at)),
    );
    Some(if problem.is_empty() {
        let step = "Check that it has a majority, and that the disk of backups.folder responds.";
        (health, "is late with its backup".to_owned(), format!("{newest} {step}"))
    } else {
        let text = format!("{newest} The last attempt failed: {problem}");
        (health, "cannot make backups".to_owned(), text)
    })
}

/// Certificates are renewed in their last third, so one in its last quarter is overdue.
fn certificate(kind: &str, (begin_ms, end_ms): (u64, u64), now: Timestamp) -> Option<Finding> {
    let (name, days, step) = match kind {
        CERTIFICATE => {
            ("certificate", 30, "The node renews it by itself: read its log, and check its clock.")
        }
        AUTHORITY => {
            let step = "muster keeps working. Give other programs, such as curl and containerd, the output of `muster control ca`.";
            // No node can see those programs, so the reminder ends by itself.
            let is_near =
                now.0.abs_diff(end_ms) < (180 * DAY_MS).min(end_ms.saturating_sub(begin_ms) / 4);
            let text = format!("Its end is {}. {step}", date(Timestamp(end_ms)));
            return is_near
                .then(|| (Health::Degraded, "has a CA certificate near its end".to_owned(), text));
        }
        _ => (
            "web certificate",
            30,
            "Replace the files of the settings web.certificate and web.key.",
        ),
    };
    let (left_ms, end) = (end_ms.saturating_sub(now.0), date(Timestamp(end_ms)));
    if left_ms == 0 {
        let text = format!("It expired on {end}. {step}");
        return Some((Health::Failing, format!("has an expired {name}"), text));
    }
    (left_ms < (days * DAY_MS).min(end_ms.saturating_sub(begin_ms) / 4)).then(|| {
        let text = format!("It expires on {end}. {step}");
        (Health::Degraded, format!("has a {name} that expires soon"), text)
    })
}

/// The message of the panic stays in the node's log: it may hold data of any tenant, and alerts leave the control plane.
fn rule_panic(context: &NodeContext, now: Timestamp) -> Option<Finding> {
    let consensus::RulePanic { at, revision, command, .. } = context.ledger.last_rule_panic()?;
    let text = format!(
        "The command {command} was rejected as RULE_PANICKED on {}, at revision {revision}, and had no effect. \
         Other changes continue. Report the bug with the log of this node.",
        date(at)
    );
    (now.since_ms(at) < DAY_MS)
        .then(|| (Health::Degraded, "has met a bug in a rule".to_owned(), text))
}

fn restarts(context: &NodeContext) -> Option<Finding> {
    let actors::CrashSeries { path, crashes, error, .. } = context.actor_statuses.crashing()?;
    let text = format!(
        "{path} has crashed {crashes} times; `muster inspect actors` lists all actors. Its last error: {error}"
    );
    Some((Health::Degraded, "keeps restarting an actor".to_owned(), text))
}
