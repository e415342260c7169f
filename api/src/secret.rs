//! `Debug` for messages with secrets: it prints their type, never their content.

use crate::v1;
use std::fmt;

impl fmt::Debug for v1::JoinResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinResponse")
            .field("cluster_id", &self.cluster_id)
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::CreateTokenResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreateTokenResponse")
            .field("resource", &self.resource)
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::SignInLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignInLink").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::EnrolRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EnrolRequest")
            .field("kind", &self.kind)
            .field("host", &self.host)
            .field("server_names", &self.server_names)
            .finish_non_exhaustive()
    }
}

/// Payloads between peers contain commands, and raw bytes are useless in a log.
impl fmt::Debug for v1::PeerPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerPayload").field("bytes", &self.payload.len()).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::SetSecretRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetSecretRequest").field("resource", &self.resource).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::SetProviderSecretRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetProviderSecretRequest")
            .field("resource", &self.resource)
            .finish_non_exhaustive()
    }
}

/// Its `data` may be a project with `.env`.
impl fmt::Debug for v1::DeployRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeployRequest")
            .field("tenant", &self.tenant)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::ComposeProject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeProject").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::ComposeFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComposeFiles").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::FileDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileDiff").field("path", &self.path).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::HostSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostSecret").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::MachineOrders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MachineOrders").field("run", &self.run).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::HostConfigOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostConfigOrder").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::HostFileOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostFileOrder").field("path", &self.path).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::PreviousSecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreviousSecretValue").field("key", &self.key).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_stay_out_of_debug_texts() {
        let join = v1::JoinResponse { ca_key_pem: "hush".into(), ..Default::default() };
        let token = v1::CreateTokenResponse { token: "hush".into(), ..Default::default() };
        let enrol = v1::EnrolRequest { token: "hush".into(), ..Default::default() };
        let payload = v1::PeerPayload { payload: "hush".into() };
        let values = || [("key".to_owned(), "hush".into())].into();
        let set = v1::SetSecretRequest { values: values(), ..Default::default() };
        let told = v1::HostSecret { values: values(), ..Default::default() };
        let variables = [("KEY".to_owned(), "hush".to_owned())].into();
        let project = v1::ComposeProject { variables, ..Default::default() };
        let source = Some(v1::deploy_request::Source::Compose(project.clone()));
        let deploy = v1::DeployRequest { source, data: "hush".into(), ..Default::default() };
        let machine = v1::MachineOrders { network_key: "hush".into(), ..Default::default() };
        let file = v1::HostFileOrder { content: "hush".into(), ..Default::default() };
        let settings = [("network.proxy".to_owned(), "hush".to_owned())].into();
        let config = v1::HostConfigOrder { settings, ..Default::default() };
        let text = format!(
            "{file:?} {config:?} {machine:?} {join:?} {token:?} {enrol:?} {payload:?} {set:?} {told:?} {deploy:?} {project:?}"
        );
        assert!(!text.contains("hush"), "{text}");
        assert!(!text.contains("104, 117"), "{text}");
    }
}
