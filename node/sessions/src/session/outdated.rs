//! Serves an agent from before `FEATURE_LEVEL_MIN`. It keeps what it runs, as if it were out of contact, and can be upgraded.
//!
//! Such an agent begins an operation, or starts a `stop` job again, only after a `full` set of orders, and it ends all
//! that this set leaves out. So it gets a set that changes nothing:
//!
//! - Each of its jobs has an order of revision 0. The agent rejects that as outdated, and keeps the one that it has.
//! - Tasks, routes and backups are unreadable. The agent takes that for a newer format, and keeps what it has.
//! - The set has the revision that the agent already has, so that the upgraded agent does not seem to know more.
//!
//! The lease would keep alive a `stop` job that control has moved. So the set leaves out the jobs that have no placement
//! on the host, and has the real order of a `stop` job that has to stop.

use super::{AgentGone, Session, log_sinks, orders::machine_orders, restores};
use api::{
    convert::{job::key_to_proto, session::order_to_proto},
    v1::{self, control_message},
};
use consensus::Ledger;
use model::{
    Digest, HostAction, JobKey, OnDisconnect, Order, Placement, Revision, State, Timestamp,
};
use node_core::rows::HostKey;
use std::collections::BTreeMap;

/// Neither a name nor a uid. The agent's log may quote it.
const UNREADABLE: &str = "this agent needs an upgrade";

/// The session of an outdated agent.
pub(super) struct OutdatedAgent {
    /// The revision of the orders that it has.
    newest: Revision,
    sent: Option<v1::Orders>,
}

impl OutdatedAgent {
    pub(super) fn new(newest: Revision) -> Self {
        Self { newest, sent: None }
    }
}

impl Session {
    /// Sends an outdated agent its set, if that has changed.
    pub(super) async fn send_standstill(&mut self) -> Result<(), AgentGone> {
        let Some(newest) = self.outdated.as_ref().map(|agent| agent.newest) else { return Ok(()) };
        let context = self.sessions.context();
        let now = context.clock.now();
        let set = context.ledger.read(|state| {
            (!self.is_superseded(state)).then(|| standstill(state, &self.host, newest, now))
        });
        let (Some(set), Some(agent)) = (set, &mut self.outdated) else { return Ok(()) };
        if agent.sent.as_ref() == Some(&set) {
            return Ok(());
        }
        agent.sent = Some(set.clone());
        self.send(control_message::Message::Orders(set)).await
    }
}

fn standstill(state: &State, key: &HostKey, newest: Revision, now: Timestamp) -> v1::Orders {
    let (tenant, host) = key;
    // A restore may have left jobs that only the host knows.
    let newer = state.kept_copies(tenant, host);
    let mut orders = BTreeMap::from_iter(newer.iter().map(|(job, _)| (job, placeholder(job))));
    for (job, row) in state.jobs_on(tenant, host) {
        let copy = row.placements.iter().find(|copy| copy.host == *host);
        if let Some(order) = copy.and_then(|copy| order_for(job, copy, newest)) {
            orders.entry(job).or_insert(order);
        }
    }
    let run = state.host(tenant, host).and_then(|row| row.present_run());
    let is_upgrade = run.is_some_and(|run| matches!(run.action, HostAction::Upgrade(_)));
    let mut machine = machine_orders(state, (tenant, host), state.time_at(now));
    (machine.prefetch, machine.image_uses, machine.kubernetes) = Default::default();
    machine.run.take_if(|_| !is_upgrade);
    let task = v1::TaskOrder { uid: UNREADABLE.to_owned(), ..Default::default() };
    let backup = v1::BackupOrder { deployment: UNREADABLE.to_owned(), ..Default::default() };
    let routes = [(UNREADABLE.to_owned(), v1::RouteSpec::default())].into();
    // An agent cancels a restore that the set leaves out, also after it has emptied the volumes.
    let mut restores = restores::orders(state, key);
    restores.retain(|restore| restore.id <= newest.0);
    v1::Orders {
        restores,
        full: true,
        revision: newest.0,
        orders: orders.into_values().collect(),
        machine: Some(machine),
        tasks: Some(v1::TaskOrders { orders: vec![task] }),
        backups: Some(v1::BackupOrders { orders: vec![backup] }),
        routing: Some(v1::RoutingTable { routes, ..Default::default() }),
        // An agent ends a sink that it cannot read, and it might misread a changed one.
        log_sinks: Some(log_sinks::unchanged_since(state, key, newest)),
        ..Default::default()
    }
}

/// `None` for a copy that the agent has never heard of.
fn order_for(key: &JobKey, copy: &Placement, newest: Revision) -> Option<v1::Order> {
    let may_run = copy.scheduled.active || *copy.standby;
    if !may_run && copy.scheduled.workload.on_disconnect == OnDisconnect::Stop {
        return Some(order_to_proto(&Order {
            key: key.clone(),
            assignment: copy.assignment,
            scheduled: copy.scheduled.clone(),
            rules: Default::default(),
            data_elsewhere: false,
            deployment: None,
        }));
    }
    (copy.assignment.0 <= newest.0 || copy.current.is_some()).then(|| placeholder(key))
}

/// An order that every release can read. It is inactive, so it starts nothing on a host that lacks the job.
fn placeholder(key: &JobKey) -> v1::Order {
    let workload = v1::Workload {
        version: "0".to_owned(),
        driver: v1::DriverKind::Exec.into(),
        num_partitions: 1,
        image: Digest([0; 32]).to_string(),
        limits: Some(Default::default()),
        on_disconnect: v1::OnDisconnect::KeepRunning.into(),
        ..Default::default()
    };
    let scheduled = v1::Scheduled { workload: Some(workload), ..Default::default() };
    v1::Order { key: Some(key_to_proto(key)), scheduled: Some(scheduled), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::convert::{backup, route, session::order_from_proto, task};
    use model::{Assignment, Name, Slot};
    use std::sync::Arc;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn key() -> JobKey {
        let [tenant, deployment, cluster, application] = ["acme", "shop", "north", "web"].map(name);
        JobKey { tenant, deployment, cluster, application, slot: Slot::Partition(0) }
    }

    /// A copy with the assignment 5, and an order of revision 8.
    fn copy(on_disconnect: OnDisconnect, active: bool) -> Placement {
        let mut scheduled = order_from_proto(placeholder(&key())).unwrap().scheduled;
        Arc::make_mut(&mut scheduled.workload).on_disconnect = on_disconnect;
        (scheduled.active, scheduled.revision) = (active, Revision(8));
        let (previous, unconfirmed, restarted, standby, first_partitions) = Default::default();
        Placement {
            assignment: Assignment(5),
            host: name("edge"),
            scheduled,
            current: None,
            previous,
            unconfirmed,
            restarted,
            standby,
            first_partitions,
        }
    }

    #[test]
    fn only_the_end_of_a_stop_job_is_ordered() {
        use OnDisconnect::{KeepRunning, Replace, Stop};
        for (policy, active) in [(Stop, true), (KeepRunning, true), (Replace, false)] {
            let copy = copy(policy, active);
            assert_eq!(order_for(&key(), &copy, Revision(5)), Some(placeholder(&key())));
            assert_eq!(order_for(&key(), &copy, Revision(4)), None, "it never had this copy");
        }
        let stop = order_for(&key(), &copy(Stop, false), Revision(5)).unwrap();
        let scheduled = stop.scheduled.unwrap();
        assert_eq!((stop.assignment, scheduled.revision, scheduled.active), (5, 8, false));
    }

    #[test]
    fn tasks_routes_and_backups_are_unreadable_and_never_empty() {
        let host = (name("acme"), name("edge"));
        let set = standstill(&State::default(), &host, Revision(7), Timestamp(0));
        assert_eq!((set.full, set.revision), (true, 7));
        assert!(task::order_from_proto(set.tasks.unwrap().orders.remove(0)).is_err());
        assert!(backup::order_from_proto(set.backups.unwrap().orders.remove(0)).is_err());
        assert!(route::table_from_proto(set.routing.unwrap()).is_err());
    }
}
