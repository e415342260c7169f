//! Tenants: the owners of all other resources.

use crate::{Meta, Status};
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
}
