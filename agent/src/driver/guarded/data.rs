//! Deletes the data folders of stateless jobs that are gone.

use std::path::Path;

use super::{GuardedDriver, blocking};
use crate::driver::{Cause, DriverError};
use crate::host::naming::DataFolder;
use crate::volumes::layout::JobFolders;

impl GuardedDriver {
    pub(super) async fn delete_data(&self, data_dir: &Path) -> Result<(), DriverError> {
        let Some(folder) = DataFolder::of_path(&self.config.root, data_dir) else {
            let message = format!("{} is not the data folder of a job", data_dir.display());
            return Err(DriverError::permanent(Cause::Spec, message));
        };
        let (job, dir) = (JobFolders::new(&self.config.root, folder.key), data_dir.to_owned());
        // An import may be turning the folder into a volume.
        let _no_import = self.volumes.starts.read().await;
        blocking(format!("delete the data in {}", dir.display()), move || {
            job.remove_stateless(&dir)
        })
        .await
    }
}
