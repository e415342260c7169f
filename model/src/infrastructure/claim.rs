//! Binds a host that no machine has yet to the key of one machine, so that an approval admits no other.

use super::{APPROVAL, CLAIM, JoinRules, MachineId};
use crate::{
    Command, Contact, Digest, Draft, Host, Name, Rejection, Revision, State,
    common::retry::stable_hash, rejection::Code,
};
use std::collections::BTreeMap;

/// The short form of a key, which was the whole claim below feature level 18.
pub(super) fn checksum(key: Digest) -> String {
    format!("{:016x}", stable_hash([key.to_string().as_str()]))
}

impl Host {
    /// Whether the machine with this key has claimed it.
    pub fn is_claimed_by(&self, key: Digest) -> bool {
        let claim = self.meta.annotations.get(CLAIM);
        claim.is_some_and(|own| *own == key.to_string() || *own == checksum(key))
    }

    /// Whether no machine has claimed it or joined as it.
    pub(super) fn is_unclaimed(&self) -> bool {
        self.agent_key.is_none() && !self.meta.annotations.contains_key(CLAIM)
    }

    /// Whether another machine has claimed it, and has yet to connect.
    pub(super) fn is_kept_for_another(&self, key: Digest) -> bool {
        let is_other = match self.agent_key {
            Some(known) => known != key && self.contact == Contact::Never,
            None => !self.is_claimed_by(key),
        };
        is_other && self.meta.annotations.contains_key(CLAIM)
    }
}

impl State {
    /// The value of [`CLAIM`] for a key. Nodes of level 17 know only the checksum.
    pub(super) fn claim_of(&self, key: Digest) -> String {
        if self.is_before(18) { checksum(key) } else { key.to_string() }
    }

    /// The command that registers a host with the annotations of a machine. A request for approval is also added to a
    /// host that no machine has. The command is rejected if another machine comes first.
    pub fn claim_command(
        &self,
        (tenant, host): (&Name, &Name),
        mut annotations: BTreeMap<String, String>,
    ) -> Command {
        let row = self.host(tenant, host);
        let row = row.filter(|row| row.is_unclaimed() && annotations.contains_key(APPROVAL));
        annotations.extend(row.into_iter().flat_map(|row| row.meta.annotations.clone()));
        let draft = Draft {
            name: host.clone(),
            labels: row.map(|row| row.meta.labels.clone()).unwrap_or_default(),
            annotations,
            if_revision: Some(row.map_or(Revision(0), |row| row.meta.revision)),
        };
        let (site, zone) = row.map_or((None, None), |row| (row.site.clone(), row.zone.clone()));
        Command::ApplyHost { tenant: tenant.clone(), draft, site, zone }
    }

    /// Rejects a machine that would take the approval of another one, or that has nothing but the name of a host.
    pub(crate) fn check_claim(
        &self,
        (tenant, host): (&Name, &Name),
        rules: &JoinRules,
        key: Digest,
    ) -> Result<(), Rejection> {
        let row = self.host(tenant, host).filter(|_| !self.is_before(18) && rules.host.is_none());
        let Some(row) = row else { return Ok(()) };
        if row.is_kept_for_another(key) {
            return Err(kept_for_another(host));
        }
        let is_registered = !MachineId::of(&row.meta.annotations).index_keys().is_empty();
        let is_own = row.agent_key.map_or_else(|| row.is_claimed_by(key), |known| known == key);
        if rules.approval && row.is_unclaimed() && !is_registered || *rules.for_image && !is_own {
            let message = format!("no machine is registered or approved as host {host}");
            return Err(Code::TokenKind.reject(message).at("token"));
        }
        Ok(())
    }
}

pub(super) fn kept_for_another(host: &Name) -> Rejection {
    let message = format!("a machine with another key has claimed host {host}");
    let remedy = "choose another name, or delete that host".to_owned();
    Rejection { remedy, ..Code::HostEnrolled.reject(message).at("host") }
}
