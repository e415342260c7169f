//! Limits the connections and handshakes of a port.
//!
//! When a large fleet reconnects, its handshakes take many seconds. So callers wait here and not in the kernel's queue,
//! and operators have turns of their own.

use super::Port;
use crate::{NodeContext, access::ConnectionInfo};
use api::{
    Incoming,
    network::{AcceptConfig, ByteStream, CallerConnection},
};
use futures::{FutureExt, StreamExt};
use identity::{Hello, ServerConfig, ServerStream};
use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

/// Shortest time between two messages about connections that were not accepted.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Callers that may wait for each turn. Further ones are closed, and try again later.
const WAITING_PER_TURN: usize = 12;
/// The same with those that have a turn or have not said yet who they are. Further ones stay in the kernel's queue.
const CALLERS_PER_TURN: usize = WAITING_PER_TURN + 4;

/// An encrypted connection with its caller.
pub(super) type Connection<Io> = CallerConnection<ServerStream<Io>, ConnectionInfo>;

struct Handshakes {
    context: NodeContext,
    port: &'static str,
    tls: Arc<ServerConfig>,
    slots: Arc<Semaphore>,
    operator_turns: Semaphore,
    other_turns: Semaphore,
    /// Places in the queue for `other_turns`.
    waiting: Semaphore,
    /// The queue leaves this many slots for operators.
    spare_slots: usize,
    /// The time for each step. The wait for a turn does not count, or a long queue would leave nobody enough time.
    limit: Duration,
    full_log: LogLimit,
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
    let handshakes = Arc::new(Handshakes {
        context: context.clone(),
        port: name,
        tls: port.tls.clone(),
        slots: Arc::new(Semaphore::new(slots)),
        operator_turns: Semaphore::new(turns),
        other_turns: Semaphore::new(turns),
        waiting: Semaphore::new(turns.saturating_mul(WAITING_PER_TURN).min(slots)),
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
        handshakes_max: turns.saturating_mul(CALLERS_PER_TURN),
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
        let proven = match timeout(self.limit, Hello::read(io)).await.ok()? {
            Ok(hello) => {
                let is_operator = hello.claims_operator();
                let _turn = self.turn(is_operator).await?;
                timeout(self.limit, Box::pin(self.identify(hello))).await.ok()?
            }
            Err(error) => Err(io::Error::other(error)),
        };
        let proven =
            proven.inspect_err(|error| tracing::debug!(port, %error, "rejected a connection"));
        let (stream, caller) = proven.ok()?;
        Some((stream, ConnectionInfo { slot: Some(Arc::new(slot)), source, ..caller }))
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

    async fn turn(&self, is_operator: bool) -> Option<SemaphorePermit<'_>> {
        if is_operator {
            return self.operator_turns.acquire().await.ok();
        }
        if let Ok(turn) = self.other_turns.try_acquire() {
            return Some(turn);
        }
        let has_room = self.slots.available_permits() >= self.spare_slots;
        let Some(_place) = self.waiting.try_acquire().ok().filter(|_| has_room) else {
            if self.full_log.allows() {
                tracing::warn!(
                    port = self.port,
                    "closing connections, too many wait for a handshake"
                );
            }
            return None;
        };
        self.other_turns.acquire().await.ok()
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
