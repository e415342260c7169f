//! The content whose bytes a deployer has sent to this node. A digest alone proves nothing, because it is no secret.

use artifact::Hasher;
use model::{Caller, Digest, Name, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use storage::lock;

const VALID_MS: u64 = 60 * 60_000;
const RECEIPTS_MAX: usize = 4_096;

type Key = (Name, Caller, Digest);
/// Each receipt with the time at which it expires.
type Table = BTreeMap<Key, (Timestamp, Receipt)>;

/// One caller's progress with one content.
#[derive(Clone, Debug)]
pub enum Receipt {
    /// It has sent a part.
    Partial {
        /// The size that it has announced.
        size_bytes: u64,
        /// The bytes so far.
        sent: Hasher,
    },
    /// It has sent all bytes, and they match the digest.
    Complete,
}

/// The recent receipts of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Receipts(Arc<Mutex<Table>>);

impl Receipts {
    /// A caller's receipt, unless it has expired.
    pub fn get(&self, by: (&Name, &Caller), digest: Digest, now: Timestamp) -> Option<Receipt> {
        let (until, receipt) = lock(&self.0).get(&(by.0.clone(), by.1.clone(), digest))?.clone();
        (now < until).then_some(receipt)
    }

    /// Stores a receipt. A full table drops its oldest one.
    pub fn put(&self, by: (&Name, &Caller), digest: Digest, receipt: Receipt, now: Timestamp) {
        let mut all = lock(&self.0);
        all.insert((by.0.clone(), by.1.clone(), digest), (now.plus_ms(VALID_MS), receipt));
        if all.len() > RECEIPTS_MAX
            && let Some(oldest) = all.iter().min_by_key(|row| row.1.0).map(|row| row.0.clone())
        {
            all.remove(&oldest);
        }
    }
}
