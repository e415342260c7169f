//! Keeps the rows of claims. `volume::claim` has the rules.

use crate::{
    ClaimFacts, Name, VolumeKey,
    decide::{Decided, Decision, done},
};

impl Decision<'_> {
    pub(super) fn report_claims(
        &mut self,
        (tenant, host): (&Name, &Name),
        _claims: &[(VolumeKey, ClaimFacts)],
        _released: &[VolumeKey],
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        done(format!("tenants/{tenant}/hosts/{host}"), false)
    }
}
