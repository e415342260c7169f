//! The journal as a reader may see it. Everything that shows it reads it here.
//!
//! One command can change several tenants: the verdict of one subscriber's validator opens the stage of another. An
//! [`JournalEntry`] has only the rows of the reader's tenant, and no caller of another one.

use crate::access::{AuthorizedCall, Visibility};
use consensus::{AnyLedger, Ledger, WatchError, WatchEvent, WatchStream};
use model::{Caller, Key, Name, PlantedBug, Revision, Role, RowChange, State, Timestamp};
use std::{fmt, sync::Arc};

/// The part of the journal that a reader may see.
#[derive(Clone)]
pub struct JournalScope {
    /// `None`: all tenants, and the cluster's own rows.
    tenant: Option<Name>,
    /// For a reader with a role only in the tenant, its creation: an earlier tenant of the same name is another one.
    begins: Option<Timestamp>,
}

impl JournalScope {
    /// All rows and callers, for a reader that shows none of them as they are.
    pub(crate) fn everything() -> Self {
        Self { tenant: None, begins: None }
    }

    /// The audience of a call that is authorized for `tenant`, or for everything.
    pub fn of<T>(state: &State, call: &AuthorizedCall<T>, tenant: Option<&Name>) -> Self {
        let own = tenant.filter(|_| call.visibility(state, Role::Viewer) != Visibility::All);
        let begins = own.and_then(|name| state.tenants.get(name)).map(|row| row.meta.created_at);
        Self { tenant: tenant.cloned(), begins }
    }
}

/// The entries after a revision, one by one.
pub struct JournalReader {
    ledger: AnyLedger,
    audience: JournalScope,
    events: WatchStream,
}

/// One revision.
pub struct JournalEntry {
    pub revision: Revision,
    pub time: Timestamp,
    pub caller: ShownCaller,
    pub changes: Arc<[RowChange]>,
}

/// The caller of a revision as the reader may know it. It can only be printed.
pub struct ShownCaller(Caller);

impl ShownCaller {
    /// Its name, if it is an operator or a person.
    pub fn operator(&self) -> Option<String> {
        self.0.author()
    }

    pub fn is_node(&self) -> bool {
        matches!(self.0, Caller::Node(_))
    }

    /// The id of the commit that a Git source has applied.
    pub fn commit(&self) -> Option<&str> {
        if let Caller::Source { commit, .. } = &self.0 { Some(commit.as_str()) } else { None }
    }

    /// Whether it is the operator or person `wanted`, or any of them for `*`. A person's provider may be left out. The name of a
    /// Git source stands for all its commits.
    pub fn is_named(&self, wanted: &str) -> bool {
        matches!(&self.0, Caller::Person { name, .. } if name.eq_ignore_ascii_case(wanted))
            || matches!(&self.0, Caller::Source { source, .. } if source.as_str() == wanted)
            || self.operator().is_some_and(|own| wanted == "*" || own == wanted)
    }
}

impl fmt::Display for ShownCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl JournalReader {
    pub fn open(
        ledger: &AnyLedger,
        audience: JournalScope,
        after: Revision,
    ) -> Result<Self, WatchError> {
        Ok(Self { events: ledger.watch(after)?, ledger: ledger.clone(), audience })
    }

    /// Continues after an earlier revision.
    pub fn return_to(&mut self, after: Revision) -> Result<(), WatchError> {
        self.ledger.watch(after).map(|events| self.events = events)
    }

    /// The last revision that was read.
    pub fn position(&self) -> Revision {
        self.events.position()
    }

    /// The next entry, if there is one already.
    pub fn try_next(&mut self) -> Option<Result<JournalEntry, WatchError>> {
        Some(self.events.try_next()?.map(|event| self.shown(event)))
    }

    fn shown(&self, event: WatchEvent) -> JournalEntry {
        let (revision, time) = (event.revision, event.time);
        let (mut caller, mut changes) = (event.caller.clone(), event.changes.clone());
        let Some(own) = &self.audience.tenant else {
            return JournalEntry { revision, time, caller: ShownCaller(caller), changes };
        };
        let is_foreign =
            |change: &RowChange| tenant_of(&change.key).is_some_and(|tenant| tenant != own);
        if self.audience.begins.is_some_and(|begins| time < begins) {
            (caller, changes) = (Caller::System, Arc::default());
        } else if changes.iter().any(is_foreign) {
            if self.is_stranger(&caller, own) {
                caller = Caller::System;
            }
            if !PlantedBug::ShowOtherTenants.is_planted() {
                changes = changes.iter().filter(|change| !is_foreign(change)).cloned().collect();
            }
        }
        JournalEntry { revision, time, caller: ShownCaller(caller), changes }
    }

    fn is_stranger(&self, caller: &Caller, own: &Name) -> bool {
        match caller {
            Caller::Agent { tenant, .. } | Caller::Source { tenant, .. } => tenant != own,
            Caller::Operator(_) | Caller::Person { .. } => {
                self.ledger.read(|state| !state.has_role_in(caller, own))
            }
            Caller::System | Caller::Node(_) => false,
        }
    }
}

/// The tenant whose viewers may see a row; `None` for rows of the whole cluster, role bindings and
/// tokens.
pub fn tenant_of(key: &Key) -> Option<&Name> {
    match key {
        Key::Tenant(tenant)
        | Key::Host(tenant, _)
        | Key::Cluster(tenant, _)
        | Key::Image(tenant, _)
        | Key::Package(tenant, ..)
        | Key::Deployment(tenant, _)
        | Key::DeploymentCluster(tenant, ..)
        | Key::Object(tenant, ..)
        | Key::Delivery(tenant, _)
        | Key::Sync(tenant, _)
        | Key::Content(tenant, ..) => Some(tenant),
        Key::Job(key) => Some(&key.tenant),
        Key::Task(key) | Key::TaskRun(key, _) => Some(&key.tenant),
        Key::Volume(key) => Some(&key.tenant),
        Key::Alert(key) => Some(&key.tenant),
        Key::Backup(key) => Some(&key.tenant),
        Key::Release(key) => Some(&key.tenant),
        Key::Run(key) => Some(&key.release.tenant),
        Key::Binding(..)
        | Key::Token(_)
        | Key::Provider(_)
        | Key::Node(_)
        | Key::Tombstone(..)
        | Key::Request(_)
        | Key::RemovedNode(_)
        | Key::ClusterList(..)
        | Key::Frozen(..) => None,
    }
}
