//! Conversions of tenants.

use super::meta;
use crate::v1;
use model::{Key, Tenant};

/// The message of a tenant.
pub fn to_proto(tenant: &Tenant) -> v1::Tenant {
    let Tenant { meta, display_name, status, pending: _, thefts: _ } = tenant;
    v1::Tenant {
        meta: Some(meta::to_proto(&Key::Tenant(meta.name.clone()), meta)),
        display_name: display_name.clone(),
        status: Some(meta::status_to_proto(status)),
    }
}
