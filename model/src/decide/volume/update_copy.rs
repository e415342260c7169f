//! Restores the copies from before an update together with its rollback.

use super::restore_source::{no_backup, source_with_id};
use crate::{
    BackupKey, Event, Name, Rejection, Restore, RestoreSource, ReturnCopies, RolloutPhase,
    RolloutStep, UpdateCopy,
    decide::{Decided, Decision, check::CheckResult, done},
    rejection::Code,
};
use std::sync::Arc;

impl Decision<'_> {
    pub(super) fn return_copies(&mut self, request: &ReturnCopies) -> Decided {
        let ReturnCopies { tenant, deployment, copies, missed } = request;
        self.need_live_tenant(tenant)?;
        self.skip_waves(request)?;
        let key = |cluster: &Name, host: &Name| {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            BackupKey { tenant, deployment, cluster: cluster.clone(), host: host.clone() }
        };
        for (cluster, host, id) in copies {
            self.return_copy(&key(cluster, host), id)?;
        }
        missed.iter().for_each(|(cluster, host)| self.note_missed(&key(cluster, host)));
        let row = self.state.deployment(tenant, deployment);
        // The data of a pinned cluster has nothing to do with the rollout.
        let is_of_pin =
            |row: &crate::Deployment| copies.iter().any(|copy| row.pins.of(&copy.0).is_some());
        if !self.is_before(18) && row.is_some_and(|row| row.rollout.is_some() && !is_of_pin(row)) {
            self.emit(Event::DataReturns {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
            });
        }
        done(format!("tenants/{tenant}/deployments/{deployment}"), !copies.is_empty())
    }

    /// Gives these clusters the present spec. Until their wave, the later version would change the restored data again.
    fn skip_waves(&mut self, request: &ReturnCopies) -> CheckResult {
        let ReturnCopies { tenant, deployment, copies, .. } = request;
        self.finish_steps_of(tenant, deployment);
        let row = self.need_live_deployment(tenant, deployment)?;
        let Some(rollout) = row.rollout.as_deref() else { return Ok(()) };
        let is_halted = matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held);
        let is_barred = self.state.is_barred(tenant, Some(row), &row.spec);
        let mut clusters = Vec::<Name>::new();
        for (cluster, ..) in copies {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let part = self.state.deployment_clusters.get(&at);
            let part = part.filter(|part| row.follows_updates(part));
            let is_behind =
                |part: &&crate::DeploymentCluster| row.revision_on(part) != row.workload_revision;
            let Some(part) = part.filter(is_behind) else { continue };
            if is_halted || is_barred && self.state.updates_production(row, (&at, part)) {
                let message = format!("cluster {cluster} cannot get that version now");
                let remedy = "resume its update or certify the version first".to_owned();
                return Err(Rejection { remedy, ..Code::Conflict.reject(message) });
            }
            clusters.push(cluster.clone());
        }
        if !clusters.is_empty() {
            let step = Box::new(RolloutStep::Begin { wave: rollout.wave.max(1), clusters });
            let (of, name) = (tenant.clone(), deployment.clone());
            self.emit(Event::RolloutStepped { tenant: of, deployment: name, step });
            self.finish_steps_of(tenant, deployment);
        }
        Ok(())
    }

    pub(in crate::decide) fn finish_steps_of(&mut self, tenant: &Name, deployment: &Name) {
        if self.state.is_in_steps(tenant, deployment) {
            self.at_once(tenant);
            self.derive();
        }
    }

    /// The copy is on the host already, so the jobs stop at once, and none runs on the data of another version.
    fn return_copy(&mut self, key: &BackupKey, id: &str) -> CheckResult {
        self.check_host_of_restore(key)?;
        let copy = self.state.backups.get(key).and_then(|record| record.update.find(id));
        let present = || self.state.volumes_to_back_up(key);
        let has_any = |copy: &&UpdateCopy| present().any(|(at, _)| copy.volumes.contains(&at.id));
        let Some(copy) = copy.filter(has_any) else {
            let message = format!("{key} has no such copy of its present volumes");
            return no_backup("with_data", message, "run the command again for a new plan");
        };
        let deployment = self.state.deployment(&key.tenant, &key.deployment);
        let mut earlier = deployment.into_iter().flat_map(|row| &row.revisions);
        let update = earlier.rfind(|known| *known.note.revision <= copy.before);
        let updated_at = update.map(|known| known.note.at).unwrap_or_default();
        let (mut volumes, mut later) = (Vec::new(), Vec::new());
        for (volume, row) in present() {
            let is_copied = copy.volumes.contains(&volume.id);
            // An application that the update has added may have started before the copy.
            let is_new = row.used >= copy.before && row.created_at >= updated_at;
            // A drain may have brought the copy to a host with other volumes of that version.
            let is_added = (!is_copied || is_new) && !self.is_declared(volume);
            let is_later = is_added && self.may_set_aside(volume, copy.time);
            later.extend(is_later.then(|| volume.clone()));
            volumes.extend((is_copied || is_later).then(|| volume.clone()));
        }
        let source = RestoreSource { time: Some(copy.time), ..local_source(id) };
        volumes.iter().try_for_each(|volume| self.check_not_restoring(volume))?;
        self.check_agent_restores(key, &source)?;
        self.cancel_restore(key);
        self.store_restore(&volumes, self.local_restore(key, source, &volumes, &later));
        self.stop_for_restore(key);
        Ok(())
    }

    /// Notes that the data on a host stays as the update has left it.
    fn note_missed(&mut self, key: &BackupKey) {
        let volumes = Vec::from_iter(self.state.volumes_to_back_up(key).map(|(at, _)| at.clone()));
        let failed = Arc::new(Restore {
            failure: Some("the host has reported no copy from before the update".to_owned()),
            ..self.local_restore(key, local_source(""), &[], &[])
        });
        for volume in volumes {
            self.store_volume(volume, |copy| copy.failed_restore.0 = Some(failed.clone()));
        }
    }

    /// Follows a host that has restored a copy by itself. That undoes the migrations since then, and sets later volumes aside.
    pub(in crate::decide) fn follow_return(&mut self, key: &BackupKey, copy: Option<&UpdateCopy>) {
        let volumes = Vec::from_iter(self.state.volumes_to_back_up(key).map(|(at, _)| at.clone()));
        for volume in volumes {
            self.data_replaced(&volume);
            if copy.is_some_and(|copy| !copy.volumes.contains(&volume.id))
                && !volume.id.is_data_folder()
                && volume.id.claim().is_none()
                && self.has_agent_of_18(key)
                && self
                    .state
                    .volumes
                    .get(&volume)
                    .is_some_and(|row| row.restore.is_none() && row.loss.is_none())
            {
                self.emit(Event::VolumeRemoved { key: volume });
            }
        }
    }
}

fn local_source(id: &str) -> RestoreSource {
    let mut source = source_with_id(id);
    source.options.is_local.0 = true;
    source
}
