//! Begins a new history of a state, after the loss of a majority or from a backup.

use crate::{Revision, State};
use std::mem::replace;

impl State {
    /// Begins a new history at `revision`, or at the state's own revision if that is higher. Every
    /// revision that clients may have seen must be lower.
    ///
    /// Every copy of a job gets a new order under its present assignment. So agents accept the
    /// orders, whatever they received in between, and report the state of each job again; jobs that
    /// already follow their order are not touched.
    pub fn begin_history(&mut self, revision: Revision) {
        let revision = revision.max(self.globals.revision);
        self.globals.revision = revision;
        let before = self.jobs.clone();
        for (key, job) in before.iter().filter(|(_, job)| !job.placements.is_empty()) {
            let mut job = job.clone();
            for placement in &mut job.placements {
                let order = replace(&mut placement.scheduled.revision, revision);
                // Keep the report on the order in force until a new one comes.
                if let Some(current) = placement.current.as_mut().filter(|it| it.order == order) {
                    current.order = revision;
                }
            }
            job.revision = revision;
            self.put_job(key, Some(job));
        }
        // The changes belong to no command.
        self.take_changes();
    }
}
