//! Limits the age of connections, so that no connection outlives its certificate.
//!
//! A certificate is renewed after two thirds of its validity. A connection keeps the certificate
//! that it was opened with and takes new calls for at most a sixth of the validity. So its last
//! call begins before the certificate expires.

use super::{Config, ConfigError, refused};
use std::time::Duration;

/// Shortest validity of a certificate, in ms. Certificates count in seconds.
const VALIDITY_MS_MIN: u64 = 10_000;

impl Config {
    /// The time for which a connection takes new calls.
    pub(crate) fn connection_age(&self) -> Duration {
        let part_ms = self.certificates.certificate_validity_ms / 6;
        Duration::from_millis(self.server.connection_age_ms.min(part_ms))
    }

    /// The time for which this node uses a channel to another node: half of `connection_age`. A
    /// call sent while the other end closes the connection would be lost.
    pub fn channel_age(&self) -> Duration {
        self.connection_age() / 2
    }

    /// Rejects a validity so short that certificates are due for renewal as soon as they are made.
    pub(super) fn check_ages(&self) -> Result<(), ConfigError> {
        let life = &self.certificates;
        let least_ms = life.backdate_ms.saturating_mul(2).max(VALIDITY_MS_MIN);
        if life.certificate_validity_ms >= least_ms {
            Ok(())
        } else {
            let reason = format!("it must be at least {least_ms}: 10 s, and twice backdate_ms");
            Err(refused("certificates.certificate_validity_ms", &reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_expires_before_its_certificate() {
        let mut config = Config::default();
        assert_eq!(config.connection_age(), Duration::from_secs(24 * 60 * 60));
        assert_eq!(config.channel_age(), Duration::from_secs(12 * 60 * 60));
        config.certificates.certificate_validity_ms = 30_000;
        assert_eq!(config.connection_age(), Duration::from_secs(5));
        assert!(config.check_ages().is_err(), "backdate_ms covers most of the validity");
        config.certificates.backdate_ms = 1_000;
        config.check_ages().unwrap();
    }
}
