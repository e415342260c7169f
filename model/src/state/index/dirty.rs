//! Notes of written rows.

use super::{DeploymentClusterKey, ScopedName};
use crate::Name;
use std::collections::BTreeSet;

/// Written rows whose derived rows and deletions must be checked before the command ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyRows {
    pub(crate) tenants: BTreeSet<Name>,
    pub(crate) hosts: BTreeSet<ScopedName>,
    pub(crate) clusters: BTreeSet<ScopedName>,
    pub(crate) deployments: BTreeSet<ScopedName>,
    pub(crate) deployment_clusters: BTreeSet<DeploymentClusterKey>,
    /// Deployments of which all clusters are to be checked. Each is listed once, however often a command asks for it.
    pub(crate) all_clusters_of: BTreeSet<ScopedName>,
    /// Clusters whose own rows were written, so that other tasks may match them.
    pub(crate) written_clusters: BTreeSet<ScopedName>,
    pub(crate) task_clusters: BTreeSet<ScopedName>,
    pub(crate) task_owners: BTreeSet<(Name, crate::TaskOwner)>,
}

impl DirtyRows {
    /// Whether no row is left to check.
    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
            && self.hosts.is_empty()
            && self.clusters.is_empty()
            && self.deployments.is_empty()
            && self.deployment_clusters.is_empty()
            && self.all_clusters_of.is_empty()
            && self.written_clusters.is_empty()
            && self.task_clusters.is_empty()
            && self.task_owners.is_empty()
    }
}
