//! Restores the copies from before an update together with its rollback.

use super::restore_source::{no_backup, source_with_id};
use crate::{
    BackupKey, Event, Name, Rejection, Restore, RestoreStep, ReturnCopies, RolloutPhase,
    RolloutStep, VolumeKey,
    decide::{Decided, Decision, check::CheckResult, done},
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn return_copies(&mut self, request: &ReturnCopies) -> Decided {
        let ReturnCopies { tenant, deployment, copies } = request;
        self.need_live_tenant(tenant)?;
        self.skip_waves(request)?;
        for (cluster, host, id) in copies {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            let key =
                BackupKey { tenant, deployment, cluster: cluster.clone(), host: host.clone() };
            self.return_copy(&key, id)?;
        }
        done(format!("tenants/{tenant}/deployments/{deployment}"), !copies.is_empty())
    }

    /// Gives these clusters the present spec. Until their wave, the later version would change the restored data again.
    fn skip_waves(&mut self, request: &ReturnCopies) -> CheckResult {
        let ReturnCopies { tenant, deployment, copies } = request;
        self.finish_steps_of(tenant, deployment);
        let row = self.need_live_deployment(tenant, deployment)?;
        let Some(rollout) = row.rollout.as_deref() else { return Ok(()) };
        let is_halted = matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held);
        let is_barred = self.state.is_barred(tenant, Some(row), &row.spec);
        let mut clusters = Vec::<Name>::new();
        for (cluster, ..) in copies {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let part = self.state.deployment_clusters.get(&at).filter(|part| part.targeted);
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

    fn finish_steps_of(&mut self, tenant: &Name, deployment: &Name) {
        if self.state.is_in_steps(tenant, deployment) {
            self.at_once(tenant);
            self.derive();
        }
    }

    /// The copy is on the host already, so the jobs stop at once, and none runs on the data of another version.
    fn return_copy(&mut self, key: &BackupKey, id: &str) -> CheckResult {
        self.check_host_of_restore(key)?;
        let copy = self.state.backups.get(key).and_then(|record| record.update.find(id));
        let present = self.state.volumes_to_back_up(key).map(|(volume, _)| volume);
        let is_copied = |at: &&VolumeKey| copy.is_some_and(|copy| copy.volumes.contains(&at.id));
        let volumes: Vec<VolumeKey> = present.filter(is_copied).cloned().collect();
        if volumes.is_empty() {
            let message = format!("{key} has no such copy of its present volumes");
            return no_backup("with_data", message, "run the command again for a new plan");
        }
        let mut source = source_with_id(id);
        source.time = copy.map(|copy| copy.time);
        source.options.is_local.0 = true;
        volumes.iter().try_for_each(|volume| self.check_not_restoring(volume))?;
        self.check_agent_restores(key, &source)?;
        self.cancel_restore(key);
        let restore = Restore {
            id: self.context.revision,
            since: self.context.time,
            source,
            overwrite: true,
            allow_newer: true,
            step: RestoreStep::Exchange,
            dump_application: None,
            failure: None,
            earlier: self.earlier_volumes(key, &volumes).into(),
        };
        self.store_restore(&volumes, restore);
        self.stop_for_restore(key);
        Ok(())
    }
}
