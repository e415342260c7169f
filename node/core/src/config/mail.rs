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
    /// Mail is sent through the SMTP relay at this `host:port`. If it is empty, notifiers of the type `mail` fail.
    pub relay: String,
    /// Mail has this sender, such as `muster <alerts@example.com>`. It is required with `relay`.
    pub from: String,
    /// The value `starttls` requires STARTTLS, `tls` encrypts from the first byte (port 465), and `none` does not
    /// encrypt.
    pub tls: MailTls,
    /// The certificates in this file (PEM) are trusted beside those of the system.
    pub ca: PathBuf,
    /// The node logs in with this name, unless it is empty. A login needs TLS, unless the relay is on loopback.
    pub username: String,
    /// This file has the password of `username`. It is read for each mail.
    pub password_file: PathBuf,
    /// Recipients must be in one of these domains. An empty list allows any.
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
