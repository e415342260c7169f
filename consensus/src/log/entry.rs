//! The payload of a log entry: a timestamp and a batch of commands.
//!
//! An entry costs one sync and one round of replication, however many commands it contains. Each
//! command still has its own revision. The node that receives a command encodes it once.
//! Forwarding, queue, log and replication copy the bytes, and each node decodes them when it
//! applies the entry. The enum is versioned because the log outlives releases.

use model::{
    ApplyResult, Caller, Command, FIRST_LEVEL, Outcome, RequestId, Revision, Stamp, State,
    Timestamp, rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};
use storage::{Fault, codec};

/// One command in an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueuedCommand {
    pub(crate) caller: Caller,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) command: Command,
}

impl QueuedCommand {
    pub(crate) fn stamp(&self, time: Timestamp, feature_level: u32) -> Stamp {
        let (caller, request_id) = (self.caller.clone(), self.request_id.clone());
        Stamp { time, feature_level, caller, request_id }
    }
}

/// Whether a command was rejected because its rule has panicked.
pub(crate) fn has_panicked(outcome: &Outcome) -> bool {
    outcome.result.as_ref().is_err_and(|rejection| rejection.code == Code::RulePanicked.as_str())
}

/// Bytes that the codec copies as a whole.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct EncodedBytes(pub(crate) Vec<u8>);

impl fmt::Debug for EncodedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for EncodedBytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for EncodedBytes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl serde::de::Visitor<'_> for Bytes {
            type Value = EncodedBytes;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<EncodedBytes, E> {
                Ok(EncodedBytes(bytes.to_vec()))
            }
            fn visit_byte_buf<E: serde::de::Error>(
                self,
                bytes: Vec<u8>,
            ) -> Result<EncodedBytes, E> {
                Ok(EncodedBytes(bytes))
            }
        }
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// The payload of a log entry. Append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LogEntry {
    /// The first format.
    V1 {
        /// The leader's timestamp for the entry.
        stamp: Timestamp,
        /// The feature level to decide by, unless a higher one is in force.
        feature_level: u32,
        /// Unused: neither written nor read. It was the leader's state hash at a past revision. The
        /// hash of one replica cannot tell which replica diverged; see `divergence`.
        hash_check: Option<(Revision, u128)>,
        /// At least one `QueuedCommand`, each encoded by the codec.
        commands: Vec<EncodedBytes>,
    },
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::V1 { stamp, commands, .. } = self;
        write!(f, "{} commands at {}", commands.len(), stamp.0)
    }
}

/// Encodes one command for the log.
pub(crate) fn encode(queued: &QueuedCommand) -> Result<EncodedBytes, Fault> {
    codec::encode(queued).map(EncodedBytes)
}

/// The answer to a command that the feature level in force does not allow yet: control nodes of an
/// older release could not read it in the log.
pub(crate) fn too_early(
    queued: &QueuedCommand,
    blob: &EncodedBytes,
    state: &State,
) -> Option<Outcome> {
    below_level(queued.command.feature_level_min().max(codec::level(&blob.0)), state)
}

/// The answer to `command` if the feature level in force does not allow it yet, for commands that are only
/// tried.
pub fn rejected_by_level(command: &Command, state: &State) -> Option<Outcome> {
    let level = codec::encode(command).map_or(FIRST_LEVEL, |bytes| codec::level(&bytes));
    below_level(command.feature_level_min().max(level), state)
}

fn below_level(needed: u32, state: &State) -> Option<Outcome> {
    let (revision, level) = (state.globals.revision, state.globals.feature_level);
    let rejection = || {
        let message = format!("feature level {level} is in force, and this needs {needed}");
        Code::RulesUnknown.reject(message).with("rules", level)
    };
    (needed > level).then(|| Outcome { revision, result: Err(rejection()) })
}

/// [`State::try_out`], which answers a panic of a rule as the log would.
pub fn try_out(
    fork: &mut State,
    stamp: &Stamp,
    command: &Command,
    matcher: model::Matcher<'_>,
) -> ApplyResult {
    let before = fork.clone();
    catch_unwind(AssertUnwindSafe(|| fork.try_out(stamp, command, matcher))).unwrap_or_else(|_| {
        *fork = before;
        fork.reject_panicked(stamp)
    })
}

/// Decodes the commands of an entry.
pub(crate) fn decode(commands: &[EncodedBytes]) -> Result<Vec<QueuedCommand>, Fault> {
    commands.iter().map(|blob| codec::decode(&blob.0)).collect()
}

/// A command and the result of applying it.
pub(crate) struct AppliedCommand {
    pub(crate) revision: Revision,
    pub(crate) time: Timestamp,
    pub(crate) queued: QueuedCommand,
    pub(crate) applied: ApplyResult,
}

impl AppliedCommand {
    pub(crate) fn outcome(&self) -> Outcome {
        self.applied.outcome.clone()
    }
}

/// Applies one command outside of a log, and catches no panic.
pub(crate) fn apply_command(
    state: &mut State,
    time: Timestamp,
    feature_level: u32,
    queued: QueuedCommand,
) -> AppliedCommand {
    let applied = state.apply(&queued.stamp(time, feature_level), &queued.command);
    AppliedCommand { revision: state.globals.revision, time: state.globals.time, queued, applied }
}

/// The feature level that a leader writes into entries: the one in force, or 1 before any was
/// raised.
pub(crate) fn feature_level_in_force(state: &State) -> u32 {
    state.globals.feature_level.max(1)
}

impl From<AppliedCommand> for crate::WatchEvent {
    fn from(AppliedCommand { revision, time, queued, applied }: AppliedCommand) -> Self {
        let QueuedCommand { caller, request_id, command } = queued;
        let (outcome, events, changes) = (applied.outcome, applied.events, applied.changes.into());
        let row = crate::JournalRow {
            revision,
            time,
            caller,
            request_id,
            command,
            outcome,
            events,
            changes,
        };
        Self::new(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Draft, HostAction, Name, NodeId, ObjectSpec, Operation};

    #[test]
    fn golden_bytes_of_an_entry_stay_as_they_were_written() {
        let queued = QueuedCommand {
            caller: Caller::Node(NodeId(7)),
            request_id: Some(RequestId::new(Timestamp(5), 9)),
            command: Command::RaiseFeatureLevel { level: 1 },
        };
        let blob = encode(&queued).unwrap();
        let commands = vec![blob];
        let (stamp, hash_check) = (Timestamp(300), Some((Revision(2), 3)));
        let entry = LogEntry::V1 { stamp, feature_level: 1, hash_check, commands };
        let bytes = codec::encode(&entry).unwrap();
        assert_eq!(codec::decode::<LogEntry>(&bytes).unwrap(), entry);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "0100fb2c010101020301080101070105092001");
    }

    #[test]
    fn operations_on_kubernetes_are_rejected_below_their_level() {
        let is_rejected = |action, level| {
            let operation = Operation {
                action,
                hosts: Default::default(),
                selector: Default::default(),
                parallel: 1,
                repeat: false,
                now: false,
                soak_ms: Default::default(),
                version: Default::default(),
                delete_data: Default::default(),
                config: Default::default(),
            };
            let draft = Draft {
                name: Name::new("next").unwrap(),
                labels: Default::default(),
                annotations: Default::default(),
                if_revision: None,
            };
            let spec = Box::new(ObjectSpec::Operation(operation));
            let command = Command::ApplyObject { tenant: Name::new("acme").unwrap(), draft, spec };
            let mut state = State::default();
            state.globals.feature_level = level;
            rejected_by_level(&command, &state).is_some()
        };
        assert!(!is_rejected(HostAction::Reboot, 14));
        for action in [
            HostAction::InstallKubernetes,
            HostAction::UpgradeKubernetes,
            HostAction::RemoveKubernetes,
        ] {
            assert_eq!([14, 15].map(|level| is_rejected(action, level)), [true, false]);
        }
    }
}
