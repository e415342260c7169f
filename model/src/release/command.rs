//! Commands of the release workflow.

use super::{ReleaseKey, RunKey, RunPhase, TestResults};
use crate::{Blob, Name, Revision, Timestamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A command about releases. Appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ReleaseCommand {
    /// Submit a stored package version. Only `from_versions` may be updated to it, if there are any.
    Submit { key: ReleaseKey, from_versions: Vec<Version> },
    /// End validations and new installations in production, for good.
    Retire { key: ReleaseKey, reason: String },
    /// Certify a version; with `overrides` even if gates are not passed. The `statement` describes the release at
    /// revision `seen`.
    Certify { key: ReleaseKey, reason: String, overrides: bool, seen: Revision, statement: String },
    /// Take a certification back, or rule one out.
    Revoke { key: ReleaseKey, reason: String, statement: String },
    /// Offer a version again to a validator of the tenant.
    Retry { key: ReleaseKey, validator: Name },
    /// Give a validator a token in place of its present one.
    IssueToken {
        tenant: Name,
        validator: Name,
        id: Name,
        secret_hash: String,
        expires_at: Timestamp,
    },
    /// Begin a run of the caller: on the oldest version that waits for it, or on `version`.
    Begin { tenant: Name, product: Name, version: Option<Version>, lease_ms: u64 },
    /// Add a part to a file of a run, at `offset` if stated. A majority has stored the bytes.
    Append { key: RunKey, name: String, offset: Option<u64>, part: Blob },
    /// Report progress or the end of a run.
    Report { key: RunKey, report: RunReport },
}

/// A validator's report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct RunReport {
    /// The new phase; `None` only renews the lease.
    pub phase: Option<RunPhase>,
    /// Text for people.
    pub comment: String,
    /// Why a verdict has no files.
    pub no_logs_reason: String,
    /// Whole files in place of their parts.
    pub joined: BTreeMap<String, Blob>,
    /// The results in the JUnit files.
    pub tests: Option<TestResults>,
}
