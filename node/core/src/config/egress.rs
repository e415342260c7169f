//! Settings of the requests that tenants cause: to the receivers of alerts, and to registries.

use super::{ConfigError, refused};
use crate::address::Exception;
use model::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stands for every tenant.
const ALL_TENANTS: &str = "*";

/// The addresses that tenants may make this node call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EgressConfig {
    /// One attempt to send a notifier's message may take this long. A test also ends after `server.call_timeout_ms`.
    pub send_timeout_ms: u64,
    /// The registries and Git servers of these tenants, or of all with `"*"`, may have only the addresses that their
    /// notifiers may have.
    pub confine_registries: Vec<String>,
    /// This table lists the addresses beside the public ones that each tenant, or `"*"` for all, may reach. An entry is
    /// `IP:PORT`, `IP`, `IP/PREFIX`, or `NAME[:PORT]` for a receiver that only the proxy can look up.
    pub allow: BTreeMap<String, Vec<String>>,
}

impl Default for EgressConfig {
    fn default() -> Self {
        Self { send_timeout_ms: 15_000, confine_registries: Vec::new(), allow: BTreeMap::new() }
    }
}

impl EgressConfig {
    pub(crate) fn exceptions(&self, tenant: &Name) -> Vec<Exception> {
        let lists = [tenant.as_str(), ALL_TENANTS].into_iter().filter_map(|of| self.allow.get(of));
        lists.flatten().filter_map(|text| Exception::parse(text)).collect()
    }

    /// The exceptions that hold for every tenant.
    pub(crate) fn common_exceptions(&self) -> Vec<Exception> {
        let list = self.allow.get(ALL_TENANTS).into_iter().flatten();
        list.filter_map(|text| Exception::parse(text)).collect()
    }

    pub(crate) fn confines(&self, tenant: &Name) -> bool {
        self.confine_registries.iter().any(|of| of == ALL_TENANTS || of == tenant.as_str())
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.send_timeout_ms == 0 {
            return Err(refused("egress.send_timeout_ms", "it must be above 0"));
        }
        let check_tenant = |setting: &str, tenant: &str| {
            if tenant == ALL_TENANTS || Name::new(tenant).is_ok() {
                return Ok(());
            }
            Err(refused(setting, &format!("{tenant:?} is neither the name of a tenant nor \"*\"")))
        };
        for tenant in &self.confine_registries {
            check_tenant("egress.confine_registries", tenant)?;
        }
        for (tenant, list) in &self.allow {
            check_tenant("egress.allow", tenant)?;
            if let Some(bad) = list.iter().find(|text| Exception::parse(text).is_none()) {
                let reason = format!(
                    "{bad:?} is not an IP address like 10.0.5.7:9093, 10.0.5.7 or 10.0.5.0/24, or a name like chat.example.com:443"
                );
                return Err(refused(&format!("egress.allow.{tenant}"), &reason));
            }
        }
        Ok(())
    }
}
