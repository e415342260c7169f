//! Oracle: Raft's invariants, checked on the nodes' disks as a power cut would leave them.
//!
//! - **log matching**: an entry (an index and the leader term that wrote it) has the same content
//!   everywhere, and the same entry before it. So two logs with a common entry agree up to it.
//! - **one history**: no index has two committed entries.
//! - **leader completeness**: a leader has every entry that was committed under earlier leaders.
//! - **nothing goes back**: neither a node's vote and term nor its commit index.
//! - **nothing is purged** that is not in a snapshot.
//! - **majority**: every entry that a node knows to be committed is on the disks of more than half of the
//!   voters.

use super::{control::FOLDER, message_transport::hash, recorder::Recorder};
use consensus::{EntryId, LeaderTerm, RaftDiskState};
use model::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use storage::disk::simulated::SimulatedDisk;

/// The logs of all nodes. Clones share them.
#[derive(Clone)]
pub(super) struct RaftLogOracle {
    seen: Arc<Mutex<ObservedLogs>>,
    recorder: Recorder,
}

#[derive(Default)]
struct ObservedLogs {
    /// Number of checks so far. The result of a slow check is ignored if a later check was faster.
    looks: u64,
    /// For each entry: the entry before it, if known, and the hash of its content.
    entries: BTreeMap<EntryId, (Option<EntryId>, u32)>,
    /// Committed entries, each with the earliest leader term in which one was known to be committed.
    committed: BTreeMap<u64, (EntryId, LeaderTerm)>,
    nodes: BTreeMap<NodeId, ObservedDisk>,
}

/// A node's disk at its last check.
#[derive(Default)]
struct ObservedDisk {
    /// The disk, which stays readable while the machine is down.
    disk: Option<SimulatedDisk>,
    /// Number of syncs at the last check.
    syncs: u64,
    look: u64,
    begins: u64,
    /// Entries below this index are in a snapshot, or purged.
    covered: u64,
    vote: Option<(LeaderTerm, bool)>,
    committed: Option<EntryId>,
    log: BTreeMap<u64, EntryId>,
}

impl ObservedDisk {
    /// Whether the disk has an entry, in the log or in a snapshot.
    fn holds(&self, entry: &EntryId) -> bool {
        entry.index < self.covered || self.log.get(&entry.index) == Some(entry)
    }
}

/// Entries with the hashes of their contents, the newest first.
type Tail = Vec<(EntryId, u32)>;

impl RaftLogOracle {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self { seen: Arc::default(), recorder }
    }

    fn seen(&self) -> MutexGuard<'_, ObservedLogs> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets all logs, because a restore has begun a new history.
    pub(super) fn forget(&self) {
        *self.seen() = ObservedLogs::default();
    }

    /// Checks the synced data of a node's disk and returns it; `None` if it is damaged or cannot be read.
    pub(super) async fn look(
        &self,
        id: NodeId,
        disk: &SimulatedDisk,
    ) -> Option<RaftDiskState<SimulatedDisk>> {
        let look = {
            let mut seen = self.seen();
            seen.looks += 1;
            let node = seen.nodes.entry(id).or_default();
            (node.disk, node.syncs) = (Some(disk.clone()), disk.syncs());
            seen.looks
        };
        let durable = disk.fork_durable();
        let kept = RaftDiskState::at(&durable, Path::new(FOLDER)).await.ok().flatten()?;
        let tail = self.tail(id, &kept).await?;
        let found = self.seen().judge((id, look), &kept, &tail);
        self.recorder.judge("raft", found.map_err(|why| format!("n{id}: {why}")));
        Some(kept)
    }

    /// Checks the disk again, if it was synced since the last check.
    pub(super) async fn look_again(&self, id: NodeId, disk: &SimulatedDisk) {
        let same = |node: &ObservedDisk| node.disk.is_some() && node.syncs == disk.syncs();
        if !self.seen().nodes.get(&id).is_some_and(same) {
            self.look(id, disk).await;
        }
    }

    /// Checks the whole log, not only its new entries.
    pub(super) async fn look_at_all(&self, id: NodeId, disk: &SimulatedDisk) {
        if let Some(node) = self.seen().nodes.get_mut(&id) {
            node.log.clear();
        }
        self.look(id, disk).await;
    }

    /// Checks that a majority of the voters has the newest entry that a node knew to be committed at its last
    /// check. Synced entries stay on disk, so other disks are read only if the known ones are not enough.
    ///
    /// `voter_sets` are the node's current voters: the sets before and after a membership change that is
    /// under way. The entry may have been committed under either set, so one majority is enough.
    pub(super) async fn look_at_a_majority(&self, id: NodeId, voter_sets: &[BTreeSet<NodeId>]) {
        let voters: BTreeSet<NodeId> = voter_sets.iter().flatten().copied().collect();
        let committed = self.seen().nodes.get(&id).and_then(|node| node.committed);
        // A new node may not know its voters yet.
        let Some(entry) = committed.filter(|_| !voters.is_empty()) else { return };
        let mut holders = self.seen().holders(&entry);
        let enough = |holders: &BTreeSet<NodeId>| {
            voter_sets.iter().any(|voters| voters.intersection(holders).count() > voters.len() / 2)
        };
        for voter in voters {
            if enough(&holders) {
                return;
            }
            if !holders.contains(&voter) && self.holds(voter, &entry).await {
                holders.insert(voter);
            }
        }
        if !enough(&holders) {
            let detail = format!(
                "n{id} knows {entry} to be committed, and of the voters {voter_sets:?} only {holders:?} have it"
            );
            self.recorder.fail("raft", detail);
        }
    }

    /// Whether a disk has an entry now. A damaged disk counts, because it may have had the entry.
    async fn holds(&self, id: NodeId, entry: &EntryId) -> bool {
        let disk = self.seen().nodes.get(&id).and_then(|node| node.disk.clone());
        let Some(disk) = disk else { return false };
        self.look(id, &disk).await.is_none() || self.seen().holders(entry).contains(&id)
    }

    /// The entries that are new since the last check. The first known entry ends the search, because all
    /// before it are known too.
    async fn tail(&self, id: NodeId, kept: &RaftDiskState<SimulatedDisk>) -> Option<Tail> {
        let mut tail = Tail::new();
        for index in kept.indexes().rev() {
            let (entry, bytes) = kept.entry(index).await.ok()?;
            let same = |node: &ObservedDisk| node.log.get(&index) == Some(&entry);
            if self.seen().nodes.get(&id).is_some_and(same) {
                break;
            }
            tail.push((entry, hash(&bytes)));
        }
        Some(tail)
    }
}

impl ObservedLogs {
    /// The nodes that had an entry at their last check.
    fn holders(&self, entry: &EntryId) -> BTreeSet<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.holds(entry)).map(|(id, _)| *id).collect()
    }

    fn judge(
        &mut self,
        (id, look): (NodeId, u64),
        kept: &RaftDiskState<SimulatedDisk>,
        tail: &Tail,
    ) -> Result<(), String> {
        let node = self.nodes.entry(id).or_default();
        if look < node.look {
            return Ok(());
        }
        node.look = look;
        node.covered = kept.begins();
        let indexes = kept.indexes();
        // A snapshot may be damaged later: then the store keeps the purged entries' effects.
        let purged = indexes.start > std::mem::replace(&mut node.begins, indexes.start);
        if purged && indexes.start > kept.snapshot() {
            let snapshot = kept.snapshot();
            return Err(format!(
                "its log begins with {}, its snapshot ends before {snapshot}",
                indexes.start
            ));
        }
        // Forget entries that were truncated, purged or replaced.
        drop(node.log.split_off(&tail.last().map_or(indexes.end, |(entry, _)| entry.index)));
        node.log = node.log.split_off(&indexes.start);
        for (entry, hash) in tail.iter().rev() {
            let before = entry.index.checked_sub(1).and_then(|index| node.log.get(&index)).copied();
            let first = self.entries.entry(*entry).or_insert((before, *hash));
            if first.1 != *hash {
                return Err(format!("entry {entry} has another content than on other nodes"));
            }
            match (first.0, before) {
                (Some(first), Some(before)) if first != before => {
                    return Err(format!("entry {entry} follows {before}, on other nodes {first}"));
                }
                (None, Some(_)) => first.0 = before,
                _ => {}
            }
            node.log.insert(entry.index, *entry);
        }
        let (vote, committed) = (kept.vote(), kept.committed());
        if vote < node.vote {
            return Err(format!("its vote went back from {:?} to {vote:?}", node.vote));
        }
        let index = |entry: Option<EntryId>| entry.map(|entry| entry.index);
        if index(committed) < index(node.committed) {
            let before = node.committed;
            return Err(format!("the commit index went back from {before:?} to {committed:?}"));
        }
        let known = index(node.committed).map_or(0, |index| index + 1);
        (node.vote, node.committed) = (vote, committed);
        let Some((reign, elected)) = vote else { return Ok(()) };
        if let Some(committed) = committed {
            for (index, entry) in node.log.range(known.min(committed.index)..=committed.index) {
                let first = self.committed.entry(*index).or_insert((*entry, reign));
                if first.0 != *entry {
                    return Err(format!("both {entry} and {} are committed", first.0));
                }
                first.1 = first.1.min(reign);
            }
        }
        if !elected || reign.leader != id {
            return Ok(());
        }
        let before = self.committed.range(kept.begins()..).filter(|(_, (_, under))| *under < reign);
        for (index, (entry, _)) in before {
            let own = node.log.get(index);
            if own != Some(entry) {
                return Err(format!("it leads with {own:?} in the place of {entry}"));
            }
        }
        Ok(())
    }
}
