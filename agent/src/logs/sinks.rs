//! Sends the output of jobs to log sinks.
//!
//! Each sink has a task (`worker`) that only reads the guards' log files, which are its buffer. So a sink that fails or
//! hangs holds up nothing else. `label` says whose output a folder has, `reader` and `lines` collect the oldest unsent
//! lines, `otlp` and `syslog` send them, and `positions` remembers how far a sink has confirmed each log.
//! `rejections` finds the lines that a sink does not take. `pods` makes such files for the pods of charts.
//!
//! Only real hosts get sinks, so this module uses files and the network directly.

mod batch;
mod delivery;
pub(crate) mod label;
mod lines;
mod otlp;
pub(crate) mod pods;
mod positions;
mod reader;
mod rejections;
mod syslog;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use api::v1;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use guard::files::{removed, write_json};
use identity::Secret;
use model::{Clock, LogSink, Name, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::delivery::SinkFailure;
use self::pods::PodCollectors;
use self::positions::PositionFiles;
use self::worker::SinkWorker;
use super::Masks;
use crate::config::LogForwardingConfig;
use crate::driver::JobId;
use crate::host::naming::{
    FORMER_LOGS, FORMER_POD_LOGS, LOG_LABEL, LOG_OWNER, LOG_SINKS, POD_LOGS,
};
use crate::host_files::{blocking, load};

const ORDERS: &str = "orders.json";
/// Files with positions that are kept for sinks that may select this host again. A sink has three.
const FORMER_FILES_MAX: usize = 3 * model::limits::LOG_SINKS_MAX;

/// Returns the present value of a key of a secret.
pub(crate) type SecretReader =
    Box<dyn Fn(Name, String) -> BoxFuture<'static, Option<Secret<Vec<u8>>>> + Send + Sync>;

/// The parts of the agent that the task of a sink uses.
pub(crate) struct ForwardingHost {
    pub(crate) config: LogForwardingConfig,
    /// The agent's folder.
    pub(crate) data: PathBuf,
    pub(crate) tenant: Name,
    pub(crate) name: Name,
    pub(crate) boot_id: String,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) secrets: SecretReader,
    pub(crate) masks: Masks,
}

/// The order to send logs to a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SinkOrder {
    /// `NAME@UID`. A sink that is created again has another one, and so its own positions.
    id: String,
    name: Name,
    sink: LogSink,
    /// The keys of its secret that control sends.
    keys: Vec<String>,
    /// Its creation by this host's clock. Older lines are not sent.
    created_at: Timestamp,
}

impl SinkOrder {
    /// `None` if a newer control node sent a sink that this build cannot use.
    fn of(order: v1::LogSinkOrder, now: Timestamp) -> Option<Self> {
        let v1::LogSinkOrder { name, uid, spec, keys, age_ms } = order;
        // It becomes a part of a file's name.
        let is_uid = uid.len() <= 32 && uid.bytes().all(|c| c.is_ascii_digit() || c == b'-');
        Some(Self {
            id: is_uid.then(|| format!("{name}@{uid}"))?,
            name: Name::new(name.as_str()).ok()?,
            sink: api::convert::log_sink::from_proto(spec?).ok()?,
            keys,
            created_at: Timestamp(now.0.saturating_sub(age_ms)),
        })
    }
}

/// A sink with its task.
struct RunningSink {
    order: watch::Sender<SinkOrder>,
    failure: watch::Receiver<Option<SinkFailure>>,
    /// Dropping the set ends the task.
    _task: JoinSet<()>,
}

/// The sinks of this host.
#[derive(Default)]
pub(crate) struct LogSinks {
    sinks: BTreeMap<String, RunningSink>,
    pub(crate) pods: PodCollectors,
    /// Whether the disk has other orders.
    is_unsaved: bool,
    /// The problems as [`has_new_problems`](Self::has_new_problems) last saw them.
    seen: Vec<(String, &'static str)>,
}

impl LogSinks {
    /// The orders that an earlier run has saved.
    pub(crate) async fn saved_orders(data: &Path) -> Vec<SinkOrder> {
        let path = data.join(LOG_SINKS).join(ORDERS);
        blocking(move || Ok(load(&path).unwrap_or_default())).await.unwrap_or_default()
    }

    /// Reads the orders that control has sent.
    pub(crate) fn orders_of(&mut self, sent: v1::LogSinkOrders, now: Timestamp) -> Vec<SinkOrder> {
        let mut orders = Vec::new();
        for order in sent.sinks {
            let name = order.name.clone();
            let Some(mut order) = SinkOrder::of(order, now) else {
                tracing::error!(sink = name, "could not read the order for a log sink");
                continue;
            };
            let known = self.sinks.get(&order.id).map(|known| known.order.borrow().clone());
            order.created_at = match &known {
                Some(known) if known.sink == order.sink => known.created_at,
                // Further deployments begin at this time, and the clock may have been set back since.
                Some(known) => known.created_at.min(order.created_at),
                None => order.created_at,
            };
            self.is_unsaved |= known.as_ref() != Some(&order);
            orders.push(order);
        }
        self.is_unsaved |= orders.len() != self.sinks.len();
        orders
    }

    /// Starts and ends tasks until they match the orders. A sink that waits after a failure tries again at once.
    pub(crate) fn follow(&mut self, orders: Vec<SinkOrder>, host: &Arc<ForwardingHost>) {
        self.sinks.retain(|id, _| orders.iter().any(|order| order.id == *id));
        for order in orders {
            if let Some(known) = self.sinks.get(&order.id) {
                known.order.send_replace(order);
                continue;
            }
            let id = order.id.clone();
            let (order, orders) = watch::channel(order);
            let (problem, failure) = watch::channel(None);
            let mut task = JoinSet::new();
            task.spawn(Box::pin(SinkWorker::new(host.clone(), orders, problem).run()));
            self.sinks.insert(id, RunningSink { order, failure, _task: task });
        }
    }

    /// Saves the orders if they have changed, and deletes the oldest positions of other sinks.
    pub(crate) async fn save(&mut self, data: &Path) {
        if !self.is_unsaved {
            return;
        }
        let orders: Vec<SinkOrder> =
            self.sinks.values().map(|sink| sink.order.borrow().clone()).collect();
        let folder = data.join(LOG_SINKS);
        match blocking(move || write_orders(&folder, &orders)).await {
            Ok(()) => self.is_unsaved = false,
            Err(error) => tracing::warn!(%error, "could not save the log sinks of this host"),
        }
    }

    /// Deletes the logs of former pods that all sinks have, except those of the `resuming` jobs.
    pub(crate) async fn delete_sent(&self, data: &Path, boot_id: &str, resuming: Vec<JobId>) {
        let sinks = self.sinks.iter().filter(|(_, sink)| sink.order.borrow().sink.gets_pods());
        let files = sinks.map(|(id, _)| PositionFiles::new(data, id, boot_id));
        let (files, data) = (Vec::from_iter(files), data.to_owned());
        let delete = move || {
            let sinks = Vec::from_iter(files.iter().map(PositionFiles::load));
            pods::delete_sent(&data, &sinks, &resuming)
        };
        if let Err(error) = blocking(delete).await {
            tracing::debug!(%error, "could not delete the logs of former pods");
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sinks.is_empty()
    }

    /// The time from which some sink needs the output of a deployment's pods; `None` if none wants it.
    pub(crate) fn wanted_since(&self, deployment: &Name) -> Option<Timestamp> {
        let since = |sink: &RunningSink| {
            let order = sink.order.borrow();
            let wanted = &order.sink.deployments;
            (order.sink.gets_pods() && (wanted.is_empty() || wanted.contains(deployment)))
                .then_some(order.created_at)
        };
        self.sinks.values().filter_map(since).min()
    }

    /// The secrets and keys with which the sinks log in.
    pub(crate) fn logins(&self) -> Vec<(Name, String)> {
        let mut all = Vec::new();
        for sink in self.sinks.values() {
            let order = sink.order.borrow();
            if let Some(secret) = &order.sink.credentials {
                all.extend(order.keys.iter().map(|key| (secret.clone(), key.clone())));
            }
        }
        all
    }

    /// Text and remedy for each sink that has been failing for a while. Hosts with one cause have the same text.
    pub(crate) fn problems(&self) -> Vec<(String, &'static str)> {
        let problem = |sink: &RunningSink| {
            let (cause, remedy) = (*sink.failure.borrow())?.explained();
            Some((LogSink::problem_prefix(&sink.order.borrow().name) + cause, remedy))
        };
        self.sinks.values().filter_map(problem).collect()
    }

    /// Waits until the task of a sink tells of a failure or of its end. `None` without sinks.
    pub(crate) async fn changed(&mut self) -> Option<()> {
        let mut changes = FuturesUnordered::new();
        for sink in self.sinks.values_mut() {
            changes.push(sink.failure.changed());
        }
        changes.next().await?.ok()
    }

    /// Whether the problems have changed since the last call.
    pub(crate) fn has_new_problems(&mut self) -> bool {
        let before = std::mem::take(&mut self.seen);
        self.seen = self.problems();
        before != self.seen
    }
}

fn write_orders(folder: &Path, orders: &[SinkOrder]) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut former = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_own = |order: &SinkOrder| name.contains(&format!("{}.", order.id));
        if name != ORDERS && !orders.iter().any(is_own) {
            former.push((entry.metadata().and_then(|file| file.modified()).ok(), entry.path()));
        }
    }
    former.sort();
    for (_, path) in former.iter().rev().skip(FORMER_FILES_MAX) {
        removed(fs::remove_file(path))?;
    }
    if orders.is_empty() {
        // Needs no room on the disk.
        return removed(fs::remove_file(folder.join(ORDERS)));
    }
    write_json(&folder.join(ORDERS), &orders)
}

/// Forgets all sinks, and keeps the stored logs from later sinks and jobs: the machine has become another host.
pub(crate) fn forget(data: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data.join(FORMER_LOGS)).into_iter().flatten() {
        let dir = entry?.path();
        removed(fs::remove_file(dir.join(LOG_OWNER)))?;
        removed(fs::remove_file(dir.join(LOG_LABEL)))?;
    }
    let folders = [POD_LOGS, FORMER_POD_LOGS, LOG_SINKS];
    folders.iter().try_for_each(|folder| removed(fs::remove_dir_all(data.join(folder))))
}
