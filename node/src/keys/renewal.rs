//! Renews certificates long before they expire, while the node runs: the node's own, and the first
//! operator's if it is in the data folder. So an administrator of the machine always has a valid
//! identity.
//!
//! A voter has the authority's key and signs by itself, without other nodes. The private keys stay
//! the same.

use super::node_identity::server_names;
use crate::{
    NodeIdentityError,
    keys::node_identity::{NodeIdentity, certify},
};
use identity::{
    Authority, CertificateBundle, CertificateRequest, Entropy, Principal, RotatingCertificate,
};
use model::Clock;
use node_core::{Config, Folders};
use std::{path::Path, sync::Arc, time::Duration};
use storage::Disk;

/// Longest time between two checks. After a wrong clock was set right, the certificates made meanwhile are
/// not valid yet, and older programs reject them.
const CHECK_MAX: Duration = Duration::from_secs(60);

/// The time at which a certificate is renewed.
#[derive(Clone, Copy, PartialEq)]
enum When {
    Due,
    Now,
}

/// Renews the certificates of one node.
pub(crate) struct Renewal<D: Disk> {
    disk: D,
    folders: Folders,
    authority: Arc<Authority>,
    /// The node's own certificate.
    certificate: RotatingCertificate,
    server_names: Vec<String>,
    /// The host of `web.public_url`, which clients check if a balancer passes TLS through.
    public_name: Option<String>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl<D: Disk> Renewal<D> {
    pub(crate) fn new(
        config: &Config,
        disk: D,
        node_identity: &NodeIdentity,
        (clock, entropy): (Arc<dyn Clock>, Arc<dyn Entropy>),
    ) -> Self {
        Self {
            disk,
            folders: Folders::new(&config.node.data),
            authority: node_identity.authority.clone(),
            certificate: node_identity.certificate.clone(),
            server_names: server_names(config),
            public_name: config
                .web
                .public()
                .and_then(|url| Some(url.host_str()?.trim_matches(['[', ']']).to_owned())),
            clock,
            entropy,
        }
    }

    /// Checks the certificates periodically, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let pause = Duration::from_millis(self.certificate.current().renewal_check_ms());
            tokio::time::sleep(pause.min(CHECK_MAX)).await;
            self.renew_due().await;
        }
    }

    /// Renews certificates that are due. A failed renewal is retried at the next check.
    pub(crate) async fn renew_due(&self) {
        self.renew_own(When::Due).await;
        if let Err(error) = self.renew_operator().await {
            tracing::warn!(?error, "could not renew the first operator's certificate");
        }
    }

    /// Renews the node's certificate at once, so that it names the node's new addresses. Clients of
    /// the web port check them.
    pub(crate) async fn renew_names(&self) {
        self.renew_own(When::Now).await;
    }

    async fn renew_own(&self, when: When) {
        let own = self.certificate.current();
        match self.renewed(&own, &self.folders.identity(), when).await {
            Ok(Some(bundle)) => self.certificate.replace(bundle),
            Ok(None) => {}
            Err(error) => {
                let not_after_ms = own.not_after_ms();
                tracing::error!(?error, not_after_ms, "could not renew this node's certificate");
            }
        }
    }

    async fn renew_operator(&self) -> Result<(), NodeIdentityError> {
        let folder = self.folders.admin();
        if CertificateBundle::exists(&folder) {
            self.renewed(&CertificateBundle::load(&folder)?, &folder, When::Due).await?;
        }
        Ok(())
    }

    /// Renews the certificate of `bundle` in `folder`, unless it is too early.
    async fn renewed(
        &self,
        bundle: &CertificateBundle,
        folder: &Path,
        when: When,
    ) -> Result<Option<CertificateBundle>, NodeIdentityError> {
        let now = self.clock.now();
        let is_ours = bundle.trust().sha256() == self.authority.sha256();
        let principal = bundle.identity().principal.clone();
        let public_name =
            self.public_name.as_ref().filter(|_| matches!(principal, Principal::Node { .. }));
        let is_due = bundle.renew_due(now.0)
            || public_name.is_some_and(|name| bundle.lacks_server_name(name));
        if !is_ours || (when == When::Due && !is_due) {
            return Ok(None);
        }
        let server_names = match principal {
            Principal::Node { .. } => {
                let valid = public_name.filter(|name| identity::is_server_name(name));
                self.server_names.iter().chain(valid).cloned().collect()
            }
            Principal::Agent { .. } | Principal::Operator { .. } | Principal::Person { .. } => {
                Vec::new()
            }
        };
        let request = CertificateRequest::renewing(bundle)?;
        let names = (principal, server_names);
        let renewed = certify(&self.authority, request, names, (now, &*self.entropy))?;
        let (path, text) = renewed.private_file(folder);
        self.disk.replace_file(&path, text.expose().clone().into()).await?;
        let (identity, not_after_ms) = (renewed.identity(), renewed.not_after_ms());
        tracing::info!(%identity, not_after_ms, "renewed a certificate");
        Ok(Some(renewed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::bootstrap::bootstrap;
    use identity::SystemEntropy;
    use model::Timestamp;
    use std::sync::atomic::{AtomicU64, Ordering};
    use storage::disk::real::{RealDisk, RealDiskConfig};

    struct SetClock(AtomicU64);

    impl Clock for SetClock {
        fn now(&self) -> Timestamp {
            Timestamp(self.0.load(Ordering::Relaxed))
        }
    }

    #[tokio::test]
    async fn node_gets_the_name_of_a_new_public_url_at_once() {
        let place = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data = place.path().to_owned();
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let clock = Arc::new(SetClock(AtomicU64::new(1_700_000_000_000)));
        let entropy = Arc::new(SystemEntropy::new());
        bootstrap(&disk, &config, (clock.now(), &*entropy)).await.unwrap();
        let (folders, life) = (Folders::new(place.path()), config.certificates.clone());
        let node_identity = NodeIdentity::load(&disk, &folders, life).await.unwrap();
        let current = || node_identity.certificate.current();
        assert!(current().lacks_server_name("muster.example.com"));
        config.web.public_url = "https://muster.example.com:8443".to_owned();
        let renewal = Renewal::new(&config, disk, &node_identity, (clock, entropy));
        renewal.renew_due().await;
        let serial = current().serial();
        renewal.renew_due().await;
        assert!(!current().lacks_server_name("muster.example.com") && current().serial() == serial);
    }

    #[tokio::test]
    async fn node_and_first_operator_certificates_are_renewed_with_same_keys() {
        const LIFE_MS: u64 = 300_000;
        let place = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data = place.path().to_owned();
        config.certificates.certificate_validity_ms = LIFE_MS;
        config.certificates.backdate_ms = 0;
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let clock = Arc::new(SetClock(AtomicU64::new(1_700_000_000_000)));
        let entropy = Arc::new(SystemEntropy::new());
        bootstrap(&disk, &config, (clock.now(), &*entropy)).await.unwrap();
        let folders = Folders::new(place.path());
        let life = config.certificates.clone();
        let node_identity = NodeIdentity::load(&disk, &folders, life).await.unwrap();
        let renewal = Renewal::new(&config, disk, &node_identity, (clock.clone(), entropy));
        let kept = || {
            [folders.identity(), folders.admin()]
                .map(|folder| CertificateBundle::load(&folder).unwrap())
        };
        let key = |bundle: &CertificateBundle| identity::key_sha256(bundle.cert_pem()).unwrap();
        let mut before = kept();
        renewal.renew_due().await;
        assert_eq!(
            before.each_ref().map(CertificateBundle::serial),
            kept().map(|bundle| bundle.serial())
        );
        // The last step is long after the expiry: a node that was down for long can still start.
        for passed_ms in [LIFE_MS * 2 / 3, LIFE_MS * 3 / 4, LIFE_MS * 5] {
            let now_ms = clock.0.fetch_add(passed_ms, Ordering::Relaxed) + passed_ms;
            renewal.renew_due().await;
            let after = kept();
            for (before, after) in before.iter().zip(&after) {
                assert_ne!(after.serial(), before.serial(), "{after:?}");
                assert_eq!(after.identity(), before.identity());
                assert_eq!(key(after), key(before));
                assert_eq!(after.not_after_ms(), now_ms + LIFE_MS);
            }
            assert_eq!(
                node_identity.certificate.current().serial(),
                after[0].serial(),
                "the new certificate is in use"
            );
            before = after;
        }
    }
}
