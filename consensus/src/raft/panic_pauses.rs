//! Keeps a rule that panics again and again from flooding the log and the disks.

use crate::log::entry::EncodedBytes;
use model::retry::Backoff;
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Mutex,
    time::Duration,
};
use tokio::time::Instant;

/// The first pause. A loop of the node also waits this long for the rejection of a command that panics.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX_MS: u64 = 60_000;
/// After this time without a pause, the next one is short again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// This many commands are remembered.
const COMMANDS_MAX: usize = 4_096;

/// Pauses that double.
#[derive(Default)]
pub(crate) struct Pauses {
    count: u32,
    until: Option<Instant>,
}

impl Pauses {
    pub(crate) fn lasts(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    pub(crate) fn begin(&mut self) {
        if self.is_forgotten() {
            self.count = 0;
        }
        let backoff = Backoff::from_millis(FIRST_PAUSE.as_secs() * 1_000, PAUSE_MAX_MS);
        self.until = Some(Instant::now() + backoff.pause(self.count));
        self.count = self.count.saturating_add(1);
    }

    fn is_forgotten(&self) -> bool {
        self.until.is_none_or(|until| until.elapsed() >= FORGOTTEN_AFTER)
    }
}

/// The commands of this node that have panicked, by their hash. During its pause a command is rejected without the log.
#[derive(Default)]
pub(crate) struct PausedCommands(Mutex<BTreeMap<u64, Pauses>>);

impl PausedCommands {
    pub(crate) fn contains(&self, command: &EncodedBytes) -> bool {
        let paused = storage::lock(&self.0);
        !paused.is_empty() && paused.get(&hash_of(command)).is_some_and(Pauses::lasts)
    }

    pub(crate) fn add(&self, command: &EncodedBytes) {
        let mut paused = storage::lock(&self.0);
        paused.retain(|_, pauses| !pauses.is_forgotten());
        if paused.len() >= COMMANDS_MAX {
            paused.pop_first();
        }
        paused.entry(hash_of(command)).or_default().begin();
    }
}

fn hash_of(command: &EncodedBytes) -> u64 {
    let mut hasher = DefaultHasher::new();
    command.0.hash(&mut hasher);
    hasher.finish()
}
