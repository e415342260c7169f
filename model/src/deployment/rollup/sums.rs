//! Sums of job counts.

use crate::Counts;

/// A difference between counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CountsDelta {
    plus: Counts,
    minus: Counts,
}

impl CountsDelta {
    /// Adds the change of one cluster's counts.
    pub(crate) fn add(&mut self, before: Counts, after: Counts) {
        self.plus = plus(self.plus, after);
        self.minus = plus(self.minus, before);
    }

    /// The counts of all clusters after the change.
    pub(crate) fn applied_to(self, counts: Counts) -> Counts {
        let sum = plus(counts, self.plus);
        Counts {
            total: sum.total.saturating_sub(self.minus.total),
            running: sum.running.saturating_sub(self.minus.running),
            pending: sum.pending.saturating_sub(self.minus.pending),
            unknown: sum.unknown.saturating_sub(self.minus.unknown),
            failed: sum.failed.saturating_sub(self.minus.failed),
        }
    }
}

/// Counts of one application, without copies beyond its total: they are about to stop.
pub(crate) fn within_total(counts: Counts) -> Counts {
    let running = counts.running.min(counts.total);
    let unknown = counts.unknown.min(counts.total - running);
    let failed = counts.failed.min(counts.total - running - unknown);
    let pending = counts.total - running - unknown - failed;
    Counts { total: counts.total, running, pending, unknown, failed }
}

/// Sum of two counts.
pub(crate) fn plus(a: Counts, b: Counts) -> Counts {
    Counts {
        total: a.total + b.total,
        running: a.running + b.running,
        pending: a.pending + b.pending,
        unknown: a.unknown + b.unknown,
        failed: a.failed + b.failed,
    }
}
