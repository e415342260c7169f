//! Converts the specs of Git sources.

use super::{
    access::{roles_from_proto, roles_to_proto},
    field::{self, FieldResult},
};
use crate::v1;
use model::{GitSource, Name};

pub(super) fn to_proto(source: &GitSource) -> v1::GitSourceSpec {
    let GitSource {
        url,
        reference,
        path,
        credentials,
        roles,
        removal_limit,
        interval_ms,
        paused,
        ca,
        webhook_secret,
    } = source;
    v1::GitSourceSpec {
        url: url.clone(),
        r#ref: reference.clone(),
        path: path.clone(),
        credentials: credentials.as_ref().map(Name::to_string),
        roles: roles_to_proto(roles),
        removal_limit: *removal_limit,
        interval_ms: *interval_ms,
        paused: *paused,
        ca: ca.clone(),
        webhook_secret: webhook_secret.as_ref().map(Name::to_string),
    }
}

pub(super) fn from_proto(spec: v1::GitSourceSpec) -> FieldResult<GitSource> {
    Ok(GitSource {
        credentials: field::optional_name("credentials", spec.credentials.as_deref())?,
        webhook_secret: field::optional_name("webhook_secret", spec.webhook_secret.as_deref())?,
        roles: roles_from_proto("roles", spec.roles)?.0,
        url: spec.url,
        reference: spec.r#ref,
        path: spec.path,
        removal_limit: spec.removal_limit,
        interval_ms: spec.interval_ms,
        paused: spec.paused,
        ca: spec.ca,
    })
}
