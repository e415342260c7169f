//! Decides when the next checkpoint is due, by the work done since the last one.
//!
//! A checkpoint is a sync of the store and a snapshot. It runs beside writes, so it holds no lock across a sync. The
//! log is purged only up to the older of the last two checkpoints, so one damaged snapshot loses nothing.

use crate::LedgerConfig;
use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// The number of changed rows after which a state of this size gets a snapshot.
///
/// A start applies those changes again, and each takes longer than loading a row. Writing a row takes far less, so the
/// snapshots cost a constant share of each change. A quiet node has time for one sooner.
pub(crate) fn rows_worth_a_snapshot(state_rows: usize, is_quiet: bool) -> u64 {
    let rows = (state_rows as u64).max(40_000);
    if is_quiet { rows / 16 } else { rows }
}

/// Counts the work since the last checkpoint. The state machine writes the counts.
#[derive(Default)]
pub(crate) struct SnapshotTrigger {
    entries: AtomicU64,
    commands: AtomicU64,
    bytes: AtomicU64,
    rest_until: Mutex<Option<Instant>>,
}

impl SnapshotTrigger {
    /// Sets all counts.
    pub(crate) fn set(&self, (entries, commands, bytes): (u64, u64, u64)) {
        self.entries.store(entries, Ordering::Relaxed);
        self.commands.store(commands, Ordering::Relaxed);
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Counts one applied entry.
    pub(crate) fn add_entry(&self) {
        self.entries.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the commands of an entry and their bytes.
    pub(crate) fn add_commands(&self, commands: usize, bytes: usize) {
        self.commands.fetch_add(commands as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Starts a pause as long as the last checkpoint took. During it only `snapshot_every_bytes`
    /// triggers the next one. Otherwise a large state would be written without end, on the disk of
    /// the log.
    pub(crate) fn rest(&self, took: Duration) {
        *storage::lock(&self.rest_until) = Some(Instant::now() + took);
    }

    /// Whether the next checkpoint is due.
    pub(crate) fn is_due(&self, config: &LedgerConfig) -> bool {
        let many = self.entries() >= config.snapshot_every_entries
            || self.commands.load(Ordering::Relaxed) >= config.snapshot_every_commands;
        (many && !self.rests()) || self.bytes.load(Ordering::Relaxed) >= config.snapshot_every_bytes
    }

    pub(crate) fn entries(&self) -> u64 {
        self.entries.load(Ordering::Relaxed)
    }

    /// Whether the pause after the last checkpoint still lasts.
    pub(crate) fn rests(&self) -> bool {
        let until = *storage::lock(&self.rest_until);
        until.is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_slow_checkpoint_only_bytes_trigger_the_next_at_once() {
        let config = LedgerConfig { snapshot_every_entries: 10, ..LedgerConfig::default() };
        let snapshot_trigger = SnapshotTrigger::default();
        snapshot_trigger.rest(Duration::from_secs(20));
        assert!(!snapshot_trigger.is_due(&config), "nothing was applied");
        snapshot_trigger.set((10, 10, 0));
        assert!(!snapshot_trigger.is_due(&config), "it just ended");
        tokio::time::advance(Duration::from_secs(20)).await;
        assert!(snapshot_trigger.is_due(&config));
        snapshot_trigger.rest(Duration::from_secs(20));
        snapshot_trigger.set((1, 1, config.snapshot_every_bytes));
        assert!(snapshot_trigger.is_due(&config), "the log is bounded whatever it costs");
    }
}
