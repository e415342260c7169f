//! Git sources: the control plane applies the manifests in a folder of a repository.
//!
//! Reading order: `follow` (when a source looks at its repository), `fetch` (from a server to the files of a commit),
//! `status` (sources for people). `crate::changes` turns the files into manifests and applies them.

mod fetch;
mod follow;
pub(crate) mod status;

pub(crate) use fetch::{FetchError, TREE_BYTES_MAX, fetch_commit, remove_leftovers, secret_text};
pub(crate) use follow::Follower;
