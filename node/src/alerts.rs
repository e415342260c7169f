//! Announces the problems of tenants by their notifiers. The owner of a tenant does this work.
//!
//! Reading order: `incidents` (when the cases of one cause fire and resolve), `silences`, `evaluate` (all alerts of a tenant),
//! `deliver` (from the log to a receiver), `message`, `last_lines` and `send` (what is sent, and how), `list`
//! (alerts for people), `heartbeat`.

mod deliver;
pub(crate) mod evaluate;
mod heartbeat;
mod incidents;
mod last_lines;
pub(crate) mod list;
pub(crate) mod message;
pub(crate) mod send;
mod silences;
#[cfg(test)]
mod tests;

use actors::ownership::{live_nodes, tenant_owner};
use deliver::Courier;
use evaluate::Evaluator;
use model::{AlertCommand, Caller, Name, NodeId, ObjectKind, State, Timestamp, Uid};
use node_core::{NodeContext, blocking::aside, limits::QuotaOwner};
use node_fleet::{FleetView, RouteFacts};
use send::Sender;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

/// Longest time until a node takes up a new notifier or tenant, in ms.
const LOOK_MS: u64 = 5_000;
/// Hosts, clusters and jobs of a state that is evaluated within a few milliseconds.
const EVALUATE_HERE_ROWS: usize = 500;

/// One task. Each notifier has its own, so that a receiver that hangs delays nothing else.
enum Work {
    Evaluate { tenant: Name },
    Deliver { tenant: Name, notifier: Name },
}

/// Keeps a loop running for each tenant and notifier that this node owns.
pub fn start(context: &NodeContext, sender: Arc<dyn Sender>) {
    context.background("alerts").start(context, move |context| run(context, sender.clone()));
}

async fn run(context: NodeContext, sender: Arc<dyn Sender>) {
    let pause = Duration::from_millis(context.config.alerts.evaluate_every_ms.min(LOOK_MS));
    let mut tasks = BTreeMap::<Uid, AbortOnDropHandle<()>>::new();
    loop {
        let (state, now) = context.fork();
        let wanted = work_of(&state, context.node_id, now);
        drop(state);
        tasks.retain(|uid, _| wanted.contains_key(uid));
        for (uid, work) in wanted {
            tasks.entry(uid).or_insert_with(|| {
                AbortOnDropHandle::new(match work {
                    Work::Evaluate { tenant } => {
                        let own = context.background("alerts").of_tenant(&tenant);
                        let sender = sender.clone();
                        own.start(&context, move |context| {
                            watch(context, sender.clone(), tenant.clone())
                        })
                    }
                    Work::Deliver { tenant, notifier } => {
                        let own =
                            context.background(&format!("notifiers/{notifier}")).of_tenant(&tenant);
                        let (context, sender) = (context.clone(), sender.clone());
                        own.start(&Courier { context, sender, tenant, notifier, uid }, Courier::run)
                    }
                })
            });
        }
        sleep(pause).await;
    }
}

fn is_owner(state: &State, node: NodeId, tenant: &Name) -> bool {
    tenant_owner(&live_nodes(state, node), tenant) == Some(node)
}

/// The tasks of a node, by the uids of their tenants and notifiers.
fn work_of(state: &State, node: NodeId, now: Timestamp) -> BTreeMap<Uid, Work> {
    let mut all = BTreeMap::new();
    for (tenant, row) in state.tenants.iter() {
        let has_work = state.notifiers(tenant).next().is_some()
            || state.old_silences(tenant, now).next().is_some();
        if has_work && is_owner(state, node, tenant) {
            all.insert(row.meta.uid, Work::Evaluate { tenant: tenant.clone() });
            for row in state.objects_of(tenant, ObjectKind::Notifier) {
                let (tenant, notifier) = (tenant.clone(), row.meta.name.clone());
                all.insert(row.meta.uid, Work::Deliver { tenant, notifier });
            }
        }
    }
    all
}

/// Evaluates a tenant again and again, and sends its heartbeats while that succeeds.
async fn watch(context: NodeContext, sender: Arc<dyn Sender>, tenant: Name) {
    let (mut evaluator, evaluated) = (Evaluator::default(), Notify::new());
    let evaluations = async {
        loop {
            match Box::pin(evaluate(&context, &tenant, &mut evaluator)).await {
                Ok(()) => evaluated.notify_one(),
                Err(error) => {
                    tracing::info!(%tenant, error = error.message(), "could not evaluate alerts");
                }
            }
            sleep(Duration::from_millis(context.config.alerts.evaluate_every_ms)).await;
        }
    };
    let heartbeats = Box::pin(heartbeat::run(&context, &*sender, &tenant, &evaluated));
    futures::future::join(evaluations, heartbeats).await;
}

async fn evaluate(
    context: &NodeContext,
    tenant: &Name,
    evaluator: &mut Evaluator,
) -> Result<(), Status> {
    // A node that is cut off has an old state, in which new outages are missing.
    context.linearize(context.longest()).await?;
    let (state, now) = context.fork();
    if !is_owner(&state, context.node_id, tenant) {
        return Ok(());
    }
    let is_small =
        state.hosts.len() + state.clusters.len() + state.jobs.len() <= EVALUATE_HERE_ROWS;
    let turn = if is_small {
        None
    } else {
        let party = QuotaOwner::Tenant(tenant.clone());
        Some(context.turns.views.wait(&party, 1, context.longest()).await?)
    };
    let (mut own, node, tenant) = (std::mem::take(evaluator), context.clone(), tenant.clone());
    let work = move || {
        let _turn = turn;
        let routes = RouteFacts::of(&node, &state, &tenant);
        let control = node.control_problems();
        let view = FleetView::new(&state, &tenant, now);
        let facts = node_fleet::FleetFacts::kept(&node, view);
        let view = FleetView {
            routes: Some(&routes),
            control: Some(&control),
            facts: Some(&facts),
            ..view
        };
        let commands = own.evaluate(view, &node.config.alerts);
        (own, commands)
    };
    let (own, commands) = if is_small { work() } else { aside(work).await? };
    *evaluator = own;
    for command in commands {
        propose(context, command).await?;
    }
    Ok(())
}

async fn propose(context: &NodeContext, command: AlertCommand) -> Result<(), Status> {
    context.decided(Caller::System, None, command.into(), context.longest()).await.map(drop)
}
