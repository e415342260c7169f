//! Keeps the files of the routing table in step with the jobs of this host.

use std::net::SocketAddr;
use std::time::Duration;

use api::v1::{self, agent_message::Message};
use storage::Disk;

use super::AgentLoop;
use crate::control::message;
use crate::host::listeners::only_loopback;
use crate::reconcile::Step;
use crate::routes::{ReadyCopies, place_of};

impl<D: Disk> AgentLoop<D> {
    pub(super) fn accept_routing(&mut self, table: v1::RoutingTable) {
        let revision = Some(table.revision).filter(|revision| *revision > 0);
        match api::convert::route::table_from_proto(table) {
            Ok(table) => {
                self.routes.receive(table);
                self.routes_untold = revision;
                self.certificates.is_current = false;
            }
            Err(rejection) => tracing::error!(%rejection.message, "could not read the routes"),
        }
    }

    /// Writes the files if the table or a copy on this host has changed.
    pub(super) async fn publish_routes(&mut self) {
        self.hear_peers();
        if self.routes.has_copies() {
            self.routes.set_own(self.ready_copies());
        }
        let unwritten = self.routes.take_unwritten(self.deps.driver.boottime_ms());
        self.rest.awaits_listeners |= unwritten.is_some();
        unwritten.iter().for_each(|table| self.announce_replicas(table));
        Box::pin(self.follow_peers()).await;
        if let Some(table) = unwritten
            && let Err(error) = self.deps.driver.write_routes(table, self.certificates.mark()).await
        {
            tracing::warn!(%error, "could not write the routes");
            self.rest.has_work_left = true;
            return self.routes.mark_unwritten();
        }
        if let Some(out) = &self.out {
            self.routes_untold.take_if(|&mut revision| {
                let written = Message::RoutesWritten(v1::RoutesWritten { revision });
                out.urgent.try_send(message(written)).is_ok()
            });
        }
    }

    /// Notes the running jobs that no proxy can reach, because they listen on loopback only.
    pub(super) fn find_hidden_ports(&mut self) {
        let (mut listeners, mut awaits) = (None::<Vec<SocketAddr>>, false);
        for (key, found) in &mut self.found {
            let mut is_closed = false;
            found.loopback = self.routes.routed_ports(key).into_iter().find_map(|(address, port)| {
                let listeners = listeners.get_or_insert_with(|| self.deps.driver.listeners());
                is_closed |= listeners.iter().all(|socket| socket.port() != port);
                let socket = only_loopback(listeners, (address, port))?;
                Some(format!("listens only on {socket}, but proxies connect to {address}: let it listen on all addresses"))
            });
            awaits |= found.is_up() && (is_closed || found.loopback.is_some());
        }
        self.rest.awaits_listeners = awaits;
    }

    fn ready_copies(&self) -> ReadyCopies {
        let ready =
            self.found.iter().filter(|(key, found)| found.is_ready(self.busy.get(key).copied()));
        let copies = ready.filter_map(|(key, found)| {
            let job = self.log.state().job(key)?;
            let may_defer = job.order.as_ref().filter(|_| *job.update.rules.stops_when_idle);
            job.running_order().or(may_defer)?;
            if self.awaits_dump(key) {
                return None;
            }
            let launch = job
                .launch
                .as_ref()
                .filter(|launch| launch.workload.spec_revision == found.spec_revision);
            let ports = launch.map(|launch| {
                let ports = launch.workload.serving.ports.iter();
                let ports = ports.filter(|(name, _)| launch.workload.process.is_routable(name));
                ports.filter_map(|(name, number)| Some((name.clone(), (*number)?))).collect()
            });
            Some((place_of(key), ports))
        });
        copies.collect()
    }

    /// The time for which a step waits, so that all proxies stop sending requests to its job first.
    pub(super) fn drain_time(&self, step: &Step) -> Duration {
        match step {
            Step::Stop { key, .. } | Step::Replace { key, .. } => {
                let (longest, now) =
                    (self.config.work.route_drain_ms, self.deps.driver.boottime_ms());
                Duration::from_millis(self.routes.drain_ms(key, longest, now))
            }
            _ => Duration::ZERO,
        }
    }
}
