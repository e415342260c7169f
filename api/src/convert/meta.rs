//! Conversions of envelopes, statuses and conditions.

use super::field;
use crate::{resource, v1};
use model::{Condition, Deletion, Indicator, Key, Meta, OwnerRef, Status, Timestamp};

/// The envelope of the resource at `key`.
pub(crate) fn to_proto(key: &Key, meta: &Meta) -> v1::Meta {
    let Meta {
        name,
        uid,
        labels,
        annotations,
        generation,
        spec_revision,
        revision,
        created_at,
        updated_at,
        deletion,
        owners,
        user_revision: _,
    } = meta;
    let owner = |OwnerRef { resource, uid }: &OwnerRef| v1::OwnerRef {
        resource: resource.clone(),
        uid: uid.to_string(),
    };
    v1::Meta {
        resource: resource::format(key).unwrap_or_default(),
        name: name.to_string(),
        uid: uid.to_string(),
        labels: labels.clone(),
        annotations: annotations.clone(),
        generation: *generation,
        spec_revision: spec_revision.0,
        revision: revision.0,
        created_at: Some(field::time(*created_at)),
        updated_at: Some(field::time(*updated_at)),
        deletion: deletion.as_deref().map(deletion_to_proto),
        owners: owners.iter().map(owner).collect(),
    }
}

fn deletion_to_proto(deletion: &Deletion) -> v1::Deletion {
    let Deletion { requested_at, force, waiting_on, keep_releases, .. } = deletion.clone();
    let requested_at = Some(field::time(requested_at));
    v1::Deletion { requested_at, force, waiting_on, keep_releases: *keep_releases }
}

pub(crate) fn status_to_proto(status: &Status) -> v1::Status {
    let Status { indicator, text, since, retryable, attempt, next_retry_at, last_error } = status;
    v1::Status {
        waits_for_lost_hosts: false,
        indicator: match indicator {
            Indicator::Unspecified => v1::Indicator::Unspecified,
            Indicator::Error => v1::Indicator::Error,
            Indicator::InProgress => v1::Indicator::InProgress,
            Indicator::Idle => v1::Indicator::Idle,
        }
        .into(),
        text: text.clone(),
        shown_text: crate::wording::shown(text),
        since: (*since != Timestamp::default()).then(|| field::time(*since)),
        retryable: *retryable,
        attempt: *attempt,
        next_retry_at: next_retry_at.map(field::time),
        last_error: last_error.clone(),
    }
}

pub(crate) fn condition_to_proto(condition: &Condition) -> v1::Condition {
    let Condition { kind, holds, reason, message, since } = condition.clone();
    v1::Condition { kind, holds, reason, message, since: Some(field::time(since)) }
}
