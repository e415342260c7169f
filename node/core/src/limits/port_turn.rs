//! Extends the turn of a handshake until the connection's first call is answered, or its session has begun.
//!
//! A port so admits callers only as fast as the node serves them, and the others wait before they have cost anything.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::timeout,
};

/// A turn ends after this time in any case, because a caller may stay silent. A call has as long.
const TURN_MAX: Duration = Duration::from_secs(10);

/// The turn, in the extensions of the first request. It ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct PortTurn {
    _held: Arc<oneshot::Sender<()>>,
}

/// Keeps the turn of a connection for its first call.
#[derive(Clone, Debug, Default)]
pub struct KeptTurn(Arc<Mutex<Option<PortTurn>>>);

impl KeptTurn {
    pub(crate) fn new(turn: OwnedSemaphorePermit) -> Self {
        let (held, ended) = oneshot::channel();
        tokio::spawn(async move {
            let _turn = turn;
            _ = timeout(TURN_MAX, ended).await;
        });
        Self(Arc::new(Mutex::new(Some(PortTurn { _held: Arc::new(held) }))))
    }

    pub(crate) fn take(&self) -> Option<PortTurn> {
        lock(&self.0).take()
    }
}
