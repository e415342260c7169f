//! How the client proves its operator: to the client port, and with a pass to the web port.

use super::{Client, now_ms};
use crate::{dial::Credential, failure::Failure};
use identity::{Secret, TrustRoot};
use std::{fmt::Display, sync::Arc};

impl Client {
    /// The credential for a new connection.
    pub(super) fn credential(&self) -> Result<Credential, Failure> {
        if let Some(login) = &self.token {
            return Ok(Credential::Token(login.clone()));
        }
        let certificate = self.operator.as_ref().ok_or_else(missing)?.certificate();
        let trust = certificate.current().trust().clone();
        let config = identity::client_config(&trust, Some(certificate), Arc::new(now_ms));
        config.map(Credential::Certificate).map_err(unusable)
    }

    /// A password for the web port that lasts this long at most, and the authority of that port. With a repository it
    /// only pulls from there. With an API token, a node must have answered a call before.
    pub(crate) fn pass(
        &self,
        lifetime_ms: u64,
        repository: Option<&str>,
    ) -> Result<(Secret<String>, TrustRoot), Failure> {
        let until_ms = now_ms() + lifetime_ms;
        if let Some(grant) = self.token.as_ref().and_then(|login| login.grant.get()) {
            return Ok((grant.pass(until_ms, repository), grant.trust.clone()));
        }
        let bundle = self.operator.as_ref().ok_or_else(missing)?.certificate().current();
        Ok((bundle.pass(until_ms, repository).map_err(unusable)?, bundle.trust().clone()))
    }
}

fn missing() -> Failure {
    unusable("there is none")
}

fn unusable(error: impl Display) -> Failure {
    Failure::usage(format!("the certificate cannot be used: {error}"), "log in again")
}
