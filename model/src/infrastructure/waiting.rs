//! Machines that wait for approval. Each has a host row of its own, which an approval keeps or exchanges for another host.
//!
//! The row of a machine with a token for images takes neither a name nor a serial number that an operator may want,
//! because that token is in every copy of the image.

use super::{APPROVAL, CLAIM, JoinDecision, JoinRules, MachineId, SERIAL, UUID};
use crate::{
    Command, Contact, Digest, Draft, Host, HostState, Name, ReplaceHost, State, Timestamp,
};
use std::collections::BTreeMap;

/// The annotation of a waiting machine with the id of its token for images.
const IMAGE_TOKEN: &str = "muster/image-token";
/// The annotation with the time of a recent request, in Unix ms.
const ASKED_AT: &str = "muster/asked-at";
/// The annotation with the source address of that request.
const ASKED_FROM: &str = "muster/asked-from";
/// The annotation with the serial number that the machine reports. Several machines may report the same.
const REPORTED_SERIAL: &str = "muster/reported-serial";
/// The same for its UUID.
const REPORTED_UUID: &str = "muster/reported-uuid";
/// The annotation of a replaced host that names its approved machine. It holds for one replacement only, so that an
/// old manifest with a [`CLAIM`] cannot bring a barred machine back.
pub(crate) const SUCCESSOR: &str = "muster/successor";

/// The annotations that end with the approval.
pub(crate) const OF_REQUEST: [&str; 6] =
    [APPROVAL, IMAGE_TOKEN, ASKED_AT, ASKED_FROM, REPORTED_SERIAL, REPORTED_UUID];

/// A repeated request is written to the log only after this time, in ms.
const NOTE_EVERY_MS: u64 = 4 * 3_600_000;
/// A machine may be silent this long, in ms.
const SILENT_MAX_MS: u64 = 24 * 3_600_000;

/// The circumstances of a request to join.
#[derive(Clone, Copy, Debug)]
pub struct JoinRequest<'a> {
    /// The id of its token.
    pub token: &'a Name,
    /// The rules of that token.
    pub rules: &'a JoinRules,
    /// Its source address, if the node knows that.
    pub source: Option<std::net::IpAddr>,
    /// Its time.
    pub time: Timestamp,
}

impl JoinRequest<'_> {
    /// Adds them to the annotations of a machine that has to wait.
    pub fn note(&self, state: &State, annotations: &mut BTreeMap<String, String>) {
        if state.is_before(18) || !annotations.contains_key(APPROVAL) {
            return;
        }
        annotations.insert(ASKED_AT.to_owned(), self.time.0.to_string());
        annotations.extend(self.source.map(|source| (ASKED_FROM.to_owned(), source.to_string())));
        if *self.rules.for_image {
            annotations.insert(IMAGE_TOKEN.to_owned(), self.token.to_string());
        }
    }

    /// The command that keeps the row of a waiting machine from expiring, if it is due.
    pub fn renewal(&self, state: &State, tenant: &Name, host: &Name) -> Option<Command> {
        let row = state.host(tenant, host).filter(|row| row.is_from_image())?;
        if self.time < row.asked_at().plus_ms(NOTE_EVERY_MS) {
            return None;
        }
        let mut draft = Draft { if_revision: Some(row.meta.revision), ..row.draft() };
        self.note(state, &mut draft.annotations);
        let (site, zone) = (row.site.clone(), row.zone.clone());
        Some(Command::ApplyHost { tenant: tenant.clone(), draft, site, zone })
    }
}

impl Host {
    /// The key of the new machine that waits for approval in this row.
    pub fn waiting_key(&self) -> Option<Digest> {
        let is_new =
            self.agent_key.is_none() && self.contact == Contact::Never && !self.was_forgotten();
        let claim = self.meta.annotations.get(CLAIM).filter(|_| is_new && self.awaits_approval());
        claim?.parse().ok()
    }

    /// The facts by which an operator recognizes a waiting machine: its code, serial number and source address.
    pub fn marks_of_machine(&self) -> Option<String> {
        let mut text = format!("code {}", self.waiting_key()?.short_code());
        let serial = self.reported_machine().serial;
        if !serial.is_empty() {
            text = format!("{text}, serial number {serial}");
        }
        if let Some(source) = self.meta.annotations.get(ASKED_FROM) {
            text = format!("{text}, from {source}");
        }
        Some(text)
    }

    /// Whether a node of feature level 18 has noted its request.
    pub(crate) fn has_noted_request(&self) -> bool {
        self.meta.annotations.contains_key(ASKED_AT)
    }

    /// Whether it is the row of a machine with a token for images, and that has been silent for a day.
    pub fn is_silent(&self, now: Timestamp) -> bool {
        self.is_from_image() && self.asked_at().plus_ms(NOTE_EVERY_MS + SILENT_MAX_MS) <= now
    }

    fn is_from_image(&self) -> bool {
        self.meta.annotations.contains_key(IMAGE_TOKEN) && self.waiting_key().is_some()
    }

    fn asked_at(&self) -> Timestamp {
        let noted = self.meta.annotations.get(ASKED_AT).and_then(|text| text.parse().ok());
        noted.map_or(self.meta.created_at, Timestamp)
    }

    pub(crate) fn draft(&self) -> Draft {
        let (labels, annotations) = (self.meta.labels.clone(), self.meta.annotations.clone());
        Draft { name: self.meta.name.clone(), labels, annotations, if_revision: None }
    }

    pub(crate) fn reported_machine(&self) -> MachineId {
        let marks = &self.meta.annotations;
        let get = |reported: &str, own: &str| {
            marks.get(reported).or_else(|| marks.get(own)).cloned().unwrap_or_default()
        };
        MachineId { serial: get(REPORTED_SERIAL, SERIAL), uuid: get(REPORTED_UUID, UUID) }
    }

    /// The value of [`SUCCESSOR`] that admits this key, if the host waits for a new machine.
    pub(crate) fn successor_mark(&self, key: Digest) -> Option<String> {
        let replaced = self.replaced.as_ref().filter(|replaced| replaced.by.is_none())?;
        Some(format!("{} {key}", replaced.at.0))
    }

    /// Whether an operator has approved this key in place of the host's dead machine.
    pub(crate) fn is_succeeded_by(&self, key: Digest) -> bool {
        let mark = self.successor_mark(key);
        mark.is_some() && mark.as_ref() == self.meta.annotations.get(SUCCESSOR)
    }

    /// Whether an operator may give it a waiting machine.
    pub(crate) fn lacks_machine(&self) -> bool {
        self.agent_key.is_none()
            && self.meta.deletion.is_none()
            && self.state != HostState::Untrusted
            && !self.awaits_approval()
            && !self.has_unknown_past()
            && (self.replaced.is_none() || self.is_waiting_for_machine())
    }

    /// Whether no machine has it or is approved for it.
    pub(crate) fn is_vacant(&self) -> bool {
        self.lacks_machine() && self.is_unclaimed()
    }

    /// Its keys in the index of machines, beside those of its registration.
    pub(super) fn request_keys(&self) -> Vec<String> {
        let marks = &self.meta.annotations;
        let mut keys = Vec::from_iter(marks.get(CLAIM).map(|claim| format!("claim {claim}")));
        if self.awaits_approval() {
            keys.push("waiting".to_owned());
            keys.extend(marks.get(IMAGE_TOKEN).map(|token| format!("token {token}")));
            let reported = self.reported_machine().index_keys();
            keys.extend(reported.into_iter().map(|key| format!("reported {key}")));
        }
        keys
    }
}

impl State {
    /// The number of a tenant's hosts that wait for approval.
    pub fn hosts_awaiting_approval(&self, tenant: &Name) -> usize {
        self.hosts_with(tenant, "waiting").len()
    }

    /// The answer to a machine that an operator has approved, under any name, or that has a token for images.
    pub(super) fn admission_by_key(
        &self,
        tenant: &Name,
        rules: &JoinRules,
        (asked, key): (&Name, Digest),
        machine: &MachineId,
    ) -> Option<JoinDecision> {
        if self.is_before(18) || !rules.approval {
            return None;
        }
        let rows = self.hosts_with(tenant, &format!("claim {key}"));
        let is_approved = |row: &&Host| match row.agent_key {
            Some(known) => known == key,
            None => !row.awaits_approval() && (row.replaced.is_none() || row.is_succeeded_by(key)),
        };
        if let Some(row) = rows.iter().copied().find(is_approved) {
            return Some(JoinDecision::Joins(row.meta.name.clone()));
        }
        if !*rules.for_image {
            return None;
        }
        if let Some(row) = rows.iter().find(|row| row.awaits_approval()) {
            return Some(JoinDecision::Waits(row.meta.name.clone()));
        }
        let stem = self.registered_as(tenant, machine).map_or(asked, |row| &row.meta.name);
        let digits = hex::encode(key.0);
        let mut names = [8, 24].into_iter().filter_map(|length: usize| {
            let room = 62 - length;
            Name::new(&format!("{:.room$}-{digits:.length$}", stem.as_str())).ok()
        });
        let name = names.find(|name| self.host(tenant, name).is_none());
        let level = self.globals.feature_level;
        let marks = [
            (APPROVAL, Some("pending".to_owned())),
            (CLAIM, Some(key.to_string())),
            (REPORTED_SERIAL, machine.serial_key(level).map(|_| machine.serial.trim().to_owned())),
            (REPORTED_UUID, machine.uuid_key().map(|_| machine.uuid.trim().to_owned())),
        ];
        let marks = marks.into_iter().filter_map(|(mark, text)| Some((mark.to_owned(), text?)));
        // Without a free name, the log rejects the machine: no row has its key.
        Some(name.map_or_else(
            || JoinDecision::Joins(asked.clone()),
            |name| JoinDecision::Unknown(name, marks.collect()),
        ))
    }

    /// The vacant host that is registered with the identifiers of a machine.
    pub(crate) fn registered_as(&self, tenant: &Name, machine: &MachineId) -> Option<&Host> {
        let level = self.globals.feature_level;
        let mut rows =
            machine.keys(level).into_iter().filter_map(|key| self.host_with(tenant, key));
        rows.find(|row| {
            row.is_vacant() && !MachineId::of(&row.meta.annotations).contradicts(machine, level)
        })
    }

    /// The waiting machines that report the identifiers of a registered host, or its name if it has none.
    pub(crate) fn candidates_for(&self, tenant: &Name, host: &Host) -> Vec<&Host> {
        let (level, registered) =
            (self.globals.feature_level, MachineId::of(&host.meta.annotations));
        let keys = registered.keys(level);
        let mut rows: Vec<&Host> = Vec::new();
        for key in &keys {
            rows.extend(self.hosts_with(tenant, &format!("reported {key}")));
        }
        let stem = format!("{:.54}-", host.meta.name.as_str());
        // These are the lowest and the highest name with 8 hex digits after the stem.
        let bounds = ["00000000", "ffffffff"].map(|end| Name::new(&format!("{stem}{end}")));
        if keys.is_empty()
            && let [Ok(first), Ok(last)] = bounds
        {
            let is_hash =
                |end: &str| end.len() == 8 && end.bytes().all(|byte| byte.is_ascii_hexdigit());
            let after = self.hosts.range((tenant.clone(), first)..);
            let near = after.take_while(|(at, _)| at.0 == *tenant && at.1 <= last);
            for (at, row) in near {
                if at.1.as_str().strip_prefix(stem.as_str()).is_some_and(is_hash) {
                    rows.push(row);
                }
            }
        }
        rows.retain(|row| {
            row.waiting_key().is_some() && !registered.contradicts(&row.reported_machine(), level)
        });
        rows.sort_by(|one, other| one.meta.name.cmp(&other.meta.name));
        rows.dedup_by(|one, other| one.meta.name == other.meta.name);
        rows
    }

    /// The machines that wait with this token for images.
    pub(crate) fn waiting_with(&self, tenant: &Name, token: &Name) -> Vec<Name> {
        let rows = self.hosts_with(tenant, &format!("token {token}")).into_iter();
        rows.filter(|row| row.is_from_image()).map(|row| row.meta.name.clone()).collect()
    }

    /// The spare of a replacement, if it is a waiting machine. That takes the name of the host.
    pub fn waiting_spare(&self, request: &ReplaceHost) -> Option<&Host> {
        let spare = request.spare.as_ref().filter(|spare| **spare != request.host)?;
        let row = self.host(&request.tenant, spare)?;
        (!self.is_before(18) && row.waiting_key().is_some()).then_some(row)
    }
}
