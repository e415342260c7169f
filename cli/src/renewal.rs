//! Renews the operator's certificate long before it expires. The commands that use the certificate
//! renew it.
//!
//! A failed renewal has no effect on the command, and the next command retries it. The certificate of a person ends
//! with the sign-in, and is never renewed.

use crate::{
    client::{Client, now_ms},
    failure::{Failure, exit},
    profile::read_client_file,
};
use api::{rpc, v1};
use identity::{CertificateBundle, CertificateRequest, Principal, RotatingCertificate};
use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::timeout;

/// Timeout of a renewal. A finished command waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The operator's certificate and its folder.
pub(crate) struct OperatorIdentity {
    certificate: RotatingCertificate,
    folder: PathBuf,
    /// The next renewal starts at this time or later, in Unix ms.
    next_renewal_ms: AtomicU64,
}

impl OperatorIdentity {
    /// Wraps the certificate that was read from `folder`.
    ///
    /// # Errors
    /// If the certificate has expired.
    pub(crate) fn new(bundle: CertificateBundle, folder: PathBuf) -> Result<Self, Failure> {
        if bundle.has_ended(now_ms()) {
            Err(ended(&bundle, &folder))
        } else {
            Ok(Self {
                certificate: RotatingCertificate::new(bundle),
                folder,
                next_renewal_ms: AtomicU64::new(0),
            })
        }
    }

    pub(crate) fn certificate(&self) -> &RotatingCertificate {
        &self.certificate
    }

    /// Returns the folder of the certificate.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }
}

fn is_person(bundle: &CertificateBundle) -> bool {
    matches!(bundle.identity().principal, Principal::Person { .. })
}

fn login_remedy(folder: &Path) -> String {
    read_client_file(folder).unwrap_or_default().login_remedy()
}

fn ended(bundle: &CertificateBundle, folder: &Path) -> Failure {
    if is_person(bundle) {
        let message = format!("the login in {} has ended", folder.display());
        let remedy = login_remedy(folder);
        return Failure::of(exit::ERROR, "CERTIFICATE_ENDED", message, &remedy).at("identity");
    }
    let message =
        format!("the certificate in {} has expired, by this machine's clock", folder.display());
    let remedy = "run `muster login` with a new token, which an admin creates with `muster token \
                  create --kind operator --name YOU`; if no admin is left, run `muster storage \
                  admin DIR` on a control node's machine";
    Failure::of(exit::ERROR, "CERTIFICATE_ENDED", message, remedy).at("identity")
}

impl Client {
    /// Renews the operator's certificate if it is due.
    pub(crate) async fn renew(&self) {
        let Some(operator) = &self.operator else { return };
        let (bundle, now_ms) = (operator.certificate.current(), now_ms());
        if is_person(&bundle)
            || !bundle.renew_due(now_ms)
            || now_ms < operator.next_renewal_ms.load(Ordering::Relaxed)
        {
            return;
        }
        operator.next_renewal_ms.store(now_ms + bundle.renewal_check_ms(), Ordering::Relaxed);
        let renewed = timeout(TIMEOUT, self.renewed(&bundle)).await.ok().flatten();
        // A certificate that cannot be stored is useless after this command.
        let is_there = || {
            // The user may have logged in again in the meantime.
            let stored = CertificateBundle::load(&operator.folder);
            stored.is_ok_and(|stored| stored.serial() == bundle.serial())
        };
        if let Some(renewed) = renewed
            && renewed.is_good(now_ms)
            && is_there()
            && renewed.save(&operator.folder).is_ok()
        {
            operator.certificate.replace(renewed);
            self.reconnect();
        }
    }

    async fn renewed(&self, bundle: &CertificateBundle) -> Option<CertificateBundle> {
        let request = CertificateRequest::renewing(bundle).ok()?;
        let renew = v1::RenewRequest { csr_pem: request.request_pem().to_owned() };
        let answer = self.call(rpc::enrol::Renew, renew);
        let v1::EnrolResponse { cert_pem, ca_pem, .. } = answer.await.ok()?;
        let renewed = request.complete(&cert_pem, &ca_pem).ok()?;
        (renewed.identity() == bundle.identity()).then_some(renewed)
    }

    /// Fails once the certificate has expired. Long commands check this, because a rejected handshake looks like
    /// an outage.
    pub(crate) fn check_certificate(&self) -> Result<(), Failure> {
        let Some(own) = &self.operator else { return Ok(()) };
        let bundle = own.certificate.current();
        if bundle.has_ended(now_ms()) { Err(ended(&bundle, &own.folder)) } else { Ok(()) }
    }

    /// Names the command that logs in again, if a node has rejected a person whose sign-in has ended.
    pub(crate) fn with_login_remedy(&self, failure: Failure) -> Failure {
        match &self.operator {
            Some(own)
                if failure.code == "UNAUTHENTICATED" && is_person(&own.certificate.current()) =>
            {
                failure.with_remedy(&login_remedy(&own.folder))
            }
            _ => failure,
        }
    }

    /// Whether a node rejected the old certificate of a connection, while a newer one exists. The
    /// next connection uses the newer one.
    pub(crate) fn has_newer_certificate(&self, rejected: &Failure) -> bool {
        let is_valid = |operator: &OperatorIdentity| {
            let bundle = operator.certificate.current();
            !is_person(&bundle) && !bundle.has_ended(now_ms())
        };
        rejected.reason == "CERTIFICATE" && self.operator.as_ref().is_some_and(is_valid)
    }
}
