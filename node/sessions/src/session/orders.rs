//! Sends orders to the agent.

use super::{
    AgentGone, Session, host_config::SealedConfig, log_sinks, moves, restores, secrets, volumes,
};
use api::v1::{self, control_message};
use consensus::Ledger;
use model::{
    Assignment, HostAction, HostRun, HostState, JobKey, Maintenance, Name, ObjectKind, ObjectSpec,
    Order, PlantedBug, Revision, State, Timestamp, UpdateRules,
};
use std::{collections::BTreeMap, mem::replace, time::Duration};
use storage::Failpoint;

/// An operation that reaches its host within this time begins, also if its window has closed meanwhile.
const PROMPT_MS: u64 = 60_000;

/// After a restore, the first orders wait at most this long for the other hosts of the cluster.
const NEIGHBOURS_WAIT: Duration = Duration::from_secs(45);

/// The time between two looks at their reports.
pub(super) const RECHECK: Duration = Duration::from_millis(500);

/// Whether a tenant is being deleted, or is gone.
pub(super) fn is_deleted(state: &State, tenant: &Name) -> bool {
    state.tenants.get(tenant).is_none_or(|row| row.meta.deletion.is_some())
}

/// The jobs and routes that a host keeps after a restore.
#[derive(Default, PartialEq)]
pub(super) struct Kept {
    /// When a job gets a copy, its agent has to report it again.
    jobs: Vec<(JobKey, Option<Assignment>)>,
    deployments: Vec<Name>,
    unreported_hosts: Vec<Name>,
}

/// The parts of an order whose change the agent has to get. Default rules are left out.
pub(super) type OrderMark = (Assignment, Revision, bool, Option<Box<UpdateRules>>);

/// All that a host should have now.
struct DueOrders {
    /// The parts of the message that do not depend on earlier ones, and the log sinks.
    whole: v1::Orders,
    orders: Vec<Order>,
    tasks: Vec<std::sync::Arc<model::TaskOrder>>,
    backups: super::backups::BackupWork,
    secrets: BTreeMap<Name, secrets::Named>,
    machine: v1::MachineOrders,
    config: Option<Box<SealedConfig>>,
    marks: Vec<log_sinks::SinkMark>,
    kept: Kept,
}

impl Session {
    /// Sends all orders (`full`), or only those that changed since the last message.
    pub(super) async fn send_orders(&mut self, full: bool) -> Result<(), AgentGone> {
        let ledger = &self.sessions.context().ledger;
        let has_results = ledger.read(|state| self.backups.compare_results(state));
        self.backups.has_plan = ledger.read(|state| super::backups::has_plan(state, &self.host));
        if ledger.read(|state| self.volumes.compare_claims(state)) || has_results {
            self.propose_next();
        }
        let (tenant, host) = &self.host;
        // The orders of a backup would start jobs on old data, and stop those that have the newest.
        let may_wait = (full || self.awaits_data) && self.began_at.elapsed() < NEIGHBOURS_WAIT;
        let (request, awaits_others) = self.sessions.context().ledger.read(|state| {
            let request = state.owes_data(tenant, host).then(|| data_request(state));
            let awaits_others = may_wait && state.awaits_neighbours(tenant, host);
            (request, awaits_others || state.awaits_lost_leases(tenant, host))
        });
        let has_waited = replace(&mut self.awaits_data, request.is_some() || awaits_others);
        let was_asked = replace(&mut self.was_asked_for_data, request.is_some());
        if was_asked && request.is_none() {
            Box::pin(self.renew_after_report()).await?;
        }
        match request {
            Some(request) if !was_asked => {
                self.send(control_message::Message::DataRequest(request)).await
            }
            _ if self.awaits_data => Ok(()),
            _ if self.outdated.is_some() => Box::pin(self.send_standstill()).await,
            _ => self.send_present_orders(full || has_waited).await,
        }
    }

    /// Whether the host has a later session. Orders from this state could be newer than the first ones of that
    /// session, and the agent would then take its node for an outdated one.
    pub(super) fn is_superseded(&self, state: &State) -> bool {
        state.hosts.get(&self.host).is_some_and(|row| row.contact.session() > self.number)
    }

    /// Whether the agent has an order to stop a job once it is idle.
    pub(super) fn has_deferrable_stop(&self) -> bool {
        self.sent
            .values()
            .any(|(.., rules)| rules.as_ref().is_some_and(|rules| *rules.stops_when_idle))
    }

    /// Reads all orders from one state, because they depend on each other.
    fn read_orders(&self, state: &State, full: bool, now: Timestamp) -> DueOrders {
        let (tenant, host) = &self.host;
        let is_held = self.awaits_config(state);
        let (orders, tasks, backups, restores, moves) = if is_held {
            Default::default()
        } else {
            (
                state.orders(tenant, host),
                state.task_orders(tenant, host),
                state.backup_orders(tenant, host),
                restores::orders(state, &self.host),
                moves::orders(state, &self.host),
            )
        };
        let rehearses = state.host(tenant, host).is_some_and(|row| row.agent.feature_level >= 18);
        let rehearsals = if rehearses && !is_held {
            super::backups::rehearsals(state, &self.host, now)
        } else {
            Vec::new()
        };
        let others = secrets::other_workloads(&tasks, &rehearsals);
        let mut secrets = secrets::named_by(state, &self.host, &orders, &others);
        secrets::add_of_backups(state, tenant, &backups, &mut secrets);
        let used = secrets::used_by(state, &self.host, (&orders, &others), &backups);
        // The change of any configuration may end the wait.
        self.objects.set(used.filter(|_| !is_held));
        let unreported = state.awaited_on(tenant, state.cluster_of(tenant, host));
        let kept = Kept {
            jobs: state.kept_copies(tenant, host),
            deployments: state.kept_deployments(tenant, host),
            unreported_hosts: unreported.cloned().collect(),
        };
        let full = full || kept != self.kept_sent;
        let names = |all: &[Name]| all.iter().filter(|_| full).map(Name::to_string).collect();
        let sent = (self.sinks_sent.as_slice(), full);
        let (marks, log_sinks) = log_sinks::since(state, &self.host, sent, now);
        let whole = v1::Orders {
            full,
            revision: state.globals.revision.0,
            delete_volumes: volumes::deletions(state, &self.host),
            superseded_volumes: volumes::superseded(state, &self.host),
            restores,
            moves,
            log_sinks,
            kept_jobs: (kept.jobs.iter().filter(|_| full))
                .map(|(key, _)| api::convert::job::key_to_proto(key))
                .collect(),
            kept_deployments: names(&kept.deployments),
            unreported_hosts: names(&kept.unreported_hosts),
            tenant_deleted: is_deleted(state, tenant),
            ..Default::default()
        };
        let mut machine = machine_orders(state, (tenant, host), state.time_at(now));
        if !orders.is_empty() || !tasks.is_empty() {
            machine.network_key = self.network_key(state).into();
        }
        let config = SealedConfig::read(state, &self.host).map(Box::new);
        let backups = (backups, rehearsals);
        DueOrders { whole, orders, tasks, backups, secrets, machine, config, marks, kept }
    }

    /// The key of the shared networks of the host's cluster; empty if the host gets none.
    fn network_key(&self, state: &State) -> Vec<u8> {
        let (tenant, host) = &self.host;
        let cluster = state.routed_cluster(tenant, host).filter(|_| !state.is_before(18));
        let Some(cluster) = cluster else { return Vec::new() };
        let keys = self.sessions.context().authority.sealing_keys();
        keys.digest(&["network", tenant.as_str(), cluster.as_str()], b"").to_vec()
    }

    fn with_open_config(&self, mut due: DueOrders) -> DueOrders {
        let (context, tenant) = (self.sessions.context(), &self.host.0);
        due.machine.config = due.config.take().map(|config| config.open(context, tenant));
        due
    }

    async fn send_present_orders(&mut self, full: bool) -> Result<(), AgentGone> {
        let ledger = &self.sessions.context().ledger;
        let now = self.sessions.context().clock.now();
        self.objects.set(None);
        let due = ledger
            .read(|state| (!self.is_superseded(state)).then(|| self.read_orders(state, full, now)));
        let Some(due) = due else { return Ok(()) };
        let DueOrders { whole, orders, tasks, backups, secrets, machine, marks, kept, .. } =
            self.with_open_config(due);
        let full = whole.full;
        (self.sinks_sent, self.kept_sent) = (marks, kept);
        let (backups, rehearsals) = self.backups.news(backups, full);
        let fork = (full || self.routing.is_due()).then(|| ledger.read(State::clone));
        let tables = &self.sessions.inner.route_tables;
        let update = fork.map(|state| self.routing.update(tables, (&state, &self.host), full));
        let (routing, routing_changes) = update.unwrap_or_default();
        let (mut changed, removed) = self.difference(&orders, full);
        let known_orders = take_known(&mut changed, std::mem::take(&mut self.known_orders));
        if full {
            self.secrets_sent.clear();
        }
        // Before the orders, so that the jobs can start at once.
        self.send_secrets(secrets).await?;
        let has_news = tasks != self.tasks_sent || full && !tasks.is_empty();
        self.tasks_sent = tasks;
        let tasks = self.tasks_sent.iter().map(|order| api::convert::task::order_to_proto(order));
        let tasks = has_news.then(|| v1::TaskOrders { orders: tasks.collect() });
        let before = replace(&mut self.machine_sent, machine.clone());
        let machine =
            Some(machine).filter(|now| *now != if full { Default::default() } else { before });
        if !full
            && !has_news
            && machine.is_none()
            && routing.is_none()
            && routing_changes.is_none()
            && whole.log_sinks.is_none()
            && backups.is_none()
            && rehearsals.is_none()
            && changed.is_empty()
            && removed.is_empty()
            && (&whole.restores, &whole.moves) == (&self.restores.sent, &self.moves.sent)
            && (&whole.delete_volumes, &whole.superseded_volumes)
                == (&self.deletions_sent, &self.superseded_sent)
        {
            return Ok(());
        }
        self.restores.sent.clone_from(&whole.restores);
        self.moves.sent.clone_from(&whole.moves);
        self.deletions_sent.clone_from(&whole.delete_volumes);
        self.superseded_sent.clone_from(&whole.superseded_volumes);
        let failpoints = self.sessions.context().ledger.failpoints();
        failpoints.pass(Failpoint::OrdersBeforeSend).await;
        let orders = v1::Orders {
            machine,
            orders: changed,
            known_orders,
            removed,
            tasks,
            routing,
            routing_changes,
            backups,
            rehearsals,
            ..whole
        };
        self.send(control_message::Message::Orders(orders)).await
    }

    /// The orders that the agent lacks, and those that it has to forget. Notes them as sent.
    fn difference(
        &mut self,
        orders: &[Order],
        full: bool,
    ) -> (Vec<v1::Order>, Vec<v1::OrderRemoved>) {
        let mark = |order: &Order| {
            let rules = (order.rules != Default::default()).then(|| Box::new(order.rules.clone()));
            (order.assignment, order.scheduled.revision, order.data_elsewhere, rules)
        };
        let now: BTreeMap<_, _> =
            orders.iter().map(|order| (order.key.clone(), mark(order))).collect();
        let news = |order: &&Order| full || self.sent.get(&order.key) != now.get(&order.key);
        let changed =
            orders.iter().filter(news).map(api::convert::session::order_to_proto).collect();
        let forgets = full || PlantedBug::ForgetRemovals.is_planted();
        let gone = self.sent.iter().filter(|(key, _)| !forgets && !now.contains_key(key));
        let removed = gone
            .map(|(key, (assignment, ..))| {
                api::convert::session::removed_to_proto(key, *assignment)
            })
            .collect();
        self.sent = now;
        (changed, removed)
    }
}

/// Removes the orders that the agent knows, and returns their digests.
fn take_known(orders: &mut Vec<v1::Order>, mut known: Vec<u64>) -> Vec<u64> {
    let mut taken = Vec::new();
    if !known.is_empty() {
        known.sort_unstable();
        orders.retain(|order| {
            let digest = api::convert::session::order_digest(order);
            known.binary_search(&digest).inspect(|_| taken.push(digest)).is_err()
        });
    }
    taken
}

fn data_request(state: &State) -> v1::DataRequest {
    let lost = state.globals.lost.iter();
    let lost = lost.map(|lost| v1::LostRevisions { after: lost.after.0, before: lost.before.0 });
    v1::DataRequest { lost: lost.collect() }
}

/// `None` until the host listens.
fn peer(row: &model::Host) -> Option<v1::HostPeer> {
    Some(v1::HostPeer {
        name: row.meta.name.to_string(),
        key: row.agent_key?.0.to_vec().into(),
        addresses: row.agent.addresses.clone(),
        port: row.peer_port()?.into(),
        in_contact: matches!(row.contact, model::Contact::Connected { .. }),
    })
}

pub(super) fn machine_orders(
    state: &State,
    (tenant, host): (&Name, &Name),
    now: Timestamp,
) -> v1::MachineOrders {
    let Some(row) = state.host(tenant, host).filter(|row| row.state == HostState::Onboarded) else {
        return Default::default();
    };
    let operation = row.present_run().and_then(|run| {
        match state.object(tenant, ObjectKind::Operation, &run.operation)? {
            ObjectSpec::Operation(operation) => Some(operation),
            _ => None,
        }
    });
    let is_urgent = operation.is_some_and(|operation| operation.ignores_windows(row));
    let is_late = row.present_run().is_some_and(|run: &HostRun| {
        !is_urgent
            && run.since.plus_ms(PROMPT_MS) < now
            && Maintenance::new(state, tenant, now).of_host(host, false).is_some()
    });
    let model::UpcomingImages { due, uses } = state.upcoming_images(tenant, host);
    v1::MachineOrders {
        is_late,
        is_frozen: is_late && Maintenance::new(state, tenant, now).is_frozen(host),
        is_urgent,
        has_admins_program: row.present_run().is_some_and(|run| {
            matches!(run.action, HostAction::Upgrade(image) if state.is_admins_program(tenant, image))
        }),
        download_bytes_per_second: state.download_rate_of(tenant, host).unwrap_or(0),
        kubernetes: operation
            .and_then(|own| api::convert::operation::kubernetes_order(state, (tenant, host), own)),
        peers: state
            .peers_of(tenant, host)
            .map(|all| v1::HostPeers { hosts: all.filter_map(peer).collect() }),
        cluster_addresses: state.cluster_addresses_for(tenant, host),
        keeps_addresses: state.has_cluster_ports(tenant, host) && state.keeps_cluster_addresses(tenant, host),
        network_key: Default::default(),
        config: None,
        prefetch: due.iter().map(ToString::to_string).collect(),
        image_uses: uses.into_iter().map(|(own, image)| (own, image.to_string())).collect(),
        run: row.present_run().map(|run| v1::HostRun {
            text: String::new(),
            ..api::convert::operation::run_to_proto(host, run)
        }),
    }
}
