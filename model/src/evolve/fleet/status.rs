//! The status lines of tenants, hosts and clusters.

use crate::{Cluster, Contact, Host, HostState, Indicator, Meta, Tenant, Timestamp};

/// The resources that block a requested deletion, in one line.
pub(crate) fn deleting_text(meta: &Meta) -> Option<String> {
    let deletion = meta.deletion.as_ref()?;
    Some(match deletion.waiting_on.as_slice() {
        [] => "deleting".into(),
        [one] => format!("deleting: waits for {one}"),
        [first, ..] => format!("deleting: waits for {first} and others"),
    })
}

pub(super) fn say_tenant(row: &mut Tenant, now: Timestamp) {
    match deleting_text(&row.meta) {
        Some(text) => row.status.say(Indicator::InProgress, &text, now),
        None => row.status.say(Indicator::Idle, "active", now),
    }
}

pub(super) fn say_cluster(row: &mut Cluster, now: Timestamp) {
    match deleting_text(&row.meta) {
        Some(text) => row.status.say(Indicator::InProgress, &text, now),
        None if row.spec.members.is_empty() => {
            row.status.say(Indicator::InProgress, "has no hosts", now);
        }
        None => row.status.say(Indicator::Idle, "active", now),
    }
}

pub(super) fn say_host(row: &mut Host, now: Timestamp) {
    if row.state == HostState::Untrusted && row.meta.deletion.is_none() {
        return;
    }
    let (indicator, text) = match (deleting_text(&row.meta), row.contact) {
        (Some(text), _) => (Indicator::InProgress, text),
        (None, _) if row.awaits_readmission().is_some() => {
            (Indicator::Error, "certificate expired: waits for `muster host approve`".into())
        }
        (None, _) if row.readmission.is_some() => {
            (Indicator::Error, "out of contact since its approval".into())
        }
        (None, _) if let Some(replaced) = &*row.replaced => match &replaced.by {
            Some(by) => (Indicator::Idle, format!("replaced by host {by}")),
            None => (Indicator::InProgress, "waits for a new machine".into()),
        },
        (None, _)
            if let Some(marks) = row.marks_of_machine().filter(|_| row.has_noted_request()) =>
        {
            (Indicator::InProgress, format!("waits for approval: {marks}"))
        }
        (None, Contact::Never) if row.awaits_approval() => {
            (Indicator::InProgress, "waits for `muster host approve`".into())
        }
        (None, Contact::Never) => (Indicator::InProgress, "registered, never seen".into()),
        (None, Contact::Connected { .. }) if *row.is_outdated => {
            (Indicator::Error, "its agent is too old for orders, and must be upgraded".into())
        }
        (None, Contact::Connected { .. }) if *row.draining => {
            (Indicator::InProgress, "in contact, drained: its jobs move to other hosts".into())
        }
        (None, Contact::Connected { .. }) if row.cordoned => {
            (Indicator::Idle, "in contact, cordoned".into())
        }
        (None, Contact::Connected { .. }) if *row.metered => {
            (Indicator::Idle, "in contact, metered".into())
        }
        (None, Contact::Connected { .. }) => (Indicator::Idle, "in contact".into()),
        (None, Contact::Lost { .. }) if row.declared_lost => {
            (Indicator::Error, "declared lost by an operator".into())
        }
        (None, Contact::Lost { .. }) => (Indicator::Error, "out of contact".into()),
    };
    row.status.say(indicator, &text, now);
    row.status.retryable = matches!(row.contact, Contact::Lost { .. });
}
