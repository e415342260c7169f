//! A single writer, and the longest time for which other tasks blocked its thread.

use bench::{LocalLedger, host_name, must_name, thread_cpu_time};
use consensus::Ledger;
use model::{Command, Draft, Name, Reply, State};
use std::{cell::Cell, rc::Rc, time::Duration};
use tokio::{task::JoinHandle, time::Instant};

/// Changes its own host.
pub(super) struct Writer<'a> {
    node: &'a LocalLedger,
    host: Name,
    cordoned: bool,
}

impl<'a> Writer<'a> {
    pub(super) async fn new(node: &'a LocalLedger, number: usize) -> Self {
        let (tenant, host) = (must_name("load"), host_name(number));
        let display_name = "Load".to_owned();
        let draft = |name| {
            let (labels, annotations) = Default::default();
            Draft { name, labels, annotations, if_revision: None }
        };
        let command = Command::ApplyTenant { draft: draft(tenant.clone()), display_name };
        node.propose(command).await.unwrap();
        let (site, zone) = (None, None);
        let draft = draft(host.clone());
        let command = Command::ApplyHost { tenant: tenant.clone(), draft, site, zone };
        node.propose(command).await.unwrap();
        let is_cordoned =
            |state: &State| state.host(&tenant, &host).is_some_and(|row| row.cordoned);
        Self { node, cordoned: node.ledger.read(is_cordoned), host }
    }

    /// Writes once. Returns the time until the answer.
    pub(super) async fn write(&mut self) -> Duration {
        self.cordoned = !self.cordoned;
        let (tenant, host, cordoned) = (must_name("load"), self.host.clone(), self.cordoned);
        let began = Instant::now();
        let command = Command::CordonHost {
            tenant,
            host,
            cordoned,
            drain: Default::default(),
            without_data: false.into(),
        };
        let outcome = self.node.propose(command).await.unwrap();
        let changed = matches!(outcome.result, Ok(Reply::Done { changed: true, .. }));
        assert!(changed, "{outcome:?}");
        began.elapsed()
    }

    /// Starts a checkpoint and writes until it is done. Returns the duration of each write.
    pub(super) async fn checkpoint(&mut self) -> Vec<Duration> {
        let mut took = vec![self.write().await];
        let before = self.node.ledger.status().snapshot_index;
        self.node.ledger.snapshot().await.unwrap();
        while self.node.ledger.status().snapshot_index == before {
            took.push(self.write().await);
        }
        took
    }
}

/// Reads the thread's processor time a thousand times per second. The largest difference between two readings
/// is how long one task blocked all others, up to a millisecond too much. Processor time does not depend on
/// other programs on the machine.
pub(super) struct StallMonitor {
    longest: Rc<Cell<Duration>>,
    task: JoinHandle<()>,
}

impl StallMonitor {
    pub(super) fn watch() -> Self {
        let longest = Rc::new(Cell::new(Duration::ZERO));
        let noted = longest.clone();
        let task = tokio::task::spawn_local(async move {
            let mut looks = tokio::time::interval(Duration::from_millis(1));
            looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let mut before = thread_cpu_time().unwrap();
            loop {
                looks.tick().await;
                let now = thread_cpu_time().unwrap();
                noted.set(noted.get().max(now - before));
                before = now;
            }
        });
        Self { longest, task }
    }

    /// The longest block since the last call.
    pub(super) fn take(&self) -> Duration {
        self.longest.take()
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}
