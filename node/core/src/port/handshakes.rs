//! Limits the connections and handshakes of a port.
//!
//! When a large fleet reconnects, its handshakes take many seconds. So callers wait here and not in the kernel's queue,
//! and each [`Claim`] has turns of its own. A caller that has given up or finds no room costs no handshake.

use super::Port;
use crate::{NodeContext, access::ConnectionInfo, limits::KeptTurn};
use api::{
    Incoming,
    network::{AcceptConfig, ByteStream, CallerConnection},
};
use futures::{FutureExt, StreamExt};
use identity::{Claim, Hello, ServerConfig, ServerStream};
use std::{
    fmt::Display,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

/// Shortest time between two messages about connections that were not accepted.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Callers that may wait for each turn. Further ones are closed, and try again later.
const WAITING_PER_TURN: usize = 12;
/// The same with those that have a turn or have not said yet who they are. Further ones stay in the kernel's queue.
const CALLERS_PER_TURN: usize = WAITING_PER_TURN + 4;
/// Longest wait for a turn. An agent asks another node after 10 s and gives up after 20 s, so a longer queue would
/// serve those that are about to leave.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// An encrypted connection with its caller.
pub(super) type Connection<Io> = CallerConnection<ServerStream<Io>, ConnectionInfo>;

struct Handshakes {
    context: NodeContext,
    port: &'static str,
    tls: Arc<ServerConfig>,
    slots: Arc<Semaphore>,
    operator_turns: Arc<Semaphore>,
    newcomers: Queue,
    hosts: Queue,
    others: Queue,
    /// The queues leave this many slots for operators.
    spare_slots: usize,
    /// The time for each step. The wait for a turn does not count, or a long queue would leave nobody enough time.
    limit: Duration,
    full_log: LogLimit,
}

/// The turns of one kind of callers, and the places of those that wait.
struct Queue {
    turns: Arc<Semaphore>,
    places: Semaphore,
}

/// The connections whose handshake has succeeded.
pub(super) fn accept<Io: ByteStream + 'static>(
    incoming: Incoming<Io>,
    port: &Port,
    context: &NodeContext,
) -> Incoming<Connection<Io>> {
    let (name, config, error_log) = (port.name, context.config.accept, LogLimit::default());
    let turns = config.handshakes_max.clamp(1, Semaphore::MAX_PERMITS);
    let slots = port.connections_max.min(Semaphore::MAX_PERMITS);
    let queue = |turns: usize| Queue {
        turns: Arc::new(Semaphore::new(turns)),
        places: Semaphore::new(turns.saturating_mul(WAITING_PER_TURN).min(slots)),
    };
    // Their calls have to fit into the share of callers without a certificate, or they would be rejected after the
    // handshake and come back with another.
    let newcomer_turns = turns.div_ceil(4);
    let handshakes = Arc::new(Handshakes {
        context: context.clone(),
        port: name,
        tls: port.tls.clone(),
        slots: Arc::new(Semaphore::new(slots)),
        operator_turns: Arc::new(Semaphore::new(turns)),
        newcomers: queue(newcomer_turns),
        hosts: queue(turns),
        others: queue(turns),
        spare_slots: slots / 8,
        limit: Duration::from_millis(config.handshake_timeout_ms),
        full_log: LogLimit::default(),
    });
    let incoming = incoming.inspect(move |accepted| {
        if let Err(error) = accepted
            && error_log.allows()
        {
            tracing::warn!(port = name, %error, "could not accept a connection");
        }
    });
    let handshake = move |io| {
        let handshakes = handshakes.clone();
        async move { handshakes.perform(io).await.ok_or(io::ErrorKind::ConnectionAborted.into()) }
            .boxed()
    };
    // Each step has a limit of its own.
    let callers = AcceptConfig {
        handshakes_max: (turns * 2 + newcomer_turns).saturating_mul(CALLERS_PER_TURN),
        handshake_timeout_ms: u64::MAX,
    };
    api::network::accept(incoming.boxed(), handshake, callers).boxed()
}

impl Handshakes {
    async fn perform<Io: ByteStream>(&self, io: Io) -> Option<(ServerStream<Io>, ConnectionInfo)> {
        let (port, source) = (self.port, api::network::source_of(&io));
        let Ok(slot) = self.slots.clone().try_acquire_owned() else {
            if self.full_log.allows() {
                tracing::warn!(port, "closing connections, the port has reached its limit");
            }
            return None;
        };
        let rejected = |error: &dyn Display| tracing::debug!(port, %error, "rejected a connection");
        let hello = timeout(self.limit, Hello::read(io)).await.ok()?;
        let mut hello = hello.inspect_err(|error| rejected(error)).ok()?;
        let claim = hello.claim();
        let turn = tokio::select! {
            biased;
            () = hello.hung_up() => return None,
            turn = timeout(WAIT_MAX, self.turn(claim)) => turn.ok().flatten(),
        };
        let Some(turn) = turn else {
            if self.full_log.allows() {
                tracing::warn!(port, "closing connections, too many wait for a handshake");
            }
            _ = timeout(self.limit, hello.tell_busy()).await;
            return None;
        };
        let proven = timeout(self.limit, Box::pin(self.identify(hello))).await.ok()?;
        let (stream, caller) = proven.inspect_err(|error| rejected(error)).ok()?;
        // The others include hosts with `stop` jobs, whose renewals must not wait for the log.
        let has_time = matches!(claim, Claim::Host | Claim::Newcomer);
        let turn = if has_time { KeptTurn::new(turn) } else { KeptTurn::default() };
        Some((stream, ConnectionInfo { slot: Some(Arc::new(slot)), turn, source, ..caller }))
    }

    /// Completes the handshake, in which the caller shows a certificate, an API token or neither.
    async fn identify<Io: ByteStream>(
        &self,
        hello: Hello<Io>,
    ) -> io::Result<(ServerStream<Io>, ConnectionInfo)> {
        let (mut stream, peer) = hello.answer(self.tls.clone()).await.map_err(io::Error::other)?;
        let by_token = self.context.token_caller(&mut stream).await?;
        let peer = peer.map(Arc::new);
        Ok((stream, by_token.unwrap_or(ConnectionInfo { peer, ..ConnectionInfo::default() })))
    }

    /// Waits for a turn; `None` if the queue is full.
    async fn turn(&self, claim: Claim) -> Option<OwnedSemaphorePermit> {
        let Queue { turns, places } = match claim {
            Claim::Operator => return self.operator_turns.clone().acquire_owned().await.ok(),
            Claim::Newcomer => &self.newcomers,
            Claim::Host => &self.hosts,
            Claim::Other => &self.others,
        };
        if let Ok(turn) = turns.clone().try_acquire_owned() {
            return Some(turn);
        }
        let has_room = self.slots.available_permits() >= self.spare_slots;
        let _place = places.try_acquire().ok().filter(|_| has_room)?;
        turns.clone().acquire_owned().await.ok()
    }
}

/// Allows one message per [`LOG_EVERY`]: clients may open thousands of connections a second.
#[derive(Default)]
struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    fn allows(&self) -> bool {
        let mut last = lock(&self.0);
        let allows = last.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        if allows {
            *last = Some(Instant::now());
        }
        allows
    }
}
