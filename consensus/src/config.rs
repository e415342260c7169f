//! Every limit, interval and timeout of this crate, with measured defaults.
//!
//! Names end in the unit. `RaftLedger::start` calls [`LedgerConfig::validate`]. Nodes may have different
//! settings, but elections are fair only with equal timings.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use storage::log::LogConfig;

/// Settings of one node's ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LedgerConfig {
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, milliseconds; must exceed the heartbeat. It starts when the
    /// leader's lease ends. A wider range makes it less likely that two nodes run for leader at
    /// once and both fail.
    pub election_min_ms: u64,
    /// Longest election timeout, milliseconds. It is also the leader's lease. A follower answers
    /// nothing while its disk stalls, so raise this where disks stall.
    pub election_max_ms: u64,
    /// Time for a follower to make entries durable and confirm them, milliseconds. After it the
    /// leader drops the connection. Heartbeats have a shorter timeout of their own.
    pub append_ms: u64,
    /// Time to send a whole snapshot to a follower and install it there, milliseconds.
    pub snapshot_transfer_ms: u64,
    /// Timeout for one chunk of a snapshot, milliseconds.
    pub snapshot_chunk_ms: u64,
    /// A follower drops a snapshot transfer that received no chunk for this long, milliseconds.
    pub snapshot_idle_ms: u64,
    /// Entries in one replication message.
    pub payload_entries_max: u64,
    /// Entries in one write of the log.
    pub append_entries_max: u64,
    /// Bytes that one read of the log for replication returns at most, but at least one entry.
    pub replication_read_bytes_max: u64,
    /// Number of entries after which the node makes a snapshot. After a slow snapshot it first
    /// pauses for as long as that snapshot took.
    pub snapshot_every_entries: u64,
    /// Number of commands after which the node makes a snapshot, with the same pause. A start
    /// applies the commands since the last snapshot again before the node serves.
    pub snapshot_every_commands: u64,
    /// Number of changed rows after which the node makes a snapshot, with the same pause, from
    /// feature level 15 on. It limits the time of a start after few but large commands.
    pub snapshot_every_rows: u64,
    /// Bytes of entries after which the node makes a snapshot, without a pause.
    pub snapshot_every_bytes: u64,
    /// Entries kept in the log below the newest snapshot, so that a node can catch up after a short
    /// outage without a snapshot. The log always keeps the entries since the snapshot before that
    /// one.
    pub log_keep_entries: u64,
    /// Limit for the bytes of entries kept below the newest snapshot, whatever their number. It
    /// does not apply to the entries since the snapshot before that one.
    pub log_keep_bytes: u64,
    /// Limit for the bytes of entries that the leader keeps while a reachable node catches up or
    /// receives a snapshot.
    pub log_hold_bytes: u64,
    /// Largest size of the commands in one entry, bytes. A larger command has an entry of its own.
    pub batch_bytes_max: usize,
    /// Largest number of commands in one entry, and in one call to the leader. The node applies an
    /// entry as a whole, and every caller waits for that.
    pub batch_commands_max: usize,
    /// Largest accepted command, encoded, bytes.
    pub command_bytes_max: usize,
    /// Limit for entries that are proposed but not committed.
    pub entries_in_flight_max: usize,
    /// Limit for proposals in the queue. Further ones are rejected as overloaded.
    pub queue_proposals_max: usize,
    /// Limit for the bytes of proposals in the queue. Further ones are rejected as overloaded.
    pub queue_bytes_max: usize,
    /// Once the oldest proposal in the queue has waited this long, the leader rejects those of
    /// operators as overloaded, milliseconds. It also rejects any proposal that has waited four
    /// times as long.
    pub queue_wait_ms: u64,
    /// Timeout for committing an entry, milliseconds. After it the outcome is unknown.
    pub entry_ms: u64,
    /// Deadline of proposals that have none of their own, milliseconds.
    pub propose_ms: u64,
    /// Timeout for one try of a forwarded proposal or read, milliseconds.
    pub forward_ms: u64,
    /// Shortest pause before a failed try is repeated, milliseconds. It doubles with each try.
    pub retry_min_ms: u64,
    /// Longest pause before a failed try is repeated, milliseconds.
    pub retry_max_ms: u64,
    /// Limit for linearizable reads that wait for the next quorum confirmation.
    pub queue_reads_max: usize,
    /// Events kept in memory for watchers.
    pub watch_events_max: usize,
    /// Limit for changed rows kept in memory for watchers, over all events. Each has the row before
    /// and after; for a job that is half a kilobyte together.
    pub watch_changes_max: usize,
    /// Limit for the bytes of events kept in memory for watchers, as encoded in the journal. The
    /// newest event is always kept. A changed row counts three times: before, after, and in its
    /// command.
    pub watch_bytes_max: usize,
    /// Limit for revisions kept in the journal.
    pub journal_rows_max: u64,
    /// Limit for the bytes of rows kept in the journal. The rows of the newest entry are always
    /// kept.
    pub journal_bytes_max: u64,
    /// Nodes compare their state hashes every this many entries. It must be the same on all nodes.
    pub hash_check_entries: u64,
    /// Whether the leader raises the feature level as soon as every member knows the next one. Set
    /// it to false on every node that may lead, to raise the level with `muster cluster
    /// raise-rules` instead: until then the older release can be started again.
    pub raise_rules: bool,
    /// Newest feature level that this node can decide by. It comes from the build and is no
    /// setting; tests of upgrades change it.
    #[serde(skip, default = "known_feature_level")]
    pub feature_level_max: u32,
    /// Whether a large state gets a thread of its own for applying entries. It is no setting: a simulation must not
    /// have threads.
    #[serde(skip)]
    pub apply_thread: bool,
    /// Interval of the leader's checks of its nodes, and of a follower's quorum confirmation,
    /// milliseconds.
    pub duty_ms: u64,
    /// Largest distance between the time in the state and the clocks of a majority of the voters,
    /// milliseconds. It limits a leader whose own clock is wrong. Keep it well below the ten
    /// minutes for which request ids are remembered.
    pub clock_skew_ms: u64,
    /// The leader marks a node as lost after this long without contact, milliseconds.
    pub node_lost_ms: u64,
    /// Largest number of entries that a learner may lack when it becomes a voter.
    pub learner_lag_entries: u64,
    /// Time for the leader to finish its entries before it transfers leadership, and again for the
    /// next leader to take over, milliseconds. Writes wait meanwhile, so it must not exceed
    /// `forward_ms`.
    pub hand_over_ms: u64,
    /// A leader removes a member for good after this long without contact, milliseconds. With 0
    /// only operators remove members. The member can never return under its id, so choose a time
    /// longer than any repair.
    pub dead_node_cleanup_ms: u64,
    /// Smallest number of voters that must remain when `dead_node_cleanup_ms` removes a member.
    pub min_voters: u64,
    /// The bug that a test planted.
    #[cfg(feature = "planted-bugs")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planted_bug: Option<model::PlantedBug>,
}

impl Default for LedgerConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 80,
            election_max_ms: 200,
            append_ms: 1_000,
            snapshot_transfer_ms: 300_000,
            snapshot_chunk_ms: 2_000,
            snapshot_idle_ms: 30_000,
            payload_entries_max: 1_024,
            append_entries_max: 4_096,
            replication_read_bytes_max: 1 << 20,
            snapshot_every_entries: 20_000,
            snapshot_every_commands: 100_000,
            snapshot_every_rows: 250_000,
            snapshot_every_bytes: 256 << 20,
            log_keep_entries: 10_000,
            log_keep_bytes: 128 << 20,
            log_hold_bytes: 1 << 30,
            batch_bytes_max: 256 << 10,
            batch_commands_max: 256,
            command_bytes_max: 2 << 20,
            entries_in_flight_max: 2,
            queue_proposals_max: 16_384,
            queue_bytes_max: 64 << 20,
            queue_wait_ms: 500,
            entry_ms: 10_000,
            propose_ms: 10_000,
            forward_ms: 2_000,
            retry_min_ms: 10,
            retry_max_ms: 200,
            queue_reads_max: 16_384,
            watch_events_max: 8_192,
            watch_changes_max: 65_536,
            watch_bytes_max: 64 << 20,
            journal_rows_max: 250_000,
            journal_bytes_max: 512 << 20,
            hash_check_entries: 1_024,
            raise_rules: true,
            feature_level_max: known_feature_level(),
            apply_thread: false,
            duty_ms: 500,
            clock_skew_ms: 5_000,
            node_lost_ms: 5_000,
            learner_lag_entries: 256,
            hand_over_ms: 1_000,
            dead_node_cleanup_ms: 0,
            min_voters: 3,
            #[cfg(feature = "planted-bugs")]
            planted_bug: None,
        }
    }
}

fn known_feature_level() -> u32 {
    model::FEATURE_LEVEL_MAX
}

/// Bytes of a log record beside its commands: header, term, timestamp and padding.
const FRAME_BYTES_MAX: u64 = 128;

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("consensus setting {setting} is invalid: {reason}")]
pub struct BadConfig {
    /// Name of the setting.
    pub setting: &'static str,
    /// The rule that it breaks.
    pub reason: String,
}

impl LedgerConfig {
    /// Checks everything that can be checked without starting.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), BadConfig> {
        let bad = |setting, reason: &str| Err(BadConfig { setting, reason: reason.to_owned() });
        if self.heartbeat_ms == 0 || self.heartbeat_ms >= self.election_min_ms {
            return bad("heartbeat_ms", "it must be above 0 and below election_min_ms");
        }
        if self.election_min_ms >= self.election_max_ms {
            return bad("election_min_ms", "it must be below election_max_ms");
        }
        let positive: [(&'static str, u64); 16] = [
            ("payload_entries_max", self.payload_entries_max),
            ("append_entries_max", self.append_entries_max),
            ("snapshot_every_entries", self.snapshot_every_entries),
            ("snapshot_every_commands", self.snapshot_every_commands),
            ("snapshot_every_rows", self.snapshot_every_rows),
            ("batch_bytes_max", self.batch_bytes_max as u64),
            ("batch_commands_max", self.batch_commands_max as u64),
            ("command_bytes_max", self.command_bytes_max as u64),
            ("entries_in_flight_max", self.entries_in_flight_max as u64),
            ("queue_proposals_max", self.queue_proposals_max as u64),
            ("queue_wait_ms", self.queue_wait_ms),
            ("queue_reads_max", self.queue_reads_max as u64),
            ("watch_events_max", self.watch_events_max as u64),
            ("hash_check_entries", self.hash_check_entries),
            ("duty_ms", self.duty_ms),
            ("min_voters", self.min_voters),
        ];
        if self.hand_over_ms > self.forward_ms {
            return bad("hand_over_ms", "it must not exceed forward_ms");
        }
        if (1..=self.node_lost_ms).contains(&self.dead_node_cleanup_ms) {
            return bad("dead_node_cleanup_ms", "it must be 0 or above node_lost_ms");
        }
        match positive.iter().find(|(_, value)| *value == 0) {
            Some((setting, _)) => bad(setting, "it must be above 0"),
            None if self.command_bytes_max > self.queue_bytes_max => {
                bad("command_bytes_max", "it must not exceed queue_bytes_max")
            }
            None => Ok(()),
        }
    }

    /// Upper bound for the bytes of the log's files. Entries written while one checkpoint is made
    /// come on top, and on the leader `log_hold_bytes` while another node catches up.
    ///
    /// The bound adds up: the entries kept below a snapshot, at least back to the one before it;
    /// twice the entries that trigger the next snapshot, as new ones arrive while it is written;
    /// the headers of the entries; and the segments in use, in preparation and in reserve.
    pub fn log_bytes_bound(&self, log: &LogConfig) -> u64 {
        let frames = self.snapshot_every_entries.saturating_mul(FRAME_BYTES_MAX);
        let due = self.snapshot_every_bytes.saturating_add(frames);
        let files = (log.spare_segments_max as u64 + 3).saturating_mul(log.segment_bytes);
        let kept = self.log_keep_bytes.max(due);
        due.saturating_mul(2).saturating_add(kept).saturating_add(files)
    }

    /// The settings of openraft. This crate triggers snapshots itself, and purges the log after
    /// them.
    pub(crate) fn raft(&self) -> Result<Arc<openraft::Config>, BadConfig> {
        self.validate()?;
        let config = openraft::Config {
            cluster_name: "muster".to_owned(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            install_snapshot_timeout: self.snapshot_transfer_ms,
            max_payload_entries: self.payload_entries_max,
            max_append_entries: Some(self.append_entries_max),
            // A follower gets a snapshot only if the log no longer has its next entry.
            replication_lag_threshold: u64::MAX / 2,
            snapshot_policy: openraft::SnapshotPolicy::Never,
            // `tasks::log_purge` purges the log.
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            backoff: "50ms 100ms ...400ms".to_owned(),
            ..openraft::Config::default()
        };
        config
            .validate()
            .map(Arc::new)
            .map_err(|error| BadConfig { setting: "raft", reason: error.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_impossible_timings_are_rejected() {
        assert_eq!(LedgerConfig::default().validate(), Ok(()));
        assert!(LedgerConfig::default().raft().is_ok());
        let config = LedgerConfig { heartbeat_ms: 150, ..LedgerConfig::default() };
        assert_eq!(config.validate().map_err(|bad| bad.setting), Err("heartbeat_ms"));
        let config = LedgerConfig { election_max_ms: 80, ..LedgerConfig::default() };
        assert_eq!(config.validate().map_err(|bad| bad.setting), Err("election_min_ms"));
        let config = LedgerConfig { duty_ms: 0, ..LedgerConfig::default() };
        assert_eq!(config.validate().map_err(|bad| bad.setting), Err("duty_ms"));
    }
}
