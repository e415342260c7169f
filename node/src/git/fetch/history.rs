//! The commits between the applied one and the fetched one. They only name the causes of changes, so nothing depends on them.

use super::{Remote, Target};
use crate::changes::PastCommit;
use consensus::Ledger;
use model::CommitInfo;
use std::time::Duration;
use tokio::time::timeout;

/// Most generations of commits that are fetched.
const DEPTH: usize = 30;
/// Most commits that are read: merges put many into one generation.
const COUNT: &str = "--max-count=200";
/// Longest time for listing them.
const LOG_WAIT: Duration = Duration::from_secs(10);
/// Most bytes of a commit, and of the list of commits with their files.
const BYTES_MAX: u64 = 8 << 20;
/// No path is empty, and each field has a mark, so two separators begin a commit.
const FORMAT: &str = "--format=%x00%x00%H%x00-%P%x00%an <%x00%s <";

/// The result of the last look-up, for the next tries of a commit that is rejected or waits.
#[derive(Default)]
pub(in crate::git) struct KnownHistory {
    /// The applied commit and the fetched one.
    ends: [String; 2],
    commits: Vec<PastCommit>,
}

impl Remote<'_> {
    /// The commits up to `id`, which was just fetched, the newest first.
    pub(super) async fn history(
        &self,
        target: &Target,
        id: &str,
        known: &mut KnownHistory,
    ) -> Vec<PastCommit> {
        let (context, source) = (self.context, self.source);
        let applied = context
            .ledger
            .read(|state| state.source_sync(&source.tenant, &source.name)?.applied.clone());
        let ends = [applied.unwrap_or_default(), id.to_owned()];
        if known.ends != ends {
            let commits = Box::pin(self.look_up(target, &ends[0], id)).await.unwrap_or_else(|| {
                tracing::warn!(source = %source.name, commit = id, "could not read the commits before this one, so its changes have no author");
                PastCommit::unread()
            });
            *known = KnownHistory { ends, commits };
        }
        known.commits.clone()
    }

    /// Empty if `id` follows the applied commit directly; `None` if the look-up fails.
    async fn look_up(&self, target: &Target, applied: &str, id: &str) -> Option<Vec<PastCommit>> {
        let (context, source) = (self.context, self.source);
        let commit = self.workspace.read(&["cat-file", "commit", id], &[], BYTES_MAX).await.ok()?;
        let commit = String::from_utf8_lossy(&commit);
        let head = commit.lines().take_while(|line| !line.is_empty());
        let parents: Vec<&str> = head.filter_map(|line| line.strip_prefix("parent ")).collect();
        if id == applied || parents.iter().all(|parent| *parent == applied) {
            return Some(Vec::new());
        }
        let (depth, url) = (format!("--depth={DEPTH}"), source.spec.url.as_str());
        let fetch = [
            "fetch",
            "--quiet",
            &depth,
            "--no-tags",
            "--no-recurse-submodules",
            "--",
            url,
            &target.name,
        ];
        let limit = ("git.answer_ms", context.config.git.answer_ms);
        Box::pin(self.call(&fetch, limit)).await.ok()?;
        let known = format!("^{applied}");
        let mut log =
            vec!["log", COUNT, "-z", "--name-only", "--no-renames", "--ignore-missing", FORMAT, id];
        log.extend((!applied.is_empty()).then_some(known.as_str()));
        log.push("--");
        let text = timeout(LOG_WAIT, self.workspace.read(&log, &[], BYTES_MAX)).await.ok()?.ok()?;
        Some(parse(&String::from_utf8_lossy(&text), applied))
    }
}

/// Reads the output of `git log`. It has the [`FORMAT`].
fn parse(text: &str, applied: &str) -> Vec<PastCommit> {
    let read = |record: &str| {
        let mut fields = record.trim_start_matches('\0').split('\0');
        let (id, parents) = (fields.next()?.to_owned(), fields.next()?.strip_prefix('-')?);
        let follows_applied = parents.split_whitespace().any(|parent| parent == applied);
        let [author, subject] = [fields.next()?, fields.next()?]
            .map(|field| field.strip_suffix(" <").unwrap_or(field).to_owned());
        let files = fields.map(|file| file.trim_start_matches('\n').to_owned());
        let files = files.filter(|file| !file.is_empty()).collect();
        let info = CommitInfo { id, subject, author, ..CommitInfo::default() };
        Some((!parents.is_empty(), PastCommit { info, files, follows_applied }))
    };
    let all: Vec<_> = text.split("\0\0").filter_map(read).collect();
    // The oldest fetched commit seems to add all files, like the first one of a repository.
    let is_complete = all.len() < DEPTH;
    all.into_iter().filter(|(has_parent, _)| *has_parent || is_complete).map(|own| own.1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_keep_their_files_and_the_end_of_a_cut_history_is_left_out() {
        let merge = "\0\0c\0-b a\0Carol <\0 <\0";
        let edit = "\0\0b\0-a\0Bob <\0New prices <\0\nstores/shop.yaml\0README.md\0";
        let first = "\0\0a\0-\0Ann <\0Open <\0\nstores/shop.yaml\0";
        let all = parse(&[merge, edit, first].concat(), "a");
        assert!(all.iter().map(|own| own.follows_applied).eq([true, true, false]));
        let found: Vec<_> = all.iter().map(|own| (&*own.info.author, own.files.len())).collect();
        assert_eq!(found, [("Carol", 0), ("Bob", 2), ("Ann", 1)]);
        assert_eq!((&*all[1].info.subject, &*all[1].files[0]), ("New prices", "stores/shop.yaml"));
        assert_eq!(parse(&(edit.repeat(DEPTH - 1) + first), "").len(), DEPTH - 1);
    }
}
