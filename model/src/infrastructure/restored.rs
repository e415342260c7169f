//! Access after a restore of the control plane, which has lost both joins and revocations.
//!
//! A machine that joined after the backup keeps its jobs. It claims its host, and connects once an operator has approved
//! that. Its report then notes those jobs, as on any host (`job::newer`). The tokens of the backup are off until an
//! admin confirms them.

use super::{APPROVAL, CLAIM};
use crate::{
    Command, Contact, Digest, Host, HostState, Name, Rejection, Revision, State, Timestamp, Token,
    rejection::Code,
};

/// The value of [`APPROVAL`] for a machine that joined in a lost history.
const FORGOTTEN: &str = "restored";

/// An annotation of such a host that outlasts its approval, because its report comes only after that.
const RESTORED: &str = "muster/restored";

/// Certificates have whole seconds, and the clocks of control nodes differ. In ms.
const CLOCK_SLACK_MS: u64 = 60_000;

/// A machine with a certificate for a host.
#[derive(Clone, Copy, Debug)]
pub struct CertifiedMachine {
    /// SHA-256 of its key.
    pub key: Digest,
    /// The time at which it got the certificate.
    pub issued_at: Timestamp,
    /// The revision of its newest orders.
    pub newest: Revision,
}

impl Host {
    /// Whether it waits for approval, because its machine joined in a lost history.
    pub fn is_forgotten(&self) -> bool {
        self.meta.annotations.get(APPROVAL).is_some_and(|own| own == FORGOTTEN)
    }

    /// Whether its machine joined in a lost history, approved or not.
    pub fn was_forgotten(&self) -> bool {
        self.meta.annotations.contains_key(RESTORED)
    }

    /// Whether its machine joined in a lost history, and may have data and jobs that it has yet to report.
    pub fn has_unknown_past(&self) -> bool {
        self.was_forgotten()
            && *self.reported_for == Revision(0)
            && self.state != HostState::Untrusted
    }
}

impl State {
    /// The hosts of a tenant whose machines joined in a lost history.
    pub(crate) fn forgotten_hosts(&self, tenant: &Name) -> Vec<&Host> {
        let keys = self.index.forgotten.range((tenant.clone(), Name::first())..);
        keys.take_while(|key| key.0 == *tenant).filter_map(|key| self.hosts.get(key)).collect()
    }

    /// Whether a machine became this host in a lost history, and no operator has sent it away since.
    pub fn has_forgotten(&self, (tenant, host): (&Name, &Name), machine: CertifiedMachine) -> bool {
        let Some(from) = *self.globals.restored_from else { return false };
        let Some(lost) = self.globals.lost.iter().find(|lost| lost.contains(machine.newest)) else {
            return false;
        };
        let restored_at = *self.globals.restored_at;
        // A machine that was deleted before the backup has got empty orders since, but no certificate.
        let earliest = if lost.before == restored_at {
            from
        } else {
            // The time of an earlier backup is unknown, but its tenants are older.
            let row = self.tenants.get(tenant).filter(|row| row.meta.uid.revision <= lost.after);
            row.map_or(Timestamp(0), |row| row.meta.created_at)
        };
        if machine.issued_at.plus_ms(CLOCK_SLACK_MS) < earliest {
            return false;
        }
        let Some(row) = self.host(tenant, host) else {
            let tombstone = self.tombstones.get(&(tenant.clone(), host.clone()));
            return tombstone.is_none_or(|own| own.at <= from);
        };
        let is_untrusted = row.state == HostState::Untrusted;
        match row.agent_key {
            None => !is_untrusted && row.replaced.is_none(),
            // `is_lost_successor` covers the other machines that have taken over a name.
            Some(known) => {
                let is_of_backup = row.succession.as_deref().is_none_or(|own| own.since <= from);
                let is_gone = if is_untrusted {
                    self.theft(tenant, host).is_none_or(|theft| theft.since <= from)
                } else {
                    row.contact == Contact::Never
                };
                known != machine.key && is_of_backup && is_gone
            }
        }
    }

    /// The command with which a forgotten machine asks for approval; `None` if its tenant is missing, or its host is claimed.
    pub fn request_of_forgotten(&self, at: (&Name, &Name), key: Digest) -> Option<Command> {
        let is_free =
            self.tenants.contains(at.0) && self.host(at.0, at.1).is_none_or(Host::is_unclaimed);
        let annotations = [
            (APPROVAL, FORGOTTEN.to_owned()),
            (RESTORED, "true".to_owned()),
            (CLAIM, self.claim_of(key)),
        ];
        let annotations = annotations.map(|(name, value)| (name.to_owned(), value));
        is_free.then(|| self.claim_command(at, annotations.into()))
    }

    /// Turns off the tokens of a backup that is about to be restored. A recovery does not: it loses seconds, not hours.
    pub fn await_confirmation(&mut self) {
        self.globals.unconfirmed_restore.0 = self.globals.revision.next();
    }

    /// Whether a row comes from a restored backup that no admin has confirmed.
    pub fn is_unconfirmed(&self, meta: &crate::Meta) -> bool {
        meta.uid.revision < *self.globals.unconfirmed_restore
    }

    /// Rejects a token that is off.
    ///
    /// # Errors
    /// The lost history may have revoked it or used it up.
    pub fn check_confirmed(&self, token: &Token) -> Result<(), Rejection> {
        if !self.is_unconfirmed(&token.meta) {
            return Ok(());
        }
        let message = "the token is off, because the control plane was restored from a backup";
        let remedy = "ask an admin to run `muster token confirm`, or for a new token".to_owned();
        Err(Rejection { remedy, ..Code::TokenInvalid.reject(message).at("token") })
    }
}
