//! Finds the host that a joining machine is, by the serial number or UUID with which it was registered.

use super::{claim, serial::is_placeholder};
use crate::{Digest, Host, Name, Rejection, State, common::retry::stable_hash, rejection::Code};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The annotation of a host with its machine's serial number.
pub const SERIAL: &str = "muster/serial";
/// The annotation with its UUID.
pub const UUID: &str = "muster/uuid";
/// The annotation of a host that cannot join until an operator removes it.
pub const APPROVAL: &str = "muster/approval";
/// The annotation of a host that a joining machine has claimed, with the SHA-256 of that machine's key.
pub const CLAIM: &str = "muster/machine";

/// A UUID that many boards share.
const SHARED_UUID: &str = "03000200040005000006000700080009";

/// The rules of a token for agents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JoinRules {
    /// Whether a machine that is not registered waits for approval.
    pub approval: bool,
    /// Whether a host without a cluster gets one of its own name.
    pub cluster_per_host: bool,
    /// The host whose dead machine it replaces. The new one gets that name, whatever it calls itself.
    #[serde(default)]
    pub host: crate::Added<1682, Option<Name>>,
    /// Whether it is for a disk image: it is never used up, and every machine waits for approval.
    #[serde(default)]
    pub for_image: crate::Added<1895, bool>,
}

impl crate::TokenKind {
    /// Whether it is a token for images, which admits no machine by itself.
    pub fn is_for_image(&self) -> bool {
        matches!(self, Self::Agent { rules, .. } if *rules.for_image)
    }
}

/// The identifiers of a machine, as they were written. An empty one is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineId {
    /// Its serial number.
    pub serial: String,
    /// The UUID of its firmware.
    pub uuid: String,
}

impl MachineId {
    /// Those in the annotations of a host.
    pub fn of(annotations: &BTreeMap<String, String>) -> Self {
        let get = |key| annotations.get(key).cloned().unwrap_or_default();
        Self { serial: get(SERIAL), uuid: get(UUID) }
    }

    /// The one spelling of the serial number; `None` if it identifies no machine at this feature level.
    pub fn serial_key(&self, level: u32) -> Option<String> {
        let text = self.serial.trim().to_ascii_lowercase();
        let is_plain =
            text.len() <= 128 && text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        let varies = text.chars().any(|c| !text.starts_with(c));
        (is_plain && varies && !is_placeholder(&text, level)).then(|| format!("serial {text}"))
    }

    /// The same for the UUID.
    pub fn uuid_key(&self) -> Option<String> {
        let digits =
            self.uuid.trim().trim_matches(['{', '}']).replace('-', "").to_ascii_lowercase();
        let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32)?;
        // Tools disagree about the byte order of the first three fields.
        let mut swapped = number.to_be_bytes();
        [0..4, 4..6, 6..8].into_iter().for_each(|field| swapped[field].reverse());
        let spellings = [digits, format!("{:032x}", u128::from_be_bytes(swapped))];
        let is_shared =
            number == 0 || number == u128::MAX || spellings.iter().any(|text| text == SHARED_UUID);
        spellings.into_iter().min().filter(|_| !is_shared).map(|text| format!("uuid {text}"))
    }

    /// A hash of its identifiers; 0 if it has none, or this feature level stores none.
    pub fn fingerprint(&self, level: u32) -> u64 {
        let keys = self.keys(level);
        if keys.is_empty() || level < 16 {
            return 0;
        }
        stable_hash(keys.iter().map(String::as_str))
    }

    /// The keys of all feature levels, because the index outlasts a change of the level.
    pub(super) fn index_keys(&self) -> Vec<String> {
        let mut keys = [self.keys(13), self.keys(15)].concat();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    pub(super) fn keys(&self, level: u32) -> Vec<String> {
        if self.serial.is_empty() && self.uuid.is_empty() {
            return Vec::new();
        }
        self.uuid_key().into_iter().chain(self.serial_key(level)).collect()
    }

    pub(super) fn contradicts(&self, other: &Self, level: u32) -> bool {
        let differ = |one: Option<String>, other: Option<String>| {
            one.zip(other).is_some_and(|(one, other)| one != other)
        };
        differ(self.serial_key(level), other.serial_key(level))
            || differ(self.uuid_key(), other.uuid_key())
    }
}

/// The answer to a joining machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinDecision {
    /// It joins as this host.
    Joins(Name),
    /// It is this host, which is not approved yet.
    Waits(Name),
    /// It is unknown, and has to [claim](State::claim_command) this name, with these annotations.
    Unknown(Name, BTreeMap<String, String>),
}

impl Host {
    /// Whether an operator has yet to approve it.
    pub fn awaits_approval(&self) -> bool {
        self.meta.annotations.contains_key(APPROVAL)
    }

    /// Rejects a machine other than the one that has joined, unless an operator wants the change.
    pub(crate) fn check_successor(&self, fingerprint: u64, level: u32) -> Result<(), Rejection> {
        // `admission` has compared the machine with a registration.
        let is_registered = !MachineId::of(&self.meta.annotations).keys(level).is_empty();
        let is_free = self.agent_key.is_none() || self.declared_lost;
        // A host that joined below level 16 has only the report of its agent.
        let is_reported = self.facts.components.iter().any(|own| {
            own.kind == crate::Component::FINGERPRINT && own.name.parse() == Ok(fingerprint)
        });
        if is_registered
            || is_free
            || *self.fingerprint == fingerprint
            || *self.fingerprint == 0 && is_reported
        {
            return Ok(());
        }
        let name = &self.meta.name;
        let which = if *self.fingerprint == 0 { "an unknown" } else { "another" };
        let message =
            format!("host {name} belongs to a machine with {which} serial number or UUID");
        let remedy = format!(
            "choose another name, or run `muster host replace {name}` to replace that machine"
        );
        Err(Rejection { remedy, ..Code::HostEnrolled.reject(message).at("host") })
    }
}

impl State {
    pub(super) fn host_with(&self, tenant: &Name, key: String) -> Option<&Host> {
        let mut entries =
            self.index.hosts.by_machine.range((tenant.clone(), key.clone(), Name::first())..);
        self.host(tenant, &entries.next().filter(|(of, own, _)| of == tenant && *own == key)?.2)
    }

    pub(super) fn hosts_with(&self, tenant: &Name, key: &str) -> Vec<&Host> {
        let entries =
            self.index.hosts.by_machine.range((tenant.clone(), key.to_owned(), Name::first())..);
        let entries = entries.take_while(|entry| entry.0 == *tenant && entry.1 == key);
        entries.filter_map(|entry| self.host(tenant, &entry.2)).collect()
    }

    /// Rejects identifiers that name no machine, or that another host has.
    pub(crate) fn check_machine(
        &self,
        tenant: &Name,
        host: &Name,
        machine: &MachineId,
        level: u32,
    ) -> Result<(), Rejection> {
        let ids = [
            (SERIAL, "serial number", &machine.serial, machine.serial_key(level)),
            (UUID, "UUID", &machine.uuid, machine.uuid_key()),
        ];
        for (annotation, noun, text, key) in
            ids.into_iter().filter(|(_, _, text, _)| !text.is_empty())
        {
            let field = format!("annotations.{annotation}");
            let Some(key) = key else {
                // A host that got it under an earlier rule can still be changed.
                let stored =
                    self.host(tenant, host).and_then(|row| row.meta.annotations.get(annotation));
                if level >= 15 && stored == Some(text) {
                    continue;
                }
                let message = format!(
                    "the {noun} of host {host} is malformed, or a placeholder that many machines share"
                );
                return Err(Code::ObjectField.reject(message).at(field));
            };
            if let Some(other) =
                self.host_with(tenant, key).filter(|other| other.meta.name != *host)
            {
                let remedy = "correct it, or delete that host".to_owned();
                let message =
                    format!("host {} already has the {noun} of host {host}", other.meta.name);
                return Err(Rejection { remedy, ..Code::Exists.reject(message).at(field) });
            }
        }
        Ok(())
    }

    /// The host of a machine with this key that asks for a name.
    ///
    /// # Errors
    /// Without approval: its identifiers or its name are those of another machine.
    pub fn admission(
        &self,
        tenant: &Name,
        rules: &JoinRules,
        (asked, key): (&Name, Digest),
        machine: &MachineId,
    ) -> Result<JoinDecision, Rejection> {
        match &*rules.host {
            Some(host) => Ok(JoinDecision::Joins(host.clone())),
            None => match self.admission_by_key(tenant, rules, (asked, key), machine) {
                Some(decision) => Ok(decision),
                None => self.find_host_of(tenant, rules, (asked, key), machine),
            },
        }
    }

    fn find_host_of(
        &self,
        tenant: &Name,
        rules: &JoinRules,
        (asked, key): (&Name, Digest),
        machine: &MachineId,
    ) -> Result<JoinDecision, Rejection> {
        let level = self.globals.feature_level;
        let of = |row: &Host| MachineId::of(&row.meta.annotations);
        let answer = |row: &Host| {
            if row.awaits_approval() {
                JoinDecision::Waits(row.meta.name.clone())
            } else {
                JoinDecision::Joins(row.meta.name.clone())
            }
        };
        let found: Vec<&Host> =
            machine.keys(level).into_iter().filter_map(|key| self.host_with(tenant, key)).collect();
        // A serial number is no secret, so with approval it does not take a host from another machine.
        let is_free = |row: &Host| {
            let is_open = row.declared_lost || row.contact == crate::Contact::Never;
            !row.is_kept_for_another(key)
                && (!rules.approval || is_open || row.agent_key == Some(key))
        };
        if let Some(row) =
            found.iter().find(|row| !of(row).contradicts(machine, level) && is_free(row))
        {
            return Ok(answer(row));
        }
        let named = self.host(tenant, asked);
        // Machines of one disk image share their name, and often a placeholder for the serial number.
        let may_be_clone =
            level >= 15 && !machine.serial.is_empty() && machine.serial_key(level).is_none();
        if !rules.approval {
            match found.first().copied().or(named.filter(|row| !of(row).keys(level).is_empty())) {
                Some(row) if row.is_kept_for_another(key) => {
                    return Err(claim::kept_for_another(&row.meta.name));
                }
                Some(row) => return Err(registered_for_another(row, machine)),
                None if may_be_clone && !named.is_some_and(|row| row.declared_lost) => {}
                None if named.is_some_and(|row| row.is_kept_for_another(key)) => {
                    return Err(claim::kept_for_another(asked));
                }
                None => return Ok(named.map_or_else(|| JoinDecision::Joins(asked.clone()), answer)),
            }
        }
        let spare = |hash: u64| {
            Name::new(&format!("{:.54}-{:08x}", asked.as_str(), hash >> 32))
                .unwrap_or_else(|_| asked.clone())
        };
        let former = spare(stable_hash([asked.as_str(), &machine.serial, &machine.uuid]));
        let own = stable_hash([claim::checksum(key).as_str()]);
        let spare = if level >= 15 { spare(own) } else { former.clone() };
        let is_open = |row: &Host| row.is_unclaimed() && of(row).keys(level).is_empty();
        // With approval a name is not enough. The log tells a machine which token a replaced host needs.
        let takes_any = |row: &Host| !rules.approval || row.is_waiting_for_machine();
        let is_own = |row: &&Host| match row.agent_key {
            Some(known) => known == key && of(row).keys(level).is_empty(),
            None => row.is_claimed_by(key) || is_open(row) && takes_any(row),
        };
        let rows = [asked, &spare, &former].map(|name| self.host(tenant, name));
        if let Some(row) = rows.into_iter().flatten().find(is_own) {
            return Ok(answer(row));
        }
        let name = if named.is_none() { asked.clone() } else { spare };
        // It may be the machine of that host, whose registration could not get identifiers that another host has.
        let unknown = MachineId::default();
        let machine = if named.is_some_and(is_open) { &unknown } else { machine };
        Ok(JoinDecision::Unknown(name, self.annotations_of(tenant, rules, key, machine)))
    }

    /// The annotations with which an unknown machine claims a host.
    fn annotations_of(
        &self,
        tenant: &Name,
        rules: &JoinRules,
        key: Digest,
        machine: &MachineId,
    ) -> BTreeMap<String, String> {
        let level = self.globals.feature_level;
        self.free_identifiers(tenant, None, machine)
            .into_iter()
            .chain([(APPROVAL.to_owned(), "pending".to_owned())])
            .filter(|_| rules.approval)
            .chain((level >= 15).then(|| (CLAIM.to_owned(), self.claim_of(key))))
            .collect()
    }

    /// The annotations for those identifiers of a machine that no host has, apart from `host`.
    pub(crate) fn free_identifiers(
        &self,
        tenant: &Name,
        host: Option<&Name>,
        machine: &MachineId,
    ) -> Vec<(String, String)> {
        let ids = [
            (SERIAL, &machine.serial, machine.serial_key(self.globals.feature_level)),
            (UUID, &machine.uuid, machine.uuid_key()),
        ];
        let free = ids.into_iter().filter(|(.., key)| {
            key.clone().is_some_and(|key| {
                self.host_with(tenant, key).is_none_or(|row| Some(&row.meta.name) == host)
            })
        });
        free.map(|(name, text, _)| (name.to_owned(), text.trim().to_owned())).collect()
    }
}

fn registered_for_another(row: &Host, machine: &MachineId) -> Rejection {
    let message = format!(
        "host {} is registered for another machine; this one has serial number {:?} and UUID {:?}",
        row.meta.name, machine.serial, machine.uuid
    );
    let remedy = "correct the registration, or choose another name".to_owned();
    Rejection { remedy, ..Code::HostEnrolled.reject(message).at("host") }
}
