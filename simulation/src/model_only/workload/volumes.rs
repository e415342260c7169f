//! Volumes: packages that have them, users who delete them, and agents that confirm it.

use crate::model_only::{ledger::Proposer, simulation::ModelSimulation};
use model::{Caller, Command, DriverKind, Volume, VolumeCommand, VolumeKey};

/// Makes the application of a package a container with a volume.
pub(super) fn with_volume(mut command: Command) -> Command {
    if let Command::ApplyPackage { applications, .. } = &mut command {
        for application in applications {
            application.driver = DriverKind::Container;
            application.process.volumes.push(Volume { path: "/data".into(), ..Volume::default() });
            let fails_over = application.on_disconnect != model::OnDisconnect::KeepRunning;
            application.process.failover_without_data.0 = fails_over.then_some(true);
        }
    }
    command
}

impl ModelSimulation {
    /// At times deletes a volume, or a deployment with its volumes, or drains the host of one. These agents move no data.
    pub(super) fn volume_act(&mut self, number: u64) {
        let Some(state) = self.nodes.first().map(|node| &node.state) else { return };
        let keys: Vec<VolumeKey> = state.volumes.iter().map(|(key, _)| key.clone()).collect();
        let Some(key) = self.rng.pick(&keys).cloned() else { return };
        let VolumeKey { tenant, deployment, host, .. } = key.clone();
        let volume = |command| Command::Volume(Box::new(command));
        let command = match self.rng.below(40) {
            0 | 1 => volume(VolumeCommand::Delete(key)),
            2 => volume(VolumeCommand::DeleteWithDeployment { tenant, deployment, force: false }),
            3 => volume(VolumeCommand::Imported(key)),
            4 => Command::CordonHost {
                tenant,
                host,
                cordoned: true,
                drain: true.into(),
                without_data: true.into(),
            },
            _ => return,
        };
        self.trace.line(self.now, || format!("act {number}: {command:?}"));
        self.ask(command, false);
    }

    /// Confirms the deletions that the node has ordered from a host, and reports the copies that control cannot know.
    pub(crate) fn report_volumes(&mut self, node: usize, host: usize) {
        let ((tenant, host), state) = (self.hosts[host].at.clone(), &self.nodes[node].state);
        let due = state
            .volumes_on(&tenant, &host)
            .filter(|(key, copy)| copy.deleting && state.users_of_volume(key).next().is_none());
        let deleted: Vec<VolumeKey> = due.map(|(key, _)| key.clone()).collect();
        let unknown = self.disks.iter().filter(|(key, copy)| {
            copy.is_unannounced
                && (&key.tenant, &key.host) == (&tenant, &host)
                && !state.volumes.contains(*key)
        });
        let found: Vec<VolumeKey> = unknown.map(|(key, _)| key.clone()).collect();
        if deleted.is_empty() && found.is_empty() {
            return;
        }
        self.disks.retain(|key, _| !deleted.contains(key));
        let caller = Caller::Agent { tenant: tenant.clone(), host: host.clone() };
        let report = VolumeCommand::Report { tenant, host, found, deleted };
        self.propose(node, (caller, Command::Volume(Box::new(report))), Proposer::Background);
    }
}
