//! Moves slow work off the thread that serves calls and sessions.

use tonic::Status;

/// Computes on another thread, because this one serves everybody.
#[expect(
    clippy::disallowed_methods,
    reason = "pure functions of files or views, which no simulation asks for"
)]
pub async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}
