//! Finds the clusters whose [kept health](crate::health) is outdated.

use crate::journal::{JournalReader, JournalScope};
use consensus::AnyLedger;
use model::{Key, Name, Revision, State};
use std::collections::BTreeSet;

/// The cluster whose health may follow from a row. A host that changes its cluster also changes the rows of both.
pub fn cluster_of_row<'a>(state: &'a State, tenant: &Name, key: &'a Key) -> Option<&'a Name> {
    match key {
        Key::Host(own, host) if own == tenant => state.cluster_of(tenant, host),
        Key::Cluster(own, cluster) | Key::DeploymentCluster(own, _, cluster) if own == tenant => {
            Some(cluster)
        }
        Key::Job(job) if job.tenant == *tenant => Some(&job.cluster),
        _ => None,
    }
}

/// The clusters whose rows have changed between a revision and `state`; `None` if the journal cannot tell.
pub fn changed_clusters(
    ledger: &AnyLedger,
    state: &State,
    tenant: &Name,
    after: Revision,
) -> Option<BTreeSet<Name>> {
    let mut reader = JournalReader::open(ledger, JournalScope::everything(), after).ok()?;
    let mut changed = BTreeSet::new();
    while reader.position() < state.globals.revision {
        let entry = reader.try_next()?.ok()?;
        let clusters =
            entry.changes.iter().filter_map(|change| cluster_of_row(state, tenant, &change.key));
        changed.extend(clusters.cloned());
    }
    Some(changed)
}
