//! The position of a state in the log, as stored beside the rows, with the format of their hash.
//!
//! A build with another row format computes another hash for the same state. It must not take the
//! state for damaged, so it does not compare the hashes; the records have checksums. If a newer
//! build wrote the rows, this build refuses them before it reads one, as they would look like
//! damage.

use crate::log::{
    entry::EncodedBytes,
    raft_types::{LogId, StoredMembership},
};
use model::{Globals, HASH_FORMAT, State};
use serde::{Deserialize, Serialize};
use std::path::Path;
use storage::{Fault, codec};

/// The position of a state in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) globals: Globals,
    pub(crate) hash: u128,
}

/// Whether the hash format is stored. Older builds cannot read a stored format, and assume the
/// first one. So it is left out as long as the first format is in use: then an older build can
/// still follow a newer leader, or take its folder back.
pub(crate) const WRITES_HASH_FORMAT: bool = HASH_FORMAT > 1;

/// A stored position, with the [`HASH_FORMAT`] of the rows beside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VersionedPosition {
    format: u32,
    position: EncodedBytes,
}

impl VersionedPosition {
    /// The position of rows in this build's format.
    pub(crate) fn new(position: &Position) -> Result<Self, Fault> {
        Ok(Self { format: HASH_FORMAT, position: EncodedBytes(codec::encode(position)?) })
    }

    /// Decodes the position.
    ///
    /// # Errors
    /// [`Fault::Version`] when a newer build wrote it, [`Fault::Codec`] when it is damaged.
    pub(crate) fn open(&self) -> Result<StoredPosition, Fault> {
        if self.format <= HASH_FORMAT {
            Ok(StoredPosition { format: self.format, position: codec::decode(&self.position.0)? })
        } else {
            Err(Fault::Version {
                what: "rows of the state",
                path: Path::new("").to_owned(),
                found: self.format,
                known: HASH_FORMAT,
            })
        }
    }
}

/// A decoded position and the format of its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredPosition {
    format: u32,
    pub(crate) position: Position,
}

impl StoredPosition {
    /// A position that an older build stored, without a format.
    pub(crate) fn without_format(position: Position) -> Self {
        Self { format: 1, position }
    }

    /// A position whose hash this build computed.
    pub(crate) fn of_this_build(position: Position) -> Self {
        Self { format: HASH_FORMAT, position }
    }

    /// Checks that `state` has the stored hash, and returns its position. The error says how they
    /// differ.
    pub(crate) fn verify(self, state: &State) -> Result<Position, String> {
        let (stored, found) = (self.position.hash, state.hash());
        if self.format != HASH_FORMAT || stored == found {
            Ok(Position { hash: found, ..self.position })
        } else {
            Err(format!("its hash is {found:032x}, it should be {stored:032x}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(format: u32, hash: u128) -> VersionedPosition {
        let position = Position { hash, ..Position::default() };
        VersionedPosition { format, ..VersionedPosition::new(&position).unwrap() }
    }

    #[test]
    fn only_a_hash_of_the_same_format_is_compared() {
        let state = State::default();
        let hash = state.hash();
        let right = kept(HASH_FORMAT, hash).open().unwrap().verify(&state).unwrap();
        assert_eq!(right.hash, hash);
        assert!(kept(HASH_FORMAT, !hash).open().unwrap().verify(&state).is_err());
        let older = kept(HASH_FORMAT - 1, !hash).open().unwrap();
        assert_eq!(older.verify(&state), Ok(right), "it gets the hash that it has here");
    }

    #[test]
    fn rows_of_a_newer_build_are_a_version_error_and_not_corrupt() {
        let mut newer = kept(HASH_FORMAT + 1, 0);
        // Only the newer build could decode this position.
        newer.position = EncodedBytes(vec![9; 3]);
        let fault = newer.open().unwrap_err();
        assert!(matches!(fault, Fault::Version { .. }) && !fault.is_corrupt(), "{fault}");
    }
}
