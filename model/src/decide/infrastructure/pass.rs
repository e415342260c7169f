//! Queues and ends the runs of an operation in steps, if it has many hosts.

use crate::{
    Contact, Host, HostRunState, Name, Object, ObjectKind, ObjectSpec, Uid, decide::Decision,
};

/// Whether a host had joined when an operation was created.
fn had_joined(host: &Host, operation: &Object) -> bool {
    host.meta.uid.revision <= operation.meta.uid.revision
        && !matches!(host.contact, Contact::Connected { session: 1, since, .. } if since > operation.meta.created_at)
}

impl Decision<'_> {
    fn members_of(&self, tenant: &Name, clusters: &[Name]) -> Vec<Name> {
        let rows = clusters.iter().filter_map(|name| self.state.cluster(tenant, name));
        rows.flat_map(|row| &row.spec.members).cloned().collect()
    }

    /// Queues a new operation on the hosts of some clusters, or with `None` on all hosts that still lack it.
    pub(in crate::decide) fn queue_in(
        &mut self,
        tenant: &Name,
        name: &Name,
        clusters: Option<&[Name]>,
    ) {
        let at = (tenant.clone(), ObjectKind::Operation, name.clone());
        let Some(row) = self.state.objects.get_arc(&at).cloned() else { return };
        let ObjectSpec::Operation(operation) = &row.spec else { return };
        let hosts: Vec<Name> = match clusters {
            Some(clusters) => self.members_of(tenant, clusters),
            None => {
                self.state.hosts_for(tenant, operation).map(|host| host.meta.name.clone()).collect()
            }
        };
        let is_due = |host: &Host| {
            operation.includes(host)
                && had_joined(host, &row)
                && host.runs.iter().all(|run| run.uid != row.meta.uid)
        };
        for host in hosts {
            if self.state.host(tenant, &host).is_some_and(is_due) {
                // Its room was checked before the first step.
                drop(self.queue_run(tenant, &host, &row));
            }
        }
    }

    /// Skips the waiting runs of a deleted operation on the hosts of some clusters, or with `None` on all.
    pub(in crate::decide) fn skip_in(
        &mut self,
        tenant: &Name,
        uid: Uid,
        clusters: Option<&[Name]>,
    ) {
        let hosts: Vec<Name> = match clusters {
            Some(clusters) => self.members_of(tenant, clusters),
            None => {
                let waiting = self.state.runs_in(tenant, uid, HostRunState::Waiting);
                waiting.map(|(host, _)| host.meta.name.clone()).collect()
            }
        };
        for host in hosts {
            self.change_run(
                tenant,
                &host,
                |run| run.uid == uid && run.state == HostRunState::Waiting,
                (HostRunState::Skipped, "the operation was deleted"),
            );
        }
    }
}
