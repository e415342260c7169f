//! The rules of the role `deployer`, with the logins that this node's settings give a tenant.

use crate::NodeContext;
use model::{Caller, Deployer, Name, State};

impl NodeContext {
    /// The rules for a caller's changes as a deployer; `None` for an operator of the whole tenant.
    pub fn deployer<'a>(
        &'a self,
        state: &'a State,
        tenant: &'a Name,
        caller: &'a Caller,
    ) -> Option<Deployer<'a>> {
        let helpers = self.config.artifacts.credential_helpers.iter();
        let registries = helpers.filter(|own| own.serves(tenant)).flat_map(|own| &own.registries);
        Deployer::new(state, (tenant, caller), registries.map(String::as_str).collect())
    }
}
