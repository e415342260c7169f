//! Every key of the one [`Kv`](crate::Kv) keyspace, in one table.
//!
//! | prefix | space | key | value |
//! |---|---|---|---|
//! | `j` | [`KeyPrefix::Journal`] | revision, 8 bytes big-endian | journal row |
//! | `m` | [`KeyPrefix::Meta`] | a short name | applied index, revision, checksum and the like |
//! | `s` | [`KeyPrefix::State`] | table byte, then the row's key | row of the state, in format 1 only |
//!
//! One keyspace because a batch is atomic within one: state, applied index and journal change
//! together or not at all. A new space takes a new byte; a byte is never given to another use.

/// A part of the keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum KeyPrefix {
    /// Journal rows by revision.
    Journal = b'j',
    /// Applied index, revision, checksums: one row each.
    Meta = b'm',
    /// The materialised state, row by row.
    State = b's',
}

impl KeyPrefix {
    /// The key of `suffix` in this space.
    pub fn key(self, suffix: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(1 + suffix.len());
        key.push(self as u8);
        key.extend_from_slice(suffix);
        key
    }

    /// The bounds of the whole space: from the first, up to but without the second.
    pub fn bounds(self) -> (Vec<u8>, Vec<u8>) {
        (vec![self as u8], vec![self as u8 + 1])
    }
}
