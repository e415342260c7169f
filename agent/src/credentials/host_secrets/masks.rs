//! Keeps the values that a job or a task has had as long as its output, which is masked with them also after a rotation.
//!
//! They are stored like secrets, under names with a slash, which no secret has.

use std::collections::BTreeSet;

use identity::Mask;
use model::{Workload, named_secrets};
use storage::Disk;

use super::{CachedSecret, HostSecrets, Value};
use crate::driver::JobId;
use crate::host::naming;
use crate::images::HostImages;

/// The beginnings of the names for an attempt of a task, and for the log of a job: in the file, and only in memory.
const ATTEMPT: &str = "attempt/";
const LOG: &str = "log/";
const MEMORY_LOG: &str = "memory-log/";
/// Most bytes of the values that are kept for a log beside the job's present ones. The oldest go first.
const EARLIER_BYTES_MAX: usize = model::limits::SECRET_MAX_BYTES;

fn numbered<'a>(values: impl IntoIterator<Item = &'a Value>, memory_only: bool) -> CachedSecret {
    let values = values.into_iter().enumerate();
    let values = values.map(|(at, value)| (format!("{at:06}"), value.clone())).collect();
    CachedSecret { values, memory_only, ..Default::default() }
}

impl<D: Disk> HostSecrets<D> {
    /// The values of a workload that are to be hidden, each with whether it stays off the disk. `None` if one is missing.
    async fn to_hide(
        &self,
        workload: &Workload,
        images: &dyn HostImages,
    ) -> Option<Vec<(Value, bool)>> {
        let mut found = Vec::new();
        for (variable, source) in &workload.env {
            let named = Vec::from_iter(named_secrets([source]));
            for (name, key) in named {
                let value = self.value(name, key, workload.spec_revision).await?;
                let memory_only = self.lock().get(name.as_str()).is_some_and(|own| own.memory_only);
                if Mask::is_due(key, &value) || Mask::is_due(variable, &value) {
                    found.push((value, memory_only));
                }
            }
        }
        for content in BTreeSet::from_iter(workload.process.contents()) {
            let shipped = images.passwords(content).await.ok()?;
            found.extend(shipped.into_iter().map(|value| (value, false)));
        }
        Some(found)
    }

    /// The mask for the output of a workload that starts now. `None` if a value is missing.
    pub(crate) async fn mask_for(
        &self,
        workload: &Workload,
        images: &dyn HostImages,
    ) -> Option<Mask> {
        let values = self.to_hide(workload, images).await?;
        Some(Mask::of(&Vec::from_iter(values.into_iter().map(|(value, _)| value))))
    }

    /// Keeps the values with which an attempt of this workload starts.
    pub(crate) async fn keep_for_attempt(
        &self,
        job: &JobId,
        workload: &Workload,
        images: &dyn HostImages,
    ) {
        let Some(values) = self.to_hide(workload, images).await else { return };
        let memory_only = named_secrets(workload.env.values()).next().is_none()
            || values.iter().any(|(_, memory_only)| *memory_only);
        let kept = numbered(values.iter().map(|(value, _)| value), memory_only);
        self.lock().insert(format!("{ATTEMPT}{job}"), kept);
        storage::lock(&self.masks).remove(job.as_str());
        if !memory_only {
            self.save().await;
        }
    }

    pub(crate) async fn forget_attempt(&self, job: &JobId) {
        self.forget_values(ATTEMPT, job.as_str()).await;
    }

    /// Adds the values of a workload to those of a job's log. `false` if this host lacks one of them.
    pub(crate) async fn keep_for_log(
        &self,
        job: &JobId,
        workload: &Workload,
        images: &dyn HostImages,
    ) -> bool {
        let Some(present) = self.to_hide(workload, images).await else { return false };
        let mut is_file_old = false;
        for (kind, memory_only) in [(LOG, false), (MEMORY_LOG, true)] {
            let (mut all, name) = (self.lock(), format!("{kind}{job}"));
            let before = all.remove(&name).unwrap_or_default().values;
            let mut kept = Vec::from_iter(before.values());
            kept.retain(|old| present.iter().all(|(own, _)| own.expose() != old.expose()));
            let mut bytes: usize = kept.iter().map(|old| old.expose().len()).sum();
            while bytes > EARLIER_BYTES_MAX {
                bytes -= kept.remove(0).expose().len();
            }
            kept.extend(present.iter().filter(|own| own.1 == memory_only).map(|own| &own.0));
            let is_same =
                kept.iter().map(|own| own.expose()).eq(before.values().map(|own| own.expose()));
            is_file_old |= !memory_only && !is_same;
            if !kept.is_empty() {
                all.insert(name, numbered(kept, memory_only));
            }
        }
        storage::lock(&self.masks).remove(job.as_str());
        if is_file_old {
            self.save().await;
        }
        true
    }

    /// Gives a log no mask until [`Self::keep_for_log`] finds all values of its job.
    pub(crate) fn withhold_log(&self, job: &JobId) {
        storage::lock(&self.masks).insert(job.to_string(), None);
    }

    /// The jobs for whose logs something is kept.
    pub(crate) fn masked_logs(&self) -> BTreeSet<String> {
        let mut jobs = BTreeSet::from_iter(storage::lock(&self.masks).keys().cloned());
        for name in self.lock().keys() {
            let job = name.strip_prefix(LOG).or_else(|| name.strip_prefix(MEMORY_LOG));
            jobs.extend(job.map(str::to_owned));
        }
        jobs
    }

    pub(crate) async fn forget_log(&self, job: &str) {
        self.forget_values(LOG, job).await;
        self.forget_values(MEMORY_LOG, job).await;
    }

    async fn forget_values(&self, kind: &str, job: &str) {
        let kept = self.lock().remove(&format!("{kind}{job}"));
        storage::lock(&self.masks).remove(job);
        if kept.is_some_and(|secret| !secret.memory_only) {
            self.save().await;
        }
    }

    /// The mask for the output of a job or an attempt; `None` if it has a value that this process does not know.
    pub(crate) fn mask_of(&self, job: &JobId) -> Option<Mask> {
        let mut masks = storage::lock(&self.masks);
        if let Some(known) = masks.get(job.as_str()) {
            return known.clone();
        }
        let values: Vec<Value> = {
            let all = self.lock();
            let kept = [ATTEMPT, LOG, MEMORY_LOG].map(|kind| all.get(&format!("{kind}{job}")));
            if naming::is_task(job) && kept[0].is_none() {
                return None;
            }
            kept.into_iter().flatten().flat_map(|own| own.values.values().cloned()).collect()
        };
        let mask = Mask::of(&values);
        masks.insert(job.to_string(), Some(mask.clone()));
        Some(mask)
    }
}
