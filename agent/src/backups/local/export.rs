//! Copies a volume in use as it is at one instant, so that its export is consistent.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use model::VolumeKey;

use super::files::Saving;
use super::{Caller, DiskBackups};
use crate::backups::{BackupError, CaptureMethod, CapturePass, CaptureRequest, DataOwner};
use crate::volumes::copy::{TreeCopy, can_clone};
use crate::volumes::{Temporary, archive, tasks};

impl DiskBackups {
    /// A folder with the copy as [`tasks::COPY`]; `None` if no job writes to the volume.
    pub(crate) async fn copy_for_export(
        &self,
        key: VolumeKey,
    ) -> Result<Option<Temporary>, BackupError> {
        self.run(move |backups, caller| backups.copy_in_use(&key, caller)).await
    }

    fn copy_in_use(
        &self,
        key: &VolumeKey,
        caller: &Caller,
    ) -> Result<Option<Temporary>, BackupError> {
        let VolumeKey { tenant, deployment, cluster, .. } = key.clone();
        let request = &CaptureRequest {
            set: String::new(),
            owner: DataOwner { tenant, deployment, cluster },
            method: CaptureMethod::Pause,
            required: vec![key.to_string()],
            is_requested: true,
            has_folders: true,
            pass: CapturePass::Whole,
            base: None,
            bytes_max: None,
        };
        let users = self.store.users(&self.cluster(&request.owner))?;
        // The pause of a claim that no pod mounts costs nothing.
        if key.id.claim().is_none() && !users.iter().any(|user| user.writes(&key.id)) {
            return Ok(None);
        }
        let all = &self.sources(request)?;
        let Some(source) = all.iter().find(|source| source.key == *key) else { return Ok(None) };
        let set = self.store.temporary()?;
        DirBuilder::new().mode(0o700).create(&set.0)?;
        let clones = can_clone(&set.0);
        self.check_space(if clones { 0 } else { archive::disk_usage(&source.folder)? }, 0)?;
        let copy = TreeCopy::new(source.folder.clone(), set.0.join(tasks::COPY), clones);
        let saving = Saving { backups: self, request, all, set: &set.0, caller };
        saving.copy_one_instant(&[source], &mut [copy])?;
        Ok(Some(set))
    }
}
