//! Opens real repositories with the restic program, and checks that this host allows a folder.

mod download;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use artifact::Hasher;
use identity::{RotatingCertificate, Secret};
use model::{BackupCause, Digest, RepositoryAddress};
use restic::{Kind, Repository, Settings};

use super::local::survey::Notes;
use super::{
    Archive, BackupError, BackupParts, BackupRepositories, Damage, Depth, DiskBackups, NewSet,
    Outcome, Packs, RepositoryAccess, StoredSet, Uploaded,
};
use crate::config::AgentConfig;
use crate::host::{interpreters::find_program, mounts::check_folder};
use crate::host_files::blocking;
use crate::volumes::spare_bytes_at;

const PROGRAM: &str = "restic";

/// The restic program in the agent's `PATH`.
pub fn find_restic() -> Option<PathBuf> {
    find_program(PROGRAM)
}

impl BackupParts {
    /// The parts of a real host.
    pub(crate) fn of_host(
        config: &AgentConfig,
        local: DiskBackups,
        certificate: &RotatingCertificate,
    ) -> Self {
        let (data, host_paths) = (config.data.clone(), config.containers.host_paths.clone());
        let key = identity::key_sha256(certificate.current().cert_pem());
        Self {
            local: Arc::new(local),
            repositories: Arc::new(ResticRepositories { data, host_paths, last: Mutex::default() }),
            host_key: key.map(hex::encode).unwrap_or_default(),
        }
    }
}

/// The repositories of a real host.
struct ResticRepositories {
    data: PathBuf,
    host_paths: Vec<String>,
    /// The last repository, which remembers its route, with the digest of its settings.
    last: Mutex<Option<(artifact::Digest, Arc<Repository>)>>,
}

impl ResticRepositories {
    async fn open(&self, access: &RepositoryAccess) -> Result<Arc<Repository>, BackupError> {
        let address = RepositoryAddress::parse(&access.address)
            .map_err(|rule| BackupError::new(BackupCause::Other, format!("the address {rule}")))?;
        let mut top = None;
        if let Some(folder) = address.folder().map(PathBuf::from) {
            let (data, allowed) = (self.data.clone(), self.host_paths.clone());
            top = Some(blocking(move || Ok(check_repository(&data, &allowed, &folder))).await??);
        }
        let program = find_restic().ok_or_else(|| {
            BackupError::new(BackupCause::NoRestic, "it is not in the agent's PATH")
        })?;
        let mut hasher = Hasher::new();
        hasher.update(
            format!("{address} {} {program:?} {top:?}", access.bytes_per_second).as_bytes(),
        );
        for (key, value) in access.login.iter().chain([(&String::new(), &access.password)]) {
            hasher.update(format!("\n{key} {}\n", value.expose().len()).as_bytes());
            hasher.update(value.expose());
        }
        let digest = hasher.finish();
        if let Some((_, known)) =
            storage::lock(&self.last).clone().filter(|(own, _)| *own == digest)
        {
            return Ok(known);
        }
        restic::version(&program).await?;
        let text = |value: &Secret<Vec<u8>>| {
            Secret::new(String::from_utf8_lossy(value.expose()).into_owned())
        };
        let repository = Repository::new(Settings {
            program,
            work_folder: self.data.join("restic"),
            address,
            password: text(&access.password),
            login: access.login.iter().map(|(key, value)| (key.clone(), text(value))).collect(),
            writer: access.host.to_string(),
            bytes_per_second: access.bytes_per_second,
        })?;
        let repository = Arc::new(repository.confined_to(top));
        *storage::lock(&self.last) = Some((digest, repository.clone()));
        Ok(repository)
    }
}

impl BackupRepositories for ResticRepositories {
    fn save<'a>(&'a self, access: &'a RepositoryAccess, set: &'a NewSet) -> Outcome<'a, Uploaded> {
        Box::pin(async move {
            let folder = set.files.first().and_then(|file| file.parent()).unwrap_or(&self.data);
            let names =
                set.files.iter().filter_map(|file| Some(file.file_name()?.to_str()?.to_owned()));
            let mut names: Vec<String> = names.collect();
            let notes = Vec::from_iter(names.iter().map(|name| Notes::file_name(name)));
            names.extend(notes.into_iter().filter(|name| folder.join(name).exists()));
            let repository = self.open(access).await?;
            if access.address.starts_with('/') {
                let (data, to, bytes) =
                    (self.data.clone(), PathBuf::from(&access.address), set.bytes);
                blocking(move || Ok(check_room(&data, &to, bytes))).await??;
            }
            let NewSet { tags, in_place, must_exist, .. } = set;
            let files =
                restic::NewFiles { folder, names: &names, tags, in_place, must_exist: *must_exist };
            let saved = repository.save_files(files).await?;
            Ok(Uploaded { id: saved.id, added_bytes: saved.bytes_added })
        })
    }

    fn close<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        record: &'a str,
    ) -> Outcome<'a, ()> {
        Box::pin(async move { Ok(self.open(access).await?.close(id, record).await?) })
    }

    fn check<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        depth: Depth,
    ) -> Outcome<'a, Option<Damage>> {
        Box::pin(async move { Ok(self.open(access).await?.check(depth).await?) })
    }

    fn repair<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        corrupt: &'a Packs,
    ) -> Outcome<'a, Packs> {
        Box::pin(async move { Ok(self.open(access).await?.repair(corrupt).await?) })
    }

    fn needs_packs<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        packs: &'a Packs,
    ) -> Outcome<'a, bool> {
        Box::pin(async move { Ok(self.open(access).await?.needs_packs(id, packs).await?) })
    }

    fn list<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, Vec<StoredSet>> {
        Box::pin(async move {
            let stored = |restic::Set { id, writer, tags, record, .. }| StoredSet {
                id,
                host: writer,
                tags,
                record,
            };
            Ok(self.open(access).await?.list().await?.into_iter().map(stored).collect())
        })
    }

    fn download<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        (name, archive): (&'a str, &'a Archive),
        to: Option<&'a Path>,
    ) -> Outcome<'a, Option<Digest>> {
        Box::pin(async move {
            let repository = &*self.open(access).await?;
            download::Download { repository, id, name, archive }.run(to).await
        })
    }

    fn forget<'a>(&'a self, access: &'a RepositoryAccess, ids: &'a [String]) -> Outcome<'a, ()> {
        Box::pin(async move { Ok(self.open(access).await?.forget(ids).await?) })
    }

    fn prune<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, ()> {
        Box::pin(async move { Ok(self.open(access).await?.prune().await?) })
    }
}

/// The allowed folder that has the repository, which has to be on a mounted disk. Containers may write there too, so a link on the
/// way to it or among its files must not lead restic elsewhere.
fn check_repository(
    data: &Path,
    allowed: &[String],
    folder: &Path,
) -> Result<PathBuf, BackupError> {
    let existing = folder.ancestors().find(|above| above.symlink_metadata().is_ok());
    let real = existing.and_then(|existing| fs::canonicalize(existing).ok());
    let mut allowed = allowed.iter().filter_map(|path| fs::canonicalize(path).ok());
    let not_allowed = |message| Err(BackupError::new(BackupCause::NotAllowed, message));
    let Some(top) = real.and_then(|real| allowed.find(|top| real.starts_with(top))) else {
        return not_allowed(format!("{} is not below an existing, allowed path", folder.display()));
    };
    check_folder(data, folder)
        .map_err(|error| BackupError::new(BackupCause::Unreachable, error.to_string()))?;
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(kind) if !kind.is_file() => {
                    return not_allowed(format!(
                        "{} is a link or a special file",
                        entry.path().display()
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(top)
}

/// Fails if a repository shares its disk with the system or the volumes, and these bytes might fill that.
fn check_room(data: &Path, folder: &Path, bytes: u64) -> Result<(), BackupError> {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let existing = folder.ancestors().find(|above| above.exists()).unwrap_or(folder);
    if ![Path::new("/"), data, &data.join("data")].map(device).contains(&device(existing)) {
        return Ok(());
    }
    let spare = spare_bytes_at(existing)?;
    if bytes <= spare {
        return Ok(());
    }
    let (needed, spare) = (bytes.div_ceil(1 << 20), spare >> 20);
    let message =
        format!("the backup may need {needed} MiB, but the host's own disk can spare {spare} MiB");
    Err(BackupError::new(BackupCause::RepositoryFull, message))
}

impl From<restic::Error> for BackupError {
    fn from(error: restic::Error) -> Self {
        let cause = match error.kind {
            Kind::NotInstalled => BackupCause::NoRestic,
            Kind::Missing => BackupCause::NoRepository,
            Kind::WrongPassword => BackupCause::WrongPassword,
            Kind::Login | Kind::AppendOnly => BackupCause::Denied,
            Kind::Untrusted => BackupCause::Untrusted,
            Kind::Unreachable => BackupCause::Unreachable,
            Kind::Full => BackupCause::RepositoryFull,
            Kind::Damaged => BackupCause::Damaged,
            Kind::Locked => BackupCause::Locked,
            Kind::NotFound => BackupCause::NotFound,
            Kind::Failed if error.detail.contains("no space left") => BackupCause::NoSpace,
            Kind::Failed => BackupCause::Other,
        };
        Self::new(cause, error.detail)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn repository_on_the_agents_disk_must_not_fill_it() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("backups/north");
        assert_eq!(check_room(root.path(), &folder, 0), Ok(()));
        let bytes = spare_bytes_at(root.path()).unwrap() * 2 + (1 << 30);
        let error = check_room(root.path(), &folder, bytes).unwrap_err();
        assert_eq!(error.cause, BackupCause::RepositoryFull);
    }

    #[test]
    fn folder_has_to_lie_below_an_allowed_path_without_links_that_leave_it() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for folder in ["usb/planted/data", "usb-2", "private"] {
            fs::create_dir_all(at(folder)).unwrap();
        }
        symlink(at("private"), at("usb/out")).unwrap();
        symlink(at("private/new"), at("usb/dangling")).unwrap();
        symlink(at("private"), at("usb/planted/data/00")).unwrap();
        let allowed = ["usb", "absent"].map(|path| at(path).display().to_string());
        let check =
            |path| check_repository(root.path(), &allowed, &at(path)).map_err(|error| error.cause);
        assert_eq!(check("usb/backups/north"), Ok(at("usb").canonicalize().unwrap()));
        for path in
            ["usb-2/north", "absent/north", "usb/out/north", "usb/dangling/north", "usb/planted"]
        {
            assert_eq!(check(path), Err(BackupCause::NotAllowed), "{path}");
        }
    }
}
