//! Pushes charts and images to the registry of the control nodes.

use crate::{
    client::{Client, now_ms},
    failure::{Failure, exit},
};
use api::{rpc, v1};
use artifact::{
    Digest,
    chart::{ImagePart, MANIFEST},
};
use identity::Secret;
use reqwest::{
    Body, Method, RequestBuilder, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use serde_json::Value;
use std::time::Duration;

/// Time for a request without content.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the node's own port to answer, before another address is tried.
const OWN_PORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Slowest useful upload, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 50_000;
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
        let v1::ListNodesResponse { web: address, public_registry, .. } =
            client.call(rpc::nodes::List, v1::ListRequest::default()).await?;
        if address.is_empty() {
            let message = "the registry of the control node is disabled".to_owned();
            let remedy = "open its web port: docs/registry.md";
            return Err(Failure::of(exit::ERROR, "NO_REGISTRY", message, remedy));
        }
        let operator = client.operator.as_ref().map(|operator| operator.certificate().current());
        let unusable = |error: String| {
            let message = format!("the certificate cannot be used for the registry: {error}");
            Failure::usage(message, "log in again")
        };
        let bundle = operator.ok_or_else(|| unusable("there is none".to_owned()))?;
        let pass = |only| {
            bundle.pass(now_ms() + PASS_MS, only).map_err(|error| unusable(error.to_string()))
        };
        let agents = format!("{tenant}/{AGENT_REPOSITORY}");
        let (pass, agent_pass) = (pass(None)?, pass(Some(&agents))?);
        let http = outbound::Tls::new(&bundle.ca_pem()).and_then(|tls| {
            outbound::Client::following(&tls, outbound::Limits::Total(REQUEST_TIMEOUT))
        });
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
                if registry.answers(REQUEST_TIMEOUT).await {
                    return Ok(registry);
                }
            }
            registry.base = own;
        }
        Ok(registry)
    }

    async fn answers(&self, limit: Duration) -> bool {
        let root = self.request(Method::GET, "/v2/").timeout(limit).send().await;
        root.is_ok_and(|answer| answer.headers().contains_key("docker-distribution-api-version"))
    }

    /// `host:port/TENANT/REPOSITORY:TAG`.
    pub(crate) fn name(&self, repository: &str, tag: &str) -> String {
        format!("{}/{}/{repository}:{tag}", self.address(), self.tenant)
    }

    /// One of the tenant's repositories.
    pub(crate) fn repository(self, name: &str) -> Result<crate::oci::RemoteRepository, Failure> {
        let name = format!(
            "{}/{}",
            self.tenant,
            name.strip_prefix(&format!("{}/", self.tenant)).unwrap_or(name)
        );
        crate::oci::RemoteRepository::with_token(self.http, &self.base, &name, self.pass.expose())
    }

    /// `host[:port]` in the names of its images.
    pub(crate) fn address(&self) -> &str {
        if self.public_registry.is_empty() { self.authority() } else { &self.public_registry }
    }

    fn authority(&self) -> &str {
        self.base.split_once("://").map_or("", |(_, address)| address)
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.base));
        request.bearer_auth(self.pass.expose())
    }

    /// Whether a repository has this tag.
    pub(crate) async fn has(&self, repository: &str, tag: &str) -> Result<bool, Failure> {
        let path = format!("/v2/{}/{repository}/manifests/{tag}", self.tenant);
        self.found(&path).await
    }

    async fn found(&self, path: &str) -> Result<bool, Failure> {
        let answer = self.request(Method::HEAD, path).send().await;
        match answer.map_err(|error| self.failed(&error))? {
            answer if answer.status() == StatusCode::NOT_FOUND => Ok(false),
            answer => self.accepted(answer).await.map(|()| true),
        }
    }

    /// Pushes an image or a chart under a tag. Parts that are there already are not sent again.
    pub(crate) async fn push(
        &self,
        (repository, tag): (&str, &str),
        (config, layer): (ImagePart, ImagePart),
    ) -> Result<(), Failure> {
        let manifest = manifest_of(&config, &layer);
        for ImagePart { bytes, .. } in [config, layer] {
            self.push_blob(repository, &Digest::of(&bytes), bytes.len() as u64, bytes.into())
                .await?;
        }
        self.push_manifest(repository, tag, MANIFEST, manifest.into_bytes()).await
    }

    /// Pushes a layer or a configuration, unless the repository has it.
    pub(crate) async fn push_blob(
        &self,
        repository: &str,
        digest: &Digest,
        size_bytes: u64,
        body: Body,
    ) -> Result<(), Failure> {
        let place = format!("/v2/{}/{repository}/blobs", self.tenant);
        if self.found(&format!("{place}/{digest}")).await? {
            return Ok(());
        }
        let limit = REQUEST_TIMEOUT + Duration::from_secs(size_bytes / UPLOAD_RATE_MIN);
        let post = self.request(Method::POST, &format!("{place}/uploads/?digest={digest}"));
        self.send(post.timeout(limit).header(CONTENT_LENGTH, size_bytes).body(body)).await
    }

    /// Pushes a manifest under a tag or its digest. An index may lack some of its images.
    pub(crate) async fn push_manifest(
        &self,
        repository: &str,
        reference: &str,
        media_type: &str,
        manifest: Vec<u8>,
    ) -> Result<(), Failure> {
        let put = self.request(
            Method::PUT,
            &format!("/v2/{}/{repository}/manifests/{reference}?partial=true", self.tenant),
        );
        self.send(put.header(CONTENT_TYPE, media_type).body(manifest)).await
    }

    /// Removes a tag. The control nodes free its content once nothing else names it.
    pub(crate) async fn delete_tag(&self, repository: &str, tag: &str) -> Result<(), Failure> {
        let path = format!("/v2/{}/{repository}/manifests/{tag}", self.tenant);
        self.send(self.request(Method::DELETE, &path)).await
    }

    async fn send(&self, request: RequestBuilder) -> Result<(), Failure> {
        let answer = request.send().await.map_err(|error| self.failed(&error))?;
        self.accepted(answer).await
    }

    async fn accepted(&self, answer: Response) -> Result<(), Failure> {
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let answer: Value =
            serde_json::from_slice(&answer.bytes().await.unwrap_or_default()).unwrap_or_default();
        let said = answer["errors"][0]["message"].as_str().unwrap_or_default();
        let message = format!("the registry {} answers {status}: {said}", self.authority());
        let remedy = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "pushing needs the role publisher in the tenant, and deleting the role operator"
            }
            StatusCode::CONFLICT => "change or delete the resource that uses it first",
            _ => "correct the cause that the message names, and try again",
        };
        Err(Failure::of(exit::ERROR, "REGISTRY", message, remedy))
    }

    fn failed(&self, error: &reqwest::Error) -> Failure {
        let cause = outbound::Error::of(error);
        let message = format!("the registry {} does not answer: {cause}", self.authority());
        let remedy = "check that this machine reaches the web port of the control node";
        Failure::of(exit::ERROR, "REGISTRY", message, remedy)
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
