//! A client of any OCI registry.

mod login;

use crate::failure::{Failure, exit};
use artifact::{Digest, Hasher, Reference, chart::MANIFEST, container::DOCUMENT_BYTES_MAX};
use identity::Secret;
use outbound::{Client, Limits, Tls};
use reqwest::{
    Body, Method, RequestBuilder, Response, StatusCode, Url,
    header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE},
};
use serde_json::Value;
use std::{
    fs::{self, File},
    io::{self, Read, Seek, Write},
    path::PathBuf,
    time::Duration,
};

/// Time for a request without content.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// Slowest useful transfer, in bytes per second.
const RATE_MIN: u64 = 50_000;
const REDIRECTS_MAX: usize = 10;
const NO_REGISTRY: &str = "check that it is an OCI registry";

/// Flags for registries other than the cluster's.
#[derive(Debug, clap::Args)]
pub(crate) struct RegistryFlags {
    /// Certificates in PEM to trust for other registries [default: those that Docker has for them]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Use HTTP instead of HTTPS for other registries
    #[arg(long)]
    plain_http: bool,
}

/// A repository of a registry.
pub(crate) struct RemoteRepository {
    http: Client,
    /// `SCHEME://HOST/v2/NAME/`.
    base: Url,
    /// The registry as names state it, and the repository.
    host: String,
    name: String,
    /// The header `Authorization`.
    proof: Option<Secret<String>>,
    /// Whether this is the registry of the control nodes.
    is_builtin: bool,
}

fn failure(host: &str, problem: impl std::fmt::Display, remedy: &str) -> Failure {
    Failure::of(exit::ERROR, "REGISTRY", format!("the registry {host} {problem}"), remedy)
}

impl RemoteRepository {
    /// A repository of another registry, with the credentials of `docker login`.
    pub(crate) fn open(
        host: &str,
        reference: &Reference,
        access: &RegistryFlags,
    ) -> Result<Self, Failure> {
        let of_docker = format!("/etc/docker/certs.d/{host}/ca.crt");
        let tls = match access.ca_file.as_deref() {
            None => Tls::new(&fs::read_to_string(of_docker).unwrap_or_default()),
            path => Tls::from_file(path),
        };
        let http =
            tls.and_then(|tls| Client::new(&tls, Limits::Total(TIMEOUT))).map_err(|error| {
                Failure::usage(error.to_string(), "name a file with certificates in PEM")
                    .at("ca_file")
            })?;
        let scheme = if access.plain_http { "http" } else { "https" };
        let address = if host == "docker.io" { "registry-1.docker.io" } else { host };
        Ok(Self {
            host: host.to_owned(),
            ..Self::new(http, &format!("{scheme}://{address}"), &reference.repository)?
        })
    }

    /// A repository of the control nodes.
    pub(crate) fn builtin(
        http: Client,
        root: &str,
        name: &str,
        token: &str,
    ) -> Result<Self, Failure> {
        Ok(Self {
            proof: Some(Secret::new(format!("Bearer {token}"))),
            is_builtin: true,
            ..Self::new(http, root, name)?
        })
    }

    fn new(http: Client, root: &str, name: &str) -> Result<Self, Failure> {
        let host = root.split_once("://").map_or(root, |(_, host)| host).to_owned();
        let base = Url::parse(&format!("{root}/v2/{name}/"))
            .map_err(|error| failure(&host, error, "correct its name"))?;
        Ok(Self { http, base, host, name: name.to_owned(), proof: None, is_builtin: false })
    }

    /// `HOST/REPOSITORY`.
    pub(crate) fn full_name(&self) -> String {
        format!("{}/{}", self.host, self.name)
    }

    /// Whether the repository has this tag.
    pub(crate) async fn has_tag(&mut self, tag: &str) -> Result<bool, Failure> {
        self.has(&format!("manifests/{tag}")).await
    }

    async fn has(&mut self, path: &str) -> Result<bool, Failure> {
        match self.send(Method::HEAD, self.url(path)?, &Ok).await? {
            answer if answer.status() == StatusCode::NOT_FOUND => Ok(false),
            answer if self.is_builtin && answer.status() == StatusCode::FORBIDDEN => {
                // The answer to HEAD has no room for the reason.
                let explained = self.send(Method::GET, self.url(path)?, &Ok).await?;
                self.accepted(explained).await.map(|_| true)
            }
            answer if self.is_builtin => self.accepted(answer).await.map(|_| true),
            // Some registries deny access to a repository that does not exist yet.
            answer => Ok(answer.status().is_success()),
        }
    }

    /// Removes a tag.
    pub(crate) async fn delete_tag(&mut self, tag: &str) -> Result<(), Failure> {
        let answer = self.send(Method::DELETE, self.url(&format!("manifests/{tag}"))?, &Ok).await?;
        self.accepted(answer).await.map(drop)
    }

    /// Uploads blobs from memory, and then their manifest under a tag or its digest.
    pub(crate) async fn push(
        &mut self,
        reference: &str,
        blobs: Vec<Vec<u8>>,
        manifest: &[u8],
    ) -> Result<(), Failure> {
        for blob in blobs.into_iter().map(bytes::Bytes::from) {
            self.push_blob(&Digest::of(&blob), blob.len() as u64, &|| Ok(blob.clone().into()))
                .await?;
        }
        self.push_manifest(reference, MANIFEST, manifest).await
    }

    /// Uploads a blob, unless the repository has it. A redirect calls `content` again.
    pub(crate) async fn push_blob(
        &mut self,
        digest: &Digest,
        size_bytes: u64,
        content: &dyn Fn() -> io::Result<Body>,
    ) -> Result<(), Failure> {
        if self.has(&format!("blobs/{digest}")).await? {
            return Ok(());
        }
        // Control nodes get a single request, because a proxy may pass a second one to another node.
        let (mut method, mut place) = (Method::POST, self.url("blobs/uploads/")?);
        if !self.is_builtin {
            // The first request that needs the right to push has no content, so that a login does not repeat the upload.
            let empty = |request: RequestBuilder| Ok(request.header(CONTENT_LENGTH, 0));
            let begun = self.send(method, place, &empty).await?;
            method = Method::PUT;
            place = location(&self.accepted(begun).await?)
                .ok_or_else(|| failure(&self.host, "names no place for the upload", NO_REGISTRY))?;
        }
        place.query_pairs_mut().append_pair("digest", &digest.to_string());
        let complete = |request: RequestBuilder| {
            let request = request
                .header(CONTENT_TYPE, "application/octet-stream")
                .header(CONTENT_LENGTH, size_bytes);
            Ok(request.timeout(time_for(size_bytes)).body(content()?))
        };
        let answer = self.send(method, place, &complete).await?;
        self.created(answer).await
    }

    /// Uploads a manifest under a tag or its digest.
    pub(crate) async fn push_manifest(
        &mut self,
        reference: &str,
        media_type: &str,
        manifest: &[u8],
    ) -> Result<(), Failure> {
        let mut place = self.url(&format!("manifests/{reference}"))?;
        // An index may lack some of its images.
        place.set_query(self.is_builtin.then_some("partial=true"));
        let complete = |request: RequestBuilder| {
            Ok(request.header(CONTENT_TYPE, media_type).body(manifest.to_vec()))
        };
        let answer = self.send(Method::PUT, place, &complete).await?;
        self.created(answer).await
    }

    /// A login page or a plain web server answers 200 to anything.
    async fn created(&self, answer: Response) -> Result<(), Failure> {
        match self.accepted(answer).await?.status() {
            StatusCode::CREATED => Ok(()),
            status => Err(failure(
                &self.host,
                format!("answers {status} to an upload, not 201"),
                NO_REGISTRY,
            )),
        }
    }

    /// A manifest by tag or digest.
    pub(crate) async fn manifest(&mut self, reference: &str) -> Result<Vec<u8>, Failure> {
        let mut text = Vec::new();
        let digest =
            self.download(&format!("manifests/{reference}"), DOCUMENT_BYTES_MAX, &mut text).await?;
        self.check(&digest, reference)?;
        Ok(text)
    }

    /// Writes a blob.
    pub(crate) async fn blob(
        &mut self,
        digest: &Digest,
        size_bytes: u64,
        output: &mut File,
    ) -> Result<(), Failure> {
        let found = self.download(&format!("blobs/{digest}"), size_bytes, output).await?;
        self.check(&found, &digest.to_string())
    }

    fn check(&self, found: &Digest, reference: &str) -> Result<(), Failure> {
        if reference.contains(':') && found.to_string() != reference {
            return Err(failure(
                &self.host,
                format!("sent other content than {reference}"),
                "push it again",
            ));
        }
        Ok(())
    }

    async fn download(
        &mut self,
        path: &str,
        bytes_max: u64,
        output: &mut impl Write,
    ) -> Result<Digest, Failure> {
        let complete = |request: RequestBuilder| {
            Ok(request.header(ACCEPT, format!("{MANIFEST}, */*")).timeout(time_for(bytes_max)))
        };
        let answer = self.send(Method::GET, self.url(path)?, &complete).await?;
        let (mut answer, mut hasher) = (self.accepted(answer).await?, Hasher::new());
        while let Some(part) = answer.chunk().await.map_err(|error| self.unreachable(&error))? {
            hasher.update(&part);
            if hasher.length_bytes() > bytes_max {
                return Err(failure(
                    &self.host,
                    format!("sent more than {bytes_max} bytes for {path}"),
                    "push it again",
                ));
            }
            output.write_all(&part).map_err(local_failure)?;
        }
        Ok(hasher.finish())
    }

    fn url(&self, path: &str) -> Result<Url, Failure> {
        self.base
            .join(&format!("./{path}"))
            .map_err(|error| failure(&self.host, error, "correct the name"))
    }

    /// Sends a request through redirects, and logs in when the registry asks. No other host gets the credentials.
    async fn send(
        &mut self,
        method: Method,
        mut url: Url,
        complete: &dyn Fn(RequestBuilder) -> io::Result<RequestBuilder>,
    ) -> Result<Response, Failure> {
        let mut may_log_in = !self.is_builtin;
        for _ in 0..REDIRECTS_MAX {
            let is_own = url.origin() == self.base.origin();
            let mut request = self.http.request(method.clone(), &url);
            if let Some(proof) = self.proof.as_ref().filter(|_| is_own) {
                request = request.header(AUTHORIZATION, proof.expose());
            }
            let answer = complete(request).map_err(local_failure)?.send().await;
            let answer = answer.map_err(|error| self.unreachable(&error))?;
            let challenge =
                answer.headers().get(WWW_AUTHENTICATE).and_then(|text| text.to_str().ok());
            match (answer.status(), location(&answer), challenge) {
                (status, Some(next), _) if status.is_redirection() => {
                    if self.base.scheme() == "https" && next.scheme() != "https" {
                        let problem = "redirects to an address without HTTPS";
                        return Err(failure(
                            &self.host,
                            problem,
                            "check its proxy and its storage",
                        ));
                    }
                    url = next;
                }
                (StatusCode::UNAUTHORIZED, _, Some(challenge)) if is_own && may_log_in => {
                    may_log_in = false;
                    match self.log_in(challenge, method == Method::GET).await? {
                        Some(proof) => self.proof = Some(proof),
                        None => return Ok(answer),
                    }
                }
                _ => return Ok(answer),
            }
        }
        Err(failure(&self.host, "redirects without end", "check its proxy"))
    }

    async fn accepted(&self, mut answer: Response) -> Result<Response, Failure> {
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let text = answer.chunk().await.ok().flatten().unwrap_or_default();
        let errors: Value = serde_json::from_slice(&text).unwrap_or_default();
        let said = errors["errors"][0]["message"]
            .as_str()
            .map(|text| format!(": {text}"))
            .unwrap_or_default();
        let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let remedy = match status {
            _ if is_denied && self.is_builtin && said.contains("the role deployer cannot") => {
                "use a repository of your deployments, or ask an operator"
            }
            _ if is_denied
                && self.is_builtin
                && self.name.ends_with(artifact::distribution::REPOSITORY) =>
            {
                "this needs the role admin in the tenant"
            }
            _ if is_denied && self.is_builtin => {
                "pushing needs the role publisher in the tenant, and deleting the role operator"
            }
            _ if is_denied => {
                &format!("run `docker login {}` as a user with this right", self.host)
            }
            StatusCode::NOT_FOUND => "correct the name",
            _ if !self.is_builtin => "see the log of the registry",
            StatusCode::CONFLICT => "change or delete the resource that uses it first",
            _ => "correct the cause that the message names, and try again",
        };
        Err(failure(&self.host, format!("answers {status} for {}{said}", self.name), remedy))
    }

    fn unreachable(&self, error: &reqwest::Error) -> Failure {
        let cause = outbound::Error::of(error);
        let remedy = if self.is_builtin {
            "check that this machine reaches the web port of the control node"
        } else {
            "check its address; use --ca-file for its own authority, or --plain-http if it has no HTTPS"
        };
        failure(&self.host, format!("does not answer: {cause}"), remedy)
    }
}

fn location(answer: &Response) -> Option<Url> {
    answer.url().join(answer.headers().get(LOCATION)?.to_str().ok()?).ok()
}

fn time_for(size_bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(size_bytes / RATE_MIN)
}

/// The failure of a temporary file.
pub(crate) fn local_failure(error: io::Error) -> Failure {
    Failure::usage(
        format!("a temporary file cannot be used: {error}"),
        "free space in the folder of TMPDIR",
    )
}

/// The whole file, read as it is sent.
pub(crate) fn body_of(file: &File) -> io::Result<Body> {
    let mut file = file.try_clone()?;
    file.rewind()?;
    let parts = std::iter::from_fn(move || {
        let mut part = Vec::new();
        let read = (&mut file).take(1 << 20).read_to_end(&mut part);
        read.map(|length| (length > 0).then_some(part)).transpose()
    });
    Ok(Body::wrap_stream(tokio_stream::iter(parts)))
}
