//! One user deletes and distrusts hosts, clusters and tenants, and brings deleted hosts back. This happens
//! rarely, so that most of the cluster goes on working. Half of the deletions go through a console. Before
//! each change, one host becomes metered or ordinary.

use super::{
    Users,
    console_users::{self, ConsoleRequest},
    host_name,
    initial_fleet::again,
};
use crate::{
    names::{draft, name, operator},
    rng::Rng,
};
use consensus::Ledger as _;
use model::{Caller, Command, Draft, Host, HostState};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::sleep;

/// Time between two checks whether the users have ended.
const LOOK: Duration = Duration::from_millis(200);
/// Fewest and most checks between two changes.
const LOOKS: (u64, u64) = (10, 60);

impl Users {
    /// Deletes and restores resources until the users end.
    pub(super) async fn tends_the_fleet(self, mut rng: Rng) {
        let Some(peer) = console_users::operator() else { return };
        loop {
            for _ in 0..rng.range(LOOKS.0, LOOKS.1) {
                sleep(LOOK).await;
                if self.over.load(Ordering::Relaxed) {
                    return;
                }
            }
            if let Some(command) = self.other_pace(&mut rng) {
                drop(self.ask(&mut rng, (operator(), command), None).await);
            }
            let (caller, command) = match self.return_of_a_host(&mut rng) {
                Some(comes) if rng.permille(600) => comes,
                _ => (operator(), self.removal(&mut rng)),
            };
            self.recorder.line(format_args!("the fleet is tended: {command:?}"));
            let asked = ConsoleRequest::removal(&command).filter(|_| rng.permille(500));
            match asked {
                Some(asked) => self.calls_for(&mut rng, &peer, asked).await,
                None => drop(self.ask(&mut rng, (caller, command), None).await),
            }
        }
    }

    /// Gives a host the label of metered hosts, or takes it away. Few hosts are chosen from, so that both happen.
    fn other_pace(&self, rng: &mut Rng) -> Option<Command> {
        let (ledger, tenant) = (self.pick(rng)?, name("acme"));
        let host = host_name(rng.index(self.hosts.min(4)));
        let row = ledger.read(|state| state.host(&tenant, &host).cloned())?;
        // A deleted host must not come back without its machine.
        let mut draft = Draft { if_revision: Some(row.meta.revision), ..draft(host.as_str()) };
        let label = (Host::METERED_LABEL.to_owned(), (!row.has_metered_label()).to_string());
        draft.labels.extend([label]);
        Some(Command::ApplyHost { tenant, draft, site: row.site, zone: row.zone })
    }

    /// A random deletion, or a distrusted host.
    fn removal(&self, rng: &mut Rng) -> Command {
        let (tenant, host) = (name("acme"), host_name(rng.index(self.hosts)));
        let force = rng.permille(500);
        match rng.below(8) {
            0..=3 => Command::DeleteHost { tenant, host, force },
            4 => Command::DistrustHost { tenant, host, reason: "a test".to_owned() },
            5 | 6 => {
                let cluster = name(if rng.permille(500) { "north" } else { "south" });
                Command::DeleteCluster { tenant, cluster, force, keep_releases: false.into() }
            }
            _ => Command::DeleteTenant { tenant: name(&format!("small-{}", rng.below(3))) },
        }
    }

    /// The command that brings back the first missing host, by some node's state. An untrusted host has to be
    /// deleted first.
    fn return_of_a_host(&self, rng: &mut Rng) -> Option<(Caller, Command)> {
        let (ledger, token) = (self.pick(rng)?, name(&format!("again-{:x}", rng.next_u64())));
        ledger.read(|state| {
            (0..self.hosts).find_map(|number| {
                let (tenant, host) = (name("acme"), host_name(number));
                match state.host(&tenant, &host) {
                    None => Some((Caller::System, again(number, &token))),
                    Some(row)
                        if row.state == HostState::Untrusted && row.meta.deletion.is_none() =>
                    {
                        let force = false;
                        Some((operator(), Command::DeleteHost { tenant, host, force }))
                    }
                    Some(_) => None,
                }
            })
        })
    }
}
