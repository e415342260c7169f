//! The content versions of packages with passwords. A plain hash would let every viewer test guesses.

use api::json::Schema;
use consensus::Ledger;
use manifest::Document;
use model::{Name, State};
use node_core::NodeContext;

/// Makes such versions with the control plane's key.
pub(crate) struct VersionKeys {
    pub(crate) context: NodeContext,
    /// Set for the plan of a viewer, which must not depend on the passwords.
    pub(crate) is_offline: bool,
}

impl VersionKeys {
    /// The version of a package whose content has the version `plain`. `tenant` is the default tenant.
    pub(super) fn version(
        &self,
        schema: &Schema,
        package: &Document,
        tenant: &str,
        plain: String,
    ) -> String {
        self.keyed(schema, package, &package.tenant_or(tenant), &plain).unwrap_or(plain)
    }

    fn keyed(
        &self,
        schema: &Schema,
        package: &Document,
        tenant: &str,
        plain: &str,
    ) -> Option<String> {
        let paths = package.named_paths(schema, tenant).ok()?;
        let prefix = package.version_prefix(&paths)?;
        let (tenant, name) = (Name::new(tenant).ok()?, Name::new(package.name()?).ok()?);
        let state = self.context.ledger.read(State::clone);
        // Another name for a stored version would update its sites.
        if state.is_before(18) || state.package(&tenant, &name, plain).is_some() {
            return None;
        }
        if self.is_offline {
            // The prefix does not show whether named files have changed, so their package counts as new.
            let stored = state.packages_of(&tenant).filter(|row| {
                paths.is_empty() && row.meta.name == name && row.version.starts_with(&prefix)
            });
            let newest = stored.max_by_key(|row| row.meta.uid);
            return Some(
                newest.map_or_else(|| format!("{prefix}unknown"), |row| row.version.clone()),
            );
        }
        let place = ["content version", tenant.as_str(), name.as_str()];
        let digest = self.context.authority.sealing_keys().digest(&place, plain.as_bytes());
        Some(format!("{prefix}{:.12}", hex::encode(digest)))
    }
}
