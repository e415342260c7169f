//! Machines with a copy of the agent folder of a host that is in contact.
//!
//! Both have the host's key, so each would take the session from the other again and again, and
//! both would run its jobs. The machine in contact stays. The other one is rejected until the first
//! is out of contact: that is how a disk moves to a new machine. Each node remembers the machines
//! that it rejected, so that operators see them.

use model::{Component, Contact, Facts, State};
use node_core::rows::HostKey;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};
use storage::lock;
use tokio::time::Instant;

/// A machine counts as gone this long after its last attempt. Agents try each node every few
/// seconds.
const FORGET_AFTER: Duration = Duration::from_secs(120);

/// A rejected machine.
struct RejectedMachine {
    folder: String,
    hostname: String,
    first: Instant,
    last: Instant,
}

/// The rejected machines by the host that they claim to be.
#[derive(Default)]
pub(crate) struct DuplicateAgents(Mutex<BTreeMap<HostKey, RejectedMachine>>);

impl DuplicateAgents {
    /// Notes an attempt of a machine with these facts to connect as a host.
    pub(crate) fn reject(&self, host: &HostKey, facts: &Facts) {
        let (now, folder) = (Instant::now(), folder(facts).unwrap_or_default());
        let mut all = self.machines();
        all.retain(|_, machine| machine.last.elapsed() < FORGET_AFTER);
        let first = all
            .get(host)
            .filter(|machine| machine.folder == folder)
            .map_or(now, |machine| machine.first);
        let (folder, hostname) = (folder.to_owned(), facts.hostname.clone());
        all.insert(host.clone(), RejectedMachine { folder, hostname, first, last: now });
    }

    /// Forgets the machine that was rejected as this host: the host's own machine is in contact now.
    pub(crate) fn forget(&self, host: &HostKey) {
        self.machines().remove(host);
    }

    /// Whether a machine was rejected for longer than a host can stay in contact without renewing
    /// its lease. Then the other machine is certainly alive, and this one has to end its jobs.
    pub(crate) fn is_certain(&self, host: &HostKey, lost_after: Duration) -> bool {
        self.machines()
            .get(host)
            .is_some_and(|machine| machine.last - machine.first > lost_after * 2)
    }

    /// The name of the machine that was rejected as this host a short time ago.
    pub(crate) fn hostname(&self, host: &HostKey) -> Option<String> {
        let all = self.machines();
        let machine = all.get(host).filter(|machine| machine.last.elapsed() < FORGET_AFTER)?;
        Some(machine.hostname.clone())
    }

    fn machines(&self) -> MutexGuard<'_, BTreeMap<HostKey, RejectedMachine>> {
        lock(&self.0)
    }
}

/// Whether the host is in contact with another copy of the folder than the one with these facts.
/// Agents of the first release do not identify their folder.
pub(crate) fn is_copy(state: &State, (tenant, host): &HostKey, facts: &Facts) -> bool {
    state.host(tenant, host).is_some_and(|row| {
        let other =
            folder(&row.facts).zip(folder(facts)).is_some_and(|(one, two)| !is_same(one, two));
        other && matches!(row.contact, Contact::Connected { .. })
    })
}

/// Whether two identities are of one folder on one machine. After a restart the network cards may differ, such
/// as a modem that was plugged in; after a reboot the boot does.
fn is_same(one: &str, two: &str) -> bool {
    let parts = |text: &str| text.split('-').map(str::to_owned).collect::<Vec<_>>();
    match (parts(one).as_slice(), parts(two).as_slice()) {
        ([inode, boot, cards], [other_inode, other_boot, other_cards]) => {
            inode == other_inode && (boot == other_boot || cards == other_cards)
        }
        _ => one == two,
    }
}

fn folder(facts: &Facts) -> Option<&str> {
    let component =
        facts.components.iter().find(|component| component.kind == Component::FOLDER)?;
    Some(&component.detail)
}
