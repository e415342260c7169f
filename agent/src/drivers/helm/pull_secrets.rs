//! Pull secrets, with which pods fetch images from the registries of the control nodes.

use std::collections::BTreeMap;

use guard::files;
use identity::RotatingCertificate;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use super::Kubernetes;
use crate::driver::{Cause, DriverError};

/// The name of the secret in each namespace.
const NAME: &str = "muster-registry";
/// How long a secret is valid, in ms. It is renewed after half of that.
const VALID_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The pull secrets of one cluster.
pub(crate) struct PullSecrets {
    kubernetes: Kubernetes,
    /// `host:port` of each registry.
    registries: Vec<String>,
    certificate: Option<RotatingCertificate>,
    /// When the secret of each namespace is due, in Unix ms.
    due: Mutex<BTreeMap<String, u64>>,
}

impl PullSecrets {
    pub(crate) fn new(
        kubernetes: Kubernetes,
        registries: Vec<String>,
        certificate: RotatingCertificate,
    ) -> Self {
        Self { kubernetes, registries, certificate: Some(certificate), due: Mutex::default() }
    }

    #[cfg(test)]
    pub(super) fn none(kubernetes: Kubernetes) -> Self {
        Self { kubernetes, registries: Vec::new(), certificate: None, due: Mutex::default() }
    }

    /// Makes the secret of a namespace due: the namespace may have been deleted.
    pub(super) async fn expire(&self, namespace: &str) {
        self.due.lock().await.remove(namespace);
    }

    /// Gives a namespace its secret if that is due, and names it in the namespace's default service account.
    ///
    /// # Errors
    /// When the cluster does not take the secret.
    pub(crate) async fn renew(&self, namespace: &str) -> Result<(), DriverError> {
        let now = files::wall_ms();
        let mut due = self.due.lock().await;
        let is_due =
            !self.registries.is_empty() && due.get(namespace).is_none_or(|due| now >= *due);
        let Some(bundle) =
            self.certificate.as_ref().filter(|_| is_due).map(RotatingCertificate::current)
        else {
            return Ok(());
        };
        let until = bundle.not_after_ms().min(now + VALID_MS);
        let pass = bundle.pass(until, None).map_err(|error| {
            DriverError::transient(Cause::Secret, format!("cannot create a pull secret: {error}"))
        })?;
        let login = json!({ "username": "agent", "password": pass.expose() });
        let logins: Map<_, _> =
            self.registries.iter().map(|registry| (registry.clone(), login.clone())).collect();
        let objects = json!({ "apiVersion": "v1", "kind": "List", "items": [
            { "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } },
            {
                "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
                "metadata": { "name": NAME, "namespace": namespace },
                "stringData": { ".dockerconfigjson": json!({ "auths": logins }).to_string() },
            },
        ]});
        self.kubernetes.apply(&objects, "muster", true).await?;
        if let Err(error) = self.kubernetes.apply(&account(namespace), "muster", false).await {
            // Others named pull secrets there, which stay.
            tracing::info!(namespace, %error, "pods must list {NAME} in their own imagePullSecrets");
        }
        due.insert(namespace.to_owned(), now + until.saturating_sub(now) / 2);
        Ok(())
    }
}

/// The service account of pods that name no other.
fn account(namespace: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": { "name": "default", "namespace": namespace },
        "imagePullSecrets": [{ "name": NAME }],
    })
}
