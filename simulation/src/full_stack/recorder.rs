//! Records a run: its trace, its counters, and the first violation.

use super::trace::Trace;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokenRule {
    /// The oracle that found it.
    pub oracle: String,
    /// The violation.
    pub detail: String,
    /// Simulated time, in ms.
    pub at_ms: u64,
}

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounters {
    /// Messages between control nodes.
    pub messages: u64,
    /// Messages between hosts and nodes, on the message wire.
    pub host_messages: u64,
    /// Their bytes.
    pub host_bytes: u64,
    /// Messages that were lost or held.
    pub lost: u64,
    /// Faults that took effect.
    pub faults: u64,
    /// Starts of control nodes.
    pub starts: u64,
    /// Elected leaders.
    pub leaders: u64,
    /// Acknowledged user requests.
    pub acknowledged: u64,
    /// Answered linearizable reads.
    pub reads: u64,
    /// Revisions that watchers received.
    pub watched: u64,
    /// The newest revision.
    pub revisions: u64,
    /// Sessions that agents opened.
    pub sessions: u64,
    /// Jobs that ran after convergence.
    pub running: u64,
    /// Outages that outlasted the time limit of alerts, and were found announced.
    pub outages: u64,
    /// Backups whose closing record was stored.
    pub backups: u64,
    /// Sets of volumes that were restored.
    pub restores: u64,
    /// Restores of the control plane.
    pub control_restores: u64,
    /// Simulated time from the last fault to convergence, in ms.
    pub healed_ms: u64,
}

impl RunCounters {
    /// Adds the counters of another seed.
    pub fn add(&mut self, more: &Self) {
        self.messages += more.messages;
        self.host_messages += more.host_messages;
        self.host_bytes += more.host_bytes;
        self.lost += more.lost;
        self.faults += more.faults;
        self.starts += more.starts;
        self.leaders += more.leaders;
        self.acknowledged += more.acknowledged;
        self.reads += more.reads;
        self.watched += more.watched;
        self.revisions += more.revisions;
        self.sessions += more.sessions;
        self.running += more.running;
        self.outages += more.outages;
        self.backups += more.backups;
        self.restores += more.restores;
        self.control_restores += more.control_restores;
        self.healed_ms = self.healed_ms.max(more.healed_ms);
    }
}

impl fmt::Display for RunCounters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "messages {} ({} lost), faults {}, starts of nodes {}, leaders {}, revisions {}, acknowledged \
             {}, reads {}, watched {}, sessions {}, jobs running {}, announced outages {}, backups {}, \
             restores {} (and {} of control), slowest to heal {} ms",
            self.messages,
            self.lost,
            self.faults,
            self.starts,
            self.leaders,
            self.revisions,
            self.acknowledged,
            self.reads,
            self.watched,
            self.sessions,
            self.running,
            self.outages,
            self.backups,
            self.restores,
            self.control_restores,
            self.healed_ms,
        )
    }
}

#[derive(Default)]
struct Inner {
    figures: RunCounters,
    faults_drawn: u64,
    broken: Option<BrokenRule>,
}

/// The record of a run. Clones write to the same one.
#[derive(Clone)]
pub(super) struct Recorder {
    inner: Arc<Mutex<Inner>>,
    pub(super) trace: Trace,
    pub(super) began: Instant,
}

impl Recorder {
    pub(super) fn new(trace: Trace) -> Self {
        Self { inner: Arc::default(), trace, began: Instant::now() }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulated time since the start.
    pub(super) fn age(&self) -> Duration {
        self.began.elapsed()
    }

    /// Adds a line to the trace.
    pub(super) fn line(&self, text: fmt::Arguments<'_>) {
        self.trace.line(text);
    }

    /// Changes the counters.
    pub(super) fn count(&self, count: impl FnOnce(&mut RunCounters)) {
        count(&mut self.inner().figures);
    }

    pub(super) fn figures(&self) -> RunCounters {
        self.inner().figures
    }

    /// The number of the next fault.
    pub(super) fn next_fault(&self) -> u64 {
        let mut inner = self.inner();
        inner.faults_drawn += 1;
        inner.faults_drawn - 1
    }

    pub(super) fn faults_drawn(&self) -> u64 {
        self.inner().faults_drawn
    }

    /// Notes a violation, if it is the first one.
    pub(super) fn fail(&self, oracle: &str, detail: String) {
        let mut inner = self.inner();
        if inner.broken.is_none() {
            self.trace.line(format_args!("BROKEN {oracle}: {detail}"));
            let at_ms = u64::try_from(self.age().as_millis()).unwrap_or(u64::MAX);
            inner.broken = Some(BrokenRule { oracle: oracle.to_owned(), detail, at_ms });
        }
    }

    /// Notes a violation, if a check found one.
    pub(super) fn judge(&self, oracle: &str, found: Result<(), String>) {
        if let Err(detail) = found {
            self.fail(oracle, detail);
        }
    }

    pub(super) fn broken(&self) -> Option<BrokenRule> {
        self.inner().broken.clone()
    }

    pub(super) fn is_broken(&self) -> bool {
        self.inner().broken.is_some()
    }
}
