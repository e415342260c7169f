//! Backups and drills that fail or are overdue: one problem for each policy and cause.

use super::ProblemGroup;
use crate::{
    FleetView,
    backups::{BackupJudge, OMISSION_REMEDY, Verdict},
    counted,
    rows::ListItem,
};
use api::{convert::backup::failure_to_proto, v1::Health};
use model::{
    BackupCause, BackupPolicy, BackupTarget, ClaimObstacle, Contact, Deployment, Host, Meta,
    RehearsalKind, RehearsalOutcome, Rejection, State, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

/// The trouble of one target.
struct Trouble {
    /// The last part of the problem's id.
    key: String,
    since: Timestamp,
    /// The end of the problem's title.
    title: String,
    detail: String,
    remedy: &'static str,
}

fn trouble(verdict: Verdict, host: &Host) -> Option<Trouble> {
    let plain = |key: &str, since, title: &str, remedy| Trouble {
        key: key.to_owned(),
        since,
        title: title.to_owned(),
        detail: String::new(),
        remedy,
    };
    // These pass by themselves, so they matter only once a backup is missing.
    let is_brief = |cause| matches!(cause, BackupCause::Interrupted | BackupCause::Locked);
    match verdict.failure.filter(|(own, _)| verdict.overdue.is_some() || !is_brief(own.cause)) {
        Some((failure, since)) => {
            let word = failure_to_proto(&failure).cause().as_str_name();
            let is_made = matches!(failure.cause, BackupCause::Retention | BackupCause::Damaged);
            let verb = if is_made { "need attention" } else { "fail" };
            Some(Trouble {
                key: word.trim_start_matches("CAUSE_").to_lowercase().replace('_', "-"),
                since,
                title: format!("{verb}: {}", failure.cause.as_str()),
                remedy: failure.cause.remedy(),
                detail: failure.detail,
            })
        }
        None if verdict.overdue.is_none() => {
            let (detail, since) = verdict.omission?;
            let title = "need attention: only the dump was saved";
            Some(Trouble { detail, ..plain("only-dump", since, title, OMISSION_REMEDY) })
        }
        None if host.has_outdated_agent() => {
            let remedy = "the host's agent is outdated: run `muster host upgrade`";
            Some(plain("overdue", verdict.overdue?, "are overdue", remedy))
        }
        None if matches!(host.contact, Contact::Connected { .. }) => {
            let remedy = "the upload may be too slow for the schedule; `muster backup run` makes a backup now";
            Some(plain("overdue", verdict.overdue?, "are overdue", remedy))
        }
        None => {
            let remedy = "the host is out of contact, and reports its backups when it returns";
            Some(plain("overdue", verdict.overdue?, "are overdue", remedy))
        }
    }
}

/// The trouble of a target's drills. It lasts until one passes.
fn drill_trouble(
    state: &State,
    target: &BackupTarget<'_>,
    overdue: Option<Timestamp>,
) -> Option<Trouble> {
    let (key, kind) = (&target.key, RehearsalKind::Restore);
    let last = state.backups.get(key)?.rehearsals.results.get(&kind);
    let (key, title, remedy) = match last.map(|(result, _)| result.outcome) {
        Some(RehearsalOutcome::Failed) => (
            "drill-failed",
            "fail their drill",
            "see `muster logs NAME --rehearsal`, correct the backup, and run `muster backup rehearse NAME`",
        ),
        Some(RehearsalOutcome::Inconclusive) => (
            "drill-inconclusive",
            "have an inconclusive drill",
            "remove the cause, and run `muster backup rehearse NAME`",
        ),
        Some(RehearsalOutcome::Passed) | None => {
            return Some(Trouble {
                since: overdue?,
                key: "drill-overdue".to_owned(),
                title: "are overdue for a drill".to_owned(),
                detail: state.rehearsal_obstacle(key, kind).unwrap_or_default(),
                remedy: "`muster backup rehearse` tries a drill now",
            });
        }
    };
    let (result, since) = last?;
    let (key, title, detail) = (key.to_owned(), title.to_owned(), result.message.clone());
    Some(Trouble { key, since: *since, title, detail, remedy })
}

/// The end of a problem's id for claims with this obstacle, and the remedy. Without one their agent reports no claims.
fn gap_of(obstacle: Option<ClaimObstacle>) -> (&'static str, &'static str) {
    let Some(obstacle) = obstacle else {
        return ("unreported", "upgrade its agent and all control nodes to 0.18");
    };
    let key = match obstacle {
        ClaimObstacle::Unbound => "unbound",
        ClaimObstacle::SeveralNodes => "several-nodes",
        ClaimObstacle::NotAFolder => "not-a-folder",
        ClaimObstacle::NoAccess => "no-access",
        ClaimObstacle::OfOperator => "of-operator",
    };
    (key, obstacle.remedy())
}

impl<'a> FleetView<'a> {
    pub(super) fn of_backups(self, only: Option<&'a Deployment>) -> Vec<ProblemGroup<'a>> {
        let (mut all, mut judge) = (Vec::new(), BackupJudge::new(self));
        let health = |policy| match self.state.check_host_paths(self.tenant, policy) {
            Ok(()) => Health::Idle,
            Err(_) => Health::Degraded,
        };
        for (meta, policy) in self.state.backup_policies(self.tenant) {
            all.extend(self.of_backup_targets(&mut judge, meta, policy, only));
            all.extend(self.of_unsaved_claims(meta, policy, only));
            let text = self.state.backup_policy_problem(self.tenant, policy);
            all.extend(text.filter(|_| only.is_none()).map(|text| ProblemGroup {
                title: format!("The backup policy {} needs attention", meta.name),
                text,
                is_dated: false,
                ..ProblemGroup::new(
                    format!("backuppolicies/{}/spec", meta.name),
                    health(policy),
                    meta.updated_at,
                )
            }));
            all.extend(only.is_none().then(|| self.of_shared_login(meta, policy)).flatten());
        }
        all
    }

    /// The claims that a policy cannot save, by cause. An operator may have backups of its own.
    fn of_unsaved_claims(
        self,
        meta: &'a Meta,
        policy: &'a BackupPolicy,
        only: Option<&'a Deployment>,
    ) -> Vec<ProblemGroup<'a>> {
        let mut groups = BTreeMap::new();
        for name in policy.deployments.keys() {
            if only.is_some_and(|row| row.meta.name != *name) {
                continue;
            }
            for claim in self.state.unsaved_claims(self.tenant, name) {
                let Some(host) = self.state.host(self.tenant, claim.host) else { continue };
                let (key, remedy) = gap_of(claim.data.obstacle);
                let id = format!("backuppolicies/{}/claims-{key}", meta.name);
                let (found, hosts) = groups.entry(id.clone()).or_insert_with(|| {
                    let found = ProblemGroup::new(id, Health::Idle, meta.updated_at);
                    (ProblemGroup { is_dated: false, ..found }, BTreeSet::new())
                });
                if !found.takes(self, ListItem::Host(host)) {
                    continue;
                }
                if hosts.insert(&host.meta.name) {
                    found.add(self, ListItem::Host(host), meta.updated_at);
                }
                if found.text.is_empty() {
                    let is_covered = claim.data.obstacle == Some(ClaimObstacle::OfOperator);
                    found.text =
                        format!("No backup has {} on {}; {remedy}.", claim.data, claim.host);
                    found.health = if is_covered { Health::Idle } else { Health::Degraded };
                }
            }
        }
        let titled = groups.into_values().filter(|(_, hosts)| !hosts.is_empty());
        let titled = titled.map(|(found, _)| {
            let title = format!("Volume claims on {} are not backed up", found.places());
            ProblemGroup { title, ..found }
        });
        titled.collect()
    }

    fn of_shared_login(self, meta: &Meta, policy: &BackupPolicy) -> Option<ProblemGroup<'a>> {
        let Rejection { message, remedy, .. } =
            self.state.check_shared_login(self.tenant, &meta.name, policy).err()?;
        let id = format!("backuppolicies/{}/shared-login", meta.name);
        Some(ProblemGroup {
            title: format!("Several clusters share the login of the backup policy {}", meta.name),
            text: format!("The backups continue, but {message}; {remedy}"),
            is_dated: false,
            ..ProblemGroup::new(id, Health::Degraded, meta.updated_at)
        })
    }

    fn of_backup_targets(
        self,
        judge: &mut BackupJudge<'a>,
        meta: &'a Meta,
        policy: &'a BackupPolicy,
        only: Option<&'a Deployment>,
    ) -> Vec<ProblemGroup<'a>> {
        let named =
            policy.deployments.keys().filter(|name| only.is_none_or(|row| row.meta.name == **name));
        let targets = named.flat_map(|name| self.state.backup_targets_of(self.tenant, name));
        let mut groups = BTreeMap::new();
        let has_other_problem = |target: &BackupTarget<'_>| {
            let mut all = self.state.data_to_back_up(&target.key);
            all.any(|(_, copy)| copy.loss.is_some() || copy.restore.is_some())
        };
        let mut troubles = Vec::new();
        for target in targets.filter(|target| !has_other_problem(target)) {
            let Some(host) = self.state.host(self.tenant, &target.key.host) else { continue };
            let of_drill = drill_trouble(self.state, &target, judge.overdue_drill(&target));
            let found = trouble(judge.verdict(&target), host).into_iter().chain(of_drill);
            troubles.extend(found.map(|own| (target.clone(), host, own)));
        }
        for (target, host, own) in troubles {
            let id = format!("backuppolicies/{}/{}", meta.name, own.key);
            let (found, deployments, hosts) = groups.entry(id.clone()).or_insert_with(|| {
                (
                    ProblemGroup::new(id, Health::Degraded, self.now),
                    BTreeSet::new(),
                    BTreeSet::new(),
                )
            });
            if !found.takes(self, ListItem::Host(host)) {
                continue;
            }
            deployments.insert(target.key.deployment.clone());
            if hosts.insert(&host.meta.name) {
                found.add(self, ListItem::Host(host), own.since);
            }
            if found.text.is_empty() {
                found.text = self.backup_advice(&target, &own);
                found.title = own.title;
            }
        }
        let titled = groups.into_values().filter_map(|(found, deployments, _)| {
            let first = deployments.first()?.to_string();
            let names = if deployments.len() > 1 {
                counted(deployments.len(), "deployment")
            } else {
                first
            };
            let title = format!("Backups of {names} on {} {}", found.places(), found.title);
            Some(ProblemGroup { title, ..found })
        });
        titled.collect()
    }

    /// The remedy comes before the host's words, which may be cut off.
    fn backup_advice(self, target: &BackupTarget<'_>, trouble: &Trouble) -> String {
        let (key, remedy) = (&target.key, trouble.remedy);
        let age = match self.restorable_backup(target) {
            Some(own) => {
                format!("was last backed up at {}", api::schedule::local_text(own.time, "UTC"))
            }
            None => "has no backup in this repository".to_owned(),
        };
        let (first, rest) = remedy.split_at_checked(1).unwrap_or_default();
        let detail = if trouble.detail.is_empty() {
            String::new()
        } else {
            format!(" Cause: {}", trouble.detail)
        };
        format!("{key} {age}. {}{rest}.{detail}", first.to_uppercase())
    }
}
