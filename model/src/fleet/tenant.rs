//! Tenants: the owners of all other resources.

use crate::{Added, Meta, PendingWork, Status};
use serde::{Deserialize, Serialize};

/// A tenant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tenant {
    /// The envelope.
    pub meta: Meta,
    /// The text shown to people, at most 40 characters.
    pub display_name: String,
    /// Status, with the resources that block a requested deletion.
    pub status: Status,
    /// The work on its clusters that commands have left to later steps.
    pub pending: Added<1546, Option<Box<PendingWork>>>,
    /// The credentials that stolen machines knew.
    pub thefts: Added<1790, Option<std::sync::Arc<crate::Thefts>>>,
}
