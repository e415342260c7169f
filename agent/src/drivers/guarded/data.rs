//! Keeps a job's volumes in place while it starts, and deletes the data folders of stateless jobs that are gone.

use std::path::Path;

use guard::HostUser;
use guard::files::boottime_ms;
use guard::spec::OnDisconnect;

use super::user::hand_over;
use super::{GuardedDriver, blocking};
use crate::driver::{Cause, DriverError, JobId, JobSpec};
use crate::host::naming::DataFolder;
use crate::host_files::reserve::Need;
use crate::volumes::{StartHold, layout::JobFolders};

/// A wait for volumes that is too short for a lease to end and begin again.
const WAIT_MS_MAX: u64 = 1_000;

impl GuardedDriver {
    /// Marks the volumes of a job that is about to start. Fails if one has vanished.
    pub(super) async fn mark_volumes(
        &self,
        job: &JobId,
        spec: &JobSpec,
        need: Need,
    ) -> Result<(), DriverError> {
        let (reserve, volumes, spec) = (self.reserve.clone(), self.volumes.clone(), spec.clone());
        let missing = blocking(format!("mark the volumes of {job}"), move || {
            if let Some(volume) = volumes.missing_volume(&spec)? {
                return Ok(Some(volume));
            }
            reserve.release(need);
            volumes.mark_start(&spec).map(|()| None)
        });
        missing.await?.map_or(Ok(()), |volume| {
            let message = format!("the volume {volume} has vanished from the disk");
            Err(DriverError::transient(Cause::Mount, message))
        })
    }

    /// Notes the volumes that a start has created, because scans run only during a session.
    pub(super) async fn register_volumes(&self, data_dir: &Path) {
        let Some(folder) = DataFolder::of_path(&self.config.root, data_dir) else { return };
        let volumes = self.volumes.clone();
        let register = move || {
            volumes.register_present(&folder.key.tenant);
            Ok(())
        };
        drop(blocking("list the volumes", register).await);
    }

    /// Waits for a backup or an exchange of the volumes of a job, and holds off others while the result lives.
    pub(super) async fn hold_volumes(&self, data_dir: &Path) -> Result<StartHold, DriverError> {
        let held = self.volumes.hold(data_dir).await;
        held.map_err(|error| DriverError::disk("cannot put the job's volumes in place", error))
    }

    /// Like [`Self::hold_volumes`], for the last step of a start. Control may have moved a `stop` job during a long wait,
    /// so its start has to be planned again.
    pub(super) async fn hold_for_launch(
        &self,
        spec: &JobSpec,
        user: Option<HostUser>,
    ) -> Result<Vec<StartHold>, DriverError> {
        let since_ms = boottime_ms();
        let mut held = vec![self.hold_volumes(&spec.data_dir).await?];
        let folders = self.volumes.hold_folders(&spec.process).await;
        held.extend(
            folders.map_err(|error| {
                DriverError::disk("cannot wait for the job's host paths", error)
            })?,
        );
        if let Some(user) = user {
            let spec = Box::new(spec.clone());
            blocking("give the job its data", move || hand_over(&spec, &user, false)).await?;
        }
        let has_waited = boottime_ms().saturating_sub(since_ms) > WAIT_MS_MAX;
        if has_waited && spec.on_disconnect == OnDisconnect::Stop && !spec.is_task() {
            return Err(DriverError::transient(
                Cause::Lease,
                "its start has waited for its volumes",
            ));
        }
        Ok(held)
    }

    pub(super) async fn delete_data(&self, data_dir: &Path) -> Result<(), DriverError> {
        let Some(folder) = DataFolder::of_path(&self.config.root, data_dir) else {
            let message = format!("{} is not the data folder of a job", data_dir.display());
            return Err(DriverError::permanent(Cause::Spec, message));
        };
        let (job, dir) = (JobFolders::new(&self.config.root, folder.key), data_dir.to_owned());
        // An import may be turning the folder into a volume.
        let _no_import = self.hold_volumes(data_dir).await?;
        blocking(format!("delete the data in {}", dir.display()), move || {
            job.remove_stateless(&dir)
        })
        .await
    }
}
