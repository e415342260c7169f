//! Knows which objects, such as secrets, the orders of each session depend on, so that a change wakes only those sessions.

use super::Sessions;
use consensus::Ledger;
use model::{Key, Name, ObjectKind, ObjectSpec, Row, RowChange};
use node_core::rows::HostKey;
use std::{collections::BTreeSet, sync::Mutex};
use storage::lock;

/// Resources, whether they exist or not. `None`: any of the tenant.
pub(crate) type UsedObjects = Option<Vec<(ObjectKind, Name)>>;

/// The objects of one session.
#[derive(Default)]
pub(crate) struct ObjectUse(Mutex<UsedObjects>);

impl ObjectUse {
    /// A session sets `None` before it reads the state. Otherwise it could miss a change that comes before it has set
    /// the result.
    pub(crate) fn set(&self, used: UsedObjects) {
        *lock(&self.0) = used;
    }

    fn includes(&self, tenant: &Name, changed: &BTreeSet<(&Name, ObjectKind, &Name)>) -> bool {
        match &*lock(&self.0) {
            Some(used) => used.iter().any(|(kind, name)| changed.contains(&(tenant, *kind, name))),
            None => changed.iter().any(|(of, ..)| *of == tenant),
        }
    }
}

impl Sessions {
    /// The hosts that use a changed resource, and those that a changed sink or policy concerns now.
    pub fn users_of_objects(&self, changes: &[&RowChange]) -> BTreeSet<HostKey> {
        let (mut changed, mut hosts) = (BTreeSet::new(), BTreeSet::new());
        for change in changes {
            let Key::Object(
                tenant,
                kind @ (ObjectKind::Secret
                | ObjectKind::LogSink
                | ObjectKind::BackupPolicy
                | ObjectKind::HostConfig),
                name,
            ) = &change.key
            else {
                continue;
            };
            changed.insert((tenant, *kind, name));
            if let Some(Row::Object(row)) = &change.after
                && let ObjectSpec::LogSink(sink) = &row.spec
            {
                self.context().ledger.read(|state| {
                    let selected = state.hosts_of_log_sink(tenant, sink);
                    hosts.extend(selected.map(|host| (tenant.clone(), host.meta.name.clone())));
                });
            }
            if let Some(Row::Object(row)) = &change.after
                && let ObjectSpec::BackupPolicy(policy) = &row.spec
            {
                let state = self.context().ledger.read(model::State::clone);
                let targets =
                    policy.deployments.keys().flat_map(|own| state.backup_targets_of(tenant, own));
                hosts.extend(targets.map(|target| (tenant.clone(), target.key.host)));
            }
        }
        if !changed.is_empty() {
            let entries = self.entries();
            let users =
                entries.iter().filter(|(host, entry)| entry.objects.includes(&host.0, &changed));
            hosts.extend(users.map(|(host, _)| host.clone()));
        }
        hosts
    }
}
