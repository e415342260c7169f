//! The files, variables and paths of a Compose project, as a request has them. A node never opens a path.

use super::Attachments;
use crate::changes::folder::EncryptedFiles;
use api::{
    reason::{INVALID_MANIFEST, INVALID_OPTION, bad_field},
    status::manifest_errors,
    v1,
};
use artifact::{
    content::{ContentEntry, PackedContent},
    project::{ProjectEntry, ProjectFolder, is_packed},
};
use manifest::{
    Errors,
    deploy::compose::check_link,
    import::compose::{
        FILE_MAX_BYTES, FILE_NAMES, HasPassword, Options, PathKind, ProjectFiles,
        SHIPPED_FILES_MAX, Shipped, Translation, is_compose, looks_like_data, normalise,
    },
    sops::EncryptedFile,
};
use model::{Blob, Digest, Name, Rejection};
use node_core::grpc_status::rejected;
use node_registry::ImageDescription;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
};
use tonic::Status;

/// Most bytes of the archives that a node packs for one request. Shipped folders may contain each other.
const PACKED_BYTES_MAX: usize = 48 << 20;
/// Most bytes of the paths that one error asks for: it travels in headers.
const NEEDED_BYTES_MAX: usize = 8 << 10;
/// Most warnings about shipped files.
const WARNINGS_MAX: usize = 200;
const USE_THE_CLI: &str = "deploy the folder with `muster deploy`, which uploads large files";

pub(super) struct SentFiles {
    folder: ProjectFolder,
    variables: BTreeMap<String, String>,
    paths: BTreeMap<String, v1::MountedPath>,
    /// Whether the caller has listed files that it can send, and those that were asked for.
    has_more: bool,
    needed: RefCell<BTreeSet<String>>,
    /// Those of a source. Other encrypted files are rejected.
    encrypted: EncryptedFiles,
    /// The answers so far, as the request that would give them again.
    seen: RefCell<v1::ComposeProject>,
}

fn unreadable(error: io::Error) -> Status {
    let remedy = match error.kind() {
        io::ErrorKind::FileTooLarge => USE_THE_CLI,
        _ => "pack it again with `tar czf FILE FOLDER`",
    };
    let rejection = bad_field("data", format!("the project cannot be read: {error}"), remedy);
    rejected(Rejection { code: INVALID_MANIFEST.to_owned(), ..rejection })
}

impl SentFiles {
    /// Takes the files out of a project and `data`, and completes the project's options from them.
    pub(super) fn take(
        project: &mut v1::ComposeProject,
        data: &[u8],
        encrypted: Option<&EncryptedFiles>,
    ) -> Result<Self, Status> {
        let (mut folder, mut entries) = (ProjectFolder::default(), Vec::new());
        let withheld = std::mem::take(&mut project.withheld_files);
        let has_more = !withheld.is_empty();
        entries
            .extend(withheld.into_iter().map(|(path, size)| (path, ProjectEntry::Withheld(size))));
        if is_packed(data) {
            let (unpacked, name) = ProjectFolder::unpack(data).map_err(unreadable)?;
            folder = unpacked;
            if project.folder.is_empty() {
                project.folder = name.unwrap_or_default();
            }
        } else if !data.is_empty() {
            let path = project.compose_files.first().map_or(FILE_NAMES[0], String::as_str);
            entries.push((path.to_owned(), ProjectEntry::file(None, data.to_vec())));
        }
        let texts = std::mem::take(&mut project.files)
            .into_iter()
            .map(|(path, text)| (path, text.into_bytes()));
        let others = std::mem::take(&mut project.binary_files)
            .into_iter()
            .map(|(path, bytes)| (path, bytes.to_vec()));
        entries.extend(
            texts.chain(others).map(|(path, bytes)| (path, ProjectEntry::file(None, bytes))),
        );
        for (path, entry) in entries {
            folder.insert(normalise(&path), entry).map_err(unreadable)?;
        }
        if project.compose_files.is_empty() && !project.variables.contains_key("COMPOSE_FILE") {
            project.compose_files.extend(only_compose_file(&folder));
        }
        let paths = std::mem::take(&mut project.paths).into_iter();
        Ok(Self {
            folder,
            variables: std::mem::take(&mut project.variables),
            paths: paths.map(|(path, facts)| (normalise(&path), facts)).collect(),
            has_more,
            needed: RefCell::default(),
            encrypted: encrypted.cloned().unwrap_or_default(),
            seen: RefCell::new(v1::ComposeProject {
                folder: project.folder.clone(),
                project_directory: project.project_directory.clone(),
                compose_files: project.compose_files.clone(),
                env_files: project.env_files.clone(),
                profiles: project.profiles.clone(),
                ..Default::default()
            }),
        })
    }

    /// A request that repeats the translation, without the content of shipped paths.
    pub(super) fn into_seen(self) -> v1::ComposeProject {
        self.seen.into_inner()
    }

    /// The result of a step that has read files. The request for those that are missing comes before its errors.
    pub(super) fn outcome<T>(&self, result: Result<T, Errors>) -> Result<T, Status> {
        let (needed, mut bytes) = (self.needed.take(), 0);
        let Some(first) = needed.first() else {
            return result.map_err(|errors| manifest_errors::status(errors, None));
        };
        let fits = |path: &&String| {
            bytes += path.len();
            bytes <= NEEDED_BYTES_MAX
        };
        let list = serde_json::Value::from_iter(needed.iter().take_while(fits).cloned());
        let remedy = "repeat the request with the files and folders of the detail `needed`";
        let rejection =
            bad_field("compose.files", format!("the content of {first} is needed"), remedy);
        Err(rejected(
            Rejection { code: INVALID_OPTION.to_owned(), ..rejection }.with("needed", list),
        ))
    }

    /// The digests of the shipped paths. Packs those that the caller does not upload itself.
    pub(super) fn ship(
        &self,
        tenant: &Name,
        translation: &Translation,
        attachments: &mut Attachments,
    ) -> Result<BTreeMap<String, String>, Status> {
        let (mut digests, mut errors, mut bytes) = (BTreeMap::new(), Errors::new(), 0);
        for shipped in &translation.shipped {
            let found = match self.paths.get(&shipped.path) {
                Some(given) => {
                    let digest = given
                        .digest
                        .parse()
                        .map(|digest| Blob { digest, size_bytes: given.archive_bytes });
                    digest.map_err(|_| io::Error::other("the request has no digest for it"))
                }
                None if bytes > PACKED_BYTES_MAX => Err(too_large()),
                None => self.pack(shipped, &mut attachments.answer.warnings).map(|packed| {
                    let found = Blob {
                        digest: Digest(*packed.digest.as_bytes()),
                        size_bytes: packed.manifest.len() as u64,
                    };
                    bytes += packed.layer.len();
                    attachments.packed.push(packed);
                    found
                }),
            };
            match found {
                Ok(manifest) => {
                    attachments
                        .registrations
                        .push(ImageDescription::of_volume_content(manifest)?.registration(tenant));
                    digests.insert(shipped.path.clone(), manifest.digest.to_string());
                    self.inspect(&shipped.path);
                    if let Some(facts) = self.seen.borrow_mut().paths.get_mut(&shipped.path) {
                        facts.digest = manifest.digest.to_string();
                        facts.archive_bytes = manifest.size_bytes;
                        facts.secret_files = shipped.secret_files.iter().cloned().collect();
                    }
                }
                Err(error) => errors.push(shipped.place.error(
                    format!("{} cannot be shipped: {error}", shipped.path),
                    USE_THE_CLI.to_owned(),
                )),
            }
        }
        self.outcome(if errors.is_empty() { Ok(digests) } else { Err(errors) })
    }

    /// Rejects a link out of the uploaded project, which would become an empty volume.
    pub(super) fn check_links(
        &self,
        translation: &Translation,
        options: &Options,
    ) -> Result<(), Status> {
        let is_link = |path: &&String| {
            let is_chosen = options.volume.contains(*path) || options.stored.contains_key(*path);
            let is_sent = !path.starts_with("..") && !self.paths.contains_key(*path);
            !is_chosen && is_sent && self.folder.resolve(path).is_none()
        };
        let Some(path) = translation.choices.keys().find(is_link) else { return Ok(()) };
        let message = format!("{path:?} is a link out of the project");
        let remedy = "put its files into the project, or make it a volume";
        Err(rejected(Rejection {
            code: INVALID_MANIFEST.to_owned(),
            ..bad_field("data", message, remedy)
        }))
    }

    fn pack(
        &self,
        shipped: &Shipped,
        warnings: &mut Vec<v1::Warning>,
    ) -> io::Result<PackedContent> {
        let kept = |inner: &str, entry: &ProjectEntry| match entry {
            ProjectEntry::Kept(entry) => Ok(entry.clone()),
            ProjectEntry::Withheld(_) => {
                self.ask_for(&normalise(&format!(
                    "{}/{}",
                    shipped.path,
                    whole_part(shipped, inner)
                )));
                Err(too_large())
            }
        };
        let path = self.folder.resolve(&shipped.path).ok_or(io::ErrorKind::NotFound)?;
        let top = self.folder.get(&path).map(|entry| kept("", entry)).transpose()?;
        if let Some(ContentEntry::File { mode, mut bytes }) = top {
            warnings.extend(shipped.prepare(shipped.name(), &mut bytes));
            return PackedContent::of_file(shipped.name(), mode, bytes);
        }
        let mut entries = BTreeMap::from_iter(top.map(|top| (String::new(), top)));
        let mut failure = None;
        for (inner, entry) in self.folder.below(&path).filter(|own| !shipped.excludes(own.0)) {
            // The loop goes on, so that one error asks for all files.
            let Ok(mut entry) = kept(inner, entry).map_err(|error| failure = Some(error)) else {
                continue;
            };
            let warning = match &mut entry {
                ContentEntry::File { bytes, .. } => shipped.prepare(inner, bytes),
                ContentEntry::Link(target) => check_link(shipped, inner, target),
                ContentEntry::Folder(_) => None,
            };
            let has_room = warnings.len() < WARNINGS_MAX;
            warnings.extend(warning.filter(|_| has_room));
            entries.insert(inner.to_owned(), entry);
        }
        failure.map_or_else(|| PackedContent::of_entries(entries), Err)
    }

    fn ask_for(&self, path: &str) {
        if self.has_more {
            self.needed.borrow_mut().insert(path.to_owned());
        }
    }

    fn folder_at(&self, path: &str) -> PathKind {
        let (mut bytes, mut files, mut data, mut is_there) =
            (0_u64, 0, None, self.folder.get(path).is_some());
        for (inner, entry) in self.folder.below(path) {
            is_there = true;
            bytes = bytes.saturating_add(entry.size());
            files += u64::from(!entry.is_folder());
            data = inner.split('/').any(looks_like_data).then(|| inner.to_owned());
            if data.is_some() || files > SHIPPED_FILES_MAX {
                break;
            }
        }
        if is_there { PathKind::Folder { bytes, files, data } } else { PathKind::Missing }
    }
}

/// The outermost folder around a file of which everything is shipped, or else the file.
fn whole_part<'a>(shipped: &Shipped, file: &'a str) -> &'a str {
    let mut folders =
        std::iter::once("").chain(file.match_indices('/').map(|(end, _)| &file[..=end]));
    folders
        .find(|folder| !shipped.excluded.iter().any(|path| path.starts_with(*folder)))
        .unwrap_or(file)
}

fn too_large() -> io::Error {
    io::Error::other("its files are too large for a request")
}

/// The Compose file at the top of a folder, if it is the only one and has no default name.
fn only_compose_file(folder: &ProjectFolder) -> Option<String> {
    if FILE_NAMES.iter().any(|name| folder.get(name).is_some()) {
        return None;
    }
    let mut found = folder.below("").filter(|(path, entry)| {
        let ProjectEntry::Kept(ContentEntry::File { bytes, .. }) = entry else { return false };
        !path.contains('/')
            && manifest::import::is_yaml(path)
            && bytes.len() <= FILE_MAX_BYTES
            && manifest::text::decode(bytes).is_ok_and(|text| is_compose(&text))
    });
    let first = found.next()?.0.to_owned();
    found.next().is_none().then_some(first)
}

impl ProjectFiles for SentFiles {
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        let real = self.folder.resolve(path).ok_or("it is a link out of the project")?;
        match self.folder.get(&real) {
            None => Ok(None),
            Some(ProjectEntry::Kept(ContentEntry::File { bytes, .. })) => {
                let bytes = bytes[..bytes.len().min(FILE_MAX_BYTES + 1)].to_vec();
                self.seen.borrow_mut().binary_files.insert(path.to_owned(), bytes.clone().into());
                Ok(Some(bytes))
            }
            Some(ProjectEntry::Kept(_)) => Err("it is a folder".to_owned()),
            Some(ProjectEntry::Withheld(size)) => {
                if *size <= FILE_MAX_BYTES as u64 {
                    self.ask_for(path);
                }
                Err("it is too large for a request".to_owned())
            }
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        let value = self.variables.get(name)?;
        self.seen.borrow_mut().variables.insert(name.to_owned(), value.clone());
        Some(value.clone())
    }

    fn secret_files(&self, shipped: &Shipped, has_password: HasPassword<'_>) -> BTreeSet<String> {
        // The packer of an archive knows which of its files are empty.
        if let Some(given) = self.paths.get(&shipped.path) {
            return given.secret_files.iter().cloned().collect();
        }
        let Some(path) = self.folder.resolve(&shipped.path) else { return BTreeSet::new() };
        let top = self.folder.get(&path).map(|entry| (shipped.name(), entry));
        let inner = self.folder.below(&path).filter(|own| !shipped.excludes(own.0));
        let found = top.into_iter().chain(inner).filter(|(inner, entry)| {
            matches!(entry, ProjectEntry::Kept(ContentEntry::File { bytes, .. }) if has_password(inner, bytes))
        });
        found.map(|(inner, _)| inner.to_owned()).collect()
    }

    fn decrypt(&self, path: &str, file: &EncryptedFile) -> Option<Vec<u8>> {
        let plain = self.encrypted.get(path)?.plain.get();
        Some(plain.map_or_else(|| file.stand_in(), |plain| plain.expose().clone()))
    }

    fn inspect(&self, path: &str) -> PathKind {
        let of_files = || {
            let Some(path) = self.folder.resolve(path) else { return PathKind::Missing };
            match self.folder.get(&path) {
                Some(entry) if !entry.is_folder() => PathKind::File { bytes: entry.size() },
                _ => self.folder_at(&path),
            }
        };
        let kind = self.paths.get(path).map_or_else(of_files, PathKind::from);
        if let Some(facts) = kind.to_proto() {
            self.seen.borrow_mut().paths.entry(path.to_owned()).or_insert(facts);
        }
        kind
    }
}
