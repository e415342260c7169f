//! The addresses that stand for applications of the site inside one private network. No I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// Far more than a table has applications, and few enough for a quick search.
const STAND_INS_MAX: usize = 16_384;

/// The applications by their address in 198.19.0.0/16. None is ever removed, because programs such as nginx look a name
/// up only once. Routers and DNS filters use the range too, so its other addresses keep their meaning.
/// A short name has an address of its own, whose key is followed by a space and that name.
#[derive(Default)]
pub(crate) struct StandIns(BTreeMap<Ipv4Addr, String>);

impl StandIns {
    /// The address of an application. It follows from the key, so other networks and hosts most likely choose the same.
    pub(super) fn address_of(
        &mut self,
        key: &str,
        is_taken: impl Fn(Ipv4Addr) -> bool,
    ) -> Option<Ipv4Addr> {
        // FNV-1a.
        let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = key.bytes().fold(0x811c_9dc5, mix);
        let first = (hash ^ (hash >> 16)) as u16;
        let all = (0..=u16::MAX).map(|step| {
            let [high, low] = first.wrapping_add(step).to_be_bytes();
            Ipv4Addr::new(198, 19, high, low)
        });
        let mut usable = all.filter(|ip| !matches!(ip.octets()[3], 0 | 255) && !is_taken(*ip));
        let ip = usable.find(|ip| self.0.get(ip).is_none_or(|owner| owner == key))?;
        if !self.0.contains_key(&ip) && self.0.len() >= STAND_INS_MAX {
            return None;
        }
        self.0.insert(ip, key.to_owned());
        Some(ip)
    }

    pub(super) fn application(&self, ip: Ipv4Addr) -> Option<&str> {
        self.0.get(&ip).map(String::as_str)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.values().any(|owner| owner == key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_application_keeps_an_address_of_its_own() {
        let mut all = StandIns::default();
        let keys = Vec::from_iter((0..STAND_INS_MAX).map(|number| format!("shop/app-{number}")));
        let given = Vec::from_iter(keys.iter().map(|key| all.address_of(key, |_| false).unwrap()));
        for (key, ip) in keys.iter().zip(given) {
            assert!(matches!(ip.octets(), [198, 19, _, 1..=254]), "{ip}");
            assert_eq!(all.application(ip), Some(key.as_str()));
            assert_eq!(all.address_of(key, |_| false), Some(ip));
        }
        assert_eq!(all.address_of("shop/one-more", |_| false), None);
    }

    #[test]
    fn addresses_that_are_taken_or_were_not_handed_out_stand_for_nothing() {
        let usual = StandIns::default().address_of("broker/mqtt", |_| false).unwrap();
        let mut all = StandIns::default();
        assert_eq!(all.address_of("broker/mqtt", |_| true), None);
        let other = all.address_of("broker/mqtt", |ip| ip == usual).unwrap();
        assert_eq!((all.application(usual), all.application(other)), (None, Some("broker/mqtt")));
    }
}
