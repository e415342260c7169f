//! The envelope of every resource: identity, labels, versions and status.

use crate::{Added, Context, Name, Revision, Summary, Timestamp, Uid, event::WrittenMeta};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Key/value pairs for selection. Keys: optional DNS prefix (at most 253) and `/`, then a name of at
/// most 63 of `[A-Za-z0-9._-]`; values at most 63 of the same, possibly empty. At most 64 pairs.
pub type Labels = BTreeMap<String, String>;

/// Whether a text is a valid key of a label.
pub fn is_label_key(text: &str) -> bool {
    crate::decide::check::label_key(text, "").is_ok()
}

/// Whether a text is a valid value of a label.
pub fn is_label_value(text: &str) -> bool {
    text.is_empty() || crate::decide::check::label_word(text)
}

/// The envelope. `generation` counts spec changes; `spec_revision` is the revision of the last one,
/// `revision` that of any write.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Meta {
    /// Name, unique per kind within its parent.
    pub name: Name,
    /// Identity across deletion and re-creation.
    pub uid: Uid,
    /// For selection.
    pub labels: Labels,
    /// For people and tools; at most 256 KiB in all, never interpreted.
    pub annotations: BTreeMap<String, String>,
    /// Number of spec changes, from 1.
    pub generation: u64,
    /// Revision of the last spec change.
    pub spec_revision: Revision,
    /// Revision of the last write of any kind.
    pub revision: Revision,
    /// Revision of the last change by a user: [`Meta::changed_by_user`].
    pub user_revision: Added<502, Revision>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last written.
    pub updated_at: Timestamp,
    /// Set once deletion was requested. The row is removed when no resource blocks it.
    pub deletion: Option<Box<Deletion>>,
    /// Owning resources; this one is deleted with them.
    pub owners: Vec<OwnerRef>,
}

/// A requested deletion.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Deletion {
    /// Time of the request.
    pub requested_at: Timestamp,
    /// Whether it ignores unreachable hosts.
    pub force: bool,
    /// Resources that must be deleted first, by names such as `clusters/north`. Derived; at most
    /// 20.
    pub waiting_on: Vec<String>,
    /// Whether the Helm releases of a cluster stay installed.
    pub keep_releases: Added<1015, bool>,
    /// Whether another host could succeed this one at the time of the request, so that its data is to move.
    pub moves_data: Added<1871, bool>,
}

/// A reference to an owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OwnerRef {
    /// Resource name, such as `tenants/acme/deployments/shop`.
    pub resource: String,
    /// Its uid.
    pub uid: Uid,
}

/// The status of a resource as a value that programs can compare.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Indicator {
    /// Unknown so far.
    #[default]
    Unspecified,
    /// Failed; see `retryable`.
    Error,
    /// Changing towards its spec.
    InProgress,
    /// Matches its spec.
    Idle,
}

/// Status of a resource. Text, indicator and time always change together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Status {
    /// Machine-readable summary.
    pub indicator: Indicator,
    /// One line for a person.
    pub text: String,
    /// Start of this status.
    pub since: Timestamp,
    /// Whether the failed action is retried automatically.
    pub retryable: bool,
    /// Number of the last failed attempt, from 1; 0 when there is no retry.
    pub attempt: u32,
    /// Time of the next attempt.
    pub next_retry_at: Option<Timestamp>,
    /// The last error, kept after recovery until the next success.
    pub last_error: Option<String>,
}

/// A named yes/no fact about a resource (Kubernetes conditions).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Condition {
    /// Name, such as `Placed`.
    pub kind: String,
    /// Whether it holds.
    pub holds: bool,
    /// Reason in one CamelCase word.
    pub reason: String,
    /// One line for a person.
    pub message: String,
    /// When `holds` last changed.
    pub since: Timestamp,
}

impl Meta {
    /// The envelope of a new resource.
    pub(crate) fn new(name: Name, uid: Uid, context: &Context) -> Self {
        Self {
            name,
            uid,
            labels: Labels::new(),
            annotations: BTreeMap::new(),
            generation: 1,
            spec_revision: context.revision,
            revision: context.revision,
            user_revision: Added::default(),
            created_at: context.time,
            updated_at: context.time,
            deletion: None,
            owners: Vec::new(),
        }
    }

    /// The revision at which a user last changed spec, labels or annotations. Before
    /// level 5 only that of the spec was stored.
    pub fn changed_by_user(&self) -> Revision {
        self.spec_revision.max(*self.user_revision)
    }

    /// Records a write.
    pub(crate) fn touch(&mut self, context: &Context) {
        self.revision = context.revision;
        self.updated_at = context.time;
    }

    /// The envelope after a user's change: a new one, or `before` with the changes.
    pub(crate) fn written(before: Option<&Self>, written: &WrittenMeta, context: &Context) -> Self {
        let mut meta = match before {
            Some(before) => before.clone(),
            None => Self::new(written.name.clone(), written.created.unwrap_or_default(), context),
        };
        meta.touch(context);
        if !context.is_before(5) {
            meta.user_revision = context.revision.into();
        }
        if before.is_some() && written.respecified {
            meta.generation += 1;
            meta.spec_revision = context.revision;
        }
        meta.labels.clone_from(&written.labels);
        meta.annotations.clone_from(&written.annotations);
        meta
    }
}

impl Status {
    /// Sets indicator and text. No effect if both are unchanged.
    pub(crate) fn say(&mut self, indicator: Indicator, text: &str, now: Timestamp) {
        if self.indicator == indicator && self.text == text {
            return;
        }
        if indicator == Indicator::Error {
            self.last_error = Some(text.into());
        } else if indicator == Indicator::Idle {
            self.last_error = None;
        }
        self.indicator = indicator;
        self.text = text.into();
        self.since = now;
    }

    /// Takes over the summary of a deployment, or of a deployment on one cluster.
    pub(crate) fn sum_up(&mut self, summary: &Summary, now: Timestamp) {
        self.say(summary.indicator, &summary.text, now);
        self.retryable = summary.retryable;
        self.attempt = summary.attempt;
    }
}
