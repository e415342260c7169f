//! Prepares the exchange of a restore: the volumes that it sets aside, and the programs that have to end for it.

use crate::{
    BackupKey, CopyEventKind, CurrentState, DriverKind, Event, JobKey, Name, Restore,
    RestoreSource, RestoreStep, RetireReason, Slot, TaskOrder, Timestamp, VolumeId, VolumeKey,
    decide::Decision,
};
use std::collections::BTreeSet;

impl Decision<'_> {
    /// Whether a host knows [`Restore::set_aside`] and [`Restore::keeps_jobs`].
    pub(super) fn has_agent_of_18(&self, key: &BackupKey) -> bool {
        let host = self.state.host(&key.tenant, &key.host);
        !self.is_before(18) && host.is_some_and(|row| row.agent.feature_level >= 18)
    }

    /// A restore whose source is on its host already. `later` are those of the volumes that it sets aside.
    pub(super) fn local_restore(
        &self,
        key: &BackupKey,
        source: RestoreSource,
        volumes: &[VolumeKey],
        later: &[VolumeKey],
    ) -> Restore {
        Restore {
            id: self.context.revision,
            since: self.context.time,
            source,
            overwrite: true,
            allow_newer: true,
            step: RestoreStep::Exchange,
            dump_application: None,
            failure: None,
            earlier: self.earlier_volumes(key, volumes).into(),
            set_aside: Vec::from_iter(later.iter().map(|volume| volume.id.clone())).into(),
            keeps_jobs: false.into(),
        }
    }

    /// Whether a source of this time can lack a volume only because that did not exist. It may have been on another host,
    /// and a claim may only have been unknown.
    pub(super) fn may_set_aside(&self, volume: &VolumeKey, time: Timestamp) -> bool {
        let mut others = self.state.copies_of(volume.clone());
        let was_elsewhere = !self.state.is_per_host(volume)
            && others.any(|(at, copy)| at.host != volume.host && copy.created_at < time);
        self.has_agent_of_18(&BackupKey::of(volume))
            && !volume.id.never_moves()
            && self.state.volumes.get(volume).is_some_and(|copy| copy.loss.is_none())
            && !was_elsewhere
    }

    /// Whether the version of a volume's cluster mounts it. Without a version, the next one may.
    pub(super) fn is_declared(&self, volume: &VolumeKey) -> bool {
        let VolumeKey { tenant, deployment, cluster, id, .. } = volume;
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let row = self.state.deployment(tenant, deployment);
        let Some((row, part)) = row.zip(self.state.deployment_clusters.get(&at)) else {
            return true;
        };
        let slot = if let VolumeId::OfJob { slot, .. } = id { slot } else { &Slot::Partition(0) };
        let mut all = self.state.workloads_of(tenant, deployment, row.revision_on(part));
        all.any(|((.., application), workload)| {
            let ((tenant, deployment, cluster), slot) = (at.clone(), slot.clone());
            let job =
                JobKey { tenant, deployment, cluster, application: application.clone(), slot };
            self.state.volumes_of_job(&job, workload).contains(id)
        })
    }

    /// The volumes that a kept generation declares, and of which no host has a copy.
    pub(super) fn former_volumes(&self, key: &BackupKey) -> BTreeSet<VolumeKey> {
        let row = self.state.deployment(&key.tenant, &key.deployment);
        let rows = row.filter(|_| self.has_agent_of_18(key)).into_iter();
        let specs =
            rows.flat_map(|row| row.revisions.iter().map(|own| &own.spec).chain([&row.spec]));
        let packages = specs.filter_map(|spec| self.state.package_of(&key.tenant, spec));
        let mut all = BTreeSet::new();
        for own in packages.flat_map(|package| &package.applications) {
            for volume in own.process.volumes.iter().filter(|own| own.host_path.is_empty()) {
                let (application, path) = (own.name.clone(), volume.path.clone());
                let unnamed = VolumeId::OfJob { application, slot: Slot::Partition(0), path };
                all.insert(key.volume(volume.name.0.clone().map_or(unnamed, VolumeId::Named)));
            }
        }
        all.retain(|volume| self.state.copies_of(volume.clone()).next().is_none());
        all
    }

    /// See [`Restore::keeps_jobs`]. The error says why the restore would start a version that has failed on its host.
    pub(super) fn keeps_jobs(
        &self,
        key: &BackupKey,
        source: &RestoreSource,
        is_dump: bool,
    ) -> Result<bool, String> {
        let BackupKey { tenant, deployment, cluster, .. } = key;
        let fallback = self.state.fallback_on(key).filter(|_| !self.is_before(18));
        let fallback = fallback.filter(|own| !self.repairs_rollback(key, source, own));
        let Some(fallback) = fallback else { return Ok(false) };
        // Only control can start the server of a dump alone. It never stops a chart.
        let mut jobs = self.state.jobs_of_deployment_cluster(tenant, deployment, cluster);
        let has_only_charts = jobs.all(|(_, job)| job.workload.driver == DriverKind::Helm);
        if (!is_dump || has_only_charts) && self.has_agent_of_18(key) {
            return Ok(true);
        }
        let row = self.state.deployment(tenant, deployment);
        let mut earlier = row.into_iter().flat_map(|row| &row.revisions);
        let running = earlier.rfind(|own| *own.note.revision <= fallback.spec_revision);
        let example = running.map(|own| {
            format!(
                ", as with `muster rollback {deployment} --to {}` for all sites",
                own.generation
            )
        });
        Err(format!(
            "this would start the version that has failed on {cluster}; first give it one that works{}",
            example.unwrap_or_default()
        ))
    }

    /// Whether the ordered version has written the source before the version to which the host has fallen back. Its
    /// failure on the later data then says nothing about the restored data.
    fn repairs_rollback(
        &self,
        key: &BackupKey,
        source: &RestoreSource,
        fallback: &CurrentState,
    ) -> bool {
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let row = self.state.deployment(&key.tenant, &key.deployment);
        let both = row.zip(self.state.deployment_clusters.get(&at));
        let time = source.time.filter(|time| *time <= fallback.since);
        let Some(((row, part), time)) = both.zip(time) else { return false };
        let copy = self.state.backups.get(key).and_then(|record| record.update.find(&source.id));
        let writer = row.revisions.iter().rfind(|own| match copy {
            Some(copy) => *own.note.revision <= copy.written_by,
            None => own.note.at <= time && own.spec.version == source.version,
        });
        writer.is_some_and(|own| {
            *own.note.revision < fallback.spec_revision
                && own.spec.runs_like(row.spec_at(row.revision_on(part)).1)
        })
    }

    /// Stops the jobs that have to wait for a restore.
    pub(super) fn stop_for_restore(&mut self, key: &BackupKey) {
        let (state, mut events) = (&self.state, Vec::new());
        for deployment in state.deployments_on(&key.tenant, &key.cluster) {
            let jobs = state.jobs_of_deployment_cluster(&key.tenant, deployment, &key.cluster);
            for (job, row) in jobs {
                let waiting =
                    row.placements.iter().filter(|copy| state.must_stop_for_restore(job, copy));
                for copy in waiting {
                    let (key, assignment) = (job.clone(), copy.assignment);
                    if copy.scheduled.active {
                        let why = RetireReason::Unfit;
                        events.push(Event::PlacementRetired { key, assignment, why });
                    } else if *copy.standby && !self.is_before(18) {
                        events.push(Event::StandbyEnded { key });
                    }
                }
            }
        }
        events.into_iter().for_each(|event| self.emit(event));
    }

    /// Whether a restore waits for a migration that cannot begin without a copy, which may need that very restore.
    pub(in crate::decide) fn blocks_restore(&self, order: &TaskOrder, host: &Name) -> bool {
        let JobKey { tenant, deployment, cluster, slot, .. } = order.job.clone();
        let key = BackupKey { tenant, deployment, cluster, host: host.clone() };
        let event = self.state.backups.get(&key).and_then(|record| record.update.event.as_ref());
        !self.is_before(18)
            && !matches!(slot, Slot::Run(_))
            && event.is_some_and(|event| {
                matches!(event.kind, CopyEventKind::Blocked(_))
                    && event.before == order.workload.spec_revision
            })
            && self.state.restore_at(&key).is_some_and(|set| set.restore.step != RestoreStep::Fetch)
    }
}
