//! The volumes on the disks of hosts, with their marks, and the agents' reports of them after a restore.

use super::{ledger::Proposer, simulation::ModelSimulation};
use model::{
    ApplyResult, Caller, Command, DataMark, DataReport, FoundCopy, JobKey, Key, RestoreCommand,
    RestoreProgress, Revision, Row, RunningCopy, VolumeCommand, VolumeId, VolumeKey, Workload,
};
use std::collections::BTreeMap;

/// One host's copy of a volume.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskCopy {
    /// The volume's counter of writes, as far as this copy has them.
    pub(crate) writes: u64,
    mark: DataMark,
    /// A job has created it after a restore, under an order of the lost history. Only its agent can tell control.
    pub(crate) is_unannounced: bool,
    /// Its facts, if it is the claim of a chart.
    pub(crate) claim: model::ClaimFacts,
}

/// The copies on all hosts. They outlast restores.
pub(crate) type Disks = BTreeMap<VolumeKey, DiskCopy>;

/// The volumes that a job mounts.
pub(crate) fn mounted<'a>(
    job: &'a JobKey,
    workload: &'a Workload,
) -> impl Iterator<Item = VolumeId> + 'a {
    let own = workload.process.volumes.iter().filter(|volume| volume.host_path.is_empty());
    own.map(|volume| {
        volume.name.0.clone().map_or_else(|| VolumeId::of_job(job, &volume.path), VolumeId::Named)
    })
}

impl ModelSimulation {
    /// Lets a job that has just started write to its volumes.
    pub(crate) fn write_volumes(
        &mut self,
        host: usize,
        job: &JobKey,
        (assignment, workload): (Revision, &Workload),
    ) {
        let agent = self.hosts[host].agent.as_ref();
        let Some(order) = agent.and_then(|agent| agent.memory.job(job)?.order.clone()) else {
            return;
        };
        let is_unannounced = self.oracles.is_of_lost_history(assignment);
        for id in mounted(job, workload) {
            let key = VolumeKey::of(job, id, &self.hosts[host].at.1);
            let new = DiskCopy { is_unannounced, ..DiskCopy::default() };
            let copy = self.disks.entry(key.clone()).or_insert(new);
            copy.mark.revision = copy.mark.revision.max(assignment);
            copy.mark.owner = order.deployment;
            let found = self.oracles.data.start(
                (&key, copy),
                (assignment, order.scheduled.revision),
                workload,
            );
            self.judge("data", found.map_err(|problem| format!("{job} {problem}")));
        }
    }

    /// Fills the copies that an entry has imported or restored, and notes that a new disk was questioned.
    pub(crate) fn follow_disks(&mut self, command: &Command, applied: &ApplyResult) {
        let Command::Volume(command) = command else { return };
        if let VolumeCommand::Recheck { tenant, host } = &**command {
            let own =
                self.hosts.iter_mut().filter(|edge| (&edge.at.0, &edge.at.1) == (tenant, host));
            own.for_each(|edge| edge.is_wiped = false);
        }
        for change in applied.changes.iter() {
            let Key::Volume(key) = &change.key else { continue };
            let is_filled = match (&**command, &change.before) {
                (VolumeCommand::Imported(own), _) => own == key,
                (VolumeCommand::Restore(own), Some(Row::Volume(copy))) => {
                    copy.restore.is_some()
                        && matches!(
                            **own,
                            RestoreCommand::Report { progress: RestoreProgress::Done, .. }
                        )
                }
                _ => false,
            };
            if is_filled {
                let revision = applied.outcome.revision;
                let writes = self.oracles.data.write(key, revision);
                let mark = DataMark { revision, ..DataMark::default() };
                let copy = self.disks.entry(key.clone()).or_default();
                (copy.writes, copy.mark, copy.is_unannounced) = (writes, mark, false);
            }
        }
    }

    /// Gives a machine an empty disk, with which it returns after a while.
    pub(crate) fn wipe_disk(&mut self, host: usize) {
        let away_ms = self.rng.range(5_000, 120_000);
        self.reboot_for(host, away_ms);
        self.trace.line(self.now, || format!("the disk of host {host} dies"));
        let edge = &mut self.hosts[host];
        let machine = &mut edge.machine;
        (machine.records, machine.guards, machine.images, machine.data) = Default::default();
        edge.is_wiped = true;
        edge.configs = edge.configs.as_ref().map(|_| super::workload::HeldConfigs::of_new_host());
        self.disks.retain(|key, _| (&key.tenant, &key.host) != (&edge.at.0, &edge.at.1));
        self.oracles.forget_host(host);
    }

    /// Does the agent's work on its volumes, as its node asks for it.
    pub(crate) fn tend_volumes(&mut self, node: usize, host: usize) {
        let ((tenant, name), state) = (&self.hosts[host].at, &self.nodes[node].state);
        if state.owes_data(tenant, name) {
            return self.report_data(node, host);
        }
        for (key, at) in state.superseded_volumes(tenant, name) {
            if let Some(copy) = self.disks.get_mut(key) {
                copy.mark.superseded = copy.mark.superseded.max(at);
            }
        }
        self.report_volumes(node, host);
    }

    fn report_data(&mut self, node: usize, host: usize) {
        let Some(agent) = &self.hosts[host].agent else { return };
        let (tenant, host) = self.hosts[host].at.clone();
        let own = self.disks.iter().filter(|(key, _)| (&key.tenant, &key.host) == (&tenant, &host));
        let copies = own.map(|(key, copy)| {
            let mark = if key.id.claim().is_some() { DataMark::default() } else { copy.mark };
            FoundCopy { key: key.clone(), mark, is_empty: false }
        });
        let mut running = Vec::new();
        for (key, found) in agent.found.iter().filter(|(_, found)| found.is_up()) {
            let Some(launch) = agent.memory.job(key).and_then(|job| job.launch.as_ref()) else {
                continue;
            };
            for id in mounted(key, &launch.workload) {
                self.oracles.data.runs_on(&VolumeKey::of(key, id, &host));
            }
            running.push(RunningCopy {
                key: key.clone(),
                assignment: found.assignment,
                image: launch.workload.image,
            });
        }
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        let copies = Some(copies.collect());
        let newer = agent.memory.newer_jobs(&self.nodes[node].state.globals.lost).into();
        let report = VolumeCommand::ReportData(DataReport { tenant, host, copies, running, newer });
        self.propose(node, (caller, Command::Volume(Box::new(report))), Proposer::Background);
    }
}
