//! The HTTP client for registries, repositories and identity providers. It dials only addresses that pass the egress filter.

use super::{UpstreamError, failed, host_of};
use node_core::egress::{EgressFilter, LookupError, Refusal};
use outbound::{Client, Kind, Limits, Tls};
use reqwest::{
    Method, RequestBuilder, Url,
    dns::{Addrs, Name, Resolve, Resolving},
};
use std::{collections::BTreeMap, error::Error, sync::Mutex};
use storage::lock;

/// Ports whose connections are kept.
const PORTS_MAX: usize = 16;

/// A client that follows no redirect.
pub struct UpstreamClient {
    tls: Tls,
    filter: EgressFilter,
    /// By port, which a resolver is not told but the filter needs.
    clients: Mutex<BTreeMap<u16, Client>>,
}

impl UpstreamClient {
    /// A client that trusts the certificates `ca` too.
    pub fn new(registry: &str, ca: &str, filter: EgressFilter) -> Result<Self, UpstreamError> {
        let tls = Tls::new(ca).map_err(|error| UpstreamError::Failed {
            registry: registry.to_owned(),
            problem: error.to_string(),
        })?;
        Ok(Self { tls, filter, clients: Mutex::default() })
    }

    pub(crate) fn has_filter(&self, filter: &EgressFilter) -> bool {
        self.filter == *filter
    }

    pub async fn request(&self, method: Method, url: Url) -> Result<RequestBuilder, UpstreamError> {
        let host = host_of(&url);
        self.filter.check_literal(&url).await.map_err(|refusal| refused(&host, refusal))?;
        let port = url.port_or_known_default().unwrap_or_default();
        let client = self.client(port).map_err(|error| failed(&host, &error))?;
        Ok(client.request(method, url))
    }

    fn client(&self, port: u16) -> Result<Client, outbound::Error> {
        let mut clients = lock(&self.clients);
        if let Some(client) = clients.get(&port) {
            return Ok(client.clone());
        }
        let resolver = FilteringResolver { filter: self.filter.clone(), port };
        let client = Client::resolving(&self.tls, Limits::Download, resolver)?;
        if clients.len() >= PORTS_MAX {
            clients.clear();
        }
        clients.insert(port, client.clone());
        Ok(client)
    }
}

pub(super) fn refused(registry: &str, refusal: Refusal) -> UpstreamError {
    let problem = format!("{refusal}; {}", Refusal::REMEDY);
    UpstreamError::Failed { registry: registry.to_owned(), problem }
}

#[derive(Clone)]
struct FilteringResolver {
    filter: EgressFilter,
    port: u16,
}

impl FilteringResolver {
    async fn addresses(self, name: Name) -> Result<Addrs, Box<dyn Error + Send + Sync>> {
        match self.filter.lookup(name.as_str(), self.port).await {
            Ok(addresses) => Ok(Box::new(addresses.into_iter())),
            Err(LookupError::Refused(refusal)) => Err(Box::new(refusal)),
            Err(LookupError::Failed(error)) => Err(Box::new(Kind::Name.because(error))),
        }
    }
}

impl Resolve for FilteringResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(self.clone().addresses(name))
    }
}
