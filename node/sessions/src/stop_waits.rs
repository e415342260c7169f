//! Ends the wait for `stop` jobs that outlive the lease of a lost host, and takes the steps of `fleet_lease`.
//!
//! The leader counts on its monotonic clock from when it first saw the loss, so the time of the
//! state plays no part. A new leader counts anew.

use super::{Sessions, fleet_lease::LeaseKeeper, reaper::PAUSE_PER_HOST};
use consensus::Ledger;
use futures::future::join_all;
use model::{Caller, Command, Contact, State, StopWait, Uid};
use node_core::rows::HostKey;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// Proposals of one pass.
const PROPOSALS_MAX: usize = 64;

/// One loss of a host: its name, its uid and the session.
type Loss = (HostKey, Uid, u64);

/// Proposes the waits that are due, on the leader.
pub(crate) async fn run(sessions: Sessions) {
    let context = sessions.context();
    let mut pause = crate::SWEEP;
    let mut seen: BTreeMap<Loss, Instant> = BTreeMap::new();
    let mut found_nothing_at = None;
    let mut lease = LeaseKeeper::default();
    loop {
        sleep(pause).await;
        lease.step(context).await;
        let before = std::mem::take(&mut seen);
        let revision = Some(context.ledger.read(|state| state.globals.revision));
        if revision == found_nothing_at {
            continue;
        }
        let (hosts, waits) = context.ledger.read(|state| (state.hosts.len(), waits_in(state)));
        found_nothing_at = revision.filter(|_| waits.is_empty());
        let mut due = Vec::new();
        for wait in waits {
            let loss = ((wait.tenant.clone(), wait.host.clone()), wait.uid, wait.session);
            let since = before.get(&loss).copied().unwrap_or_else(Instant::now);
            seen.insert(loss, since);
            if since.elapsed() >= Duration::from_millis(wait.due_after_ms()) {
                due.push(wait);
            }
        }
        let paced = PAUSE_PER_HOST * u32::try_from(hosts).unwrap_or(u32::MAX);
        pause = if due.len() > PROPOSALS_MAX { crate::SWEEP } else { crate::SWEEP.max(paced) };
        due.truncate(PROPOSALS_MAX);
        let mut proposals = Vec::new();
        for wait in due {
            proposals.push(propose(&sessions, wait));
        }
        join_all(proposals).await;
    }
}

fn waits_in(state: &State) -> Vec<StopWait> {
    let lost = state.hosts.iter().filter(|(_, row)| matches!(row.contact, Contact::Lost { .. }));
    lost.filter_map(|((tenant, host), _)| state.next_stop_wait(tenant, host)).collect()
}

async fn propose(sessions: &Sessions, wait: StopWait) {
    let context = sessions.context();
    tracing::info!(tenant = %wait.tenant, host = %wait.host, "the stopAfter of a job on a lost host has expired");
    let deadline = Instant::now() + crate::PROPOSE_TIME;
    let command = Command::EndStopWait(Box::new(wait));
    // The next pass retries after an error.
    drop(context.propose(Caller::Node(context.node_id), None, command, deadline).await);
}
