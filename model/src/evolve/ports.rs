//! Notes the ports that jobs give up, and the routing tables that hosts confirm.

use super::StateWriter;
use crate::{FreedPort, Job, JobKey, Name, Revision, job::ports::range};

/// The host, name and number of each port of a job's copies that a route can use.
fn ports_of(job: &Job) -> impl Iterator<Item = (&Name, &Name, u16)> {
    job.placements.iter().flat_map(|copy| {
        let ports = copy.scheduled.ports.as_deref().into_iter().flatten();
        let ports = ports.filter(|(name, _)| copy.scheduled.workload.process.is_routable(name));
        ports.map(|(name, number)| (&copy.host, name, *number))
    })
}

impl StateWriter<'_> {
    /// Notes the ports that a job loses by a change. The proxy of a single host learns of it with the job's order.
    pub(super) fn note_freed_ports(&mut self, key: &JobKey, after: &Job) {
        if self.is_before(15) {
            return;
        }
        let before = self.state.jobs.get(key);
        let lost = before.into_iter().flat_map(ports_of);
        let lost = lost.filter(|port| ports_of(after).all(|kept| kept != *port));
        let lost: Vec<_> =
            lost.map(|(host, name, number)| (host.clone(), name.clone(), number)).collect();
        for (host, name, number) in lost {
            let (state, tenant) = (&self.state, &key.tenant);
            let cluster = state.cluster(tenant, &key.cluster);
            if cluster.is_some_and(|row| row.spec.members.iter().any(|other| *other != host))
                && state.host(tenant, &host).is_some_and(|row| range(row).contains(&number))
            {
                let port = FreedPort { number, job: key.clone(), name, at: self.context.revision };
                self.change_host(tenant, &host, |row| {
                    row.freed_ports.retain(|earlier| earlier.number != number);
                    row.freed_ports.push(port);
                });
            }
        }
    }

    pub(super) fn routes_confirmed(
        &mut self,
        (tenant, host): (&Name, &Name),
        revision: Revision,
        released: &[u16],
    ) {
        self.change_host(tenant, host, |row| {
            row.routes_at.0 = revision;
            row.freed_ports.retain(|port| !released.contains(&port.number));
        });
    }
}
