//! The commits that a source has seen. Their texts come from a repository, so they are stored as short single lines.

use super::ManagedKey;
use crate::{
    Added, Name, Revision, Timestamp,
    limits::{COMMIT_CHANGES_KEPT, COMMIT_ID_MAX_BYTES, SOURCE_NAME_MAX_BYTES, TEXT_MAX_BYTES},
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommitInfo {
    /// Its full id.
    pub id: String,
    /// The first line of its message.
    pub subject: String,
    /// Its author, as the commit claims.
    pub author: String,
    /// The commits that have changed the files of its resources, the newest first. Empty if it has changed them all itself.
    #[serde(default)]
    pub causes: Added<1637, Vec<CommitCause>>,
}

/// A commit that has changed the files of resources. A source applies only the newest commit, which may be a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommitCause {
    /// Its full id.
    pub id: String,
    /// The first line of its message.
    pub subject: String,
    /// Its author; for a reset, the operator who asked for it, if that is known.
    pub author: String,
    /// The resources.
    pub resources: Vec<ManagedKey>,
}

/// Such as `4f2a9c1 Update the shop (Ann)`.
impl fmt::Display for CommitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", short_id(&self.id), self.subject)?;
        if self.author.is_empty() { Ok(()) } else { write!(f, " ({})", self.author) }
    }
}

/// A commit with its last result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SeenCommit {
    /// The commit.
    pub info: CommitInfo,
    /// When the source first saw it.
    pub seen_at: Timestamp,
    /// Its last result.
    pub result: CommitResult,
    /// Its first warnings.
    pub warnings: Vec<CommitWarning>,
}

/// The result of a commit. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CommitResult {
    /// Nothing of it is applied, because it has errors.
    Rejected {
        /// The first errors.
        errors: Vec<CommitError>,
        /// Number of all errors.
        total: u32,
    },
    /// Nothing of it is applied, because it needs an approval.
    Waiting {
        /// Identifies the commit with its removals.
        plan_id: String,
        /// The first removals, in words.
        removals: Vec<String>,
    },
    /// It is applied.
    Applied {
        /// The revision of its batch.
        revision: Revision,
        /// The first resources that it created, changed or deleted.
        changed: Vec<ManagedKey>,
        /// The first removals, in words.
        removals: Vec<String>,
        /// The caller who approved them; may be empty.
        approved_by: String,
    },
}

/// An error in a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommitError {
    /// The file, from the top of the repository.
    pub file: String,
    /// Number of the document in that file.
    pub document: u32,
    /// Line, from 1; 0 if it is unknown.
    pub line: u32,
    /// Column, from 1; 0 if it is unknown.
    pub column: u32,
    /// Path of the field.
    pub field: String,
    /// A stable code.
    pub reason: String,
    /// The broken rule.
    pub message: String,
    /// How to correct it.
    pub remedy: String,
}

/// A warning about a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommitWarning {
    /// Resource name; may be empty.
    pub resource: String,
    /// A stable code.
    pub code: String,
    /// One line for people.
    pub message: String,
}

/// A text of at most `max` bytes, with spaces in place of control characters.
pub(crate) fn one_line(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].replace(char::is_control, " ")
}

/// The first seven digits of a commit's id.
pub(crate) fn short_id(id: &str) -> String {
    one_line(id, 7)
}

/// A source with the commit that it applies, such as `stores@4f2a9c1`.
pub(crate) fn with_commit(source: &Name, id: &str) -> String {
    if id.is_empty() { source.to_string() } else { format!("{source}@{}", short_id(id)) }
}

impl CommitInfo {
    /// The commit as the log stores it.
    pub fn stored(&self) -> Self {
        let (mut causes, mut room) = (Vec::new(), COMMIT_CHANGES_KEPT);
        for cause in self.causes.iter() {
            let resources: Vec<_> = cause.resources.iter().take(room).cloned().collect();
            room -= resources.len();
            if !resources.is_empty() {
                causes.push(CommitCause {
                    id: one_line(&cause.id, COMMIT_ID_MAX_BYTES),
                    subject: one_line(&cause.subject, SOURCE_NAME_MAX_BYTES),
                    author: one_line(&cause.author, SOURCE_NAME_MAX_BYTES),
                    resources,
                });
            }
        }
        Self {
            id: one_line(&self.id, COMMIT_ID_MAX_BYTES),
            subject: one_line(&self.subject, SOURCE_NAME_MAX_BYTES),
            author: one_line(&self.author, SOURCE_NAME_MAX_BYTES),
            causes: Added(causes),
        }
    }

    /// The commit as the cause of changes, without their resources.
    pub fn as_cause(&self) -> CommitCause {
        let Self { id, subject, author, .. } = self.stored();
        CommitCause { id, subject, author, resources: Vec::new() }
    }

    /// The cause of changes that this commit or one before it has made. It names no author.
    pub fn unknown_cause(&self) -> CommitCause {
        let subject = "or an earlier commit".to_owned();
        CommitCause { subject, author: String::new(), ..self.as_cause() }
    }

    /// The commits that have changed a resource. One that changes only because of others, such as a deployment whose secret
    /// is new, has the causes of all changes.
    pub fn causes_of(&self, key: &ManagedKey) -> Vec<CommitCause> {
        let of = |key: &ManagedKey| -> Vec<CommitCause> {
            self.causes.iter().filter(|cause| cause.resources.contains(key)).cloned().collect()
        };
        // The package of a Compose project has the name and the files of its deployment.
        let of_project = match key {
            ManagedKey::Package(name, _) => of(&ManagedKey::Deployment(name.clone())),
            _ => Vec::new(),
        };
        let listed: usize = self.causes.iter().map(|cause| cause.resources.len()).sum();
        let may_be_cut = listed >= COMMIT_CHANGES_KEPT;
        let of_others = if may_be_cut { vec![self.unknown_cause()] } else { self.causes.0.clone() };
        let mut known = [of(key), of_project, of_others].into_iter();
        known.find(|causes| !causes.is_empty()).unwrap_or_else(|| vec![self.as_cause()])
    }
}

impl CommitError {
    /// The error as the log stores it.
    pub fn stored(&self) -> Self {
        Self {
            file: one_line(&self.file, SOURCE_NAME_MAX_BYTES),
            document: self.document,
            line: self.line,
            column: self.column,
            field: one_line(&self.field, SOURCE_NAME_MAX_BYTES),
            reason: one_line(&self.reason, SOURCE_NAME_MAX_BYTES),
            message: one_line(&self.message, TEXT_MAX_BYTES),
            remedy: one_line(&self.remedy, TEXT_MAX_BYTES),
        }
    }
}

impl CommitWarning {
    /// The warning as the log stores it.
    pub fn stored(&self) -> Self {
        Self {
            resource: one_line(&self.resource, SOURCE_NAME_MAX_BYTES),
            code: one_line(&self.code, SOURCE_NAME_MAX_BYTES),
            message: one_line(&self.message, TEXT_MAX_BYTES),
        }
    }
}

/// The commit and its result in one line, such as `commit 4f2a9c1 is applied: Update the shop`.
impl fmt::Display for SeenCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (result, detail) = match &self.result {
            CommitResult::Applied { .. } => ("is applied", self.info.subject.clone()),
            CommitResult::Waiting { removals, .. } => {
                ("waits for an approval", removals.first().cloned().unwrap_or_default())
            }
            CommitResult::Rejected { errors, .. } => {
                let first = errors.first().map(|error| match (error.file.as_str(), error.line) {
                    ("", _) => error.message.clone(),
                    (file, 0) => format!("{file}: {}", error.message),
                    (file, line) => format!("{file}:{line}: {}", error.message),
                });
                ("is rejected", first.unwrap_or_default())
            }
        };
        let separator = if detail.is_empty() { "" } else { ": " };
        write!(f, "commit {} {result}{separator}{detail}", short_id(&self.info.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(name: &str) -> ManagedKey {
        ManagedKey::Deployment(Name::new(name).unwrap())
    }

    /// The authors of a resource after the commit of Zed, if Bob has changed `tills` deployments and Cleo `shop`.
    fn authors(tills: usize, key: &ManagedKey) -> Vec<String> {
        let cause = |author: &str, resources| CommitCause {
            author: author.to_owned(),
            resources,
            ..CommitInfo::default().as_cause()
        };
        let tills = (0..tills).map(|number| deployment(&format!("till-{number}"))).collect();
        let causes = Added(vec![cause("Bob", tills), cause("Cleo", vec![deployment("shop")])]);
        let commit = CommitInfo { author: "Zed".to_owned(), causes, ..Default::default() };
        commit.stored().causes_of(key).into_iter().map(|own| own.author).collect()
    }

    #[test]
    fn resource_without_a_commit_of_its_own_is_not_credited_to_the_newest_one() {
        let package = ManagedKey::Package(Name::new("shop").unwrap(), "1".to_owned());
        assert_eq!(authors(1, &package), ["Cleo"]);
        assert_eq!(authors(1, &deployment("other")), ["Bob", "Cleo"]);
    }

    #[test]
    fn resource_beyond_the_stored_ones_has_no_author() {
        assert_eq!(authors(COMMIT_CHANGES_KEPT, &deployment("till-0")), ["Bob"]);
        assert_eq!(authors(COMMIT_CHANGES_KEPT, &deployment("shop")), [""]);
    }
}
