//! Handles messages from control, and the start and end of sessions.

use std::time::Duration;

use api::v1::{self, control_message::Message};
use model::{OnDisconnect, PlantedBug, Revision};
use storage::{Disk, Failpoint};
use tokio::time::Instant;

use super::{AgentLoop, RunError, SLEEP_MS_MAX};
use crate::agent_state::{OrderSet, StaleOrders, StateRecord};
use crate::backups::BackupRunner;
use crate::drivers::guarded::former;
use crate::host::naming::DataFolder;
use crate::host_files::blocking;
use crate::moves::MoveRunner;
use crate::reconcile::LeaseState;
use crate::session::SessionEvent;

impl<D: Disk> AgentLoop<D> {
    /// Handles one session event.
    pub(super) async fn on_session_event(&mut self, event: SessionEvent) -> Result<(), RunError> {
        let is_message = matches!(event, SessionEvent::Received(_));
        match event {
            SessionEvent::Opened(out, peers) => {
                self.out = Some(out);
                self.machine.told = None;
                self.forget_session();
                self.last_lines.reset();
                self.lease.begin_session();
                self.learn_nodes(peers).await;
                self.refresh_profile();
            }
            SessionEvent::Closed => {
                self.out = None;
                self.forget_session();
                self.logs.interrupt();
            }
            SessionEvent::ManyHosts => self.reporter.note_many_hosts(),
            SessionEvent::Metered => self.last_lines.is_metered = true,
            SessionEvent::Renewing { sequence, at_boot_ms } => {
                self.lease.sent(sequence, at_boot_ms)
            }
            SessionEvent::Received(Message::Orders(orders)) => {
                self.delete_logs_with_tenant(&orders).await;
                self.accept_orders(orders).await?;
            }
            SessionEvent::Received(Message::Secrets(sent)) => self.receive_secrets(sent).await?,
            SessionEvent::Received(Message::LeaseGranted(grant)) => {
                self.accept_grant(&grant).await;
            }
            SessionEvent::Renewed { at_boot_ms, ttl_ms } => {
                if let Some(until) = self.lease.extend(at_boot_ms, ttl_ms) {
                    self.extend_lease(until, ttl_ms).await;
                }
            }
            SessionEvent::Received(Message::ReportsTaken(taken)) => {
                if let Some(through) = self.reporter.taken(&taken) {
                    self.log.remember(&[StateRecord::Sent { through }]).await?;
                }
            }
            SessionEvent::Received(Message::LogRequest(asked)) => {
                if let Some(out) = &self.out {
                    let masks = self.masks();
                    self.logs.start(asked, out.bulk.clone(), masks);
                }
            }
            SessionEvent::Received(Message::LastLinesRequest(asked)) => {
                self.last_lines.on_request(asked).await
            }
            SessionEvent::Received(Message::UsageRequest(asked)) => self.send_usage(asked),
            SessionEvent::Received(Message::DataRequest(asked)) => self.report_data(&asked).await,
            SessionEvent::Received(Message::MissingTaken(taken)) => {
                self.volumes.give_up(taken.names).await
            }
            SessionEvent::Received(Message::TaskReportTaken(_)) => self.tasks.taken(),
            SessionEvent::Received(Message::LogMore(more)) => self.logs.more(&more),
            SessionEvent::Received(Message::LogReceipt(receipt)) => self.logs.confirm(&receipt),
            SessionEvent::Received(Message::Peers(now)) => self.learn_nodes(now.peers).await,
            SessionEvent::Received(Message::LogCancel(asked)) => self.logs.cancel(asked.id),
            // `SessionClient` handles these.
            SessionEvent::Received(
                Message::Welcome(_) | Message::Goodbye(_) | Message::ExecRequest(_),
            ) => {}
        }
        if is_message && self.orders_received {
            self.peers.control_heard_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Jobs that still run leave their logs later. Control repeats the order with each rejected session.
    async fn delete_logs_with_tenant(&self, orders: &v1::Orders) {
        let is_real = self.hello.borrow().profile.facts.forwards_logs();
        // An outdated node does not know the tenants that came after it.
        let is_current = orders.revision >= self.log.state().orders_revision().0;
        if !(orders.tenant_deleted && is_current && is_real) {
            return;
        }
        let data = self.config.data.clone();
        if let Err(error) = blocking(move || former::delete_all(&data)).await {
            tracing::warn!(%error, "could not delete the logs of the deleted tenant");
        }
    }

    /// Drops what was true only within the last session.
    fn forget_session(&mut self) {
        (self.orders_received, self.peers.control_heard_at) = (false, None);
        self.executor.start_validity.session(false);
        self.data_gc.pause();
        self.volumes.reset();
        self.tasks.reset();
        self.backups.iter_mut().for_each(BackupRunner::reset);
        self.moves.iter_mut().for_each(MoveRunner::reset);
        self.rehearsals.reset();
        self.reporter.reset();
    }

    async fn accept_grant(&mut self, grant: &v1::LeaseGranted) {
        let until = self.lease.granted(grant.sequence, grant.ttl_ms);
        let quiet_until = until.filter(|_| grant.quiet_ms > 0);
        self.lease.aged_at_ms = quiet_until.map(|until| until - grant.ttl_ms / 4 * 3);
        if let Some(until) = until {
            self.extend_lease(until, grant.ttl_ms).await;
        }
    }

    /// The lease for a plan. A `stop` job that comes to a quiet host waits for the renewal that its order has caused,
    /// because it might have to stop before that.
    pub(super) fn lease_for_plan(&mut self, now_boot_ms: u64) -> LeaseState {
        let is_aged = self.lease.aged_at_ms.is_some_and(|at_ms| at_ms < now_boot_ms);
        match self.lease.at(now_boot_ms) {
            LeaseState::Alive { .. } if is_aged && has_stop_jobs(self.log.state()) => {
                LeaseState::Never
            }
            lease => lease,
        }
    }

    /// Passes a later end of the lease on to the guards.
    async fn extend_lease(&mut self, until: u64, ttl_ms: u64) {
        let now = self.deps.driver.boottime_ms();
        if self.lease.note_round_trip((now + ttl_ms).saturating_sub(until)) {
            self.refresh_profile();
        }
        let until = if PlantedBug::LeaseFromReceipt.is_planted() { now + ttl_ms } else { until };
        // Noted first, because the driver starts jobs under the current lease.
        self.executor.start_validity.granted(until, now);
        let points = self.deps.disk.failpoints();
        points.pass(Failpoint::AgentBeforeRenew).await;
        if let Err(error) = self.deps.driver.renew(until).await {
            tracing::warn!(%error, "could not write the lease for the guards");
        }
        points.pass(Failpoint::AgentAfterRenew).await;
    }

    /// Tells of `stop` jobs that the next break of a slow link would end.
    pub(super) fn add_link_problem(&self, facts: &mut model::Facts) {
        let mut ordered = self.log.state().jobs().filter_map(|(_, job)| job.order.as_ref());
        let is_at_risk = |workload: &model::Workload| {
            workload.on_disconnect == OnDisconnect::Stop && *workload.process.stop_after_ms == 0
        };
        if self.lease.is_link_slow() && ordered.any(|order| is_at_risk(&order.scheduled.workload)) {
            let name = "its link is too slow for `stop` jobs without stopAfter";
            let remedy = "a round trip takes more than a second, so each break ends them: set stopAfter, such as 2m";
            crate::host::add_component(facts, model::Component::PROBLEM, name, remedy);
        }
    }

    /// Sends due reports, after the volumes that control has to know first. Returns when there may be more to send.
    pub(super) fn send_reports(&mut self) -> Instant {
        let far = Instant::now() + Duration::from_millis(SLEEP_MS_MAX);
        let Some(out) = &self.out else { return far };
        self.last_lines.send(out, &*self.deps.driver, &*self.deps.clock);
        self.backups.iter_mut().for_each(|backups| backups.report(out));
        if let Some(backups) = &mut self.backups {
            self.volumes.hold_deletions(|due, present| backups.delete_copies_of(due, present));
        }
        let has_volumes = self.orders_received;
        let is_behind = has_volumes && !self.volumes.advance(self.log.state(), out);
        let scan_at = self.volumes.due().filter(|_| has_volumes).unwrap_or(far);
        self.moves.iter_mut().filter(|_| !is_behind).for_each(|moves| moves.report(out));
        if is_behind || self.log.state().is_disk_full() {
            return scan_at;
        }
        self.deps.disk.failpoints().reach(Failpoint::AgentBeforeReport);
        self.reporter.send(self.log.state(), out);
        self.tasks.report(out);
        self.reporter.due(self.log.state()).map_or(scan_at, |due| due.min(scan_at))
    }

    /// Writes and syncs new orders before the agent acts on them.
    async fn accept_orders(&mut self, mut orders: v1::Orders) -> Result<(), RunError> {
        let deletions = std::mem::take(&mut orders.delete_volumes);
        let superseded = std::mem::take(&mut orders.superseded_volumes);
        let tasks = orders.tasks.take().or(orders.full.then(Default::default));
        let machine = orders.machine.take().or(orders.full.then(Default::default));
        let routing = orders.routing.take().or(orders.full.then(Default::default));
        let log_sinks = orders.log_sinks.take().or(orders.full.then(Default::default));
        let backups = orders.backups.take().or(orders.full.then(Default::default));
        let rehearsals = orders.rehearsals.take().or(orders.full.then(Default::default));
        let (restores, moves) =
            (std::mem::take(&mut orders.restores), std::mem::take(&mut orders.moves));
        let kept_routes =
            [&mut orders.kept_deployments, &mut orders.unreported_hosts].map(std::mem::take);
        let orders = match order_set_of(orders) {
            Ok(orders) => orders,
            Err(rejection) => {
                // A newer control node sent an order that this build cannot decode. Earlier orders
                // stay in force.
                tracing::error!(%rejection.message, "could not read orders");
                return Ok(());
            }
        };
        self.deps.disk.failpoints().pass(Failpoint::AgentBeforeObey).await;
        let check = self.log.state().check_orders(&orders);
        for stale in &check.rejected {
            tracing::warn!(%stale, "rejected outdated orders");
        }
        self.restart_for_other_secrets(&check.records).await?;
        self.log.remember(&check.records).await?;
        let set_refused =
            check.rejected.iter().any(|stale| matches!(stale, StaleOrders::Set { .. }));
        self.orders_received |= orders.full && !set_refused;
        self.volumes.order(if set_refused { Vec::new() } else { deletions });
        if !set_refused {
            if orders.full {
                self.note_kept(&orders.kept, kept_routes);
            }
            self.volumes.supersede(superseded);
            self.accept_backups(backups, restores);
            self.accept_moves(moves);
            self.accept_rehearsals(rehearsals);
        }
        if let Some(machine) = machine.filter(|_| !set_refused) {
            self.machine.accept(&machine);
            self.peers.accept(machine.peers.as_ref());
            Box::pin(self.accept_cluster_addresses(&machine)).await;
            Box::pin(self.accept_download_rate(machine.download_bytes_per_second)).await;
        }
        if let Some(routing) = routing.filter(|_| !set_refused) {
            self.accept_routing(routing);
        }
        if let Some(log_sinks) = log_sinks.filter(|_| !set_refused) {
            Box::pin(self.accept_log_sinks(log_sinks)).await;
        }
        if let Some(tasks) = tasks.filter(|_| !set_refused) {
            self.accept_tasks(tasks);
        }
        self.withdraw_starts();
        self.executor.start_validity.session(self.orders_received);
        for order in &orders.orders {
            let (key, deployment) = (order.key.clone(), order.deployment);
            self.data_gc.mark_used(&DataFolder { key, deployment });
            self.check_for_data(&order.key).await;
        }
        self.forget_secrets().await;
        let state = self.log.state();
        // `false`: no receiver needs to wake up for this.
        self.hello.send_if_modified(|hello| {
            (hello.newest, hello.has_stop_jobs) = (state.orders_revision(), has_stop_jobs(state));
            false
        });
        Ok(())
    }

    fn accept_tasks(&mut self, tasks: v1::TaskOrders) {
        let orders = tasks.orders.into_iter().map(api::convert::task::order_from_proto);
        match orders.collect::<Result<Vec<_>, _>>() {
            Ok(tasks) => self.tasks.order(&tasks, self.deps.clock.now()),
            Err(rejection) => {
                tracing::error!(%rejection.message, "could not read the orders for tasks")
            }
        }
    }

    /// Saves the control nodes' addresses, and keeps those from the command line: one may be a DNS
    /// name that resolves to new nodes.
    async fn learn_nodes(&mut self, peers: Vec<v1::Peer>) {
        let configured = self.config.servers.iter().cloned();
        let addresses = peers.into_iter().map(|peer| peer.client_addr).chain(configured).collect();
        self.deps.control_nodes.learn(addresses);
        let known = self.deps.control_nodes.known();
        if known == self.saved_addresses {
            return;
        }
        let text = serde_json::to_vec(&known).unwrap_or_default();
        match self.deps.disk.replace_file(&self.config.servers_path(), text.into()).await {
            Ok(()) => self.saved_addresses = known,
            Err(error) => tracing::warn!(%error, "could not save the addresses of control nodes"),
        }
    }
}

fn order_set_of(orders: v1::Orders) -> Result<OrderSet, Box<model::Rejection>> {
    let v1::Orders { full, revision, orders, removed, kept_jobs, .. } = orders;
    let orders = orders.into_iter().map(api::convert::session::order_from_proto);
    let mut gone = Vec::with_capacity(removed.len());
    for removed in removed {
        let (key, _assignment) = api::convert::session::removed_from_proto(removed)?;
        gone.push(key);
    }
    let orders = orders.collect::<Result<_, _>>()?;
    let kept =
        kept_jobs.into_iter().map(|key| api::convert::job::key_from_proto("kept_jobs", Some(key)));
    let kept = kept.collect::<Result<_, _>>()?;
    Ok(OrderSet { full, revision: Revision(revision), orders, gone, kept })
}

/// Whether any ordered job ends with the lease.
pub(super) fn has_stop_jobs(state: &crate::agent_state::AgentState) -> bool {
    let mut ordered = state.jobs().filter_map(|(_, job)| job.order.as_ref());
    ordered.any(|order| order.scheduled.workload.on_disconnect == OnDisconnect::Stop)
}
