//! Reports about the files that a site has kept in place of shipped ones.

use crate::{
    VolumeKey,
    decide::{Decided, Decision, check, done},
    limits::{CHANGED_FILES_MAX, PATH_MAX_BYTES},
};

impl Decision<'_> {
    pub(super) fn report_changed_files(&mut self, key: &VolumeKey, paths: &[String]) -> Decided {
        self.need_trusted_host(&key.tenant, &key.host)?;
        let paths = paths.iter().take(CHANGED_FILES_MAX);
        let paths = Vec::from_iter(paths.map(|path| check::cut(path, PATH_MAX_BYTES).to_owned()));
        let copy = self.state.volumes.get(key);
        let changed = copy.is_some_and(|copy| !copy.deleting && *copy.changed_files != paths);
        if changed {
            self.store_volume(key.clone(), |copy| copy.changed_files.0 = paths);
        }
        done(super::resource(key), changed)
    }
}
