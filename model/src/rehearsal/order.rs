//! The orders for rehearsals, and the reasons why a host has none.

use super::{RehearsalKind, RehearsalOrder, reasons};
use crate::{
    BackupKey, Deployment, DeploymentCluster, HostState, Maintenance, Name, RolloutPhase, Schedule,
    State, Timestamp, state::hash::portable_hash,
};

impl State {
    /// The deployment of a key, if it is to run on the cluster of that host.
    fn rehearsed_part(&self, key: &BackupKey) -> Option<(&Deployment, &DeploymentCluster)> {
        let row = self.deployment(&key.tenant, &key.deployment)?;
        let is_member = self.cluster_of(&key.tenant, &key.host) == Some(&key.cluster);
        let part = self.target(&key.tenant, row, &key.cluster)?;
        (is_member && row.meta.deletion.is_none()).then_some((row, part))
    }

    /// The reason why a host gets no order of a kind, whichever jobs it has.
    fn rehearsal_hold(&self, key: &BackupKey, kind: RehearsalKind) -> Option<&'static str> {
        let Some((row, _)) = self.rehearsed_part(key) else {
            return Some("the deployment does not run there");
        };
        let host = self.host(&key.tenant, &key.host);
        let Some(host) = host.filter(|host| host.state == HostState::Onboarded) else {
            return Some("the host has not joined, or is not trusted");
        };
        let is_moving =
            self.moves_of(&key.tenant, &key.host).any(|open| open.deployment == key.deployment);
        let respects_freezes = match kind {
            RehearsalKind::Restore => false,
            RehearsalKind::Update => !row.rollout.as_ref().is_some_and(|rollout| *rollout.now),
            RehearsalKind::Plan => true,
        };
        let is_frozen =
            || Maintenance::new(self, &key.tenant, self.globals.time).is_frozen(&key.host);
        let has_backup = self.backups.get(key).is_some_and(|record| record.newest.is_some());
        Some(match kind {
            _ if host.agent_lacks(18) => "its agent is too old for rehearsals; upgrade it",
            _ if is_moving || self.holds_backups(key) => {
                "its data is lost, moving or being restored"
            }
            _ if respects_freezes && is_frozen() => "a freeze is in force",
            RehearsalKind::Restore if self.backup_target(&key.tenant, key.clone()).is_none() => {
                "no backup policy covers its data"
            }
            RehearsalKind::Restore if !has_backup => {
                "there is no backup yet; run `muster backup run NAME`"
            }
            _ => return None,
        })
    }

    /// The reason why a host cannot rehearse now, whichever jobs it has.
    pub fn host_rehearsal_obstacle(
        &self,
        key: &BackupKey,
        kind: RehearsalKind,
    ) -> Option<&'static str> {
        let is_away = self.host(&key.tenant, &key.host).is_none_or(|host| !host.is_connected());
        self.rehearsal_hold(key, kind).or(is_away.then_some("the host is not connected"))
    }

    /// The reason why a host cannot rehearse now. Updates and plans concern the newest spec.
    pub fn rehearsal_obstacle(&self, key: &BackupKey, kind: RehearsalKind) -> Option<String> {
        if let Some(obstacle) = self.host_rehearsal_obstacle(key, kind) {
            return Some(obstacle.to_owned());
        }
        let (row, part) = self.rehearsed_part(key)?;
        let is_drill = kind == RehearsalKind::Restore;
        let revision = if is_drill { row.revision_on(part) } else { row.workload_revision };
        let version = self.jobs_to_rehearse((key, row), revision);
        version.jobs.is_empty().then(|| reasons(&version.left_out))
    }

    /// The id and the time of the next drill.
    fn next_drill(&self, key: &BackupKey) -> Option<(u64, Option<(Schedule, Timestamp)>)> {
        let known = &self.backups.get(key)?.rehearsals;
        if let Some(request) = known.drill {
            return Some((request.0, None));
        }
        let cron = self.backup_policy_of(&key.tenant, &key.deployment)?.1.rehearse.as_ref()?;
        let target = self.backup_target(&key.tenant, key.clone())?;
        let schedule = Schedule { cron: cron.cron.clone(), ..self.backup_schedule(&target) };
        let last = known.results.get(&RehearsalKind::Restore).map(|(last, at)| (last.id, *at));
        let since = last.map_or_else(|| self.backed_up_since(&target), |(_, at)| at);
        let uid = self.deployment(&key.tenant, &key.deployment)?.meta.uid;
        Some((portable_hash(&(uid, last, since)), Some((schedule, since))))
    }

    /// The order of a kind, unless control has its result.
    pub fn rehearsal_order(&self, key: &BackupKey, kind: RehearsalKind) -> Option<RehearsalOrder> {
        self.wanted_rehearsal(key, kind).filter(|_| self.rehearsal_hold(key, kind).is_none())
    }

    /// That order, even if the host cannot get it now.
    pub fn wanted_rehearsal(&self, key: &BackupKey, kind: RehearsalKind) -> Option<RehearsalOrder> {
        let (row, part) = self.rehearsed_part(key)?;
        let known = self.backups.get(key).map(|record| &record.rehearsals.0);
        let running = || {
            let plain = self.jobs_to_rehearse((key, row), row.revision_on(part));
            self.with_live_values(&key.host, plain)
        };
        let (id, due, subject) = match kind {
            RehearsalKind::Restore => self.next_drill(key).map(|(id, due)| (id, due, running()))?,
            RehearsalKind::Plan => {
                let (request, version) = known?.open_plan(self.globals.time)?;
                (request.0, None, version.clone())
            }
            RehearsalKind::Update => {
                let rollout = row.rollout.as_deref().filter(|_| part.queued.is_some())?;
                if matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held)
                    || !self.needs_rehearsal(&key.tenant, row, &key.cluster)
                    || self.unrehearsed_change(self, key).is_some()
                {
                    return None;
                }
                let subject = self.rehearsed_version(key);
                (super::gate::update_id(row, &subject), None, subject)
            }
        };
        let last = known.and_then(|known| known.results.get(&kind));
        if subject.jobs.is_empty() || last.is_some_and(|(last, _)| last.id == id) {
            return None;
        }
        let policy = self.backup_policy_of(&key.tenant, &key.deployment);
        let check = policy.and_then(|(_, policy)| policy.checks.get(&key.deployment));
        let check = check.filter(|check| {
            subject.jobs.iter().any(|job| job.key.application == check.application)
        });
        Some(RehearsalOrder {
            deployment: key.deployment.clone(),
            cluster: key.cluster.clone(),
            kind,
            id,
            due,
            check: check.cloned(),
            earlier: if kind == RehearsalKind::Restore { Default::default() } else { running() },
            subject,
            deadline_ms: row.spec.strategy.progress_deadline(),
        })
    }

    /// The orders of a host.
    pub fn rehearsal_orders(&self, tenant: &Name, host: &Name) -> Vec<RehearsalOrder> {
        let Some(cluster) = self.cluster_of(tenant, host) else { return Vec::new() };
        let kinds = [RehearsalKind::Update, RehearsalKind::Plan, RehearsalKind::Restore];
        let orders = self.deployments_on(tenant, cluster).flat_map(|deployment| {
            let (deployment, cluster) = (deployment.clone(), cluster.clone());
            let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: host.clone() };
            kinds.map(|kind| self.rehearsal_order(&key, kind))
        });
        orders.flatten().collect()
    }
}
