//! Reads a fetched commit: its list of files, and then the files that the folder turns out to need.
//!
//! Every answer of `git` is checked against the list, because a file that is lost here would count as deleted.

use super::{FetchError, Reason, Source, TREE_BYTES_MAX, refs::is_id, workspace::Workspace};
use crate::changes::{
    VersionKeys, folder,
    folder::{Folder, FolderError},
};
use api::{json::Schema, reason::INVALID_MANIFEST, v1};
use artifact::tree::{Entry, Tree, TreeError};
use bytes::Bytes;
use model::{CommitInfo, Name};
use node_core::{NodeContext, blocking::aside};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Most bytes of the list of all files in a commit: about 300,000 files.
const LIST_BYTES_MAX: u64 = 32 << 20;
const COMMIT_BYTES_MAX: u64 = 8 << 20;
/// Most bytes that `git cat-file` adds to an object.
const HEAD_BYTES_MAX: u64 = 100;
/// Most times that a folder may ask for further files. Each link in a chain of links takes one.
const ROUNDS_MAX: usize = 100;
/// Most characters of a subject or an author.
const TEXT_MAX: usize = 200;

type Read = Result<Folder, manifest::Errors>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    File { executable: bool },
    Link,
    Submodule,
}

/// A line of `git ls-tree`.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) path: Bytes,
    mode: Mode,
    id: Bytes,
    size: u64,
}

fn incomplete() -> FetchError {
    FetchError::local("the fetched commit is incomplete")
}

/// Reads the commit that was fetched last, and the source's folder in it.
pub(super) async fn read(
    context: &NodeContext,
    source: &Source,
    workspace: &Workspace,
    deadline: Instant,
) -> Result<(CommitInfo, Tree, Read), FetchError> {
    let commit =
        workspace.read(&["cat-file", "--batch"], b"FETCH_HEAD^{commit}\n", COMMIT_BYTES_MAX);
    let info = commit_info(&commit.await?)?;
    let list =
        workspace.read(&["ls-tree", "-r", "-z", "-l", &info.id], &[], LIST_BYTES_MAX).await?;
    let (tenant, path) = (source.tenant.clone(), source.spec.folder());
    let keys = VersionKeys { context: context.clone(), is_offline: false };
    let begin = move || Reader::new(&list, tenant, path, keys).map(Box::new);
    let mut reader = aside(begin).await.map_err(|_| incomplete())??;
    let mut objects = Bytes::new();
    for _ in 0..ROUNDS_MAX {
        let turn = context.turns.plans.wait(&source.party(), 1, deadline).await;
        let turn = turn.map_err(|_| FetchError::busy())?;
        let round = aside(move || {
            let _turn = turn;
            let next = reader.advance(objects);
            (reader, next)
        });
        let (own, next) = round.await.map_err(|_| incomplete())?;
        reader = own;
        objects = match next? {
            Next::Done(folder) => return Ok((info, reader.tree, folder)),
            Next::Load { ids, bytes_max } => {
                workspace.read(&["cat-file", "--batch"], &ids, bytes_max).await?
            }
        };
    }
    let errors = rejected(&reader.path, "the folder has too long a chain of links", "shorten it");
    Ok((info, reader.tree, Err(errors)))
}

enum Next {
    /// The input of `git cat-file`, and the size of its output.
    Load {
        ids: Vec<u8>,
        bytes_max: u64,
    },
    Done(Read),
}

/// The part of the work that needs no process.
struct Reader {
    schema: Schema,
    tenant: Name,
    path: String,
    keys: VersionKeys,
    tree: Tree,
    /// The files that nothing has asked for yet.
    unread: Vec<Listed>,
    /// The paths that the folder has asked for last, and their files.
    wanted: (Vec<String>, Vec<Listed>),
    bytes: u64,
}

impl Reader {
    fn new(
        list: &Bytes,
        tenant: Name,
        path: String,
        keys: VersionKeys,
    ) -> Result<Self, FetchError> {
        let schema = Schema::load().map_err(|_| FetchError::local("the schema cannot be read"))?;
        let (tree, unread) = (Tree::new(TREE_BYTES_MAX), parse_list(list).ok_or_else(incomplete)?);
        Ok(Self { schema, tenant, path, keys, tree, unread, wanted: Default::default(), bytes: 0 })
    }

    /// Adds the objects that were asked for, and reads the folder again.
    fn advance(&mut self, objects: Bytes) -> Result<Next, FetchError> {
        let (paths, files) = std::mem::take(&mut self.wanted);
        let entries = entries_of(&files, objects).ok_or_else(incomplete)?;
        for (file, entry) in files.iter().zip(entries) {
            let inserted = match std::str::from_utf8(&file.path) {
                Ok(path) => self.tree.insert(path, entry),
                Err(_) => {
                    Err(TreeError::Invalid("its name is not UTF-8".to_owned(), "rename the file"))
                }
            };
            if let Err(error) = inserted {
                let path = String::from_utf8_lossy(&file.path);
                return Ok(Next::Done(Err(rejected(&path, &error.to_string(), error.remedy()))));
            }
        }
        for path in &paths {
            self.tree.mark_loaded(path);
        }
        let errors = match folder::read(
            &self.schema,
            &self.tree,
            &self.path,
            &self.tenant,
            Some(&self.keys),
        ) {
            Ok(folder) => return Ok(Next::Done(Ok(folder))),
            Err(FolderError::Missing(paths)) => return self.ask_for(paths),
            Err(FolderError::Invalid(errors)) => errors,
            Err(FolderError::NoFolder) => rejected(
                &self.path,
                "the commit does not have the source's folder",
                "restore the folder, or correct the source's path",
            ),
            Err(FolderError::Empty) => rejected(
                &self.path,
                "the source's folder has no manifest",
                "restore its manifests, or correct the source's path",
            ),
        };
        Ok(Next::Done(Err(errors)))
    }

    fn ask_for(&mut self, paths: Vec<String>) -> Result<Next, FetchError> {
        let files = take_needed(&mut self.unread, &paths);
        let bytes = files.iter().map(|file| file.size).fold(0, u64::saturating_add);
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > TREE_BYTES_MAX {
            return Err(Reason::TooLarge.error(
                format!(
                    "the folder and the files that it names have more than {} MiB",
                    TREE_BYTES_MAX >> 20
                ),
                "push large images to a registry, and keep other files outside the source's path",
            ));
        }
        let stored = files.iter().filter(|file| file.mode != Mode::Submodule);
        let ids = stored.flat_map(|file| file.id.iter().copied().chain(*b"\n")).collect();
        let bytes_max = bytes + HEAD_BYTES_MAX * files.len() as u64;
        self.wanted = (paths, files);
        Ok(Next::Load { ids, bytes_max })
    }
}

fn rejected(path: &str, message: &str, remedy: &str) -> manifest::Errors {
    vec![v1::ManifestError {
        file: if path.is_empty() { "." } else { path }.to_owned(),
        reason: INVALID_MANIFEST.to_owned(),
        message: message.to_owned(),
        remedy: remedy.to_owned(),
        ..Default::default()
    }]
}

/// Reads `MODE TYPE ID SIZE\tPATH\0`. The size of a missing object is not a number.
pub(super) fn parse_list(list: &Bytes) -> Option<Vec<Listed>> {
    let parse = |line: &[u8]| {
        let line = line.strip_suffix(b"\0")?;
        let tab = line.iter().position(|byte| *byte == b'\t')?;
        let mut words = std::str::from_utf8(&line[..tab]).ok()?.split_whitespace();
        let (mode, id, size) = (words.next()?, words.nth(1)?, words.next()?);
        let mode = match mode {
            "160000" => Mode::Submodule,
            "120000" => Mode::Link,
            other => Mode::File { executable: other == "100755" },
        };
        let size = if mode == Mode::Submodule { 0 } else { size.parse().ok()? };
        let (path, id) = (list.slice_ref(&line[tab + 1..]), list.slice_ref(id.as_bytes()));
        Some(Listed { path, mode, id, size })
    };
    list.split_inclusive(|byte| *byte == 0).map(parse).collect()
}

/// The top, each folder above `path`, and `path` itself.
fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..=path.len())
        .filter(move |end| *end == 0 || path.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.map(move |end| &path[..end])
}

/// Takes the files at and below `paths`, and those that stand in the place of a folder above them.
pub(super) fn take_needed(unread: &mut Vec<Listed>, paths: &[String]) -> Vec<Listed> {
    let wanted: BTreeSet<&[u8]> = paths.iter().map(String::as_bytes).collect();
    let above: BTreeSet<&[u8]> = paths.iter().flat_map(|path| ancestors(path.as_bytes())).collect();
    let (needed, rest) = std::mem::take(unread).into_iter().partition(|file: &Listed| {
        above.contains(&file.path[..]) || ancestors(&file.path).any(|path| wanted.contains(path))
    });
    *unread = rest;
    needed
}

/// Takes `ID TYPE SIZE\nCONTENT\n` from the output of `git cat-file --batch`, and returns id and content.
fn take_object(output: &mut Bytes, kind: &str) -> Option<(String, Bytes)> {
    let end = output.iter().position(|byte| *byte == b'\n')?;
    let head = output.split_to(end + 1);
    let mut words = std::str::from_utf8(&head).ok()?.split_whitespace();
    let (id, own_kind, size) = (words.next()?, words.next()?, words.next()?.parse::<usize>().ok()?);
    if !is_id(id) || own_kind != kind || output.get(size) != Some(&b'\n') {
        return None;
    }
    Some((id.to_owned(), output.split_to(size + 1).slice(..size)))
}

/// One entry for each file; `None` unless the output has exactly their objects.
pub(super) fn entries_of(files: &[Listed], mut output: Bytes) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    for file in files {
        let mut content = || {
            let (id, bytes) = take_object(&mut output, "blob")?;
            (file.id == id && bytes.len() as u64 == file.size).then_some(bytes)
        };
        entries.push(match file.mode {
            Mode::File { executable } => Entry::File { bytes: content()?, executable },
            Mode::Link => Entry::Link(String::from_utf8_lossy(&content()?).into_owned()),
            Mode::Submodule => Entry::Submodule,
        });
    }
    output.is_empty().then_some(entries)
}

fn commit_info(output: &Bytes) -> Result<CommitInfo, FetchError> {
    // A tag may name a tree or a file.
    let (id, bytes) =
        take_object(&mut output.clone(), "commit").ok_or_else(FetchError::commit_missing)?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, message) = text.split_once("\n\n").unwrap_or((&*text, ""));
    let author = head.lines().find_map(|line| line.strip_prefix("author ")?.split('<').next());
    let plain = |text: Option<&str>| -> String {
        let letters = text.unwrap_or_default().trim().chars().take(TEXT_MAX);
        letters.map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
    };
    Ok(CommitInfo {
        id,
        subject: plain(message.trim_start().lines().next()),
        author: plain(author),
        ..CommitInfo::default()
    })
}
