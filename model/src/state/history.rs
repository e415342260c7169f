//! Begins a new history of a state, after the loss of a majority or from a backup.

use crate::{Host, OnDisconnect, Revision, State};
use std::{mem::replace, sync::Arc};

/// A host may have been away during several restores. Control knows what this many have lost.
const RESTORES_MAX: usize = 8;

impl State {
    /// Begins a new history at `revision`, or at the state's own revision if that is higher. Every
    /// revision that clients may have seen must be lower.
    ///
    /// Every copy of a job gets a new order under its present assignment. So agents accept the
    /// orders, whatever they received in between, and report the state of each job again; jobs that
    /// already follow their order are not touched.
    ///
    /// The lost history may have given any `stop` job a `stopAfter`, also if this state is of a
    /// lower feature level. So each counts as having the longest one until its host confirms it.
    pub fn begin_history(&mut self, revision: Revision) {
        let revision = revision.max(self.globals.revision);
        let after = replace(&mut self.globals.revision, revision);
        if !self.is_before(16) {
            let lost = &mut self.globals.lost.0;
            lost.drain(..lost.len().saturating_sub(RESTORES_MAX - 1));
            lost.push(crate::LostRevisions { after, before: revision });
        }
        let before = self.jobs.clone();
        for (key, job) in before.iter().filter(|(_, job)| !job.placements.is_empty()) {
            let mut job = job.clone();
            for placement in &mut job.placements {
                placement.unconfirmed.0 =
                    placement.scheduled.workload.on_disconnect == OnDisconnect::Stop;
                let order = replace(&mut placement.scheduled.revision, revision);
                // Keep the report on the order in force until a new one comes.
                if let Some(current) =
                    placement.current.as_mut().filter(|current| current.order == order)
                {
                    current.order = revision;
                }
            }
            job.revision = revision;
            self.put_job(key, Some(job));
        }
        // A lost host may have returned in the lost history.
        let hosts = self.hosts.clone();
        for (key, row) in hosts.iter().filter(|(_, row)| *row.waited_ms > 0) {
            self.put_host(key.clone(), Some(Host { waited_ms: Default::default(), ..row.clone() }));
        }
        if !self.is_before(15) {
            self.globals.restored_at.0 = revision;
            self.globals.restored_from.0 = (!self.is_before(16)).then_some(self.globals.time);
            // The lost history may have changed the passwords.
            let tasks = self.tasks.clone();
            for (key, row) in tasks.iter() {
                if let Some(row) = row.with_outdated_setup() {
                    self.put_task(key, Some(Arc::new(row)));
                }
            }
            self.end_sign_ins();
        }
        // The changes belong to no command.
        self.take_changes();
    }
}
