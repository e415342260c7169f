//! The threads of a node beside the main one.
//!
//! Sessions and downloads share the main thread. With thousands of them a task may wait there for longer than an
//! election timeout, or than an operator likes to. A look at the rollouts of a large fleet would delay them in turn.

use rustix::process::{getpriority_process, setpriority_process};
use std::{future::poll_fn, io, pin::pin, time::Duration};
use tokio::runtime::{Builder, Handle, Runtime};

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
    /// The calls of operators, the web port, and the sockets and handshakes of the client port.
    pub operators: Handle,
    /// The reconcilers.
    pub actors: Handle,
}

/// One thread for each of the [`Runtimes`]. They end when this is dropped.
pub(super) struct Threads(Vec<Runtime>);

impl Threads {
    pub(super) fn start() -> io::Result<(Self, Runtimes)> {
        let mut threads = Self(Vec::new());
        let (raft, operators) = (threads.add("raft", 0)?, threads.add("operators", 0)?);
        let actors = threads.add("actors", ACTORS_NICE)?;
        Ok((threads, Runtimes { raft, operators, actors }))
    }

    fn add(&mut self, name: &str, nice: i32) -> io::Result<Handle> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name(name).thread_stack_size(STACK_BYTES);
        let nice = getpriority_process(None).map(|own| own + nice);
        // On Linux each thread has its own priority. If the system refuses, the thread keeps that of the process.
        builder.on_thread_start(move || _ = nice.and_then(|nice| setpriority_process(None, nice)));
        let runtime = builder.enable_all().build()?;
        let handle = runtime.handle().clone();
        self.0.push(runtime);
        Ok(handle)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Their tasks must be dropped before the process ends, because that kills the programs that they run. A task of
        // another runtime may not wait for that itself.
        std::thread::scope(|scope| {
            for runtime in self.0.drain(..) {
                scope.spawn(move || runtime.shutdown_timeout(STOP_MAX));
            }
        });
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
