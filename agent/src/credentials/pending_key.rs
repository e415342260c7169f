//! The key of a machine that has not joined yet.
//!
//! Control knows a waiting machine by this key, so it outlasts a restart. A copy of the disk in other hardware gets
//! a new one. The key of a host that has joined is never replaced this way, because a moved disk is a repair.

use std::{collections::BTreeSet, fs, io, path::Path};

use identity::{CertificateRequest, Principal};
use serde::{Deserialize, Serialize};
use storage::Replacement;

use super::enrol::EnrolError;
use crate::{
    config::MachineConfig,
    host_files::{Unusable, load},
};

const KEY_FILE: &str = "pending.key";
const HARDWARE_FILE: &str = "pending.json";

/// The parts of a machine that a copy of its disk does not bring along.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hardware {
    serial: String,
    uuid: String,
    /// The permanent addresses of its network cards, because cheap boards share a serial number and a UUID.
    cards: BTreeSet<String>,
}

impl Hardware {
    pub(super) fn read(machine: &MachineConfig, net: &Path) -> Self {
        let text = |card: &Path, name: &str| fs::read_to_string(card.join(name)).ok();
        let cards = fs::read_dir(net).into_iter().flatten().flatten().map(|card| card.path());
        let cards = cards
            .filter(|card| card.join("device").exists())
            .filter(|card| text(card, "addr_assign_type").is_some_and(|kind| kind.trim() == "0"))
            .filter_map(|card| text(&card, "address"))
            .map(|address| address.trim().to_owned())
            // Modems have no address, or only zeros.
            .filter(|address| !address.trim_matches(['0', ':']).is_empty())
            .collect();
        Self { serial: machine.serial.clone(), uuid: machine.uuid.clone(), cards }
    }

    /// One common card is enough, because the driver of another may load later.
    fn is_same_machine(&self, other: &Self) -> bool {
        self.serial == other.serial
            && self.uuid == other.uuid
            && (self.cards == other.cards || !self.cards.is_disjoint(&other.cards))
    }
}

/// A request for the key in this folder, which is new unless this machine has made it.
pub(super) fn request(
    folder: &Path,
    hardware: &Hardware,
) -> Result<CertificateRequest, EnrolError> {
    let path = folder.join(HARDWARE_FILE);
    let failed = |source: io::Error| EnrolError::Folder { path: path.clone(), source };
    let record = || -> io::Result<()> {
        Replacement::new(&path, 0o600)?.with(serde_json::to_vec(hardware)?)?.commit()
    };
    match load::<Hardware>(&path) {
        Ok(recorded) if recorded.is_same_machine(hardware) => {}
        Err(Unusable::Unreadable(error)) => return Err(failed(error)),
        // An approval may be bound to the key of an agent that kept no record.
        Err(Unusable::Missing) => record().map_err(failed)?,
        Ok(_) | Err(Unusable::Damaged) => {
            tracing::info!("the disk has waited in another machine, so this one gets a new key");
            discard(folder)?;
            record().map_err(failed)?;
        }
    }
    Ok(CertificateRequest::of_file(&folder.join(KEY_FILE), &Principal::Node { id: 0 })?)
}

/// Removes the key first, so that no crash leaves it without its record.
pub(super) fn discard(folder: &Path) -> Result<(), EnrolError> {
    for path in [KEY_FILE, HARDWARE_FILE].map(|name| folder.join(name)) {
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(EnrolError::Folder { path, source });
            }
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with these permanent addresses, beside a modem and a card with a random address.
    fn machine(uuid: &str, addresses: &[&str]) -> Hardware {
        let net = tempfile::tempdir().unwrap();
        let permanent = addresses.iter().map(|address| (*address, "0"));
        let cards = permanent.chain([("00:00:00:00:00:00", "0"), ("02:01", "1")]);
        for (number, (address, kind)) in cards.enumerate() {
            let card = net.path().join(format!("eth{number}"));
            fs::create_dir_all(card.join("device")).unwrap();
            fs::write(card.join("address"), format!("{address}\n")).unwrap();
            fs::write(card.join("addr_assign_type"), format!("{kind}\n")).unwrap();
        }
        let config = MachineConfig {
            serial: "Default string".to_owned(),
            uuid: uuid.to_owned(),
            ..MachineConfig::default()
        };
        Hardware::read(&config, net.path())
    }

    fn key_after_boot(disk: &Path, hardware: &Hardware) -> String {
        request(disk, hardware).unwrap();
        fs::read_to_string(disk.join(KEY_FILE)).unwrap()
    }

    #[test]
    fn clones_get_different_keys_with_and_without_a_pending_one() {
        let (fresh, waited) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut keys = BTreeSet::from([key_after_boot(waited.path(), &machine("a", &["52:00"]))]);
        for image in [fresh.path(), waited.path()] {
            for hardware in [machine("a", &["52:01"]), machine("a", &[]), machine("b", &["52:00"])]
            {
                let disk = tempfile::tempdir().unwrap();
                for file in fs::read_dir(image).unwrap().flatten() {
                    fs::copy(file.path(), disk.path().join(file.file_name())).unwrap();
                }
                let key = key_after_boot(disk.path(), &hardware);
                assert_eq!(key_after_boot(disk.path(), &hardware), key);
                assert!(keys.insert(key), "{hardware:?}");
            }
        }
    }

    #[test]
    fn waiting_machine_keeps_its_key_with_a_further_card_and_without_a_record() {
        let disk = tempfile::tempdir().unwrap();
        let key = key_after_boot(disk.path(), &machine("a", &["52:00"]));
        assert_eq!(key_after_boot(disk.path(), &machine("a", &["52:09", "52:00"])), key);
        fs::remove_file(disk.path().join(HARDWARE_FILE)).unwrap();
        assert_eq!(key_after_boot(disk.path(), &machine("a", &["52:00"])), key);
        discard(disk.path()).unwrap();
        assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 0);
    }
}
