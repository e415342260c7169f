//! Fetches the images of deployments for the architectures of hosts that joined after the pull.
//!
//! The leader compares the state at every sweep. The digest of an image does not change, so its jobs need no update.

use super::{Artifacts, pull::architectures};
use consensus::Ledger;
use model::{Caller, Digest, Name, State};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Interval between comparisons.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The wait after a failed pull.
const RETRY_AFTER: Duration = Duration::from_secs(300);

impl Artifacts {
    /// Runs on the leader.
    pub(crate) async fn follow_architectures(&self) {
        let context = &self.inner.context;
        let mut tried: BTreeMap<(Name, String), Instant> = BTreeMap::new();
        loop {
            sleep(CHECK_EVERY).await;
            tried.retain(|_, at| at.elapsed() < RETRY_AFTER);
            for wanted in incomplete(&context.ledger.read(State::clone)) {
                if let Entry::Vacant(untried) = tried.entry(wanted) {
                    self.complete(&untried.key().0, &untried.key().1).await;
                    untried.insert(Instant::now());
                }
            }
        }
    }

    async fn complete(&self, tenant: &Name, reference: &str) {
        let caller = Caller::Node(self.inner.context.node_id);
        loop {
            let deadline = Instant::now() + crate::FINISH_TIME;
            match self.resolve((tenant, &caller), reference, deadline).await {
                Ok(resolved) if resolved.image.is_none() => {}
                Ok(_) => return,
                Err(status) => {
                    let error = status.message();
                    return tracing::warn!(%tenant, reference, error, "could not fetch an image for a new architecture");
                }
            }
        }
    }
}

/// The names of the deployed images that their registry has for an architecture that a host lacks.
fn incomplete(state: &State) -> BTreeSet<(Name, String)> {
    let mut of_hosts: BTreeMap<&Name, BTreeSet<String>> = BTreeMap::new();
    let mut found = BTreeSet::new();
    for ((tenant, digest), image) in state.images.iter() {
        let Some(origin) = &*image.parts.origin else { continue };
        let mut missing = origin
            .architectures
            .iter()
            .filter(|architecture| !image.parts.architectures.contains(architecture))
            .peekable();
        if missing.peek().is_none() {
            continue;
        }
        let hosts = of_hosts.entry(tenant).or_insert_with(|| architectures(state, tenant));
        if missing.any(|architecture| hosts.contains(architecture))
            && is_deployed(state, tenant, digest)
        {
            found.insert((tenant.clone(), format!("{}@{digest}", origin.repository)));
        }
    }
    found
}

fn is_deployed(state: &State, tenant: &Name, image: &Digest) -> bool {
    node_core::rows::of_tenant(&state.deployments, tenant, None).any(|((_, name), row)| {
        state
            .workloads_of(tenant, name, row.workload_revision)
            .any(|(_, workload)| workload.image == *image)
    })
}
