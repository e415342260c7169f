//! Writes the figures of lost hosts to `last-seen/`, reads them after a restart, and forgets deleted hosts.

use api::v1;
use consensus::Ledger;
use model::{Contact, State, Uid};
use node_core::{
    NodeContext,
    last_seen::Kind,
    rows::HostKey,
    usage::{UsageRecord, record::MINUTES},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::sleep;

/// A pass reads all hosts, so a large fleet gets fewer passes.
const PAUSE_PER_HOST: Duration = Duration::from_millis(2);
/// After this time a record adds nothing to the last hour that another node has.
const MOVED_FOR_MS: u64 = 60 * 60_000;

/// The time of the record that `last-seen/` has of each host.
type SavedTimes = BTreeMap<HostKey, u64>;

/// Runs until the node stops.
pub async fn run(context: NodeContext) {
    let (mut saved, mut done_at, mut rest) = (SavedTimes::new(), None, Duration::ZERO);
    let mut applied = context.ledger.applied();
    loop {
        sleep(crate::SWEEP + std::mem::take(&mut rest)).await;
        // Losses and deletions are changes of the state.
        if applied.wait_for(|revision| Some(*revision) > done_at).await.is_err() {
            return;
        }
        let state = Box::new(context.ledger.read(State::clone));
        save_and_forget(&context, &state, &mut saved);
        restore(&context, &state, &mut saved).await;
        done_at = Some(state.globals.revision);
        rest = PAUSE_PER_HOST * u32::try_from(state.hosts.len()).unwrap_or(u32::MAX);
    }
}

fn tenant_uid(state: &State, (tenant, _): &HostKey) -> Option<Uid> {
    state.tenants.get(tenant).map(|row| row.meta.uid)
}

fn save_and_forget(context: &NodeContext, state: &State, saved: &mut SavedTimes) {
    let mut records: Vec<(HostKey, UsageRecord)> =
        context.usage.records().iter().map(|(key, record)| (key.clone(), record.clone())).collect();
    // The fork knows nothing of a host that is newer.
    records.retain(|(_, record)| record.revision <= state.globals.revision.0);
    let now = context.clock.now();
    for (key, record) in records {
        let host = state.hosts.get(&key).filter(|host| host.meta.uid.to_string() == record.uid);
        let is_obsolete = match host.map(|host| host.contact) {
            Some(Contact::Connected { node, .. }) => {
                node != context.node_id && now.0.saturating_sub(record.time_ms) > MOVED_FOR_MS
            }
            Some(Contact::Lost { .. } | Contact::Never) => {
                if saved.get(&key) != Some(&record.time_ms)
                    && let Some(tenant) = tenant_uid(state, &key)
                {
                    context.last_seen.put(tenant, Kind::Usage, &record.uid, &*record);
                    saved.insert(key.clone(), record.time_ms);
                }
                false
            }
            None => true,
        };
        if is_obsolete {
            // The folder itself drops the entries of deleted tenants.
            if let Some(tenant) = tenant_uid(state, &key) {
                context.last_seen.remove(tenant, Kind::Usage, &record.uid);
            }
            saved.remove(&key);
            let mut all = context.usage.records();
            if all.get(&key).is_some_and(|newest| Arc::ptr_eq(newest, &record)) {
                all.remove(&key);
            }
        }
    }
}

/// Reads the records of lost hosts that an earlier run of this node has saved.
async fn restore(context: &NodeContext, state: &State, saved: &mut SavedTimes) {
    let mut missing = Vec::new();
    for (key, host) in state.hosts.iter() {
        if matches!(host.contact, Contact::Lost { .. })
            && !context.usage.records().contains_key(key)
            && let Some(tenant) = tenant_uid(state, key)
        {
            missing.push((key.clone(), tenant, host.meta.uid.to_string()));
        }
    }
    for (key, tenant, uid) in missing {
        let found = context.last_seen.get::<v1::HostUsage>(tenant, Kind::Usage, &uid).await;
        if let Some(record) = found.filter(|record| record.recent_cpu_millicores.len() == MINUTES) {
            saved.insert(key.clone(), record.time_ms);
            context.usage.records().entry(key).or_insert_with(|| Arc::new(record));
        }
    }
}
