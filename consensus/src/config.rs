//! The settings of this crate, and the times that its modules share, with measured defaults.
//!
//! Names end in the unit. `RaftLedger::start` calls [`LedgerConfig::validate`]. Nodes may have different
//! settings, but elections are fair only with equal timings.

use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use storage::log::LogConfig;

/// One attempt to forward a write or read to the leader may take this long.
pub(crate) const FORWARD: Duration = Duration::from_secs(2);
/// A proposal without a deadline of its own may take this long.
pub(crate) const PROPOSE: Duration = Duration::from_secs(10);
/// A leader that hands over has this long to finish its work, and the next has as long to take over. Writes wait
/// meanwhile, so it must not exceed [`FORWARD`].
pub(crate) const HAND_OVER: Duration = Duration::from_secs(1);
/// A follower has this long to receive and install a snapshot.
pub(crate) const SNAPSHOT_TRANSFER: Duration = Duration::from_secs(300);

/// Settings of one node's ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LedgerConfig {
    /// The leader sends heartbeats at this interval. It must be below `election_min_ms`.
    pub heartbeat_ms: u64,
    /// A follower waits at least this long after the leader's lease has ended before it starts an election.
    pub election_min_ms: u64,
    /// This is the longest such wait, and the length of the leader's lease. Raise it where machines stall for longer.
    /// A leader whose port is closed loses its lease at once.
    pub election_max_ms: u64,
    /// A follower has this long to store entries and answer. Then the leader drops the connection.
    pub append_ms: u64,
    /// One chunk of a snapshot may take this long.
    pub snapshot_chunk_ms: u64,
    /// A transfer of a snapshot is dropped after this time without a chunk.
    pub snapshot_idle_ms: u64,
    /// The node takes a snapshot after this many entries. After a slow snapshot it first pauses for as long as that
    /// took.
    pub snapshot_every_entries: u64,
    /// The node takes a snapshot after this many commands. A starting node applies those since its last snapshot before
    /// it serves.
    pub snapshot_every_commands: u64,
    /// The node takes a snapshot after this many changed rows at the latest. A small state gets one sooner.
    pub snapshot_every_rows: u64,
    /// The node takes a snapshot after this many bytes of entries, without a pause.
    pub snapshot_every_bytes: u64,
    /// The log keeps this many entries before the newest snapshot, so that a node that was away briefly needs no
    /// snapshot.
    pub log_keep_entries: u64,
    /// Those entries may take this much space. The entries since the previous snapshot are always kept.
    pub log_keep_bytes: u64,
    /// The leader keeps this many bytes of entries for a connected node that is catching up.
    pub log_hold_bytes: u64,
    /// Commands are batched up to this size into one entry, or one call to the leader. A larger command gets its own
    /// entry.
    pub batch_bytes_max: usize,
    /// A batch has at most this many commands. It also ends when they concern about 512 jobs or clusters.
    pub batch_commands_max: usize,
    /// A larger command is rejected as `COMMAND_TOO_LARGE`. It must not exceed `queue_bytes_max`.
    pub command_bytes_max: usize,
    /// This many entries may be proposed and not yet committed. They start at least 8 ms apart.
    pub entries_in_flight_max: usize,
    /// The leader queues this many proposals, and rejects further ones as `OVERLOADED`.
    pub queue_proposals_max: usize,
    /// The leader queues this many bytes of proposals, and rejects further ones as `OVERLOADED`.
    pub queue_bytes_max: usize,
    /// While the oldest proposal has waited longer, new ones of operators are rejected as `OVERLOADED`. So is any
    /// proposal that has waited four times as long.
    pub queue_wait_ms: u64,
    /// This many events are kept in memory for watches.
    pub watch_events_max: usize,
    /// Those events may be this large in all. The newest is always kept.
    pub watch_bytes_max: usize,
    /// The journal keeps this many revisions. Watches resume from it, and the past is read from it: docs/history.md.
    pub journal_rows_max: u64,
    /// The journal may be this large. The rows of the newest entry are always kept.
    pub journal_bytes_max: u64,
    /// Nodes compare their state hashes after this many entries. It must be the same on all nodes.
    pub hash_check_entries: u64,
    /// If true, the leader raises the feature level once every member supports it: docs/upgrades.md.
    pub raise_rules: bool,
    /// Newest feature level that this node can decide by. It comes from the build and is no
    /// setting; tests of upgrades change it.
    #[serde(skip, default = "known_feature_level")]
    pub feature_level_max: u32,
    /// Whether a large state gets a thread of its own for applying entries. It is no setting: a simulation must not
    /// have threads.
    #[serde(skip)]
    pub apply_thread: bool,
    /// At this interval the leader checks its members, and a follower confirms that it belongs to a majority.
    pub duty_ms: u64,
    /// The leader marks a node as lost after this time without contact.
    pub node_lost_ms: u64,
    /// A learner may lack this many entries when it becomes a voter, and so may a voter when it becomes leader.
    pub learner_lag_entries: u64,
    /// The leader removes a member for good after this time without contact, so choose more than `node_lost_ms` and
    /// than any repair takes. With 0 only operators remove members.
    pub dead_node_cleanup_ms: u64,
    /// This many voters must remain after a removal by `dead_node_cleanup_ms`.
    pub min_voters: u64,
    /// The bug that a test planted.
    #[cfg(feature = "planted-bugs")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planted_bug: Option<model::PlantedBug>,
}

impl Default for LedgerConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 150,
            election_min_ms: 300,
            election_max_ms: 600,
            append_ms: 1_000,
            snapshot_chunk_ms: 2_000,
            snapshot_idle_ms: 30_000,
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
            watch_events_max: 8_192,
            watch_bytes_max: 64 << 20,
            journal_rows_max: 250_000,
            journal_bytes_max: 512 << 20,
            hash_check_entries: 1_024,
            raise_rules: true,
            feature_level_max: known_feature_level(),
            apply_thread: false,
            duty_ms: 500,
            node_lost_ms: 5_000,
            learner_lag_entries: 256,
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
    /// Replaces each of the three default timings that does not fit to those which an operator has set.
    #[must_use]
    pub fn with_fitting_times(mut self) -> Self {
        let times =
            |config: &Self| [config.heartbeat_ms, config.election_min_ms, config.election_max_ms];
        let (mut all, defaults) = (times(&self), times(&Self::default()));
        let is_set = [0, 1, 2].map(|at| all[at] != defaults[at]);
        for at in [1, 2] {
            if !is_set[at] && is_set[..at].contains(&true) && all[at] <= all[at - 1] {
                all[at] = all[at - 1].saturating_mul(2);
            }
        }
        if !is_set[1] && all[1] >= all[2] {
            all[1] = if is_set[0] { all[0].midpoint(all[2]) } else { all[2] / 2 };
        }
        if !is_set[0] && all[0] >= all[1] {
            all[0] = all[1] / 2;
        }
        [self.heartbeat_ms, self.election_min_ms, self.election_max_ms] = all;
        self
    }

    /// A member or a majority counts as out of contact after this time, which outlasts an election.
    pub(crate) fn silence(&self) -> Duration {
        Duration::from_millis(self.election_max_ms.saturating_mul(3).max(1_000))
    }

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
        let positive: [(&'static str, u64); 13] = [
            ("snapshot_every_entries", self.snapshot_every_entries),
            ("snapshot_every_commands", self.snapshot_every_commands),
            ("snapshot_every_rows", self.snapshot_every_rows),
            ("batch_bytes_max", self.batch_bytes_max as u64),
            ("batch_commands_max", self.batch_commands_max as u64),
            ("command_bytes_max", self.command_bytes_max as u64),
            ("entries_in_flight_max", self.entries_in_flight_max as u64),
            ("queue_proposals_max", self.queue_proposals_max as u64),
            ("queue_wait_ms", self.queue_wait_ms),
            ("watch_events_max", self.watch_events_max as u64),
            ("hash_check_entries", self.hash_check_entries),
            ("duty_ms", self.duty_ms),
            ("min_voters", self.min_voters),
        ];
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
            // `raft::pace` has the timers. These are the timeouts of a heartbeat and of a vote, and the time for which a
            // leader accepts writes without an answer of its majority.
            enable_tick: false,
            heartbeat_interval: self.election_max_ms,
            election_timeout_min: self.election_max_ms.saturating_mul(2),
            election_timeout_max: self.election_max_ms.saturating_mul(2).saturating_add(1),
            install_snapshot_timeout: SNAPSHOT_TRANSFER.as_secs() * 1_000,
            max_payload_entries: 1_024,
            max_append_entries: Some(4_096),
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

    fn with_times([heartbeat_ms, election_min_ms, election_max_ms]: [u64; 3]) -> LedgerConfig {
        LedgerConfig { heartbeat_ms, election_min_ms, election_max_ms, ..LedgerConfig::default() }
    }

    #[test]
    fn unset_timings_follow_those_that_are_set() {
        for (given, expected) in [
            ([50, 80, 200], [50, 80, 200]),
            ([150, 300, 2_000], [150, 300, 2_000]),
            ([150, 300, 250], [62, 125, 250]),
            ([150, 100, 600], [50, 100, 600]),
            ([150, 1_000, 600], [150, 1_000, 2_000]),
            ([400, 300, 600], [400, 800, 1_600]),
            ([70, 300, 100], [70, 85, 100]),
        ] {
            assert_eq!(with_times(given).with_fitting_times(), with_times(expected));
            assert_eq!(with_times(expected).validate(), Ok(()));
        }
    }

    #[test]
    fn defaults_are_valid_and_impossible_timings_are_rejected() {
        assert_eq!(LedgerConfig::default().validate(), Ok(()));
        assert!(LedgerConfig::default().raft().is_ok());
        assert_eq!(
            with_times([90, 80, 600]).validate().map_err(|bad| bad.setting),
            Err("heartbeat_ms")
        );
        assert_eq!(
            with_times([50, 90, 80]).validate().map_err(|bad| bad.setting),
            Err("election_min_ms")
        );
        let config = LedgerConfig { duty_ms: 0, ..LedgerConfig::default() };
        assert_eq!(config.validate().map_err(|bad| bad.setting), Err("duty_ms"));
    }
}
