//! Events about deletions in two phases.

use super::StateWriter;
use crate::{Deletion, Key, Meta, Name};

impl StateWriter<'_> {
    pub(super) fn deletion_requested(&mut self, key: &Key, force: bool) {
        let requested_at = self.context.time;
        let moves_data = !self.is_before(18)
            && matches!(key, Key::Host(tenant, host) if self.state.has_successor(tenant, host));
        self.change_meta(key, |meta| match &mut meta.deletion {
            Some(deletion) => deletion.force |= force,
            None => {
                let (waiting_on, keep_releases) = Default::default();
                let moves_data = moves_data.into();
                let deletion =
                    Deletion { requested_at, force, waiting_on, keep_releases, moves_data };
                meta.deletion = Some(Box::new(deletion));
            }
        });
        if let Key::Deployment(tenant, deployment) = key {
            self.mark_deployment_clusters(tenant, deployment);
        }
    }

    pub(super) fn keep_releases(&mut self, tenant: &Name, cluster: &Name) {
        self.change_meta(&Key::Cluster(tenant.clone(), cluster.clone()), |meta| {
            meta.deletion.iter_mut().for_each(|deletion| deletion.keep_releases.0 = true);
        });
    }

    pub(super) fn deletion_waits(&mut self, key: &Key, waiting_on: &[String]) {
        self.change_meta(key, |meta| {
            if let Some(deletion) = &mut meta.deletion {
                deletion.waiting_on = waiting_on.to_vec();
            }
        });
    }

    /// Changes the envelope of a resource with two-phase deletion.
    fn change_meta(&mut self, key: &Key, change: impl FnOnce(&mut Meta)) {
        let context = self.context;
        let change = |meta: &mut Meta| {
            change(meta);
            meta.touch(context);
        };
        match key {
            Key::Tenant(tenant) => self.change_tenant(tenant, |row| change(&mut row.meta)),
            Key::Host(tenant, host) => self.change_host(tenant, host, |row| change(&mut row.meta)),
            Key::Cluster(tenant, cluster) => {
                self.change_cluster(tenant, cluster, |row| change(&mut row.meta));
            }
            Key::Deployment(tenant, deployment) => {
                self.change_deployment(tenant, deployment, |row| change(&mut row.meta));
            }
            // The other kinds are deleted at once.
            _ => {}
        }
    }
}
