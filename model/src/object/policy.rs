//! A tenant's rules for its production clusters.

use crate::Rejection;
use serde::{Deserialize, Serialize};

/// The environment that needs certified versions, and the name of its policy.
pub const PRODUCTION: &str = "production";

/// The rules. A tenant without them has the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The effect of a missing certificate.
    pub mode: PolicyMode,
    /// The certificates that a subscribed product needs.
    pub certified_by: Certifiers,
    /// Whether packages that belong to no product count as uncertified.
    pub all_packages: bool,
    /// The container images that need a signature.
    pub signed_by: crate::Added<1771, Vec<crate::SignatureRule>>,
}

/// The effect of a missing certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyMode {
    /// The version does not reach production.
    #[default]
    Enforce,
    /// Its deployment is flagged.
    Warn,
    /// None.
    Off,
}

/// The tenants that have to certify a version of a subscribed product.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Certifiers {
    /// Owner and subscriber.
    #[default]
    Both,
    /// The owner.
    Owner,
    /// The subscriber. A revocation by the owner still counts.
    Subscriber,
}

impl Policy {
    pub(super) fn check(&self) -> Result<(), Rejection> {
        crate::release::signatures::check_rules(&self.signed_by)
    }
}
