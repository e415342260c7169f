//! The task that writes the audit log: the records of this node, those of its journal, and those that it copies.
//!
//! A fault of the disk never stops the node. The keeper reads its folder again and continues where that ends.

use super::{
    derive::{End, tail, time_of},
    peers::{Nodes, Plane, Surveys},
};
use crate::{
    NodeContext,
    audit_log::{
        CALLS, CHANGES, DENIALS,
        entry::{Entry, Position, RESTORE},
        files::OnDisk,
        folder::{Folder, Head, Wanted},
    },
};
use consensus::Ledger;
use futures::future::join;
use model::{Caller, NodeId, Revision};
use std::{cmp::Reverse, mem::take, sync::Arc, time::Duration};
use storage::{Disk, Fault};
use tokio::{
    sync::{Mutex, oneshot},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

/// Least time between two rounds, so that many records share a sync.
const ROUND_EVERY: Duration = Duration::from_millis(250);
/// Time between two writes of the heads, and between two attempts after a fault.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// Time between two questions to the other nodes, unless one has news.
const ASK_EVERY: Duration = Duration::from_secs(60);
/// The same while a node is silent or cannot write, or a copy has failed.
const ASK_IN_TROUBLE: Duration = Duration::from_secs(10);
/// The same while the journal lacks revisions.
const ASK_WHILE_MISSING: Duration = Duration::from_secs(1);
/// Longest wait for a node that may have missing revisions. Meanwhile this node's journal loses further ones.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);
/// Time in which repeated denials are counted.
const COUNT_FOR: Duration = Duration::from_secs(60);
/// Files of one stream that one round copies.
const PARTS_MAX: usize = 8;
/// A gap follows all records of its revision.
const GAP_INDEX: u32 = 1_000_000_000;

/// Starts the keeper. It sleeps while there is no new revision or record.
pub fn start<D: Disk>(context: &NodeContext, disk: D) -> RunningKeeper {
    let keeper = Keeper::new(context.clone(), Arc::new(context.clone()), disk);
    let stop = CancellationToken::new();
    // The keeper survives a panic, and with it the records that it has not written yet.
    let parts = (Arc::new(Mutex::new(keeper)), stop.clone());
    let own = context.background("audit").finishing_after(&stop);
    let task = own.start(&parts, |(keeper, stop)| async move {
        keeper.lock().await.run(stop).await;
    });
    RunningKeeper { task, stop }
}

/// The task of the keeper. It outlives the ports, because their last calls have records too.
pub struct RunningKeeper {
    task: JoinHandle<()>,
    stop: CancellationToken,
}

impl RunningKeeper {
    /// Returns the task, which ends when it has written everything.
    pub fn stop(self) -> JoinHandle<()> {
        self.stop.cancel();
        self.task
    }
}

/// The result of copying a stream from another node.
enum Copied {
    All,
    Partly,
    Failed,
    /// The other node has a gap that reaches into this node's journal.
    UpToGap,
}

pub(super) struct Keeper {
    context: NodeContext,
    nodes: Arc<dyn Nodes>,
    folder: Arc<Folder>,
    /// Calls and denials that have their positions, until they are durable.
    unwritten: [Vec<Entry>; 2],
    waiters: Vec<oneshot::Sender<()>>,
    /// Whether this node has written records that the others do not know of.
    has_news: bool,
    missing_since: Option<Instant>,
    ask_at: Instant,
    save_at: Instant,
    count_until: Instant,
}

impl Keeper {
    pub(super) fn new<D: Disk>(context: NodeContext, nodes: Arc<dyn Nodes>, disk: D) -> Self {
        // Another control plane uses the same revisions and uids.
        let path = context.folders.audit().join(context.cluster_id.as_str());
        let folder = Folder::new(Box::new(OnDisk(disk)), path, context.config.audit);
        let folder = context.audit.0.folder.get_or_init(|| Arc::new(folder)).clone();
        let now = Instant::now();
        Self {
            context,
            nodes,
            folder,
            unwritten: Default::default(),
            waiters: Vec::new(),
            has_news: true,
            missing_since: None,
            ask_at: now,
            save_at: now,
            count_until: now + COUNT_FOR,
        }
    }

    async fn run(&mut self, stop: CancellationToken) {
        // A panic may have interrupted a write.
        self.folder.mark_stale();
        let (log, mut applied) = (self.context.audit.clone(), self.context.ledger.applied());
        // A round is never cancelled, because the end of its file would be unknown.
        while !stop.is_cancelled() {
            applied.mark_unchanged();
            let (pause, listens) = match self.round(false).await {
                Ok(true) => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Ok(false) => (ROUND_EVERY, true),
                Err(_) => (SAVE_EVERY, false),
            };
            let save_at = if self.folder.is_saved() { self.ask_at } else { self.save_at };
            let due_at = self.ask_at.min(save_at).min(self.count_until);
            let work = async {
                tokio::select! {
                    biased;
                    () = log.0.queued.notified() => {}
                    Ok(()) = applied.changed() => {}
                    () = sleep_until(due_at) => {}
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = log.0.wake.notified(), if listens => {}
                _ = join(sleep(pause), work) => {}
            }
        }
        drop(self.round(true).await);
    }

    /// Does the work that is due, and returns whether there is more. The last round asks no other node.
    pub(super) async fn round(&mut self, is_last: bool) -> Result<bool, Fault> {
        let arrived = take(&mut self.context.audit.shared().waiters);
        self.waiters.retain(|waiter| !waiter.is_closed());
        self.waiters.extend(arrived);
        let result = Box::pin(self.work(is_last)).await;
        let mut shared = self.context.audit.shared();
        match &result {
            Ok(_) => shared.problem.clear(),
            Err(fault) => {
                if shared.problem.is_empty() {
                    tracing::error!(%fault, "could not write the audit log");
                }
                shared.problem = storage::with_causes(fault);
                shared.waiters.clear();
                self.folder.mark_stale();
                // The next attempt repeats everything, so that only its success ends the problem.
                (self.ask_at, self.save_at) = (Instant::now(), Instant::now());
            }
        }
        if !matches!(result, Ok(true)) {
            self.waiters.clear();
        }
        result
    }

    async fn work(&mut self, is_last: bool) -> Result<bool, Fault> {
        let clock = self.context.clock.now();
        let (now, last) =
            self.context.ledger.read(|state| (state.time_at(clock), state.globals.time));
        if is_last || Instant::now() >= self.count_until {
            self.context.audit.shared().pending.close_counts(now.0);
            self.count_until = Instant::now() + COUNT_FOR;
        }
        self.folder.load_if_stale().await?;
        // One wrong clock must not expire the log.
        self.folder.prune(clock.min(last).0).await?;
        // These come first, because the journal does not have them.
        self.write_own(now.0).await?;
        let tail = tail(&self.context.ledger, self.folder.head(CHANGES).through).await;
        self.folder.append(CHANGES, &tail.entries).await?;
        self.folder.edit_head(CHANGES, |head| head.through = head.through.max(tail.through));
        self.context.audit.shared().is_ready = tail.end != End::More;
        if tail.end == End::Current {
            self.waiters.clear();
        }
        let missing = match tail.end {
            End::Missing(oldest) => Some(oldest),
            End::Current | End::More => None,
        };
        let has_more = !is_last && self.exchange(missing).await?;
        if is_last || Instant::now() >= self.save_at {
            self.folder.save().await?;
            self.save_at = Instant::now() + SAVE_EVERY;
        }
        Ok(has_more || tail.end == End::More)
    }

    async fn write_own(&mut self, now_ms: u64) -> Result<(), Fault> {
        let node = self.context.node_id.0;
        for (index, kind) in [CALLS, DENIALS].into_iter().enumerate() {
            let is_retry = !self.unwritten[index].is_empty();
            if !is_retry {
                let mut shared = self.context.audit.shared();
                let pending = &mut shared.pending;
                let queue = if kind == CALLS { &mut pending.calls } else { &mut pending.denials };
                self.unwritten[index] = queue.take(now_ms);
            }
            if self.unwritten[index].is_empty() {
                continue;
            }
            // A node that has lost its stream begins another one, and copies the old one like any other.
            let prefix = format!("{kind}-{node}-");
            let mut heads = self.folder.heads().into_iter();
            let own = heads.rfind(|(name, head)| head.is_own && name.starts_with(&prefix));
            let (name, head) =
                own.unwrap_or_else(|| (format!("{prefix}{now_ms}"), Head::default()));
            self.folder.edit_head(&name, |head| head.is_own = true);
            if !is_retry {
                let mut at = head.end.max(Position(now_ms.saturating_mul(1_000), 0));
                for entry in &mut self.unwritten[index] {
                    (entry.at, entry.node) = (at, node);
                    at = at.next();
                }
            }
            self.folder.append(&name, &self.unwritten[index]).await?;
            self.unwritten[index].clear();
            self.has_news = true;
            if is_retry {
                // Further records may have arrived during the fault.
                self.context.audit.0.queued.notify_one();
            }
        }
        Ok(())
    }

    fn plane(&self) -> Plane<'_> {
        Plane { context: &self.context, nodes: &*self.nodes }
    }

    /// Copies what other nodes have and this one lacks, if that is due. Returns whether there is more.
    async fn exchange(&mut self, missing: Option<Revision>) -> Result<bool, Fault> {
        let is_newly_missing = missing.is_some() && self.missing_since.is_none();
        self.missing_since = missing.map(|_| self.missing_since.unwrap_or_else(Instant::now));
        let has_heard_news = take(&mut self.context.audit.shared().has_heard_news);
        let has_news = take(&mut self.has_news);
        if !(is_newly_missing || has_heard_news || has_news || Instant::now() >= self.ask_at) {
            return Ok(false);
        }
        let mut all = self.plane().survey(has_news, false).await;
        all.answers.remove(&self.context.node_id);
        let mut has_trouble =
            !all.silent.is_empty() || all.answers.values().any(|survey| !survey.problem.is_empty());
        let mut has_more = false;
        if let Some(oldest) = missing {
            has_more = self.mend(&all, oldest).await?;
        }
        for name in all.names() {
            let end = self.folder.head(&name).end;
            let source = best(&all, &name, |head| name != CHANGES && head.end > end);
            if let Some(source) = source {
                let copied = self.copy(&name, source, None).await?;
                has_more |= matches!(copied, Copied::Partly);
                has_trouble |= matches!(copied, Copied::Failed);
            }
        }
        let pause = if has_trouble { ASK_IN_TROUBLE } else { ASK_EVERY };
        let pause = if missing.is_some() { ASK_WHILE_MISSING } else { pause };
        self.ask_at = Instant::now() + if has_more { Duration::ZERO } else { pause };
        Ok(has_more)
    }

    /// Gets the changes before `oldest` from another node, or records a gap. Returns whether it got any further.
    async fn mend(&self, all: &Surveys, oldest: Revision) -> Result<bool, Fault> {
        let through = self.folder.head(CHANGES).through;
        let may_come = match best(all, CHANGES, |head| head.through > through) {
            None => !all.silent.is_empty() || all.answers.values().any(|survey| survey.is_busy),
            Some(source) => match self.copy(CHANGES, source, Some(oldest)).await? {
                Copied::All | Copied::Partly => return Ok(true),
                Copied::Failed => true,
                Copied::UpToGap => false,
            },
        };
        if may_come && self.missing_since.is_some_and(|since| since.elapsed() < PATIENCE) {
            return Ok(false);
        }
        self.write_gap(oldest).await?;
        Ok(self.folder.head(CHANGES).through > through)
    }

    async fn copy(
        &self,
        name: &str,
        (node, theirs): (NodeId, Head),
        oldest: Option<Revision>,
    ) -> Result<Copied, Fault> {
        let mut at = self.folder.head(name).end;
        for _ in 0..PARTS_MAX {
            let wanted = Wanted { stream: name.to_owned(), at, before_ms: None };
            let Ok(part) = self.plane().part(node, wanted).await else { return Ok(Copied::Failed) };
            self.folder.edit_head(name, |head| {
                if part.head.kept_from > at {
                    (head.kept_from, head.is_cut) = (part.head.kept_from, part.head.is_cut);
                    head.reach(part.head.kept_from);
                }
            });
            let mut entries = part.entries();
            let gap = entries.iter().position(|entry| {
                entry.lost > 0 && oldest.is_some_and(|oldest| entry.at.0 >= oldest.0)
            });
            let rest = entries.split_off(gap.unwrap_or(entries.len()));
            self.folder.append(name, &entries).await?;
            let (through, copied) = match (rest.first(), part.next) {
                (Some(gap), _) => (gap.at.0.saturating_sub(gap.lost), Copied::UpToGap),
                (None, Some(next)) => {
                    at = next;
                    continue;
                }
                (None, None) if self.folder.head(name).end < theirs.end => (0, Copied::Failed),
                (None, None) => (theirs.through, Copied::All),
            };
            self.folder.edit_head(name, |head| head.through = head.through.max(through));
            return Ok(copied);
        }
        Ok(Copied::Partly)
    }

    /// Gives up the revisions before `oldest`, or those before a restore.
    async fn write_gap(&self, oldest: Revision) -> Result<(), Fault> {
        let Head { through: after, end, .. } = self.folder.head(CHANGES);
        let mut through = oldest.0.saturating_sub(1);
        if through <= after {
            return Ok(());
        }
        // A full journal loses a revision with each new one, so it is read before the wait for the disk.
        let kept = tail(&self.context.ledger, through).await;
        // The head is saved later than the records, so a copied folder may have records beyond `after`.
        let recorded = if end.1 > 0 { after.max(end.0) } else { after };
        let time_ms = time_of(&self.context.ledger, oldest).0;
        let restored = self.context.ledger.read(|state| state.globals.restored_at.0.0);
        let gap = |reason: &str, last: u64, time_ms: u64| Entry {
            at: Position(last, GAP_INDEX),
            ..Entry::gap(reason, time_ms)
        };
        let mut entries = if after < restored && restored <= through {
            // The earlier history may have continued on nodes that are gone. The revision is a time in microseconds.
            let time_ms = time_ms.min(restored / 1_000);
            let restore = Entry::new(RESTORE, "").by(Caller::System);
            let gap = gap("RESTORED", restored - 1, time_ms).with("after_revision", recorded);
            through = restored;
            vec![
                Entry { lost: 1, ..gap },
                Entry { at: Position(restored, 0), revision: restored, time_ms, ..restore },
            ]
        } else {
            let gap = gap("JOURNAL_PRUNED", through, time_ms)
                .with("first_revision", through.min(recorded.saturating_add(1)))
                .with("last_revision", through);
            vec![Entry { lost: through - after, ..gap }]
        };
        tracing::warn!(after, through, "no control node has these revisions for the audit log");
        if through + 1 == oldest.0 {
            entries.extend(kept.entries);
            through = kept.through;
        }
        self.folder.append(CHANGES, &entries).await?;
        self.folder.edit_head(CHANGES, |head| head.through = head.through.max(through));
        self.folder.save().await
    }
}

/// The most complete of the copies of a stream that have something new.
fn best(all: &Surveys, name: &str, has_more: impl Fn(&Head) -> bool) -> Option<(NodeId, Head)> {
    let copies = all.copies(name).into_iter().filter(|(_, head)| has_more(head));
    copies.max_by_key(|(_, head)| (Reverse(head.lost), Reverse(head.kept_from), head.through))
}
