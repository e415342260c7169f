//! Notes the changes that people make to the resources of sources.
//!
//! Events are watched rather than commands, because one command may change many resources. The progress of each source is
//! written once, at the end of the command.

use crate::{
    AppliedFields, AppliedSpec, Caller, Context, Event, Key, Managed, ManagedKey, ManualChange,
    Name, ObjectSpec, Row, State, Uid, decide::Decision, limits::DRIFT_MAX_BYTES, source::meta_of,
};
use std::{collections::BTreeMap, sync::Arc};

/// The managed resources that the present command has written.
pub(in crate::decide) struct ManualChanges {
    /// Whether the next events are those of a person.
    pub(in crate::decide) is_watched: bool,
    /// By (tenant, source).
    written: BTreeMap<(Name, Name), BTreeMap<ManagedKey, Written>>,
}

struct Written {
    /// The row before the command.
    before: Option<Row>,
    /// Whether it is a cluster that loses a host later, when the deletion of the host ends.
    changes_later: bool,
}

impl ManualChanges {
    pub(in crate::decide) fn new(state: &State, context: &Context) -> Self {
        let is_person = matches!(context.caller, Caller::Operator(_) | Caller::Person { .. });
        Self { is_watched: is_person && !state.syncs.is_empty(), written: BTreeMap::new() }
    }
}

/// The resource that an event creates, changes or deletes at a user's request, with its tenant.
pub(super) fn written_by(event: &Event) -> Option<(&Name, ManagedKey)> {
    Some(match event {
        Event::HostApplied { tenant, written, .. } => {
            (tenant, ManagedKey::Host(written.name.clone()))
        }
        Event::ClusterApplied { tenant, written, .. } => {
            (tenant, ManagedKey::Cluster(written.name.clone()))
        }
        Event::PackageStored { tenant, written, version, .. } => {
            (tenant, ManagedKey::Package(written.name.clone(), version.clone()))
        }
        Event::PackageRemoved { tenant, package, version } => {
            (tenant, ManagedKey::Package(package.clone(), version.clone()))
        }
        Event::DeploymentApplied { tenant, written, .. } => {
            (tenant, ManagedKey::Deployment(written.name.clone()))
        }
        Event::ObjectApplied { tenant, written, spec } => {
            (tenant, ManagedKey::Object(spec.kind(), written.name.clone()))
        }
        Event::ObjectRemoved { tenant, kind, name } => {
            (tenant, ManagedKey::Object(*kind, name.clone()))
        }
        Event::TaskControlled { tenant, owner, control } if control.dropping => {
            (tenant, ManagedKey::Object(owner.kind()?, owner.name().clone()))
        }
        Event::DeletionRequested { key, .. } => match key {
            Key::Host(tenant, _) | Key::Cluster(tenant, _) | Key::Deployment(tenant, _) => {
                (tenant, ManagedKey::of(key)?)
            }
            _ => return None,
        },
        _ => return None,
    })
}

/// The identity and the fields of a resource that exists and is not being deleted.
fn live(row: Option<&Row>) -> Option<(Uid, AppliedFields)> {
    Some((meta_of(row?)?.uid, AppliedFields::of(row?)?))
}

/// Whether a secret has other values, or is created or deleted. Its drift keeps no fields, so only its source ends it.
fn is_other_secret(rows: [Option<&Row>; 2]) -> bool {
    let specs = rows.map(|row| match row {
        Some(Row::Object(row)) if matches!(row.spec, ObjectSpec::Secret(_)) => Some(&row.spec),
        _ => None,
    });
    match specs {
        [Some(was), Some(is)] => !was.is_like(is),
        [was, is] => was.or(is).is_some(),
    }
}

impl Decision<'_> {
    /// Keeps the row that an event of a person is about to change.
    pub(in crate::decide) fn watch_for_drift(&mut self, event: &Event) {
        if let Some((tenant, key)) = written_by(event) {
            self.keep_before(tenant, key, false);
        }
        if let Event::HostDistrusted { tenant, host, .. }
        | Event::DeletionRequested { key: Key::Host(tenant, host), .. } = event
            && let Some(cluster) = self.state.cluster_of(tenant, host).cloned()
        {
            self.keep_before(tenant, ManagedKey::Cluster(cluster), true);
        }
    }

    fn keep_before(&mut self, tenant: &Name, key: ManagedKey, changes_later: bool) {
        let Some(source) = self.state.managed_by(tenant, &key) else { return };
        let before = self.state.row(&key.key(tenant));
        let own = self.manual.written.entry((tenant.clone(), source.clone())).or_default();
        own.entry(key).or_insert(Written { before, changes_later }).changes_later |= changes_later;
    }

    /// Begins, renews or ends the drift of the resources that the command has written.
    pub(in crate::decide) fn note_drift(&mut self) {
        for ((tenant, source), written) in std::mem::take(&mut self.manual.written) {
            let (state, caller) = (&self.state, &self.context.caller);
            // A release that another tenant delivers is no manual change, and that tenant's people stay unnamed.
            let is_stranger =
                !state.bindings_of_caller(caller).is_empty() && !state.has_role_in(caller, &tenant);
            let known = state.source_sync(&tenant, &source).filter(|_| !is_stranger);
            let Some(mut sync) = known.cloned() else { continue };
            let kept = sync.inventory.values().filter_map(|own| own.drift.as_ref());
            let kept = kept.filter_map(|drift| drift.applied.as_deref());
            let mut room = DRIFT_MAX_BYTES.saturating_sub(kept.map(AppliedFields::size).sum());
            let mut texts = Vec::new();
            for (key, written) in written {
                let Some(managed) = sync.inventory.get_mut(&key) else { continue };
                let row = state.row(&key.key(&tenant));
                if self.update_drift(managed, &written, row.as_ref(), &mut room) {
                    let is_back = managed.drift.is_none();
                    let text = if is_back { "is as applied again" } else { "is changed by hand" };
                    texts.push(format!("{key} {text}"));
                }
            }
            if !texts.is_empty() {
                self.store_sync((&tenant, &source), sync, texts.join(", "));
            }
        }
    }

    /// Returns whether the command has changed the resource. `room` is for the fields of new drift, in bytes.
    fn update_drift(
        &self,
        managed: &mut Managed,
        written: &Written,
        row: Option<&Row>,
        room: &mut u64,
    ) -> bool {
        let (was, now) = (live(written.before.as_ref()), live(row));
        let is_other_secret =
            !self.is_before(16) && is_other_secret([written.before.as_ref(), row]);
        if was == now && !written.changes_later && !is_other_secret {
            return false;
        }
        let applied = match managed.drift.take() {
            Some(first) => first.applied,
            None => was.and_then(|(_, fields)| {
                *room = room.checked_sub(fields.size())?;
                Some(Arc::new(fields))
            }),
        };
        let is_back = now
            .is_some_and(|(uid, fields)| uid == managed.uid && applied.as_deref() == Some(&fields));
        if !is_back || written.changes_later {
            let (by, at) = (self.context.caller.to_string(), self.context.time);
            managed.drift = Some(ManualChange { by, at, applied });
        }
        true
    }

    /// A deployment with drift has followed its product. That version is no part of the manual change.
    pub(in crate::decide) fn follow_in_drift(&mut self, tenant: &Name, deployment: &Name) {
        // A source must not outdate the guard of its own batch.
        if matches!(self.context.caller, Caller::Source { .. }) {
            return;
        }
        let (state, key) = (&self.state, ManagedKey::Deployment(deployment.clone()));
        let Some(source) = state.managed_by(tenant, &key).cloned() else { return };
        let Some(mut sync) = state.source_sync(tenant, &source).cloned() else { return };
        let Some((uid, now)) = live(state.row(&key.key(tenant)).as_ref()) else { return };
        let Some(managed) = sync.inventory.get_mut(&key) else { return };
        let Some(applied) = managed.drift.as_mut().and_then(|drift| drift.applied.as_mut()) else {
            return;
        };
        let applied = Arc::make_mut(applied);
        match (&mut applied.spec, &now.spec) {
            (AppliedSpec::Deployment(was), AppliedSpec::Deployment(spec))
                if *was.follows_certified && was.package == spec.package =>
            {
                was.version.clone_from(&spec.version);
            }
            _ => return,
        }
        if *applied == now && uid == managed.uid {
            managed.drift = None;
        }
        self.store_sync((tenant, &source), sync, format!("{key} follows its product"));
    }
}
