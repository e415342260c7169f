//! Settings of the relay for alerts by mail.

use super::{ConfigError, refused};
use lettre::message::Mailbox;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The encryption of the connection to the relay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// STARTTLS, which the relay must offer.
    #[default]
    Starttls,
    /// TLS from the first byte.
    Tls,
    /// No encryption.
    None,
}

/// The SMTP relay of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MailConfig {
    /// `host:port` of the relay; empty means that no mail is sent.
    pub relay: String,
    /// The sender: `alerts@example.com` or `muster <alerts@example.com>`.
    pub from: String,
    /// The encryption.
    pub tls: MailTls,
    /// File with certificates (PEM) that are trusted beside those of the system.
    pub ca: PathBuf,
    /// User name at the relay; empty means no login.
    pub username: String,
    /// File with the password, which is read for each mail. Settings are printed, so none holds it.
    pub password_file: PathBuf,
    /// Domains that recipients must be in; empty means any.
    pub domains: Vec<String>,
}

impl MailConfig {
    /// Host and port of the relay.
    pub fn address(&self) -> Option<(&str, u16)> {
        let (host, port) = self.relay.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let is_host = !host.is_empty() && !host.contains(['/', '@', ' ']);
        is_host.then_some((host, port.parse::<u16>().ok()?))
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.relay.is_empty() {
            return Ok(());
        }
        let Some((host, _)) = self.address() else {
            return Err(refused("mail.relay", "it must be host:port, like mail.example.com:587"));
        };
        if self.from.parse::<Mailbox>().is_err() {
            return Err(refused("mail.from", "it must be an address, like alerts@example.com"));
        }
        if self.username.is_empty() != self.password_file.as_os_str().is_empty() {
            return Err(refused("mail.username", "it must be set together with password_file"));
        }
        if self.tls == MailTls::None && !self.username.is_empty() && !outbound::is_loopback(host) {
            return Err(refused("mail.tls", "a login needs TLS, unless the relay is on loopback"));
        }
        Ok(())
    }
}
