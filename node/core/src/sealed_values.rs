//! Encrypts values before they enter the log, and decrypts them for the hosts of their jobs.
//!
//! Each tenant has a key, which follows from the key of the cluster's authority and a number. The number rises
//! when the tenant gets a new key.

use crate::NodeContext;
use identity::{EntropyError, Secret};
use model::{DatabaseConnection, DatabaseField, Digest, Name, PASSWORD_SEED, SealedValue, TlsMode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// The bytes that a part of a URL has to escape.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A value of a secret: tenant, secret and key.
pub type SecretPath<'a> = (&'a Name, &'a Name, &'a str);

impl NodeContext {
    /// Encrypts a value with the tenant's key `number`.
    pub fn seal(
        &self,
        (tenant, secret, key): SecretPath<'_>,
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
    pub fn open(
        &self,
        (tenant, secret, key): SecretPath<'_>,
        value: &SealedValue,
    ) -> Option<Secret<Vec<u8>>> {
        let tenant_key =
            self.authority.sealing_keys().key(&[tenant.as_str(), &value.key.to_string()]);
        tenant_key.open(&format!("{secret}/{key}"), &value.sealed)
    }

    /// The password of a cluster's repository. It depends on no key of muster, so that people can derive it as
    /// docs/backups.md shows. A shell drops the line ends of a password from a file, so they do not count.
    pub fn backup_password(
        &self,
        tenant: &Name,
        secret: &Name,
        salt: &str,
        value: &SealedValue,
    ) -> Option<Secret<Vec<u8>>> {
        let plain = self.open((tenant, secret, model::BackupPolicy::PASSWORD_KEY), value)?;
        let mut key = plain.expose().as_slice();
        while let Some(shorter) = key.strip_suffix(b"\n") {
            key = shorter;
        }
        // The host rejects an empty password, and reports that.
        if key.trim_ascii().is_empty() {
            return Some(Secret::new(Vec::new()));
        }
        let derived = identity::hmac_sha256(key, salt.as_bytes());
        Some(Secret::new(hex::encode(derived).into_bytes()))
    }

    /// A password or URL of a database. Generated passwords differ by cluster and role, and no host gets their seed.
    pub fn database_value(
        &self,
        tenant: &Name,
        cluster: &Name,
        connection: &DatabaseConnection,
        field: DatabaseField,
    ) -> Option<Secret<Vec<u8>>> {
        let (role, key, sealed) = connection.login(field);
        let mut password = self.open((tenant, &connection.secret, key), sealed)?;
        if key == PASSWORD_SEED {
            let name = ["database", tenant.as_str(), cluster.as_str(), &hex::encode(role)];
            let derived = self.authority.sealing_keys().digest(&name, password.expose());
            password = Secret::new(hex::encode(&derived[..20]).into_bytes());
        }
        if !field.is_url() {
            return Some(password);
        }
        let DatabaseConnection { host, port, tls, database, .. } = connection;
        let [role, password, database] = [role.as_bytes(), password.expose(), database.as_bytes()]
            .map(|part| percent_encode(part, RESERVED));
        // Several clients do not know the word for the default.
        let query = if *tls == TlsMode::Prefer {
            String::new()
        } else {
            format!("?sslmode={}", tls.as_str())
        };
        let address = model::socket_address(host, *port);
        Some(Secret::new(
            format!("postgresql://{role}:{password}@{address}/{database}{query}").into_bytes(),
        ))
    }
}
