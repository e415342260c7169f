//! Replaces a store by a copy that lacks one part of the keyspace.
//!
//! Removing many rows takes as long as writing them, and the files of an engine hardly shrink by
//! it. A copy of the other rows returns the space to the file system.

use crate::fault::Fault;
use crate::keyspace::KeyPrefix;
use crate::kv::{Batch, Kv, KvFactory};

/// Rows in one batch.
const BATCH_ROWS: usize = 64;
/// Bytes after which the copy is synced, so that unwritten rows do not pile up in memory.
const SYNC_BYTES: usize = 16 << 20;

/// Replaces the store of `home` by a copy without the rows of `space`. `kv` must be its only
/// handle, and the other rows have about `bytes` bytes.
///
/// After a fault or a crash, [`KvFactory::open`] finds either the whole store or the whole copy.
pub async fn rewrite_without<H: KvFactory>(
    home: &H,
    kv: H::Kv,
    space: KeyPrefix,
    bytes: u64,
) -> Result<(), Fault> {
    let copy = home.open_copy(bytes)?;
    let (begin, end) = space.bounds();
    let mut unsynced = 0;
    for (mut from, to) in [(Vec::new(), begin), (end, vec![u8::MAX])] {
        loop {
            let rows = kv.range(&from, &to, BATCH_ROWS)?;
            let Some((last, _)) = rows.last() else { break };
            from.clone_from(last);
            from.push(0);
            let mut batch = Batch::new();
            for (key, value) in rows {
                unsynced += key.len() + value.len();
                batch.put(key, value);
            }
            copy.apply(batch)?;
            if unsynced >= SYNC_BYTES {
                unsynced = 0;
                copy.sync().await?;
            }
        }
    }
    copy.sync().await?;
    drop((kv, copy));
    home.adopt_copy()
}
