//! Once a host has run a healthy version of a `keep_running` group, some complete version of it runs again within a
//! bound after any bad update, power cut or loss of the link. Guards are the evidence, not the agent's state.

use super::OracleResult;
use crate::machine::SimulatedMachine;
use model::{Application, JobKey};

/// Checks that a machine runs exactly the jobs of one of these versions.
pub(crate) fn runs_one_of(
    machine: &SimulatedMachine,
    versions: &[Vec<Application>],
) -> OracleResult {
    let up = machine.guards.iter().filter(|(_, guard)| guard.is_up());
    let running: Vec<_> = up.map(|(key, guard)| (&key.application, guard.workload.image)).collect();
    let is_running = |version: &Vec<Application>| {
        let jobs = version.iter().flat_map(|own| {
            let images = (0..own.num_partitions).flat_map(|_| own.artifacts.values());
            images.map(|image| (&own.name, *image))
        });
        let mut jobs: Vec<_> = jobs.collect();
        jobs.sort();
        jobs == running
    };
    if versions.iter().any(is_running) {
        return Ok(());
    }
    let jobs =
        running.iter().map(|(name, image)| format!("{name} {:x}-{:x}", image.0[0], image.0[31]));
    Err(format!("no complete and healthy version runs, but {:?}", jobs.collect::<Vec<_>>()))
}

/// Checks that no other job has the data or a port of one that has just started.
pub(super) fn has_taken_over(machine: &SimulatedMachine, key: &JobKey) -> OracleResult {
    let Some(own) = machine.guards.get(key).map(|guard| &guard.workload) else { return Ok(()) };
    let rival = machine.guards.iter().find(|(other, guard)| {
        let (volumes, ports) = (&guard.workload.process.volumes, &guard.workload.serving.ports);
        *other != key
            && guard.is_up()
            && (!volumes.is_empty() && *volumes == own.process.volumes
                || !ports.is_empty() && *ports == own.serving.ports)
    });
    rival.map_or(Ok(()), |(other, _)| Err(format!("{key} starts while {other} runs")))
}
