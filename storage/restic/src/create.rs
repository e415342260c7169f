//! Creates a repository, also when several machines try at once.
//!
//! Each `restic init` stores a key, and the last one's configuration wins. With one password, restic may later pick a
//! loser's key, and never open the repository again. So each machine uses a first password of its own. Only the winner's
//! opens the repository, and the winner changes it to the real one.

use crate::{Error, Kind, Repository, process::Call};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    fs,
    time::{Instant, sleep},
};

const VANISHED: &str = "it had backups, so it is not created again; bring its storage back, name another repository, \
    or run `restic init` for it";

#[derive(serde::Deserialize)]
struct Key {
    id: String,
    current: bool,
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// The folder at which the file system of an existing path is mounted.
async fn mount_point(path: &Path) -> Option<&Path> {
    let (device, mut top) = (fs::metadata(path).await.ok()?.dev(), path);
    while let Some(parent) = top.parent() {
        if fs::metadata(parent).await.ok()?.dev() != device {
            break;
        }
        top = parent;
    }
    Some(top)
}

impl Repository {
    async fn open(&self) -> Result<(), Error> {
        self.run(Call::of(&["cat", "config", "--no-lock", "--no-cache"])).await?;
        if let Some(folder) = self.settings.address.folder()
            && let Some(disk) = mount_point(Path::new(folder)).await
        {
            drop(fs::write(self.disk_note(), disk.as_os_str().as_encoded_bytes()).await);
        }
        Ok(())
    }

    pub(crate) async fn open_or_create(&self, must_exist: bool) -> Result<(), Error> {
        let started = Instant::now();
        let Err(mut error) = self.open().await else { return Ok(()) };
        let pause = (started.elapsed() * 2).clamp(Duration::from_secs(2), Duration::from_secs(20));
        let first_password = self.first_password();
        let (mut looks, mut not_created) = (4, None);
        if error.kind == Kind::Missing {
            self.check_disk().await?;
            if must_exist {
                return Err(Kind::Missing.because(VANISHED));
            }
            let (init, started) = (Call::of(&["init"]), Instant::now());
            not_created = self.run(Call { password: Some(&first_password), ..init }).await.err();
            // A rival that has found no repository needs about as long to store its configuration.
            sleep(started.elapsed().min(Duration::from_secs(60))).await;
            looks = 8;
        } else if error.kind != Kind::WrongPassword {
            return Err(error);
        }
        // This also finishes a creation that was interrupted.
        self.replace_password(&first_password).await?;
        let has_rival = not_created.as_ref().is_some_and(|error| error.kind == Kind::Damaged);
        for look in 0..looks {
            sleep(pause * look.min(1)).await;
            match self.open().await {
                Err(again) if again.kind == Kind::WrongPassword => error = again,
                // A rival stores its key before its configuration.
                Err(again) if again.kind == Kind::Missing && has_rival => {
                    error = not_created.clone().unwrap_or(again);
                }
                result => return result.map_err(|again| not_created.unwrap_or(again)),
            }
        }
        Err(error)
    }

    /// The password with which this machine creates the repository, before it sets the real one.
    fn first_password(&self) -> String {
        let (writer, password) = (&self.settings.writer, self.settings.password.expose());
        hash(&format!("muster init\n{writer}\n{password}"))
    }

    /// Does nothing if another machine has created the repository.
    async fn replace_password(&self, first_password: &str) -> Result<(), Error> {
        let call = Call::of(&["key", "passwd", "--new-password-file=/proc/self/fd/0"]);
        let (password, input) = (Some(first_password), self.settings.password.expose());
        let changed = self.run_locking(Call { password, input, ..call });
        match changed.await.map_err(|error| (error.kind, error)) {
            Ok(_) => {}
            Err((Kind::Full | Kind::Locked | Kind::Unreachable, error)) => return Err(error),
            // An append-only server keeps the first key beside the new one.
            Err(_) => return Ok(()),
        }
        // The losers' keys are useless, and each would slow down every later command.
        let keys = self.run(Call::of(&["key", "list", "--json", "--no-lock"])).await?;
        let keys: Vec<Key> = serde_json::from_str(&keys).unwrap_or_default();
        for key in keys.iter().filter(|key| !key.current) {
            drop(self.run(Call::of(&["key", "remove", &key.id])).await);
        }
        Ok(())
    }

    /// The file that exists once this machine has completed a backup in the repository.
    pub(crate) fn use_note(&self) -> PathBuf {
        self.settings.work_folder.join(format!("used-{}", hash(&self.settings.address.to_string())))
    }

    /// The file that names the mount point at which the repository was last seen.
    fn disk_note(&self) -> PathBuf {
        self.settings.work_folder.join(format!("disk-{}", hash(&self.settings.address.to_string())))
    }

    /// A new repository below an empty mount point would hide the loss of the disk, and fill the one beneath.
    async fn check_disk(&self) -> Result<(), Error> {
        let Some(folder) = self.settings.address.folder() else { return Ok(()) };
        if let Ok(disk) = fs::read_to_string(self.disk_note()).await
            && mount_point(Path::new(&disk)).await != Some(Path::new(&disk))
        {
            return Err(Kind::Missing.because(format!("its disk is not mounted at {disk}")));
        }
        match Path::new(folder).parent() {
            Some(parent) if !fs::try_exists(parent).await? => {
                Err(Kind::Missing.because(format!("{} does not exist", parent.display())))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NewFiles, tests::settings};
    use std::process::Stdio;

    #[tokio::test]
    async fn backup_beside_the_opening_outlasts_an_interrupted_creation() {
        if !prerequisites::require_programs(&["restic"]) {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let (folder, site) = (root.path(), root.path().join("site"));
        let repository = Repository::new(settings(folder, site.to_str().unwrap(), "one")).unwrap();
        let first = repository.first_password();
        repository.run(Call { password: Some(&first), ..Call::of(&["init"]) }).await.unwrap();
        fs::write(folder.join("data"), "rows").await.unwrap();
        let names = ["data".to_owned()];
        let files = NewFiles { folder, names: &names, tags: &[], in_place: &[], must_exist: true };
        let saved = Box::pin(repository.save_files(files)).await.unwrap();
        let sets = repository.list().await.unwrap();
        assert_eq!(Vec::from_iter(sets.into_iter().map(|set| set.id)), [saved.id]);
    }

    #[tokio::test]
    async fn lock_of_an_interrupted_creation_is_removed() {
        if !prerequisites::require_programs(&["restic"]) {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("site");
        let repository =
            Repository::new(settings(root.path(), folder.to_str().unwrap(), "one")).unwrap();
        let first = repository.first_password();
        repository.run(Call { password: Some(&first), ..Call::of(&["init"]) }).await.unwrap();
        let mut restic = tokio::process::Command::new("restic");
        restic
            .args(["key", "passwd", "--no-cache", "--new-password-file=/dev/stdin", "-r"])
            .arg(&folder);
        let mut waiting =
            restic.env("RESTIC_PASSWORD", &first).stdin(Stdio::piped()).spawn().unwrap();
        let is_lock = |entry: std::fs::DirEntry| entry.file_name().len() == 64;
        while !std::fs::read_dir(folder.join("locks")).unwrap().flatten().any(is_lock) {
            assert!(waiting.try_wait().unwrap().is_none());
            tokio::task::yield_now().await;
        }
        fs::write(repository.trace_of(waiting.id().unwrap()), "").await.unwrap();
        waiting.kill().await.unwrap();
        repository.open_or_create(false).await.unwrap();
    }
}
