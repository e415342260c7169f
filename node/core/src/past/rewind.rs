//! Earlier states: a fork of the present one, with the changes in the journal undone.
//!
//! A rewind may read the whole journal and the whole state. So a node makes one at a time, on another thread, and keeps
//! the last few results. A rewind continues when its caller leaves, and its result serves the next try.

use super::{
    Moment,
    timeline::{Point, Timeline},
};
use crate::{
    NodeContext, access::AuthorizedCall, blocking::aside, grpc_status, grpc_status::rejected,
    journal::JournalScope, limits::past_states::StateKey, rows::unknown,
};
use api::status::history::not_ready;
use consensus::Ledger;
use model::{Key, Name, Rejection, Revision, State, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

/// An unused state is kept for at least this time, and at most twice as long.
const KEEP: Duration = Duration::from_secs(60);

impl NodeContext {
    /// The revision in force at a moment.
    pub async fn revision_at<T>(
        &self,
        call: &AuthorizedCall<T>,
        moment: Moment,
    ) -> Result<(Revision, Timestamp), Status> {
        let (present, _) = self.fork_after(moment, call.deadline).await?;
        let Point { revision, time } = self.find(call, &present, moment).await?;
        Ok((revision, time))
    }

    /// The state at a moment, with the time of that moment. Later pages of a list give the revision of the first.
    ///
    /// # Errors
    /// `COMPACTED` before the journal, `UNKNOWN_TENANT` before the creation of the call's tenant, `FIELD` for the future,
    /// and `OVERLOADED` while the rewind is under way.
    pub async fn state_at<T>(
        &self,
        call: &AuthorizedCall<T>,
        moment: Moment,
        pinned: Option<Revision>,
    ) -> Result<State, Status> {
        let wanted = pinned.map_or(moment, Moment::Revision);
        let (present, now) = self.fork_after(wanted, call.deadline).await?;
        let tenant = call.tenant().cloned();
        let check = |revision: Revision| {
            tenant.iter().try_for_each(|name| existed(&present, name, revision)).map_err(rejected)
        };
        // A kept state stays readable after the journal has lost its revision.
        let kept = match wanted {
            Moment::Revision(revision) => self.turns.past.get(&(revision, tenant.clone())),
            Moment::Time(_) => None,
        };
        let past = match kept {
            Some(past) => check(past.globals.revision).map(|()| past)?,
            None => {
                let point = self.find(call, &present, wanted).await?;
                check(point.revision)?;
                self.rewind(call, present.clone(), point).await?
            }
        };
        let mut past = State::clone(&past);
        if let Moment::Time(time) = moment {
            past.globals.time = past.globals.time.max(time.min(now));
        }
        Ok(past)
    }

    /// Waits until the local state includes a moment. One that this node has passed needs no leader.
    pub async fn reach(&self, moment: Moment, deadline: Instant) -> Result<(), Status> {
        if self.ledger.read(|state| moment.is_settled(state)) {
            return Ok(());
        }
        self.linearize(deadline).await.map_err(|status| {
            let (revision, time) = self.ledger.read(|state| (state.globals.revision, state.globals.time));
            let time = i64::try_from(time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            let message = format!(
                "{}; without a leader, the latest moment that this node can show is revision {revision}, of {}",
                status.message(),
                time.unwrap_or_default()
            );
            Status::with_details(status.code(), message, status.details().to_vec().into())
        })
    }

    /// A fork that includes a moment, and the present time.
    async fn fork_after(
        &self,
        moment: Moment,
        deadline: Instant,
    ) -> Result<(Arc<State>, Timestamp), Status> {
        self.reach(moment, deadline).await?;
        let (state, now) = self.fork();
        moment.check_passed("at", &state, now).map_err(rejected)?;
        Ok((Arc::new(state), now))
    }

    async fn find<T>(
        &self,
        call: &AuthorizedCall<T>,
        present: &State,
        moment: Moment,
    ) -> Result<Point, Status> {
        let timeline = Timeline::new(self, present);
        let turn = self.turns.views.wait(&call.party(self), 1, call.deadline).await?;
        aside(move || {
            let _turn = turn;
            timeline.at(moment)
        })
        .await?
    }

    async fn rewind<T>(
        &self,
        call: &AuthorizedCall<T>,
        present: Arc<State>,
        point: Point,
    ) -> Result<Arc<State>, Status> {
        if point.revision == present.globals.revision {
            return Ok(present);
        }
        let key = (point.revision, call.tenant().cloned());
        if let Some(past) = self.turns.past.get(&key) {
            return Ok(past);
        }
        let stored = self.ledger.wait_for(present.globals.revision, call.deadline).await;
        stored.map_err(|error| match error {
            consensus::Error::Unknown => not_ready(),
            other => grpc_status::of_ledger(&other),
        })?;
        let turn = self.turns.rewinds.wait(&call.party(self), 1, call.deadline).await;
        let (turn, context) = (turn.map_err(|_| not_ready())?, self.clone());
        let work = aside(move || {
            let _turn = turn;
            context.rewind_and_keep(&present, point, key)
        });
        timeout_at(call.deadline, work).await.map_err(|_| not_ready())??
    }

    fn rewind_and_keep(
        &self,
        present: &State,
        point: Point,
        key: StateKey,
    ) -> Result<Arc<State>, Status> {
        // The turn before may have been that of an earlier try.
        if let Some(past) = self.turns.past.get(&key) {
            return Ok(past);
        }
        let is_needed = |row: &Key| match row {
            Key::Job(job) => key.1.as_ref() == Some(&job.tenant),
            Key::Request(_) => false,
            _ => true,
        };
        let (timeline, mut earlier) = (Timeline::new(self, present), BTreeMap::new());
        let range = (point.revision, present.globals.revision);
        // Forwards, because the journal loses its oldest entries meanwhile.
        let read = timeline.read(&JournalScope::everything(), range, |entry| {
            for change in entry.changes.iter().filter(|change| is_needed(&change.key)) {
                earlier.entry(change.key.clone()).or_insert_with(|| change.before.clone());
            }
        });
        read.map_err(|error| timeline.status_of(error))?;
        let past = Arc::new(present.rewound((point.revision, point.time), earlier, is_needed));
        if self.turns.past.insert(key, past.clone()) {
            tokio::spawn(self.clone().forget_past_states());
        }
        Ok(past)
    }

    /// Drops unused states until there is none.
    async fn forget_past_states(self) {
        while self.stop.run_until_cancelled(sleep(KEEP)).await.is_some() {
            let turns = self.turns.clone();
            if !aside(move || turns.past.sweep()).await.unwrap_or(false) {
                drop(aside(storage::release_free_memory).await);
                return;
            }
        }
    }
}

/// Rejects a revision before the creation of a tenant. An earlier tenant of the same name is another one.
fn existed(present: &State, tenant: &Name, revision: Revision) -> Result<(), Rejection> {
    let missing = || unknown(&Key::Tenant(tenant.clone()));
    let created = present.tenants.get(tenant).ok_or_else(missing)?.meta.uid.revision;
    if created <= revision {
        return Ok(());
    }
    Err(Rejection {
        message: format!("tenant {tenant} did not exist yet: it was created at revision {created}"),
        field: "at".to_owned(),
        remedy: "name a later moment".to_owned(),
        ..missing()
    })
}
