//! The level and settings that show each bug.

use crate::model_only::ModelSettings;
use crate::{FaultKinds, full_stack};
use model::PlantedBug;

/// A bug, and the simulation that shows it.
#[derive(Clone, Copy, Debug)]
pub struct BugEntry {
    /// The bug.
    pub bug: PlantedBug,
    /// Level and settings of the search.
    pub level: SearchLevel,
    /// The reason for this level, and how the bug shows.
    pub why: &'static str,
}

/// A level with its settings.
#[derive(Clone, Copy, Debug)]
pub enum SearchLevel {
    /// The model simulation.
    Model {
        /// Steps under faults.
        steps: u64,
    },
    /// The full-stack simulation.
    Full {
        /// Edge hosts.
        hosts: usize,
        /// Seconds of faults.
        seconds: u64,
        /// Kinds of faults.
        faults: FaultKinds,
    },
}

const MODEL: SearchLevel = SearchLevel::Model { steps: 1_000 };
const FULL: SearchLevel = SearchLevel::Full { hosts: 8, seconds: 15, faults: FaultKinds::ALL };
/// Enough writes that a node which was away needs a snapshot.
const BUSY: SearchLevel = SearchLevel::Full { hosts: 30, seconds: 30, faults: FaultKinds::ALL };
/// Long enough that leases end while a node is cut off.
const CUT_OFF: SearchLevel = SearchLevel::Full {
    hosts: 8,
    seconds: 40,
    faults: FaultKinds { links: true, users: true, ..FaultKinds::NONE },
};
/// The cluster often has no leader.
const LEADERLESS: SearchLevel = SearchLevel::Full {
    hosts: 4,
    seconds: 40,
    faults: FaultKinds {
        nodes: true,
        links: true,
        messages: true,
        disks: true,
        users: true,
        ..FaultKinds::NONE
    },
};
/// Agents are away for a long time, without other faults.
const AWAY: SearchLevel = SearchLevel::Full {
    hosts: 8,
    seconds: 40,
    faults: FaultKinds { hosts: true, users: true, ..FaultKinds::NONE },
};
/// Outages overlap, and the owner of their alerts changes.
const OUTAGES: SearchLevel = SearchLevel::Full {
    hosts: 6,
    seconds: 200,
    faults: FaultKinds { nodes: true, alerts: true, ..FaultKinds::NONE },
};
/// Machines with volumes die, and their uploads are cut.
const BACKUPS: SearchLevel = SearchLevel::Full {
    hosts: 1,
    seconds: 120,
    faults: FaultKinds { backups: true, ..FaultKinds::NONE },
};
/// Hosts with volumes are drained, and fail at the steps of the moves.
const MOVES: SearchLevel = SearchLevel::Full {
    hosts: 1,
    seconds: 120,
    faults: FaultKinds { moves: true, ..FaultKinds::NONE },
};
/// Hosts are cut off while the default lease changes.
const LEASES: SearchLevel = SearchLevel::Full {
    hosts: 8,
    seconds: 40,
    faults: FaultKinds { links: true, leases: true, ..FaultKinds::NONE },
};

const fn row(bug: PlantedBug, level: SearchLevel, why: &'static str) -> BugEntry {
    BugEntry { bug, level, why }
}

/// Every bug that seeds can show, in the order of [`PlantedBug::ALL`].
pub const CATALOGUE: &[BugEntry] = {
    use PlantedBug::*;
    &[
        row(OverCommit, MODEL, "placements are added up on each host"),
        row(
            IgnoreZone,
            MODEL,
            "hard constraints are judged again, without the function that broke",
        ),
        row(TakeStaleReport, MODEL, "a report has to be of an assignment in force"),
        row(
            TakeLateReport,
            MODEL,
            "messages overtake each other: an old word is believed for ever",
        ),
        row(ForgetRequest, MODEL, "users repeat requests under the same name"),
        row(DoubleApplyItem, MODEL, "a job has two copies on one host"),
        row(SettleTooEarly, MODEL, "the time between running and settled is measured"),
        row(LoseTombstone, MODEL, "a host that is deleted while lost must leave a tombstone"),
        row(DeleteTooEarly, MODEL, "rows of the deleted resource have no owner any more"),
        row(RollupCountsLost, MODEL, "sums are made again from all jobs"),
        row(KeepUsage, MODEL, "the index is made again from the rows"),
        row(NextWaveTooEarly, MODEL, "an update goes on while its first cluster is not healthy"),
        row(AdmitUncertified, MODEL, "a cluster begins to match after a revocation"),
        row(TimeGoesBack, MODEL, "clocks of leaders differ"),
        row(LoseHostTooEarly, MODEL, "a second copy starts while the lease of the first runs"),
        row(EvictInContact, MODEL, "a copy may be evicted only from a lost host"),
        row(ReuseSession, MODEL, "the end of an old session ends the new one"),
        row(IgnoreRolloutRoom, MODEL, "partitions that an update takes down are counted"),
        row(
            LeaveVolumeBehind,
            MODEL,
            "a deployment is deleted and applied again, and its job gets another host",
        ),
        row(IgnoreDataMarks, MODEL, "a job moves between a backup and its restore"),
        row(FollowTheBackup, MODEL, "a deployment changes between a backup and its restore"),
        row(StartBeforeReports, MODEL, "a job moves between a backup and its restore"),
        row(
            StartBeforeRestore,
            BACKUPS,
            "the job of a replaced machine starts on the empty new one",
        ),
        row(HandOverUnplaced, MOVES, "the jobs start on the new host without their last writes"),
        row(NeverEvict, MODEL, "some hosts never come back: their jobs have to go on elsewhere"),
        row(SkipOrderFence, MODEL, "nodes lag, and messages overtake each other"),
        row(ForgetFence, MODEL, "memories are written anew, and agents start again"),
        row(KeepDroppedOrder, MODEL, "a host runs a job without an order"),
        row(ConfirmReportUnsent, MODEL, "control never learns the state of a job"),
        row(RetryWithoutPause, MODEL, "failures in a row are counted"),
        row(RepeatLostTask, AWAY, "hosts lose power while a task runs, and all starts are counted"),
        row(ActBeforeSync, FULL, "each start is compared with the disk"),
        row(LeaseFromReceipt, FULL, "guards get longer leases than control grants"),
        row(GuardIgnoresDeadline, AWAY, "jobs go on at agents that are away"),
        row(
            MissExit,
            FULL,
            "guards are killed, and their host goes on reporting that the jobs run",
        ),
        row(ReportUnfinishedBackup, BACKUPS, "the repository fails, and the state shows a backup"),
        row(ForgetSeal, MOVES, "the old host restarts while its data is handed over"),
        row(AckBeforeSync, FULL, "answers about log entries are compared with the disk"),
        row(ForgetVote, FULL, "every vote of a node is compared with its disk"),
        row(TruncateTooLittle, FULL, "leaders change with entries that no majority has"),
        row(ReadWithoutReadIndex, FULL, "followers lag behind the users' answers"),
        row(ReadWithoutQuorum, FULL, "a leader that is cut off has heard nothing of its successor"),
        row(SkipJournalEntry, FULL, "journals are compared, and watches resumed"),
        row(JournalAfterState, FULL, "stores lose their last writes"),
        row(LeaseWithoutQuorum, CUT_OFF, "a node that is cut off keeps leases of lost hosts alive"),
        row(InstallStaleSnapshot, FULL, "a node falls behind the oldest kept log entry"),
        row(WatchResumesLate, FULL, "watchers count revisions"),
        row(WatchRepeats, FULL, "watchers that lag are sent to the journal and come back"),
        row(HideCompaction, BUSY, "a node that got a snapshot has no journal of before"),
        row(
            UnknownAsNotDone,
            LEADERLESS,
            "users give up after answers that a request was certainly not done; the journal must not have it",
        ),
        row(DropReports, BUSY, "there is no leader when a host reports its jobs"),
        row(ForgetRemovals, FULL, "a host keeps data of removed jobs"),
        row(
            ShowOtherTenants,
            FULL,
            "a viewer of one tenant watches while other tenants are written",
        ),
        row(HideLaterCase, OUTAGES, "a host is lost while the alert of another one fires"),
        row(
            ForgetFiringAlert,
            OUTAGES,
            "the owner fails between the end of an outage and its resolution",
        ),
        row(ForgetLongerLease, LEASES, "a host is declared lost while its longer lease runs"),
    ]
};

/// Bugs that the files in `scenario/` plant: random seeds hardly ever show them.
pub const SCENARIO_BUGS: [PlantedBug; 4] = [
    PlantedBug::StayWithFailedNode,
    PlantedBug::SessionFromHello,
    PlantedBug::LoseReplaced,
    PlantedBug::LoseNewcomer,
];

impl BugEntry {
    /// The entry of a bug.
    pub fn of(bug: PlantedBug) -> Option<&'static Self> {
        CATALOGUE.iter().find(|entry| entry.bug == bug)
    }

    /// Settings of the model simulation, if the bug is searched there.
    pub fn model_settings(&self, seed: u64) -> Option<ModelSettings> {
        let SearchLevel::Model { steps } = self.level else { return None };
        Some(ModelSettings { steps, bug: Some(self.bug), ..ModelSettings::of_seed(seed) })
    }

    /// Settings of the full-stack simulation, if the bug is searched there.
    pub fn full_settings(&self, seed: u64) -> Option<full_stack::FullSettings> {
        let SearchLevel::Full { hosts, seconds, faults } = self.level else { return None };
        let usual = full_stack::FullSettings::of_seed(seed);
        Some(full_stack::FullSettings { hosts, seconds, faults, bug: Some(self.bug), ..usual })
    }

    /// Level and settings as command line flags, without the seed.
    pub fn arguments(&self) -> Vec<String> {
        match self.level {
            SearchLevel::Model { steps } => {
                ["--level", "model", "--bug", self.bug.as_str(), "--steps", &steps.to_string()]
                    .map(str::to_owned)
                    .into()
            }
            SearchLevel::Full { .. } => {
                let all = self
                    .full_settings(0)
                    .map(|settings| full_stack::arguments(&settings))
                    .unwrap_or_default();
                let seed = all.iter().position(|argument| argument == "--seed");
                let is_seed = |at: usize| seed.is_some_and(|seed| at == seed || at == seed + 1);
                let rest = all.into_iter().enumerate().filter(|(at, _)| !is_seed(*at));
                rest.map(|(_, argument)| argument).collect()
            }
        }
    }
}
