//! Judges whether the backups of each deployment and host are as recent as their policy asks.

use crate::FleetView;
use api::{
    convert::{backup, time_to_proto},
    schedule::CronSchedule,
    v1::{self, backup_entry::State as EntryState},
};
use model::{
    Backup, BackupCause, BackupFailure, BackupKey, BackupMode, BackupPolicy, BackupRecord,
    BackupTarget, Contact, DumpFiles, Name, RehearsalKind, RehearsalOutcome, Schedule, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

/// A scheduled backup may be late by the interval of its schedule, but within these bounds.
const GRACE_MIN_MS: u64 = 5 * 60_000;
const GRACE_MAX_MS: u64 = 6 * 3_600_000;
/// The time by which a host's clock may be behind when it begins a scheduled backup.
const SKEW_MS: u64 = 30_000;

/// The times of one schedule around the present.
struct Times {
    schedule: CronSchedule,
    grace_ms: u64,
    /// The last time whose backup has to be complete by now.
    required: Option<Timestamp>,
    next: Option<Timestamp>,
}

/// Judges targets, and reads each schedule only once.
pub(crate) struct BackupJudge<'a> {
    view: FleetView<'a>,
    /// By cron line and time zone.
    times: BTreeMap<(String, String), Option<Times>>,
}

/// The state of one target.
pub(crate) struct Verdict {
    /// The time at which it became overdue.
    pub(crate) overdue: Option<Timestamp>,
    /// The reason why it has no good backup or gets none, and since when.
    pub(crate) failure: Option<(BackupFailure, Timestamp)>,
    /// The reason why its newest backup has only a dump of some data, and that backup's time.
    pub(crate) omission: Option<(String, Timestamp)>,
    next: Option<Timestamp>,
}

impl Times {
    fn of(schedule: CronSchedule, now: Timestamp) -> Self {
        let next = schedule.after(now);
        let interval = next.zip(schedule.until(now)).map(|(next, last)| next.since_ms(last));
        let grace_ms = interval.unwrap_or(GRACE_MAX_MS).clamp(GRACE_MIN_MS, GRACE_MAX_MS);
        let required = schedule.until(Timestamp(now.0.saturating_sub(grace_ms)));
        Self { schedule, grace_ms, required, next }
    }

    /// The time at which the first run after the `last` success became overdue.
    fn overdue(&self, last: Timestamp) -> Option<Timestamp> {
        let missed = (self.required > Some(last)).then(|| self.schedule.after(last))??;
        Some(missed.plus_ms(self.grace_ms))
    }
}

/// The way out of a backup that has only a dump.
pub(crate) const OMISSION_REMEDY: &str = "remove the cause and run `muster backup run`, or list the deployment under live; \
    if the dump covers all data, set withoutFiles in the policy's dump";

/// The reason why a backup lacks files that its policy asks for.
fn omission(target: &BackupTarget<'_>, backup: &Backup) -> Option<String> {
    let lacks_volume = target.volumes.iter().any(|id| !backup.has(id));
    if target.method.dump_files()? == DumpFiles::Omitted && !lacks_volume {
        return None;
    }
    // Control knows no sizes of an earlier backup that was restored.
    let has_only_dump = backup.mode == BackupMode::Dump
        && backup.size_bytes > 0
        && backup.volumes.iter().any(|volume| volume.size_bytes == 0)
        && target.method.dump_files() != Some(DumpFiles::Omitted);
    let earlier =
        || has_only_dump.then(|| "an earlier policy or an agent of 0.16 has made it".to_owned());
    backup.omission.as_ref().map(BackupFailure::to_string).or_else(earlier)
}

impl<'a> BackupJudge<'a> {
    pub(crate) fn new(view: FleetView<'a>) -> Self {
        Self { view, times: BTreeMap::new() }
    }

    fn times(&mut self, schedule: &Schedule) -> Option<&Times> {
        let (times, now) = (&mut self.times, self.view.now);
        let times = times.entry((schedule.cron.clone(), schedule.time_zone.clone()));
        times.or_insert_with(|| Some(Times::of(CronSchedule::of(schedule).ok()?, now))).as_ref()
    }

    /// The time at which a scheduled drill became overdue. Without a backup, that lack is the problem.
    pub(crate) fn overdue_drill(&mut self, target: &BackupTarget<'a>) -> Option<Timestamp> {
        let (state, cron) = (self.view.state, target.policy.rehearse.as_ref()?.cron.clone());
        let record = state.backups.get(&target.key).filter(|record| record.newest.is_some())?;
        let passed_at = record.rehearsals.restore_passed_at;
        let last = passed_at.unwrap_or_else(|| state.backed_up_since(target));
        self.times(&Schedule { cron, ..state.backup_schedule(target) })?.overdue(last)
    }

    pub(crate) fn verdict(&mut self, target: &BackupTarget<'a>) -> Verdict {
        let FleetView { state, tenant, .. } = self.view;
        let (record, since) = (state.backups.get(&target.key), state.backed_up_since(target));
        let newest = self.view.restorable_backup(target);
        let last = newest.map_or(since, |own| own.time.plus_ms(SKEW_MS));
        let times = self.times(&state.backup_schedule(target));
        let known = |cause, detail| (BackupFailure { cause, detail }, since);
        let secret = state.missing_backup_secret(tenant, target.policy, Some(&target.key.cluster));
        let failure = (secret.map(|detail| known(BackupCause::Secret, detail)))
            .or_else(|| Some(known(state.backup_obstacle(target)?, String::new())))
            .or_else(|| record?.damage.clone())
            .or_else(|| record?.failure.clone().filter(|(own, _)| !is_minor(own.cause)))
            .or_else(|| record?.repository_damage.0.clone())
            .or_else(|| record?.failure.clone());
        Verdict {
            overdue: times.and_then(|times| times.overdue(last)),
            failure,
            omission: newest.and_then(|backup| Some((omission(target, backup)?, backup.time))),
            next: times.and_then(|times| times.next),
        }
    }

    fn entry(&mut self, key: &BackupKey) -> Option<v1::BackupEntry> {
        let FleetView { state, tenant, .. } = self.view;
        let none = BackupRecord::default();
        let record = state.backups.get(key).unwrap_or(&none);
        let contact = state.host(tenant, &key.host).map(|row| row.contact);
        let verification = record.verification.as_ref();
        let kept = v1::BackupEntry {
            deployment: key.deployment.to_string(),
            cluster: key.cluster.to_string(),
            host: key.host.to_string(),
            state: EntryState::Kept.into(),
            newest: record.newest.as_ref().map(|own| backup::to_proto(own, key.host.as_str())),
            verification: verification
                .map(|(own, at)| backup::verification_to_proto(own, Some(*at))),
            connected: matches!(contact, Some(Contact::Connected { .. })),
            ..Default::default()
        };
        let Some(target) = state.backup_target(tenant, key.clone()) else {
            // Copies before updates and rehearsals have their own lists.
            let (update, rehearsals) = Default::default();
            let rest = BackupRecord { update, rehearsals, ..record.clone() };
            return (rest != none).then_some(kept);
        };
        let verdict = self.verdict(&target);
        // The verification shows its own failure, and must not hide that of the last attempt.
        let is_of_verification = verdict.failure == record.damage;
        let shown =
            record.failure.as_ref().filter(|_| is_of_verification).or(verdict.failure.as_ref());
        let failure = shown.map(|(failure, _)| backup::failure_to_proto(failure));
        let drill = record.rehearsals.results.get(&RehearsalKind::Restore);
        let failed_drill = drill
            .filter(|(result, _)| result.outcome == RehearsalOutcome::Failed)
            .map(|(result, _)| format!("the last drill has failed: {}", result.message));
        let omission = verdict.omission.map(|(reason, _)| {
            format!("only the dump was saved, because {reason}; {OMISSION_REMEDY}")
        });
        let judged = match (&verdict.overdue, &failure, self.view.restorable_backup(&target)) {
            (Some(_), ..) => EntryState::Overdue,
            (_, Some(_), _) => EntryState::Failing,
            _ if failed_drill.is_some() => EntryState::Failing,
            (.., None) => EntryState::Pending,
            _ => EntryState::Ok,
        };
        Some(v1::BackupEntry {
            policy: target.meta.name.to_string(),
            state: judged.into(),
            held: state.holds_backups(key),
            failure,
            running: record.is_running(),
            verifying: record.is_verifying(),
            warning: Vec::from_iter(failed_drill.into_iter().chain(omission)).join("; "),
            suggestion: suggestion(&target).unwrap_or_default(),
            next_at: verdict.next.and_then(time_to_proto),
            ..kept
        })
    }
}

/// Whether a failure must not hide damage of the repository.
fn is_minor(cause: BackupCause) -> bool {
    matches!(cause, BackupCause::Retention | BackupCause::Locked | BackupCause::Interrupted)
}

fn suggestion(target: &BackupTarget<'_>) -> Option<String> {
    (*target.policy.format < BackupPolicy::FOLDERS).then(|| {
        format!(
            "the policy {} stores tar files; `format: 2` sends less and needs less room, but scripts then find folders",
            target.meta.name
        )
    })
}

impl<'a> FleetView<'a> {
    /// The newest backup of a target, unless its policy has another repository by now.
    pub(crate) fn restorable_backup(self, target: &BackupTarget<'_>) -> Option<&'a Backup> {
        let newest = self.state.backups.get(&target.key)?.newest.as_ref();
        newest.filter(|backup| {
            self.state.names_repository(&target.key, target.policy, &backup.repository)
        })
    }

    /// The records and the targets that `wanted` accepts, in key order. `deployment` and `cluster` only save work.
    pub fn backups(
        self,
        deployment: Option<&Name>,
        cluster: Option<&Name>,
        wanted: &dyn Fn(&BackupKey) -> bool,
    ) -> impl Iterator<Item = (BackupKey, v1::BackupEntry)> + use<'a> {
        let recorded =
            self.state.backups_of(self.tenant, deployment, cluster).map(|(key, _)| key.clone());
        let named =
            self.state.backup_policies(self.tenant).flat_map(|(_, own)| own.deployments.keys());
        let named = named.filter(|name| deployment.is_none_or(|only| only == *name));
        let candidates =
            named.flat_map(|name| self.state.backup_candidates(self.tenant, name, cluster));
        let keys: BTreeSet<_> = recorded.chain(candidates).filter(wanted).collect();
        let mut judge = BackupJudge::new(self);
        keys.into_iter().filter_map(move |key| {
            let entry = judge.entry(&key)?;
            Some((key, entry))
        })
    }
}
