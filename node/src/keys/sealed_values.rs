//! Encrypts values before they enter the log, and decrypts them for the hosts of their jobs.
//!
//! Each tenant has a key, which follows from the key of the cluster's authority and a number. The number rises
//! when the tenant gets a new key.

use crate::NodeContext;
use consensus::Ledger;
use identity::{EntropyError, Secret};
use model::{Digest, Name, SealedValue};

/// A value of a secret: tenant, secret and key.
pub(crate) type Place<'a> = (&'a Name, &'a Name, &'a str);

impl<L: Ledger> NodeContext<L> {
    /// Encrypts a value with the tenant's key `number`.
    pub(crate) fn seal(
        &self,
        (tenant, secret, key): Place<'_>,
        number: u32,
        value: &[u8],
    ) -> Result<SealedValue, EntropyError> {
        let keys = self.authority.sealing_keys();
        let place = format!("{secret}/{key}");
        let tenant_key = keys.key(&[tenant.as_str(), &number.to_string()]);
        Ok(SealedValue {
            key: number,
            digest: Digest(keys.digest(&[tenant.as_str(), &place], value)),
            sealed: tenant_key.seal(&place, value, &*self.entropy)?,
        })
    }

    /// Decrypts a value; `None` if another authority's cluster encrypted it.
    pub(crate) fn open(
        &self,
        (tenant, secret, key): Place<'_>,
        value: &SealedValue,
    ) -> Option<Secret<Vec<u8>>> {
        let tenant_key =
            self.authority.sealing_keys().key(&[tenant.as_str(), &value.key.to_string()]);
        tenant_key.open(&format!("{secret}/{key}"), &value.sealed)
    }
}
