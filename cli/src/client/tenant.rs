//! Finds the tenant that a command works in.

use super::Client;
use crate::{
    failure::Failure,
    resource_kind::{ListFilter, ReadConsistency, ResourceKind},
};
use api::{rpc, v1};

/// The error for a missing --tenant names at most this many tenants.
const TENANTS_SHOWN_MAX: usize = 5;

impl Client {
    /// The tenant that a flag or the identity names.
    pub(crate) fn named_tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// Returns the tenant to work in: the one named by flag or identity, else the only tenant.
    pub(crate) async fn tenant(&self) -> Result<String, Failure> {
        self.tenant_as(ReadConsistency::default()).await
    }

    /// Like [`Client::tenant`], read with the given consistency.
    pub(crate) async fn tenant_as(&self, consistency: ReadConsistency) -> Result<String, Failure> {
        Ok(self.tenant_for_read(consistency).await?.0)
    }

    /// Like [`Client::tenant_as`], with the consistency for a read that follows at once. If the list of tenants has
    /// waited for the leader, that read does not have to wait again.
    pub(crate) async fn tenant_for_read(
        &self,
        asked: ReadConsistency,
    ) -> Result<(String, ReadConsistency), Failure> {
        if let Some(tenant) = &self.tenant {
            return Ok((tenant.clone(), asked));
        }
        // The tenant is one of the present, also for a read of the past, which needs no leader.
        let present = ReadConsistency { stale: true, ..ReadConsistency::default() };
        let consistency = if asked.at.is_some() { present } else { asked };
        if asked == ReadConsistency::default() {
            let page = self.call(rpc::tenants::List, v1::ListRequest::default()).await?;
            if let [v1::Tenant { meta: Some(meta), .. }] = page.tenants.as_slice()
                && page.next_page_token.is_empty()
            {
                return Ok((
                    meta.name.clone(),
                    ReadConsistency { at_least: page.revision, ..asked },
                ));
            }
        }
        let filter = ListFilter { consistency, ..ListFilter::default() };
        let tenants = ResourceKind::Tenant.list(self, &filter).await?;
        let names: Vec<_> =
            tenants.iter().filter_map(|tenant| tenant["meta"]["name"].as_str()).collect();
        match names.as_slice() {
            [only] => Ok(((*only).to_owned(), asked)),
            [] => Err(Failure::usage(
                "this operator has no access to any tenant".into(),
                "create one with `muster tenant create NAME`, or ask an admin for a role in one",
            )),
            many => {
                let (some, all) = (many.len().min(TENANTS_SHOWN_MAX), many.len());
                let more =
                    if some < all { format!(" and {} more", all - some) } else { String::new() };
                Err(Failure::usage(
                    format!("there are several tenants: {}{more}", many[..some].join(", ")),
                    "name one with --tenant or MUSTER_TENANT; `muster get tenants` lists them",
                ))
            }
        }
    }
}
