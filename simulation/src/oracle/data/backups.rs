//! The `data` oracle of the full-stack simulation, for deployments with backups.
//!
//! - A restore places the volumes of one instant: those of the backup that was asked for, or of the newest one of that copy.
//! - No job starts on a partial set, or before its restore has ended.
//! - A job starts on empty or older data only while the state shows that loss, or after the operator has accepted it.
//! - A move of volumes is no excuse for that. A drain without data is.
//! - Every backup that the state shows is complete, and can be restored.
//! - Retention keeps the newest backup of each copy.
//!
//! It numbers the writes on the disks, and takes nothing from what agents believe.

use crate::oracle::OracleResult;
use model::{Name, Revision, State};
use std::collections::{BTreeMap, BTreeSet};

/// A deployment and a cluster.
pub(crate) type DataSet = (Name, Name);

/// The content of a volume: the number of its last write, or 0 if it is empty.
pub(crate) type Write = usize;

/// A backup whose closing record has reached the repository.
#[derive(Clone, Debug)]
pub(crate) struct CompleteBackup {
    pub(crate) set: DataSet,
    pub(crate) write: Write,
    /// Changes when the volumes are created again or restored.
    pub(crate) origin: u64,
    /// The copy that its closing record names.
    pub(crate) copy: String,
    /// The revision of the first state that was seen after it was complete.
    pub(crate) seen_at: Option<Revision>,
}

/// The start of a job.
pub(crate) struct JobStart {
    pub(crate) machine: usize,
    pub(crate) host: Name,
    pub(crate) assignment: Revision,
    /// The contents of its volumes.
    pub(crate) writes: Vec<Write>,
    /// Whether a restore has filled them, and no job has written since.
    pub(crate) is_restored: bool,
}

#[derive(Default)]
struct SetHistory {
    /// The newest assignment that has started, with its machine. Machines that were given up go on with earlier ones.
    writer: (Revision, usize),
    /// The content on that machine.
    newest: Write,
    /// A start on other data, which the state has to show as a loss from its assignment on.
    unexplained: Option<(Revision, String)>,
    /// Whether the operator has asked to go on without the data.
    is_accepted: bool,
    /// Whether the next assignment may start on any data.
    is_released: bool,
    /// A write that the next restore has to bring back, whatever control asks for.
    promised: Option<Write>,
}

/// All writes, backups and restores of a run.
#[derive(Default)]
pub(crate) struct BackupOracle {
    /// The newest state that a node has shown.
    pub(crate) state: State,
    /// The content before each write.
    before: Vec<Write>,
    sets: BTreeMap<DataSet, SetHistory>,
    /// By the id that their host chose. Those that retention has removed stay.
    complete: BTreeMap<String, CompleteBackup>,
    removed: BTreeSet<String>,
    /// The restores that the state has had. Those of one replacement share their revision.
    orders: BTreeMap<(DataSet, Revision), model::Restore>,
    cancelled: BTreeSet<(DataSet, Revision)>,
}

impl BackupOracle {
    /// The number of writes so far.
    pub(crate) fn writes(&self) -> Write {
        self.before.len()
    }

    /// Whether the content `later` has all writes of `earlier`.
    fn includes(&self, later: Write, earlier: Write) -> bool {
        let before = |write: &Write| self.before.get(write.checked_sub(1)?).copied();
        std::iter::successors(Some(later), before).any(|write| write == earlier)
    }

    /// Notes a write to volumes with this content, and returns their new content.
    pub(crate) fn write(&mut self, set: &DataSet, machine: usize, content: Write) -> Write {
        self.before.push(content);
        if let Some(history) = self.sets.get_mut(set).filter(|own| own.writer.1 == machine) {
            history.newest = self.before.len();
        }
        self.before.len()
    }

    /// Checks the start of a job.
    pub(crate) fn start(&mut self, set: &DataSet, start: &JobStart) -> OracleResult {
        let JobStart { machine, host, assignment, writes, .. } = start;
        let subject = format!("{}/{} starts on {host} (e{machine})", set.0, set.1);
        let Some(content) = one_instant(writes) else {
            return Err(format!("{subject} on a partial set, with the writes {writes:?}"));
        };
        let history = self.sets.entry(set.clone()).or_default();
        if (*assignment, *machine) < history.writer && *machine != history.writer.1 {
            return Ok(());
        }
        let is_released = history.is_released;
        history.is_released &= *assignment <= history.writer.0;
        history.writer = (history.writer.0.max(*assignment), *machine);
        let newest = std::mem::replace(&mut history.newest, content);
        if start.is_restored {
            history.unexplained = None;
        }
        if content == newest || start.is_restored {
            return Ok(());
        }
        let detail = format!("{subject} with write {content}, after write {newest}");
        let mut restores = self.state.restores_in(&tenant(), &set.0, &set.1).into_iter();
        if let Some(own) = restores.find(|own| own.key.host == *host)
            && own.restore.id < *assignment
            && !self.cancelled.contains(&(set.clone(), own.restore.id))
        {
            return Err(format!("{detail}, before the end of restore {}", own.restore.id));
        }
        if !is_released {
            history.unexplained = Some((*assignment, detail));
        }
        Ok(())
    }

    /// Notes that the operator asks to go on without lost data.
    pub(crate) fn accept(&mut self, set: &DataSet) {
        self.sets.entry(set.clone()).or_default().is_accepted = true;
    }

    /// Notes that the operator asks for the end of a restore.
    pub(crate) fn cancel(&mut self, set: &DataSet, restore: Revision) {
        self.cancelled.insert((set.clone(), restore));
    }

    /// Notes a restore of the control plane, which knows nothing of the losses and moves since its backup.
    pub(crate) fn rewind(&mut self) {
        for history in self.sets.values_mut() {
            (history.unexplained, history.is_released) = (None, true);
        }
    }

    /// Notes that a closing record was stored.
    pub(crate) fn close(&mut self, id: String, backup: CompleteBackup) {
        self.removed.remove(&id);
        self.complete.insert(id, backup);
    }

    /// The backups that the repositories have.
    pub(crate) fn kept(&self) -> impl Iterator<Item = (&String, &CompleteBackup)> {
        self.complete.iter().filter(|(id, _)| !self.removed.contains(*id))
    }

    /// Whether the repository has this backup, or a later one of its copy.
    fn is_covered(&self, backup: &CompleteBackup) -> bool {
        self.kept().any(|(_, own)| own.origin == backup.origin && own.write >= backup.write)
    }

    /// Checks the removal of a complete backup.
    pub(crate) fn remove(&mut self, id: &str) -> OracleResult {
        self.removed.insert(id.to_owned());
        match self.complete.get(id).filter(|backup| backup.write > 0 && !self.is_covered(backup)) {
            Some(backup) => Err(format!("{id}, the newest of its copy, is removed: {backup:?}")),
            None => Ok(()),
        }
    }

    /// Whether a backup has the present data, at least as it was after write `since`.
    pub(crate) fn is_recent(&self, id: &str, since: Write) -> bool {
        self.complete.get(id).is_some_and(|backup| {
            let newest = self.sets.get(&backup.set).map_or(0, |history| history.newest);
            backup.write > since && self.includes(newest, backup.write)
        })
    }

    /// Requires that the next restores bring back the present data, at least as far as a shown backup has it.
    pub(crate) fn promise_shown_backups(&mut self) {
        let shown = self.state.backups.iter().filter_map(|(_, record)| record.newest.as_ref());
        let recent = shown.filter(|backup| self.is_recent(&backup.id, 0));
        let recent: Vec<_> = recent.filter_map(|own| self.complete.get(&own.id)).collect();
        for backup in recent {
            let promised = &mut self.sets.entry(backup.set.clone()).or_default().promised;
            *promised = Some(backup.write).max(*promised);
        }
    }

    /// Checks the archives that a restore puts in place of `replaced`, which is the content of the volumes.
    pub(crate) fn restore(
        &mut self,
        (set, order): (&DataSet, Revision),
        writes: &[Write],
        replaced: Write,
    ) -> OracleResult {
        let subject = format!("restore {order} of {}/{}", set.0, set.1);
        let Some(content) = one_instant(writes) else {
            return Err(format!("{subject} mixes the writes {writes:?}"));
        };
        let history = self.sets.entry(set.clone()).or_default();
        history.unexplained = None;
        let promised = history.promised.take();
        if let Some(write) = promised.filter(|own| !self.includes(content, *own)) {
            return Err(format!("{subject} brings write {content}, which lacks write {write}"));
        }
        let Some(asked) = self.orders.get(&(set.clone(), order)) else {
            // Only faults keep the simulation from looking at the state for a whole restore.
            return promised.map_or(Ok(()), |_| Err(format!("{subject} was never ordered")));
        };
        // Later backups of a copy that was restored have the data which that restore has replaced.
        if let Some((copy, number)) = &asked.source.or_later
            && *number != u64::MAX
            && let Some((id, _)) = self.complete.iter().find(|(_, own)| {
                own.copy == *copy && own.write > content && own.seen_at.is_some_and(|at| at < order)
            })
        {
            return Err(format!("{subject} brings write {content}, and backup {id} is newer"));
        }
        if replaced > 0 && !asked.overwrite {
            return Err(format!("{subject} replaces write {replaced} without being asked to"));
        }
        let (id, later) = (&asked.source.id, asked.source.or_later.is_some());
        let fits = |named: &CompleteBackup| {
            let is_same_copy =
                |(_, own): (_, &CompleteBackup)| (own.origin, own.write) == (named.origin, content);
            named.set == *set
                && (named.write == content
                    || later && content > named.write && self.complete.iter().any(is_same_copy))
        };
        match self.complete.get(id) {
            Some(named) if fits(named) => Ok(()),
            named => Err(format!("{subject} brings write {content}, and names {id}: {named:?}")),
        }
    }

    /// Checks a newer state.
    pub(crate) fn follow(&mut self, state: State) -> OracleResult {
        self.state = state;
        let (state, tenant) = (&self.state, tenant());
        for backup in self.complete.values_mut() {
            backup.seen_at.get_or_insert(state.globals.revision);
        }
        for set in state.restores_of(&tenant, None) {
            let own = (set.key.deployment, set.key.cluster);
            self.orders.entry((own, set.restore.id)).or_insert_with(|| set.restore.clone());
        }
        for (set, history) in &mut self.sets {
            let is_own =
                |key: &model::VolumeKey| (&key.deployment, &key.cluster) == (&set.0, &set.1);
            if state.losses(&tenant).any(|(key, _)| is_own(key))
                || !state.restores_in(&tenant, &set.0, &set.1).is_empty()
            {
                continue;
            }
            if std::mem::take(&mut history.is_accepted) {
                history.is_released |= history.unexplained.take().is_none();
            }
            let revision = state.globals.revision;
            if let Some((_, start)) = history.unexplained.as_ref().filter(|(at, _)| *at <= revision)
            {
                return Err(format!("{start}, and revision {revision} shows no loss"));
            }
        }
        for (key, record) in state.backups_of(&tenant, None, None) {
            let Some(id) = record.newest.as_ref().map(|backup| &backup.id) else { continue };
            match self.complete.get(id) {
                None => return Err(format!("{key} shows backup {id}, which was never completed")),
                Some(backup) if backup.write > 0 && !self.is_covered(backup) => {
                    return Err(format!("{key} shows backup {id}, which is gone: {backup:?}"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

fn tenant() -> Name {
    crate::names::name("acme")
}

/// The content of volumes that fit together.
fn one_instant(writes: &[Write]) -> Option<Write> {
    writes.first().copied().filter(|first| writes.iter().all(|write| write == first))
}
