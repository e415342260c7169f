//! One type for both ledgers, so that the services of a node are compiled only once.

use crate::{
    Error, Leadership, Leases, Ledger, MemoryLedger, Proposal, RaftLedger, WatchError, WatchStream,
};
use futures::FutureExt;
use model::{NodeId, Outcome, Revision, State};
use tokio::{sync::watch, time::Instant};

/// Either ledger. Clones share it.
#[derive(Clone)]
pub enum AnyLedger {
    /// The ledger of real and simulated nodes.
    Raft(RaftLedger),
    /// The ledger of unit tests.
    Memory(MemoryLedger),
}

macro_rules! delegate {
    ($any:ident . $($call:tt)+) => {
        match $any {
            Self::Raft(ledger) => ledger.$($call)+,
            Self::Memory(ledger) => ledger.$($call)+,
        }
    };
}

// The futures are boxed, so that no caller compiles its own copy of them.
impl Ledger for AnyLedger {
    fn propose(&self, proposal: Proposal) -> impl Future<Output = Result<Outcome, Error>> + Send {
        async move { delegate!(self.propose(proposal).await) }.boxed()
    }

    fn linearize(&self, deadline: Instant) -> impl Future<Output = Result<Revision, Error>> + Send {
        async move { delegate!(self.linearize(deadline).await) }.boxed()
    }

    fn wait_for(
        &self,
        revision: Revision,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Error>> + Send {
        async move { delegate!(self.wait_for(revision, deadline).await) }.boxed()
    }

    fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        delegate!(self.published()).read(reader)
    }

    fn watch(&self, after: Revision) -> Result<WatchStream, WatchError> {
        delegate!(self.watch(after))
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        delegate!(self.applied())
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        delegate!(self.leadership())
    }

    fn leases(&self) -> &Leases {
        delegate!(self.leases())
    }

    fn throttle(&self) -> &crate::Throttle {
        delegate!(self.throttle())
    }

    fn last_rule_panic(&self) -> Option<crate::RulePanic> {
        delegate!(self.last_rule_panic())
    }

    fn node_id(&self) -> NodeId {
        delegate!(self.node_id())
    }

    fn failpoints(&self) -> storage::Failpoints {
        delegate!(self.failpoints())
    }
}
