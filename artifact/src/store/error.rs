//! Errors of a store, and upload ids.

use std::{fmt, str::FromStr};

use storage::Fault;

use crate::Digest;

/// The id of an upload, chosen by the client: 1 to 128 of a-z, 0-9 and `-`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(String);

impl UploadId {
    /// The id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The text is not a valid upload id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an upload id is 1 to 128 of a-z, 0-9 and `-`")]
pub struct UploadIdError;

impl FromStr for UploadId {
    type Err = UploadIdError;

    fn from_str(text: &str) -> Result<Self, UploadIdError> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if (1..=128).contains(&text.len()) && text.bytes().all(allowed) {
            return Ok(Self(text.to_owned()));
        }
        Err(UploadIdError)
    }
}

/// The reason why a store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The upload does not exist: it never began, or it finished, expired or was removed after a
    /// fault.
    #[error("there is no upload {0}")]
    UnknownUpload(UploadId),
    /// There is no such blob.
    #[error("there is no blob {0}")]
    UnknownBlob(Digest),
    /// An upload with this id exists for other content.
    #[error("upload {id} already exists for {digest} with {size_bytes} bytes")]
    OtherContent {
        /// The upload.
        id: UploadId,
        /// The announced digest of the existing upload.
        digest: Digest,
        /// The announced size of the existing upload.
        size_bytes: u64,
    },
    /// The chunk does not begin at the end of the durable bytes.
    #[error("the next chunk begins at {expected}")]
    WrongOffset {
        /// The required offset.
        expected: u64,
    },
    /// The chunk is too large, or it is too small and not the last one.
    #[error("a chunk has {min} to {max} bytes, this one has {found}")]
    ChunkSize {
        /// The size of the chunk.
        found: u64,
        /// The smallest size, except for the last chunk.
        min: u32,
        /// The largest size.
        max: u32,
    },
    /// The chunk exceeds the announced size.
    #[error("the upload has {size_bytes} bytes, the chunk ends after them")]
    BeyondEnd {
        /// The announced size.
        size_bytes: u64,
    },
    /// The announced size exceeds the limit.
    #[error("a blob has at most {max} bytes, {found} are announced")]
    BlobTooLarge {
        /// The announced size.
        found: u64,
        /// The limit.
        max: u64,
    },
    /// The number or the total size of uploads has reached its limit. Try again later.
    #[error("{uploads} uploads with {bytes} bytes are active, which is the limit; try again later")]
    Busy {
        /// The number of current uploads.
        uploads: usize,
        /// Their announced sizes together.
        bytes: u64,
    },
    /// The upload cannot finish, because bytes are missing.
    #[error("the upload has {durable} of {size_bytes} bytes")]
    Incomplete {
        /// The number of durable bytes.
        durable: u64,
        /// The announced size.
        size_bytes: u64,
    },
    /// The content does not match the announced digest. The upload was removed.
    #[error("the content has digest {found}, expected {expected}")]
    DigestMismatch {
        /// The announced digest.
        expected: Digest,
        /// The digest of the received content.
        found: Digest,
    },
    /// The disk failed. If an upload was being written, it was removed.
    #[error("the store's disk failed")]
    Fault(
        #[from]
        #[source]
        Fault,
    ),
    /// The runtime stopped while the task was running.
    #[error("the store has stopped")]
    Stopped,
}
