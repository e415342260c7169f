//! The threads of a node beside the main one.
//!
//! Sessions and downloads share the main thread. With thousands of them a task may wait there for longer than an
//! election timeout, or than an operator likes to. A look at the rollouts of a large fleet would delay them in turn.

use rustix::process::{getpriority_process, setpriority_process};
use std::{future::poll_fn, io, pin::pin, thread, time::Duration};
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

/// As much as the main thread of a process has.
const STACK_BYTES: usize = 8 << 20;

/// A stop waits this long for work that is not interrupted, such as a plan.
const STOP_MAX: Duration = Duration::from_secs(1);
/// On a busy core the actors give way to the log and to operators. They then also plan more changes in one run.
const ACTORS_NICE: i32 = 10;

/// The runtimes for all work that does not serve hosts.
#[derive(Clone)]
pub struct Runtimes {
    /// Raft and the peer port.
    pub raft: Handle,
    /// The calls of operators, the web port, and the handshakes of the client port.
    pub operators: Handle,
    /// The reconcilers.
    pub actors: Handle,
}

/// The threads of the [`Runtimes`]. They end when this is dropped.
#[derive(Default)]
pub(super) struct Threads {
    stop: CancellationToken,
    running: Vec<thread::JoinHandle<()>>,
}

impl Threads {
    pub(super) fn start() -> io::Result<(Self, Runtimes)> {
        let mut threads = Self::default();
        // A worker thread runs the task that was woken last, which shortens each exchange with a peer. The other kind
        // of runtime keeps their order, so under load many answers share one write.
        let raft = threads.add("raft", Builder::new_multi_thread().worker_threads(1), 0)?;
        let operators = threads.add("operators", &mut Builder::new_current_thread(), 0)?;
        let actors = threads.add("actors", &mut Builder::new_current_thread(), ACTORS_NICE)?;
        Ok((threads, Runtimes { raft, operators, actors }))
    }

    fn add(&mut self, name: &str, builder: &mut Builder, nice: i32) -> io::Result<Handle> {
        builder.thread_name(name).thread_stack_size(STACK_BYTES);
        let runtime = builder.enable_all().build()?;
        let (handle, stop) = (runtime.handle().clone(), self.stop.clone());
        let run = move || {
            // On Linux each thread has its own priority. If the system refuses, the thread keeps that of the process.
            _ = getpriority_process(None).and_then(|own| setpriority_process(None, own + nice));
            runtime.block_on(stop.cancelled());
            runtime.shutdown_timeout(STOP_MAX);
        };
        let named = thread::Builder::new().name(name.to_owned());
        self.running.push(named.stack_size(STACK_BYTES).spawn(run)?);
        Ok(handle)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Their tasks must be dropped before the process ends, because that kills the programs that they run.
        self.stop.cancel();
        for thread in self.running.drain(..) {
            drop(thread.join());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_actors_have_a_lower_priority() {
        let nice = || getpriority_process(None).unwrap();
        let (own, (_threads, all)) = (nice(), Threads::start().unwrap());
        let actors = (own + ACTORS_NICE).min(19);
        for (runtime, wanted) in [(all.actors, actors), (all.raft, own), (all.operators, own)] {
            assert_eq!(runtime.spawn(async move { nice() }).await.unwrap(), wanted);
        }
        assert_eq!(nice(), own);
    }
}
