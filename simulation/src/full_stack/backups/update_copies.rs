//! The `data` oracle for copies before updates. Each start of a job writes, so a copy that is early or late differs
//! from the data that the new release has found.

use super::{
    VolumeDisk,
    archives::kept_name,
    sites,
    updates::{CONVERTS, CRASHES, RELEASE},
    volumes::names,
};
use crate::oracle::{DataSet, Write};
use agent::{driver::JobSpec, drivers::fake::JobScript, host::naming::key_of_spec};
use model::{Revision, State, retry::stable_hash};
use std::collections::BTreeMap;

/// One data set at one instant.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    write: Write,
    /// The oldest release that can read the data.
    format: u64,
    /// The newest spec revision and release that have started.
    revision: Revision,
    release: u64,
    pub(super) starts: u64,
}

/// The updates of one data set on one disk.
#[derive(Default)]
pub(super) struct UpdateHistory {
    pub(super) now: Progress,
    /// The content that each new release has found, by its spec revision.
    found: BTreeMap<Revision, Write>,
    /// By their ids.
    copies: BTreeMap<String, Progress>,
    /// The content that each exchange has set aside.
    pub(super) kept: BTreeMap<Revision, Write>,
}

impl VolumeDisk {
    fn with_history<T>(&self, set: &DataSet, work: impl FnOnce(&mut UpdateHistory) -> T) -> T {
        work(self.contents().updates.entry(set.clone()).or_default())
    }

    pub(super) fn fail_data(&self, set: &DataSet, detail: &str) {
        self.world.recorder.fail("data", format!("{set:?} on e{}: {detail}", self.machine));
    }

    /// Lets a starting job write, and crash soon if its release is bad or cannot read the data.
    pub(super) fn start_release(&self, set: &DataSet, spec: &JobSpec) {
        let mut env = spec.modules.iter().flat_map(|module| &module.env);
        let release = env.find(|(name, _)| name == RELEASE).map(|(_, value)| value.parse::<u64>());
        let release = release.and_then(Result::ok).unwrap_or(0);
        let revision = key_of_spec(spec).map(|(_, revision)| revision).unwrap_or_default();
        let volume = self.contents().volumes.get(&names(set)[0]).copied().unwrap_or_default();
        let crashes = self.with_history(set, |UpdateHistory { now, found, .. }| {
            if release > now.release && revision > now.revision && !volume.is_restored {
                found.insert(revision, volume.write);
            }
            (now.release, now.revision) = (now.release.max(release), now.revision.max(revision));
            now.starts += 1;
            if release & CONVERTS != 0 {
                now.format = now.format.max(release);
            }
            release & CRASHES != 0 || release < now.format
        });
        self.note(format_args!("runs release {release} of {revision}, crashes: {crashes}"));
        let ends_after = crashes.then_some((500, 1));
        self.jobs.script(
            spec.app.as_str(),
            JobScript { ends_after, stop_ms: 600, ..JobScript::default() },
        );
        self.write_to(set);
    }

    /// Notes the last pass of a copy, under the id that the agent derives from its folder.
    pub(super) fn note_copy(&self, set: &DataSet, folder: &str, write: Write) {
        let hash = stable_hash([self.backup_parts().host_key.as_str(), folder]);
        let id = format!("{:08x}", hash >> 32);
        self.with_history(set, |own| own.copies.insert(id, Progress { write, ..own.now }));
    }

    /// Checks that an exchange has brought a copy, and that the operator has allowed as many.
    pub(super) fn judge_return(&self, set: &DataSet, writes: [Write; 2]) {
        let (order, replaced) = self.contents().placed.get(set).copied().unwrap_or_default();
        let (asked, is_flagged) = {
            let updater = &self.world.lock().updater;
            let asked = updater.rollbacks.get(&set.0).copied().unwrap_or(0);
            (asked, updater.flagged.as_ref() == Some(&set.0))
        };
        let wrong = self.with_history(set, |own| {
            let Some(copy) = own.copies.values().find(|copy| [copy.write; 2] == writes) else {
                return Some("brings no copy from before an update");
            };
            own.now.format = copy.format;
            if own.kept.insert(order, replaced).is_some() {
                return Some("overwrites data that was set aside");
            }
            let allowed = asked + if is_flagged { own.copies.len() } else { 0 };
            (own.kept.len() > allowed).then_some("was allowed by no command or flag")
        });
        if let Some(wrong) = wrong {
            self.fail_data(set, &format!("exchange {order} to {writes:?} {wrong}"));
        }
    }

    /// Checks the copies that the state lists, and the data that was set aside.
    pub(super) fn judge_copies(&self, state: &State) {
        let (tenant, contents) = (sites::tenant(), self.contents());
        for (set, own) in &contents.updates {
            let records = state.backups_of(&tenant, Some(&set.0), Some(&set.1));
            let here = records.filter(|(key, _)| key.host == self.host);
            for listed in here.flat_map(|(_, record)| &record.update.copies) {
                let (copy, found) = (own.copies.get(&listed.id), own.found.get(&listed.before));
                // A rollback may lead to a revision that has run before.
                let fits = |copy: &Progress| {
                    copy.revision > listed.before || found.is_none_or(|write| *write == copy.write)
                };
                if !copy.is_some_and(fits) {
                    let detail = format!("{listed:?} has {copy:?}, its update found {found:?}");
                    self.fail_data(set, &detail);
                }
            }
            for (order, write) in own.kept.iter().filter(|(_, write)| **write > 0) {
                let kept = names(set).map(|name| contents.volumes.get(&kept_name(&name, *order)));
                if kept.iter().any(|volume| volume.is_none_or(|volume| volume.write != *write)) {
                    self.fail_data(set, &format!("{order} set write {write} aside, now {kept:?}"));
                }
            }
        }
    }
}
