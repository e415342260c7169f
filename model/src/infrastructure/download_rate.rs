//! The `downloadRate` of a site, and the share of each of its hosts.

use crate::{HostState, Name, State};

/// The lowest rate of a site in bytes per second. A lower one is more likely a wrong unit than a wish.
const RATE_MIN: u64 = 2_000;

/// Bits by unit. `Mb` and `m` are missing on purpose, because some read them as bits and others as bytes.
const UNITS: [(&str, u64); 14] = [
    ("bit", 1),
    ("kbit", 1_000),
    ("mbit", 1_000_000),
    ("gbit", 1_000_000_000),
    ("kbps", 1_000),
    ("Kbps", 1_000),
    ("Mbps", 1_000_000),
    ("Gbps", 1_000_000_000),
    ("kB", 8_000),
    ("KB", 8_000),
    ("MB", 8_000_000),
    ("GB", 8_000_000_000),
    ("KiB", 8 << 10),
    ("MiB", 8 << 20),
];

/// Reads a rate such as `500kbit`, `1.5 Mbit/s` or `1MB`, in bytes per second.
pub(crate) fn parse(text: &str) -> Result<u64, &'static str> {
    let read = || {
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let unit = unit.strip_prefix(' ').unwrap_or(unit);
        let unit = unit.strip_suffix("/s").unwrap_or(unit);
        let (_, bits) = UNITS.into_iter().find(|(name, _)| {
            *name == unit || name.ends_with("bit") && name.eq_ignore_ascii_case(unit)
        })?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        let scaled: u64 = format!("{whole}{fraction}").parse().ok()?;
        (text.len() <= 32).then_some(scaled.checked_mul(bits)? / scale / 8)
    };
    match read() {
        None => Err(
            "downloadRate is a number with a unit: write bits per second like 500kbit or 2Mbit, and bytes per second like 1MB",
        ),
        Some(..RATE_MIN) => Err("downloadRate is at least 16kbit; leave it out to have no limit"),
        Some(rate) => Ok(rate),
    }
}

impl State {
    /// The most bytes per second that a host may download. The hosts that have joined at its site get equal shares, so
    /// that the site's rate holds without any contact between them.
    pub fn download_rate_of(&self, tenant: &Name, host: &Name) -> Option<u64> {
        let site = self.host(tenant, host)?.site.as_ref()?;
        let rate = parse(&self.site(tenant, site)?.download_rate).ok()?;
        let hosts = self.hosts_at(tenant, site).filter_map(|name| self.host(tenant, name));
        let shares = hosts.filter(|row| row.state == HostState::Onboarded).count();
        Some((rate / shares.max(1) as u64).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_a_unit_that_cannot_be_misread() {
        for (text, rate) in [
            ("500kbit", 62_500),
            ("2Mbit", 250_000),
            ("1.5 MBit/s", 187_500),
            ("10Mbps", 1_250_000),
            ("1MB", 1_000_000),
            ("64KiB/s", 65_536),
            ("16kbit", 2_000),
        ] {
            assert_eq!(parse(text), Ok(rate), "{text}");
        }
        for text in ["500", "2M", "2Mb", "2mb", "kbit", "-1Mbit", "1.2.3MB", "99999999999999GB"] {
            assert!(parse(text).is_err_and(|rule| rule.contains("with a unit")), "{text}");
        }
        for text in ["0kbit", "500bit"] {
            assert!(parse(text).is_err_and(|rule| rule.contains("at least")), "{text}");
        }
    }
}
