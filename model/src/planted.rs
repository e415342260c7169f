//! Bugs that tests plant on purpose, to prove that the tests find them.
//!
//! Released builds have none: without the cargo feature `planted-bugs`, `is_planted` is always
//! false and the compiler removes the bug. With it a bug can be planted on one thread, as the
//! simulation does for a seed, or in the whole process, as the setting `raft.planted_bug` does.
//! Each bug is one small change at the place that its doc names; `simulation::bugs` lists which
//! simulation catches it and where.

use serde::{Deserialize, Serialize};

macro_rules! bugs {
    ($($(#[$doc:meta])* $name:ident = $word:literal,)*) => {
        /// A bug that can be planted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum PlantedBug {
            $($(#[$doc])* $name,)*
        }

        impl PlantedBug {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Its word on the command line and in settings.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)*
                }
            }
        }
    };
}

bugs! {
    // model
    /// A host gets more jobs than fit.
    OverCommit = "over-commit",
    /// Placement ignores a host's zone.
    IgnoreZone = "ignore-zone",
    /// Control accepts a report on an old assignment.
    TakeStaleReport = "take-stale-report",
    /// Control accepts a report with a lower number than the last one.
    TakeLateReport = "take-late-report",
    /// The answer to a request is not remembered: a repeated request runs again.
    ForgetRequest = "forget-request",
    /// An item of a batch is applied twice.
    DoubleApplyItem = "double-apply-item",
    /// A running copy counts as stable at once.
    SettleTooEarly = "settle-too-early",
    /// A host that is deleted while out of contact leaves no tombstone.
    LoseTombstone = "lose-tombstone",
    /// A deletion ends although a resource blocks it.
    DeleteTooEarly = "delete-too-early",
    /// Copies on unreachable hosts count as running.
    RollupCountsLost = "rollup-counts-lost",
    /// The resources of a removed copy stay reserved on its host.
    KeepUsage = "keep-usage",
    /// The next wave of an update begins before the clusters of the last one run.
    NextWaveTooEarly = "next-wave-too-early",
    /// The rule for a tenant whose name begins with `panic` panics, and leaves a broken state behind.
    PanicInRule = "panic-in-rule",
    /// A label changes the jobs of its cluster at once.
    RelabelAtOnce = "relabel-at-once",
    /// An operation succeeds on a host as soon as its agent says so.
    TrustHostReport = "trust-host-report",
    /// A production cluster that begins to match gets an uncertified version.
    AdmitUncertified = "admit-uncertified",
    /// The time of an entry may be earlier than that of the entry before.
    TimeGoesBack = "time-goes-back",
    /// A host is declared lost at half of its lease.
    LoseHostTooEarly = "lose-host-too-early",
    /// Copies may be evicted from hosts in contact.
    EvictInContact = "evict-in-contact",
    /// A host that reconnects gets its old session number.
    ReuseSession = "reuse-session",
    /// An update does not wait for partitions that are down.
    IgnoreRolloutRoom = "ignore-rollout-room",
    /// Volumes do not keep a job on their host.
    LeaveVolumeBehind = "leave-volume-behind",
    /// After a restore, the marks of copies are not compared.
    IgnoreDataMarks = "ignore-data-marks",
    /// After a restore, newer jobs return to the orders of the backup.
    FollowTheBackup = "follow-the-backup",
    /// After a restore, hosts get orders before they have reported their data.
    StartBeforeReports = "start-before-reports",
    /// A job gets its order although its volumes are still being restored.
    StartBeforeRestore = "start-before-restore",
    /// A move hands the data over before the new host has put its copy in place.
    HandOverUnplaced = "hand-over-unplaced",
    // planner
    /// No copy is evicted from a lost host.
    NeverEvict = "never-evict",
    // agent
    /// The agent accepts orders of any age.
    SkipOrderFence = "skip-order-fence",
    /// When the agent rewrites its state file, it drops the assignments of removed jobs.
    ForgetFence = "forget-fence",
    /// The agent keeps a job without an order.
    KeepDroppedOrder = "keep-dropped-order",
    /// A job takes its new version as good although the rest of its group is not healthy.
    ProveAlone = "prove-alone",
    /// A fallback leaves out the applications that the update has removed.
    ForgetRemovedMember = "forget-removed-member",
    /// The agent treats one unconfirmed report as confirmed.
    ConfirmReportUnsent = "confirm-report-unsent",
    /// The agent retries failed jobs without a pause.
    RetryWithoutPause = "retry-without-pause",
    /// The agent starts a task again when it does not know how the attempt ended.
    RepeatLostTask = "repeat-lost-task",
    /// The agent acts on records before they are on its disk.
    ActBeforeSync = "act-before-sync",
    /// The agent counts a lease from its receipt instead of from its own request.
    LeaseFromReceipt = "lease-from-receipt",
    /// A guard does not stop its job when the lease ends.
    GuardIgnoresDeadline = "guard-ignores-deadline",
    /// The agent does not notice when a job ends.
    MissExit = "miss-exit",
    /// The agent takes each grant for progress, and so stays with a node that no longer extends its lease.
    StayWithFailedNode = "stay-with-failed-node",
    /// The agent reports a backup as complete although its closing record was not stored.
    ReportUnfinishedBackup = "report-unfinished-backup",
    /// A restarted agent has forgotten the seals of its moves.
    ForgetSeal = "forget-seal",
    // consensus
    /// An entry counts as durable before it is synced.
    AckBeforeSync = "ack-before-sync",
    /// A node votes before the vote is synced.
    ForgetVote = "forget-vote",
    /// Entries that conflict with the leader's log are truncated one entry too late.
    TruncateTooLittle = "truncate-too-little",
    /// A linearizable read uses the node's own state without a read index.
    ReadWithoutReadIndex = "read-without-read-index",
    /// A leader answers reads without confirmation by a majority that it still leads.
    ReadWithoutQuorum = "read-without-quorum",
    /// Some revisions are missing from the journal.
    SkipJournalEntry = "skip-journal-entry",
    /// The journal is stored after its state, not with it.
    JournalAfterState = "journal-after-state",
    /// A node grants leases without confirmation by a majority.
    LeaseWithoutQuorum = "lease-without-quorum",
    /// A snapshot is installed on disk, but the state in memory stays the old one.
    InstallStaleSnapshot = "install-stale-snapshot",
    /// A watch resumes one revision too late.
    WatchResumesLate = "watch-resumes-late",
    /// A watch repeats an event when it switches from the journal to live events.
    WatchRepeats = "watch-repeats",
    /// A watch from a compacted revision starts at the oldest kept one without an error.
    HideCompaction = "hide-compaction",
    /// A request with unknown outcome is answered as having had no effect.
    UnknownAsNotDone = "unknown-as-not-done",
    // node
    /// Reports that the log rejected are confirmed to the agent.
    DropReports = "drop-reports",
    /// An agent does not learn which orders were removed.
    ForgetRemovals = "forget-removals",
    /// A watch of one tenant shows events of other tenants.
    ShowOtherTenants = "show-other-tenants",
    /// The silence of a session counts from its hello, not from when the log has the session.
    SessionFromHello = "session-from-hello",
    /// A replaced session is declared lost.
    LoseReplaced = "lose-replaced",
    /// A host that connects to a lost node is declared lost at once, whatever lease it has.
    LoseNewcomer = "lose-newcomer",
    /// A renewal outside a session does not delay the loss of its host.
    LoseRenewedHost = "lose-renewed-host",
    /// A node renews a lease outside a session although it has proposed the loss of the host.
    RenewDuringLoss = "renew-during-loss",
    /// A node renews the lease of a session for another agent than the one that opened it.
    RenewForOtherAgent = "renew-for-other-agent",
    /// A case counts as announced if its cause has a firing alert already.
    HideLaterCase = "hide-later-case",
    /// A new owner of a tenant does not resolve an alert whose cases have ended before it took over.
    ForgetFiringAlert = "forget-firing-alert",
    /// After a reduction of the default lease, losses wait only for the shorter one.
    ForgetLongerLease = "forget-longer-lease",
}

impl std::fmt::Display for PlantedBug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for PlantedBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().copied().find(|bug| bug.as_str() == text);
        found.ok_or_else(|| format!("no bug is called {text:?}"))
    }
}

impl PlantedBug {
    /// Whether this build contains the bugs. They are dormant until a test plants one.
    pub const ARE_BUILT: bool = cfg!(feature = "planted-bugs");

    /// Whether it is planted on this thread or in this process.
    #[cfg(not(feature = "planted-bugs"))]
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        false
    }

    /// Does nothing in this build.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn plant_here(_bug: Option<Self>) {}
}

#[cfg(feature = "planted-bugs")]
mod chosen {
    use super::PlantedBug;
    use std::{
        cell::Cell,
        sync::atomic::{AtomicUsize, Ordering},
    };

    thread_local! {
        static HERE: Cell<Option<PlantedBug>> = const { Cell::new(None) };
    }

    /// The bug's position in the list plus 1; 0: none.
    static EVERYWHERE: AtomicUsize = AtomicUsize::new(0);

    impl PlantedBug {
        /// Whether it is planted on this thread or in this process.
        pub fn is_planted(self) -> bool {
            HERE.get() == Some(self) || EVERYWHERE.load(Ordering::Relaxed) == self as usize + 1
        }

        /// Plants a bug on this thread, or removes it.
        pub fn plant_here(bug: Option<Self>) {
            HERE.set(bug);
        }

        /// Plants a bug in this process.
        pub fn plant_everywhere(self) {
            EVERYWHERE.store(self as usize + 1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_has_one_word_everywhere() {
        for bug in PlantedBug::ALL {
            assert_eq!(bug.as_str().parse(), Ok(*bug));
            // The setting's word: serde's rule and the list agree.
            let spelled = format!("{bug:?}").chars().fold(String::new(), |mut text, letter| {
                if letter.is_ascii_uppercase() && !text.is_empty() {
                    text.push('-');
                }
                text.push(letter.to_ascii_lowercase());
                text
            });
            assert_eq!(bug.as_str(), spelled);
        }
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[test]
    fn a_build_without_the_feature_has_none() {
        assert!(!PlantedBug::ALL.iter().any(|bug| bug.is_planted()));
    }
}
