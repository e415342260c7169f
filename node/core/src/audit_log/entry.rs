//! One record, as a line of JSON. All text enters it through [`clean`].

use api::v1;
use model::{Name, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Display};

/// Longest resource name or detail, in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// The action of a record that stands for lost ones.
pub(crate) const GAP: &str = "audit.gap";
/// The action of the record that begins a new history.
pub(crate) const RESTORE: &str = "control.restore";

/// The place of a record in its stream. The number of a change is its revision. That of another record is at least its
/// time in microseconds, so that a node on an older copy of its disk uses no position twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position(pub(crate) u64, pub(crate) u32);

impl Position {
    pub(crate) fn next(self) -> Self {
        match self.1.checked_add(1) {
            Some(index) => Self(self.0, index),
            None => Self(self.0.saturating_add(1), 0),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    #[default]
    Done,
    Rejected,
    Denied,
}

impl From<Verdict> for v1::AuditOutcome {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Done => Self::Done,
            Verdict::Rejected => Self::Rejected,
            Verdict::Denied => Self::Denied,
        }
    }
}

/// A record. It is stored: new fields need a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub(crate) at: Position,
    pub time_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub revision: u64,
    pub caller: String,
    pub action: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub resource: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub tenant: String,
    /// The uid of the tenant whose admins may see it; empty if only admins everywhere may.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tenant_uid: String,
    pub(crate) outcome: Verdict,
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: BTreeMap<String, String>,
    /// Number of equal calls that it stands for; 0 means 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub count: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: u64,
    /// For a gap in the changes, the number of revisions up to its own that were not read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Entry {
    /// A record in the tenant that its resource names, if any.
    pub fn new(action: &str, resource: impl Display) -> Self {
        let resource = clean(&resource.to_string());
        let tenant = api::resource::tenant(&resource).as_ref().map(Name::to_string);
        let tenant = tenant.unwrap_or_default();
        Self { action: clean(action), resource, tenant, ..Self::default() }
    }

    pub(crate) fn gap(reason: &str, time_ms: u64) -> Self {
        let (caller, reason) = ("system".to_owned(), reason.to_owned());
        Self { caller, reason, time_ms, ..Self::new(GAP, "") }
    }

    /// Adds a detail, unless it is empty. It must not be a secret.
    pub fn with(mut self, key: &str, value: impl Display) -> Self {
        let value = clean(&value.to_string());
        if !value.is_empty() {
            self.details.insert(key.to_owned(), value);
        }
        self
    }

    /// Adds a detail with several values, or none.
    pub(crate) fn with_all(
        self,
        key: &str,
        values: impl IntoIterator<Item = impl Display>,
    ) -> Self {
        let values = values.into_iter().take(TEXT_BYTES_MAX).map(|value| value.to_string());
        self.with(key, values.collect::<Vec<_>>().join(","))
    }

    pub(crate) fn with_flag(self, key: &str, is_set: bool) -> Self {
        self.with_all(key, is_set.then_some(true))
    }

    pub(crate) fn with_time(self, key: &str, time: Timestamp) -> Self {
        let seconds = i64::try_from(time.0 / 1_000).unwrap_or_default();
        self.with(key, jiff::Timestamp::from_second(seconds).unwrap_or_default())
    }

    pub fn by(self, caller: impl Display) -> Self {
        Self { caller: clean(&caller.to_string()), ..self }
    }

    /// Appends its line.
    pub fn write(&self, lines: &mut Vec<u8>) {
        // Numbers and texts always have a JSON form.
        lines.extend(serde_json::to_vec(self).unwrap_or_default());
        lines.push(b'\n');
    }

    /// Reads a line with its line break; `None` if it is torn or damaged.
    pub fn read(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line.strip_suffix(b"\n")?).ok()
    }

    pub fn into_proto(self, stream: &str) -> v1::AuditRecord {
        v1::AuditRecord {
            id: format!("{stream}.{}.{}", self.at.0, self.at.1),
            time: api::convert::time_to_proto(Timestamp(self.time_ms)),
            revision: self.revision,
            caller: self.caller,
            action: self.action,
            resource: self.resource,
            tenant: self.tenant,
            outcome: v1::AuditOutcome::from(self.outcome).into(),
            reason: self.reason,
            details: self.details,
            count: self.count.max(1),
            node: self.node,
        }
    }
}

/// Makes a text one short line, without the user names and passwords of URLs.
fn clean(text: &str) -> String {
    let mut parts = text.split("://");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(|c: char| c == '/' || c.is_whitespace()).next().unwrap_or(part);
        shown.push_str("://");
        shown.push_str(authority.rfind('@').map_or(part, |at| &part[at + 1..]));
    }
    if shown.len() > TEXT_BYTES_MAX {
        shown.truncate(shown.floor_char_boundary(TEXT_BYTES_MAX));
        shown.push_str("...");
    }
    let moves_text = |c: char| matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    shown.replace(|c: char| c.is_control() || moves_text(c), " ")
}
