//! The state file survives power cuts: every remembered record is there afterwards.

use std::path::Path;

use agent::agent_state::{AgentState, log::AgentStateLog};
use agent::config::{AgentStateConfig, StateBounds};
use proptest::prelude::*;
use storage::disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig};
use storage::{Disk, Rng};

use crate::properties::{HostEvent, HostRun, described, host_events};

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..Default::default() })]

    #[test]
    fn synced_records_survive_a_power_cut(events in host_events(), seed in any::<u64>()) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(check_run(&events, seed))?;
    }
}

/// Replays the events with a real log, and cuts the power at each restart. Rewrites the log often.
async fn check_run(events: &[HostEvent], seed: u64) -> Result<(), TestCaseError> {
    let mut rng = Rng::new(seed);
    let mut disk = SimulatedDisk::new(SimulatedDiskConfig { seed, ..Default::default() });
    let path = Path::new("agent/memory");
    disk.create_dir(Path::new("agent")).await.unwrap();
    let config = AgentStateConfig { rewrite_at_bytes: 4_096, ..AgentStateConfig::default() };
    let mut log = AgentStateLog::open(disk.clone(), path, config.clone()).await.unwrap();
    let mut run = HostRun::new();
    let mut written = 0;
    for event in events {
        run.apply(event);
        let records = run.host.log.split_at(written).1;
        log.remember(records).await.unwrap();
        written = run.host.log.len();
        if let HostEvent::Restart | HostEvent::Reboot = event {
            disk = disk.crash(CrashLoss::any(&mut rng));
            log = AgentStateLog::open(disk.clone(), path, config.clone()).await.unwrap();
        }
        let mut expected = AgentState::new(StateBounds::default());
        run.host.log.iter().for_each(|record| expected.apply(record));
        let mut found = log.state().clone();
        // A restart resets the retry times.
        expected.wake();
        found.wake();
        prop_assert_eq!(described(&found), described(&expected));
    }
    Ok(())
}
