//! Runs a deployment on a copy of its data, in a closed network beside the live jobs.
//!
//! This file chooses the next order and keeps the results. `trial` carries one order out in the folder of `scratch`,
//! where `stack` runs the jobs and migrations that `units` describes. An interrupted rehearsal
//! begins again, and a mark in the folder limits how often.

mod scratch;
mod stack;
#[cfg(test)]
mod tests;
mod trial;
mod units;

use std::sync::Arc;

use api::schedule::CronSchedule;
use api::v1::agent_message::Message;
use model::{RehearsalKind, RehearsalOrder, RehearsalResult, Timestamp, Workload};
use storage::Disk;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(crate) use self::scratch::Scratch;
use self::stack::Flaw;
use self::trial::{Trial, result_of};
use crate::backups::Drill;
use crate::control::{OutboundQueues, message};
use crate::executor::Executor;

struct OpenOrder {
    order: Arc<RehearsalOrder>,
    /// `None` if its schedule has no further time.
    due: Option<Timestamp>,
    result: Option<RehearsalResult>,
    /// Whether this session has the result.
    is_told: bool,
}

/// Carries out the orders for rehearsals, one at a time.
#[derive(Default)]
pub(crate) struct RehearsalRunner {
    /// `None` on a host without guards.
    scratch: Option<Arc<Scratch>>,
    found_mark: String,
    open: Vec<OpenOrder>,
    /// Dropping the sender ends the rehearsal. Its task stays in `work` until all is deleted.
    running: Option<(Arc<RehearsalOrder>, oneshot::Sender<()>)>,
    work: JoinSet<Option<RehearsalResult>>,
}

fn is_same(one: &RehearsalOrder, other: &RehearsalOrder) -> bool {
    (&one.deployment, &one.cluster, one.kind, one.id)
        == (&other.deployment, &other.cluster, other.kind, other.id)
}

/// Rollouts wait for updates, and people for plans.
fn rank(order: &RehearsalOrder) -> u8 {
    match order.kind {
        RehearsalKind::Update => 0,
        RehearsalKind::Plan => 1,
        RehearsalKind::Restore => 2,
    }
}

impl RehearsalRunner {
    /// Removes the remains of an earlier agent's rehearsal.
    pub(crate) fn open(&mut self, scratch: Option<Arc<Scratch>>) {
        self.scratch = scratch;
        let Some(scratch) = self.scratch.clone().filter(|scratch| scratch.exists()) else { return };
        self.found_mark = scratch.mark();
        self.work.spawn(async move {
            scratch.clear(true).await;
            None
        });
    }

    /// Takes all orders of the host.
    pub(crate) fn order(&mut self, orders: Vec<RehearsalOrder>) {
        let before = std::mem::take(&mut self.open);
        for order in orders {
            let known = before.iter().find(|open| is_same(&open.order, &order));
            let due = match &order.due {
                Some((times, last)) => {
                    CronSchedule::of(times).ok().and_then(|own| own.after(*last))
                }
                None => Some(Timestamp(0)),
            };
            let result = known.and_then(|open| open.result.clone());
            let is_told = known.is_some_and(|open| open.is_told);
            self.open.push(OpenOrder { order: Arc::new(order), due, result, is_told });
        }
    }

    /// The workloads whose images and secrets have to stay.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &Arc<Workload>> {
        let versions = self.open.iter().flat_map(|open| [&open.order.subject, &open.order.earlier]);
        versions.flat_map(units::workloads)
    }

    /// Begins the next rehearsal, and ends one that has to give way. Returns the time at which another one is due.
    pub(crate) fn advance<D: Disk>(
        &mut self,
        (executor, now): (&Arc<Executor<D>>, Timestamp),
        has_to_wait: impl Fn(&RehearsalOrder) -> bool,
        drill_of: impl FnOnce(&RehearsalOrder) -> Option<Drill>,
    ) -> Option<Timestamp> {
        let later = self.open.iter().filter_map(|open| open.due).filter(|due| *due > now).min();
        let ready = Vec::from_iter(self.open.iter_mut().filter(|open| {
            open.result.is_none()
                && open.due.is_some_and(|due| due <= now)
                && !has_to_wait(&open.order)
        }));
        let Some(scratch) = &self.scratch else {
            for open in ready {
                let flaw = Flaw::of_host("this host runs no containers");
                open.result = Some(result_of(&open.order, Some(flaw)));
            }
            return later;
        };
        let next = ready.iter().map(|open| &open.order).min_by_key(|order| rank(order));
        self.running.take_if(|(own, _)| {
            next.is_some_and(|next| rank(next) < rank(own))
                || !ready
                    .iter()
                    .any(|open| is_same(&open.order, own) && open.order.subject == own.subject)
        });
        if let Some(order) = next.filter(|_| self.work.is_empty()) {
            let (wanted, unwanted) = oneshot::channel();
            let (executor, scratch, drill) = (executor.clone(), scratch.clone(), drill_of(order));
            let RehearsalOrder { deployment, cluster, kind, id, .. } = &**order;
            let line = format!("{kind:?} {deployment}/{cluster} {id}\n");
            let mark = line.repeat(self.found_mark.matches(line.as_str()).count() + 1);
            let set = format!("rehearsal-{}", now.0);
            let trial = Trial { executor, scratch, order: order.clone(), drill, mark, set };
            self.work.spawn(Box::pin(trial.run(unwanted)));
            self.running = Some((order.clone(), wanted));
        }
        later
    }

    /// Waits for the end of the work, if there is any.
    pub(crate) async fn finished(&mut self) -> Option<()> {
        let ended = self.work.join_next().await?;
        if ended.is_err() && self.running.is_some() {
            self.open(self.scratch.clone());
            self.give_up("the agent had an internal error; see its log");
        } else if let Some(open) = self.take_running() {
            open.result = ended.ok().flatten();
        }
        Some(())
    }

    fn take_running(&mut self) -> Option<&mut OpenOrder> {
        let (order, _) = self.running.take()?;
        self.open.iter_mut().find(|open| is_same(&open.order, &order))
    }

    /// Ends the present rehearsal as inconclusive.
    pub(crate) fn give_up(&mut self, why: &str) {
        if let Some(open) = self.take_running() {
            open.result = Some(result_of(&open.order, Some(Flaw::of_host(why))));
        }
    }

    /// Whether a rehearsal runs, or its files are being deleted.
    pub(crate) fn uses_disk(&self) -> bool {
        !self.work.is_empty()
    }

    /// Starts anew with the reports, because a session began or ended.
    pub(crate) fn reset(&mut self) {
        self.open.iter_mut().for_each(|open| open.is_told = false);
    }

    /// Sends the results that control lacks, as far as the queue has room.
    pub(crate) fn report(&mut self, out: &OutboundQueues) {
        for OpenOrder { order, result, is_told, .. } in &mut self.open {
            let Some(result) = result.as_ref().filter(|_| !*is_told) else { continue };
            let report =
                api::convert::rehearsal::report_to_proto(&order.deployment, &order.cluster, result);
            *is_told = out.urgent.try_send(message(Message::RehearsalReport(report))).is_ok();
        }
    }
}
