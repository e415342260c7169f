//! Read consistency: how recent the state must be for a read.
//!
//! By default a read sees every write that was acknowledged before it. With `at_least` the state
//! only has to contain that revision, which needs no leader. With `stale` the node reads its
//! current state. With `at` it reads an earlier one.

use crate::{
    NodeContext, access::AuthorizedCall, grpc_status, grpc_status::rejected, past::Moment,
};
use api::{reason::bad_field, v1};
use consensus::{Error, Ledger};
use model::{Class, Revision, State, Timestamp};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The consistency that a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// All writes acknowledged before the read.
    Linearizable,
    /// This revision or a later one.
    AtLeast(Revision),
    /// The node's own state, even if outdated.
    Stale,
    /// The state of an earlier moment.
    At(Moment),
}

impl Consistency {
    /// Whether the answer must leave out all that only the present has, such as sessions.
    pub fn is_past(self) -> bool {
        matches!(self, Self::At(_))
    }

    /// The time for the fields that depend on it: `present`, or that of an earlier state.
    pub fn now(self, state: &State, present: Timestamp) -> Timestamp {
        if self.is_past() { state.globals.time } else { present }
    }
}

/// A request that reads.
pub trait ReadRequest {
    /// The consistency that the request asks for.
    ///
    /// # Errors
    /// INVALID_ARGUMENT `FIELD` if the request sets more than one of `stale`, `at_least` and `at`.
    fn consistency(&self) -> Result<Consistency, Status>;
}

macro_rules! reads {
    ($($request:ident),+) => {$(
        impl ReadRequest for v1::$request {
            fn consistency(&self) -> Result<Consistency, Status> {
                consistency(self.stale, self.at_least, &self.at)
            }
        }
    )+};
}

reads!(
    GetRequest,
    ListRequest,
    ListObjectsRequest,
    ListReleasesRequest,
    ListJobsRequest,
    ListVolumesRequest,
    ListBackupsRequest,
    ListRehearsalsRequest,
    ListDeploymentClustersRequest
);

fn consistency(stale: bool, at_least: u64, at: &str) -> Result<Consistency, Status> {
    if let Some(moment) = Moment::read("at", at).map_err(rejected)? {
        if stale || at_least > 0 {
            let message = "at cannot be used with stale or at_least";
            let bad = bad_field("at", message, "leave out stale and at_least");
            return Err(rejected(bad));
        }
        return Ok(Consistency::At(moment));
    }
    match (stale, at_least) {
        (false, 0) => Ok(Consistency::Linearizable),
        (false, revision) => Ok(Consistency::AtLeast(Revision(revision))),
        (true, 0) => Ok(Consistency::Stale),
        (true, _) => {
            let message = "stale and at_least cannot be used together";
            let bad = bad_field("stale", message, "leave out stale or at_least");
            Err(rejected(bad))
        }
    }
}

impl NodeContext {
    /// A fork with the requested consistency, and its time. A limited caller gets a narrowed one, and not the past.
    pub async fn fork_for<T>(
        &self,
        call: &AuthorizedCall<T>,
        asked: Consistency,
    ) -> Result<(State, Timestamp), Status> {
        if let Consistency::At(moment) = asked {
            if self.limits_of(call).is_some() {
                let message = "caller's role is limited, so it cannot read the past";
                let (class, code) = (Class::PermissionDenied, grpc_status::ROLE);
                let denied = grpc_status::rejection(class, code, message, "leave out at");
                return Err(rejected(denied.at("at")));
            }
            let state = Box::pin(self.state_at(call, moment, None)).await?;
            let time = state.globals.time;
            return Ok((state, time));
        }
        self.ensure_consistency(asked, call.deadline).await?;
        self.visible_to(call).await
    }

    /// Waits for the requested consistency, for a list that looks at the caller's roles before its rows. Returns the
    /// consistency that is left to ask of the rows.
    pub async fn ensure_present(
        &self,
        asked: Consistency,
        deadline: Instant,
    ) -> Result<Consistency, Status> {
        if asked.is_past() {
            return Ok(asked);
        }
        self.ensure_consistency(asked, deadline).await.map(|()| Consistency::Stale)
    }

    /// Waits until the local state has the requested consistency.
    ///
    /// # Errors
    /// UNAVAILABLE after a timeout: `NO_LEADER`, or `REVISION_NOT_REACHED` for `at_least`. `FIELD` for `at`,
    /// because the local state is the present one.
    pub async fn ensure_consistency(
        &self,
        asked: Consistency,
        deadline: Instant,
    ) -> Result<(), Status> {
        let revision = match asked {
            Consistency::Linearizable => return self.linearize(deadline).await,
            Consistency::Stale => return Ok(()),
            Consistency::AtLeast(revision) => revision,
            Consistency::At(_) => {
                let bad = bad_field("at", "this call cannot read the past", "leave out at");
                return Err(rejected(bad));
            }
        };
        // A read for a future revision must not use one of the node's call slots until its
        // deadline.
        let limit = Duration::from_millis(self.config.server.at_least_ms);
        match self.ledger.wait_for(revision, deadline.min(Instant::now() + limit)).await {
            Ok(()) => Ok(()),
            Err(Error::Unknown) => {
                let now = self.ledger.read(|state| state.globals.revision);
                Err(api::status::revision_not_reached(revision, now))
            }
            Err(error) => Err(grpc_status::of_ledger(&error)),
        }
    }
}
