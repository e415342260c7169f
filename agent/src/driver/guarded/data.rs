//! Deletes the data of jobs that are gone.

use std::fs;
use std::path::{Component, Path};

use super::{GuardedDriver, blocking};
use crate::driver::{Cause, DriverError};
use crate::guard::files::removed;

impl GuardedDriver {
    pub(super) async fn delete_data(&self, data_dir: &Path) -> Result<(), DriverError> {
        let root = self.config.root.join("data");
        let inside = data_dir.strip_prefix(&root).ok().filter(|inside| {
            let mut parts = inside.components();
            parts.next().is_some()
                && inside.components().all(|it| matches!(it, Component::Normal(_)))
        });
        if inside.is_none() {
            let message = format!("{} is not the data folder of a job", data_dir.display());
            return Err(DriverError::permanent(Cause::Spec, message));
        }
        let dir = data_dir.to_owned();
        blocking(format!("delete the data in {}", data_dir.display()), move || {
            // Removes links without following them.
            removed(fs::remove_dir_all(&dir))?;
            // Also remove empty parent folders: application, cluster, deployment.
            let above = dir.ancestors().skip(1).take_while(|above| *above != root);
            for above in above {
                if fs::remove_dir(above).is_err() {
                    break;
                }
            }
            Ok(())
        })
        .await
    }
}
