//! Waits for a signal to stop the process.

use tokio::signal::unix::{SignalKind, signal};

/// Resolves at SIGTERM or SIGINT. If signals cannot be caught, it never resolves.
pub async fn asked_by_signal() {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        tracing::warn!("signals cannot be caught, only SIGKILL stops this node");
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        _ = terminate.recv() => tracing::info!("asked to stop by SIGTERM"),
        _ = interrupt.recv() => tracing::info!("asked to stop by SIGINT"),
    }
}
