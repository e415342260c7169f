//! Tells an agent's folder from a copy of it.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use sha2::{Digest, Sha256};

/// Identifies an agent's folder as `INODE-BOOT-CARDS`: its inode, the machine's boot and its network cards. A copy
/// on another machine differs, although it has the same key. After a restart or a reboot two parts are the same.
pub(crate) fn folder_id(data: &Path, net: &Path) -> String {
    let short = |hash: Sha256| hex::encode(&hash.finalize()[..8]);
    let inode = std::fs::metadata(data).map_or(0, |folder| folder.ino());
    let boot = std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let boot = short(Sha256::new_with_prefix(boot));
    let mut hash = Sha256::new();
    let cards = std::fs::read_dir(net).into_iter().flatten().flatten().map(|card| card.path());
    // Virtual cards have no device, and another address after each start of a container.
    let cards = cards.filter(|card| card.join("device").exists());
    let addresses: BTreeSet<_> =
        cards.filter_map(|card| std::fs::read(card.join("address")).ok()).collect();
    addresses.iter().for_each(|address| hash.update(address));
    format!("{inode:x}-{boot}-{}", short(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_folder_is_distinguished_from_the_original() {
        let root = tempfile::tempdir().unwrap();
        let (net, data) = (root.path().join("net"), root.path().join("data"));
        let id = |data: &Path| folder_id(data, &net);
        for dir in [&data, &net.join("eth0/device"), &net.join("veth1")] {
            std::fs::create_dir_all(dir).unwrap();
        }
        let original = id(&data);
        std::fs::write(net.join("veth1/address"), "02:42:ac:11:00:02").unwrap();
        assert_eq!(id(&data), original, "a container started again");
        std::fs::write(net.join("eth0/address"), "52:54:00:12:34:56").unwrap();
        assert_ne!(id(&data), original, "the disk's copy is in another machine");
        let copy = root.path().join("copy");
        std::fs::create_dir(&copy).unwrap();
        assert_ne!(id(&copy), id(&data));
    }
}
