//! Finds the registry of the control nodes, and signs in to it.

use crate::{
    client::{Client, TRY_TIMEOUT},
    failure::{Failure, exit},
    node_channel::NodeChannel,
    oci::{RemoteRepository, TIMEOUT},
    retry::CallKind,
};
use api::{rpc, v1};
use artifact::chart::ImagePart;
use identity::Secret;
use reqwest::Method;
use std::time::Duration;

/// Time for the node's own port to answer, before another address is tried.
const OWN_PORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the operator's pass for the registry is valid, in ms.
const PASS_MS: u64 = 24 * 60 * 60 * 1_000;
/// The repository of the agents' images.
pub(crate) const AGENT_REPOSITORY: &str = "muster-agent";

/// The registry of one control node, as the operator sees it.
pub(crate) struct RegistryClient {
    http: outbound::Client,
    /// `https://host:port`.
    base: String,
    /// Its `host[:port]` for others, if that is not the node's own.
    public_registry: String,
    tenant: String,
    /// A password for it, valid for a day.
    pass: Secret<String>,
    /// A password that only pulls the image of agents. It goes to edge clusters.
    pub(crate) agent_pass: Secret<String>,
}

/// The OCI manifest of an image or a chart with one layer.
pub(crate) fn manifest_of(config: &ImagePart, layer: &ImagePart) -> String {
    artifact::chart::manifest_of(
        (config.media_type, &config.bytes),
        (layer.media_type, &layer.bytes),
    )
}

impl RegistryClient {
    /// Finds the registry at the control node that answers, or else at its public address.
    pub(crate) async fn open(client: &Client, tenant: &str) -> Result<Self, Failure> {
        let tenant = tenant.to_owned();
        // Pushes and deletions go past the channel, and change the node too.
        let list = async |node: NodeChannel, limit| {
            node.check_release(Some(limit)).await?;
            node.send(rpc::nodes::List, v1::ListRequest::default(), Some(limit)).await
        };
        let v1::ListNodesResponse { web: address, public_registry, .. } =
            client.retry(CallKind::Read, Some(TRY_TIMEOUT), client.timeout, list).await?;
        if address.is_empty() {
            let message = "the registry of the control node is disabled".to_owned();
            let remedy = "open its web port: docs/registry.md";
            return Err(Failure::of(exit::ERROR, "NO_REGISTRY", message, remedy));
        }
        let unusable = |error: String| {
            let message = format!("the certificate cannot be used for the registry: {error}");
            Failure::usage(message, "log in again")
        };
        let agents = format!("{tenant}/{AGENT_REPOSITORY}");
        let (pass, trust) = client.pass(PASS_MS, None)?;
        let (agent_pass, _) = client.pass(PASS_MS, Some(&agents))?;
        let http = outbound::Tls::new(&trust.to_pem())
            .and_then(|tls| outbound::Client::following(&tls, outbound::Limits::Total(TIMEOUT)));
        let http = http.map_err(|error| unusable(error.to_string()))?;
        let own = format!("https://{address}");
        let mut registry =
            Self { http, base: own.clone(), public_registry, tenant, pass, agent_pass };
        let is_local = reqwest::Url::parse(&own)
            .is_ok_and(|url| url.host_str().is_some_and(outbound::is_loopback));
        // On this machine the port may be open without HTTPS.
        let plain = is_local.then(|| format!("http://{address}"));
        // The public address comes last, because its proxy may limit the size of uploads.
        let public = Some(&registry.public_registry).filter(|public| !public.is_empty());
        let public = public.map(|public| format!("https://{public}"));
        let others: Vec<String> = plain.into_iter().chain(public).collect();
        if !others.is_empty() && !registry.answers(OWN_PORT_TIMEOUT).await {
            for base in others {
                registry.base = base;
                if registry.answers(TIMEOUT).await {
                    return Ok(registry);
                }
            }
            registry.base = own;
        }
        Ok(registry)
    }

    async fn answers(&self, limit: Duration) -> bool {
        let root = self.http.request(Method::GET, format!("{}/v2/", self.base));
        let root = root.bearer_auth(self.pass.expose()).timeout(limit).send().await;
        root.is_ok_and(|answer| answer.headers().contains_key("docker-distribution-api-version"))
    }

    /// `host:port/TENANT/REPOSITORY:TAG`.
    pub(crate) fn name(&self, repository: &str, tag: &str) -> String {
        format!("{}/{}/{repository}:{tag}", self.address(), self.tenant)
    }

    /// One of the tenant's repositories.
    pub(crate) fn repository(&self, name: &str) -> Result<RemoteRepository, Failure> {
        let name = format!("{}/{name}", self.tenant);
        RemoteRepository::builtin(self.http.clone(), &self.base, &name, self.pass.expose())
    }

    /// `host[:port]` in the names of its images.
    pub(crate) fn address(&self) -> &str {
        let direct = self.base.split_once("://").map_or("", |(_, address)| address);
        if self.public_registry.is_empty() { direct } else { &self.public_registry }
    }

    /// Pushes an image or a chart with one layer under a tag.
    pub(crate) async fn push(
        &self,
        (repository, tag): (&str, &str),
        (config, layer): (ImagePart, ImagePart),
    ) -> Result<(), Failure> {
        let manifest = manifest_of(&config, &layer);
        let blobs = vec![config.bytes, layer.bytes];
        self.repository(repository)?.push(tag, blobs, manifest.as_bytes()).await
    }
}

/// The descriptor of an image that is not stored.
pub(crate) fn descriptor<E: std::fmt::Display>(
    application: Result<v1::Application, E>,
    size_bytes: u64,
) -> Result<v1::Image, Failure> {
    let application =
        application.map_err(|bad| Failure::usage(bad.to_string(), "rename the application"))?;
    let digest = application.artifacts.get("main").cloned().unwrap_or_default();
    Ok(v1::Image { digest, size_bytes, application: Some(application), ..Default::default() })
}
