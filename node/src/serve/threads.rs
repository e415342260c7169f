//! The thread of Raft and of the peer port.
//!
//! Sessions, handshakes, downloads and actors share the main thread. With thousands of them a task may wait there
//! for longer than an election timeout.

use std::{future::poll_fn, io, pin::pin};
use tokio::runtime::{Builder, Handle, Runtime};

/// As much as the main thread of a process has.
const STACK_BYTES: usize = 8 << 20;

/// The thread. It ends when this is dropped.
pub(super) struct RaftThread {
    runtime: Option<Runtime>,
    pub(super) handle: Handle,
}

impl RaftThread {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("raft").thread_stack_size(STACK_BYTES);
        let runtime = builder.enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        // A task of another runtime may not wait for it.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs `work` here. The tasks that it spawns run on `runtime`.
pub(super) async fn spawning_on<T>(runtime: &Handle, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        let _entered = runtime.enter();
        work.as_mut().poll(context)
    })
    .await
}
