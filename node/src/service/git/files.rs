//! `GitSources.PlanFiles`: receives the files of a commit that no repository has yet, and plans it.

use super::{GitSources, PLAN_TIME, named, no_source};
use crate::{
    changes::{FetchedCommit, PlanOptions, VersionKeys, folder, folder::FolderError},
    git::TREE_BYTES_MAX,
};
use api::{
    reason::{INVALID_MANIFEST, bad_field},
    v1,
};
use artifact::tree::{Entry, Tree, TreeError};
use consensus::Ledger;
use futures::TryStreamExt;
use model::CommitInfo;
use node_core::{
    access::{AuthorizedCall, Further},
    grpc_status::rejected,
    limits::{MEMORY_SHARE, PoolShare, time_for},
};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// Memory for a path in a tree, beside its text.
const ENTRY_BYTES: usize = 192;
/// Most paths that a request calls complete, and most bytes of one.
const COMPLETE_MAX: usize = 10_000;
const PATH_BYTES_MAX: usize = 4_096;

/// The files of a request so far.
struct Received {
    tree: Tree,
    /// The last file without its data, and that data. The next message may continue it.
    open: Option<(v1::TreeFile, Vec<u8>)>,
    complete: usize,
    memory: PoolShare,
}

fn invalid(error: &TreeError) -> Status {
    rejected(bad_field("files", error, error.remedy()))
}

impl Received {
    /// Adds a message, and returns its size.
    fn add(&mut self, message: v1::PlanFilesRequest) -> Result<usize, Status> {
        let of_files = message.files.iter().map(|file| file.path.len() + file.data.len());
        let sizes = of_files.chain(message.complete.iter().map(String::len));
        let (entries, size) = (message.files.len() + message.complete.len(), sizes.sum::<usize>());
        if !self.memory.grow(size + entries * ENTRY_BYTES) {
            return Err(api::status::overloaded());
        }
        for mut file in message.files {
            if self.open.as_ref().is_some_and(|(open, _)| open.path != file.path) {
                self.close()?;
            }
            // A copy, because a part of a message would keep all of it in memory.
            let part = std::mem::take(&mut file.data);
            let (_, data) = self.open.get_or_insert_with(|| (file, Vec::new()));
            if self.tree.size() + (data.len() + part.len()) as u64 > TREE_BYTES_MAX {
                return Err(invalid(&TreeError::TooLarge(TREE_BYTES_MAX)));
            }
            data.extend_from_slice(&part);
        }
        self.complete += message.complete.len();
        if self.complete > COMPLETE_MAX
            || message.complete.iter().any(|path| path.len() > PATH_BYTES_MAX)
        {
            let rule =
                format!("a request has at most {COMPLETE_MAX} paths of {PATH_BYTES_MAX} bytes");
            return Err(rejected(bad_field("complete", rule, "send the folders above them")));
        }
        message.complete.iter().for_each(|path| self.tree.mark_loaded(path));
        Ok(size)
    }

    /// Puts the last file into the tree.
    fn close(&mut self) -> Result<(), Status> {
        let Some((file, data)) = self.open.take() else { return Ok(()) };
        let entry = if file.submodule {
            Entry::Submodule
        } else if file.link {
            Entry::Link(String::from_utf8_lossy(&data).into_owned())
        } else {
            Entry::File { bytes: data.into_boxed_slice().into(), executable: file.executable }
        };
        self.tree.insert(&file.path, entry).map_err(|error| invalid(&error))
    }
}

/// The one error of a folder that gives no manifests.
fn without_manifests(path: &str, message: &str) -> manifest::Errors {
    vec![v1::ManifestError {
        file: if path.is_empty() { "." } else { path }.to_owned(),
        reason: INVALID_MANIFEST.to_owned(),
        message: message.to_owned(),
        remedy: "add a manifest, or correct the path of the source".to_owned(),
        ..Default::default()
    }]
}

impl GitSources {
    pub(super) async fn plan_of_files(
        &self,
        mut call: AuthorizedCall<v1::PlanFilesRequest>,
        mut further: Further<v1::PlanFilesRequest>,
    ) -> Result<v1::SourcePlan, Status> {
        let context = &self.resources.context;
        let (tenant, source) = named(&call.request.resource)?;
        context.linearize(call.deadline).await?;
        let found = context.ledger.read(|state| {
            Some((
                state.git_source(&tenant, &source)?.1.folder(),
                state.source_guard(&tenant, &source)?,
            ))
        });
        let (path, guard) = found.ok_or_else(|| no_source(&tenant, &source))?;
        let party = call.party(context);
        let (tree, memory) = (Tree::new(TREE_BYTES_MAX), self.trees.open(Some(party.clone())));
        let mut received = Received { tree, open: None, complete: 0, memory };
        call.deadline = Instant::now() + PLAN_TIME;
        // As for other requests, the limit is that of a call and the time of the bytes at the slowest rate.
        let (mut until, mut next) = (context.longest(), Some(std::mem::take(&mut call.request)));
        while let Some(message) = next {
            until = call.deadline.min(until + time_for(received.add(message)?));
            let late = |_| Status::deadline_exceeded("the files did not arrive in time");
            next = timeout_at(until, further.try_next()).await.map_err(late)??;
        }
        received.close()?;
        let Received { tree, memory, .. } = received;
        let tree = Arc::new(tree);
        let turn = context.turns.files.wait(&party, MEMORY_SHARE, call.deadline).await?;
        let (files, folder_path, owner) = (tree.clone(), path.clone(), tenant.clone());
        let keys = VersionKeys { context: context.clone(), is_offline: true };
        // The work continues if its caller leaves, so it holds the turn and the memory.
        let read = self.with_schema(move |schema| {
            let read = folder::read(schema, &files, &folder_path, &owner, Some(&keys));
            drop(turn);
            (read, memory)
        });
        let (read, _memory) = read.await?;
        let folder = match read {
            Ok(folder) => Ok(folder),
            Err(FolderError::Missing(missing)) => {
                return Ok(v1::SourcePlan { missing, ..Default::default() });
            }
            Err(FolderError::NoFolder) => {
                Err(without_manifests(&path, "the commit does not have the source's folder"))
            }
            Err(FolderError::Empty) => {
                Err(without_manifests(&path, "the source's folder has no manifest"))
            }
            Err(FolderError::Invalid(errors)) => Err(errors),
        };
        let (info, history) = (CommitInfo::default(), Vec::new());
        let commit = FetchedCommit { tenant, source, guard, info, history, tree, folder };
        let options = PlanOptions { keep: false, reset: false, offline: true };
        self.changes.plan_commit(&call, commit, options).await
    }
}
