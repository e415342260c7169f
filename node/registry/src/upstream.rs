//! A client of other registries, such as Docker Hub.

mod client;
mod endpoint;
mod helper;
mod http;
pub(crate) mod location;
mod login;

pub use client::UpstreamClient;
pub(crate) use endpoint::Endpoint;
pub(crate) use helper::Helpers;
pub(crate) use http::{ATTEMPTS, check_scheme, failed, follow, host_of, pause_after, send};
pub(crate) use location::UpstreamLocation;
pub(crate) use login::{Credentials, Login};

use artifact::{Digest, container::DOCUMENT_BYTES_MAX};
use bytes::Bytes;
use endpoint::Headers;
use location::url;
use node_core::egress::EgressFilter;
use reqwest::{
    Response,
    header::{ACCEPT, CONTENT_TYPE, LINK, RANGE},
};

/// The header with the digest of a manifest. Not every registry sends it.
const CONTENT_DIGEST: &str = "docker-content-digest";
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
/// Most pages of a list of tags or referrers.
const PAGES_MAX: usize = 200;
/// Most memory for such a list, in bytes.
const LIST_BYTES_MAX: usize = 8 << 20;

/// Why another registry did not send something.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// It has no such content, or hides it.
    #[error("{0} has no such image, or requires credentials for it")]
    Missing(String),
    /// It has accepted the login, and has no such content for its user.
    #[error("{0} has no such image")]
    Absent(String),
    /// It denies access to the content, although it does not refuse the login.
    #[error("{registry} has no such image, or the user of {login} may not pull it")]
    Denied {
        /// The registry.
        registry: String,
        /// The source of the login.
        login: String,
    },
    /// It does not accept the login.
    #[error("{registry} refused the login from {login}, which is wrong or has expired")]
    Login {
        /// The registry.
        registry: String,
        /// The source of the login.
        login: String,
    },
    /// A credential helper gave no login.
    #[error("there is no login for {registry}: {problem}")]
    Helper {
        /// The registry.
        registry: String,
        /// The problem.
        problem: String,
    },
    /// There is no connection to it.
    #[error("{registry}: {problem}")]
    Unreachable {
        /// The registry.
        registry: String,
        /// The problem.
        problem: String,
        /// The remedy, if the proxy is at fault.
        remedy: Option<&'static str>,
    },
    /// It answered with an error, or cannot be trusted.
    #[error("{registry}: {problem}")]
    Failed {
        /// The registry.
        registry: String,
        /// The problem.
        problem: String,
    },
}

impl UpstreamError {
    /// The error of a registry that has answered before. Its tag may have moved, so no earlier copy will do.
    pub(crate) fn after_answer(self) -> Self {
        match self {
            Self::Unreachable { registry, problem, .. } => Self::Failed { registry, problem },
            other => other,
        }
    }
}

/// The meaning of a tag or a digest.
pub(crate) enum ManifestAnswer {
    /// A manifest that the caller has.
    Known(Digest),
    /// A manifest with its media type.
    Sent((Bytes, String)),
}

/// One repository of another registry.
pub(crate) struct Upstream {
    pub(crate) origin: Endpoint,
    /// It is asked first.
    pub(crate) mirror: Option<Endpoint>,
}

impl Upstream {
    /// `http` lists the hosts that may be asked without HTTPS.
    pub(crate) fn new(
        mut place: UpstreamLocation,
        login: Option<Login>,
        mirror_login: Option<Login>,
        http: &[String],
        filter: EgressFilter,
    ) -> Result<Self, UpstreamError> {
        // A password is sent without HTTPS only to an address that says so.
        if login.is_none()
            && place.address == url(&place.registry)
            && http.contains(&place.registry)
        {
            place.address = format!("http://{}", place.registry);
        }
        let mirror = place.mirror.take();
        let mirror = mirror.map(|at| Endpoint::new(*at, mirror_login, http, filter.clone()));
        Ok(Self { mirror: mirror.transpose()?, origin: Endpoint::new(place, login, http, filter)? })
    }

    fn registry(&self) -> &str {
        &self.origin.place.registry
    }

    /// A manifest that an earlier answer has named, with its media type.
    pub(crate) async fn manifest(&self, reference: &str) -> Result<(Bytes, String), UpstreamError> {
        let response = self.get(&format!("manifests/{reference}"), (MANIFESTS, 0)).await;
        self.read_manifest(response.map_err(UpstreamError::after_answer)?).await
    }

    /// Asks for a manifest with `HEAD`, and fetches it only if the caller does not know its digest.
    pub(crate) async fn changed_manifest(
        &self,
        reference: &str,
        is_known: &(impl Fn(Digest) -> bool + Sync),
    ) -> Result<ManifestAnswer, UpstreamError> {
        if let Some(mirror) = &self.mirror {
            match self.changed_at(mirror, reference, is_known).await {
                Ok(answer) => return Ok(answer),
                Err(error) => tracing::info!(%error, "the mirror of a registry sent no manifest"),
            }
        }
        self.changed_at(&self.origin, reference, is_known).await
    }

    async fn changed_at(
        &self,
        endpoint: &Endpoint,
        reference: &str,
        is_known: &(impl Fn(Digest) -> bool + Sync),
    ) -> Result<ManifestAnswer, UpstreamError> {
        let path = format!("manifests/{reference}");
        let head = endpoint.head(&path, headers(MANIFESTS, 0)).await?;
        let digest = head.and_then(|head| {
            let stated = head.headers().get(CONTENT_DIGEST).and_then(|text| text.to_str().ok());
            reference.parse::<Digest>().ok().or_else(|| stated?.parse().ok())
        });
        if let Some(digest) = digest.filter(|digest| is_known(*digest)) {
            return Ok(ManifestAnswer::Known(digest));
        }
        let response = endpoint.get(&path, headers(MANIFESTS, 0)).await;
        self.read_manifest(response.map_err(UpstreamError::after_answer)?)
            .await
            .map(ManifestAnswer::Sent)
    }

    async fn read_manifest(&self, response: Response) -> Result<(Bytes, String), UpstreamError> {
        let kind = response.headers().get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
        let kind = kind.map(|kind| kind.split(';').next().unwrap_or(kind).trim().to_owned());
        let text = self.document(response).await.map_err(UpstreamError::after_answer)?;
        Ok((text.into(), kind.unwrap_or_default()))
    }

    /// The mirror, and then the registry. A mirror may know fewer signatures.
    pub(crate) fn endpoints(&self) -> Vec<&Endpoint> {
        self.mirror.iter().chain([&self.origin]).collect()
    }

    /// The manifest under a tag that may accompany an image. Its absence costs no pull at a server that answers `HEAD`
    /// for the image.
    pub(crate) async fn companion(
        &self,
        endpoint: &Endpoint,
        (tag, image): (&str, &str),
        is_known: &(impl Fn(Digest) -> bool + Sync),
    ) -> Result<ManifestAnswer, UpstreamError> {
        let [of_tag, of_image] = [tag, image].map(|reference| format!("manifests/{reference}"));
        let lacks_tag = endpoint.head(&of_tag, headers(MANIFESTS, 0)).await?.is_none();
        if lacks_tag && endpoint.head(&of_image, headers(MANIFESTS, 0)).await?.is_some() {
            return Err(UpstreamError::Missing(self.registry().to_owned()));
        }
        self.changed_at(endpoint, tag, is_known).await
    }

    /// The pages of the index of the manifests that are about an image.
    pub(crate) async fn referrers(
        &self,
        endpoint: &Endpoint,
        image: &str,
    ) -> Result<Vec<Vec<u8>>, UpstreamError> {
        let (mut pages, mut bytes, mut path) = (Vec::new(), 0, format!("referrers/{image}"));
        while pages.len() < PAGES_MAX && bytes <= LIST_BYTES_MAX {
            let response = endpoint.get(&path, headers(MANIFESTS, 0)).await?;
            let next = next_page(&response);
            let page = self.document(response).await?;
            bytes += page.len();
            pages.push(page);
            let Some(query) = next else { break };
            path = format!("referrers/{image}?{query}");
        }
        Ok(pages)
    }

    /// The tags of the repository.
    pub(crate) async fn tags(&self) -> Result<Vec<String>, UpstreamError> {
        let (mut tags, mut query) = (Vec::new(), "n=1000".to_owned());
        for _ in 0..PAGES_MAX {
            let response = self.get(&format!("tags/list?{query}"), ("application/json", 0)).await?;
            let next = next_page(&response);
            let page = artifact::container::json(&self.document(response).await?);
            let page: serde_json::Value = page.map_err(|error| UpstreamError::Failed {
                registry: self.registry().to_owned(),
                problem: format!("its list of tags cannot be read: {error}"),
            })?;
            let listed = page["tags"].as_array().into_iter().flatten();
            tags.extend(listed.filter_map(|tag| tag.as_str().map(str::to_owned)));
            if tags.iter().map(|tag: &String| 32 + tag.len()).sum::<usize>() > LIST_BYTES_MAX {
                break;
            }
            let Some(next) = next else { return Ok(tags) };
            query = next;
        }
        let problem = "the repository has too many tags to choose a version".to_owned();
        Err(UpstreamError::Failed { registry: self.registry().to_owned(), problem })
    }

    /// Reads a document to its end.
    pub(crate) async fn document(&self, response: Response) -> Result<Vec<u8>, UpstreamError> {
        read_document(self.registry(), response).await
    }

    /// The bytes of a blob, as they arrive. They begin at `offset` if the status is 206, and otherwise at 0.
    pub(crate) async fn blob(
        &self,
        digest: &Digest,
        offset: u64,
    ) -> Result<Response, UpstreamError> {
        self.get(&format!("blobs/{digest}"), ("*/*", offset)).await
    }

    /// The error of a download that ended early.
    pub(crate) fn interrupted(&self) -> UpstreamError {
        UpstreamError::Failed {
            registry: self.registry().to_owned(),
            problem: "it interrupted a download".to_owned(),
        }
    }

    /// Asks the mirror, then the registry.
    async fn get(
        &self,
        path: &str,
        (accept, offset): (&str, u64),
    ) -> Result<Response, UpstreamError> {
        if let Some(mirror) = &self.mirror {
            match mirror.get(path, headers(accept, offset)).await {
                Ok(response) => return Ok(response),
                Err(error) => tracing::info!(%error, "the mirror of a registry has no such image"),
            }
        }
        self.origin.get(path, headers(accept, offset)).await
    }
}

/// The query of the next page of a list.
fn next_page(response: &Response) -> Option<String> {
    let link = response.headers().get(LINK)?.to_str().ok()?;
    Some(link.split_once('?')?.1.split_once('>')?.0.to_owned())
}

fn headers(accept: &str, offset: u64) -> Headers {
    let range = (offset > 0).then(|| (RANGE, format!("bytes={offset}-")));
    [(ACCEPT, accept.to_owned())].into_iter().chain(range).collect()
}

async fn read_document(registry: &str, mut response: Response) -> Result<Vec<u8>, UpstreamError> {
    let mut bytes = Vec::new();
    while let Some(part) = response.chunk().await.map_err(|error| failed(registry, &error))? {
        bytes.extend_from_slice(&part);
        if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
            let problem = "it sent a manifest that is too large".to_owned();
            return Err(UpstreamError::Failed { registry: registry.to_owned(), problem });
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{endpoint::token_service, location::*, *};
    use crate::tests::serve_bodies;
    use artifact::Reference;
    use model::{Name, State};
    use reqwest::Url;

    fn login(user: &str) -> Option<Login> {
        let credentials = Credentials::new(user.to_owned(), "hush".to_owned());
        Some(Login::Secret(Name::new("key").unwrap(), credentials))
    }

    fn place(reference: &str) -> UpstreamLocation {
        let tenant = Name::new("acme").unwrap();
        UpstreamLocation::of(&State::default(), &tenant, &Reference::read(reference).unwrap())
    }

    #[test]
    fn names_lead_to_docker_hub_unless_they_state_a_registry() {
        let hub = place("nginx:1.29");
        assert_eq!((hub.repository.as_str(), hub.registry.as_str()), ("library/nginx", DOCKER_HUB));
        assert_eq!(hub.address, DOCKER_HUB_ADDRESS);
        assert_eq!(place("grafana/loki").repository, "grafana/loki");
        assert_eq!(place("quay.io/a/b").address, "https://quay.io");
    }

    #[test]
    fn listed_registry_is_asked_without_https_unless_a_password_is_sent() {
        let http = ["reg.local:5000".to_owned()];
        let address = |login| {
            let place = place("reg.local:5000/charts/web");
            let upstream = Upstream::new(place, login, None, &http, EgressFilter::default());
            upstream.unwrap().origin.place.address
        };
        assert_eq!(address(None), "http://reg.local:5000");
        assert_eq!(address(login("ann")), "https://reg.local:5000");
    }

    /// Answers requests by a rule on their lines in lower case, and returns its address.
    async fn serve(answer: impl Fn(&str) -> String + Send + 'static) -> String {
        serve_bodies(move |request| (answer(request), String::new())).await
    }

    #[tokio::test]
    async fn login_stays_with_its_registry_however_often_a_download_is_redirected() {
        let storage = serve(|request| {
            match (request.contains("authorization:"), request.contains("/first")) {
                (true, _) => "400 Has a login".to_owned(),
                (false, true) => "307 Moved\r\nLocation: /second".to_owned(),
                (false, false) => "200 OK".to_owned(),
            }
        });
        let storage = storage.await;
        let registry = serve(move |request| {
            if request.contains("authorization: basic") {
                format!("307 Moved\r\nLocation: http://{storage}/first")
            } else {
                "401 No\r\nWWW-Authenticate: Basic realm=x".to_owned()
            }
        });
        let registry = registry.await;
        let place = UpstreamLocation {
            address: format!("http://{registry}"),
            ..place(&format!("{registry}/web"))
        };
        let upstream =
            Upstream::new(place, login("ann"), None, &[registry], EgressFilter::default()).unwrap();
        assert_eq!(upstream.blob(&Digest::of(b""), 0).await.unwrap().url().path(), "/second");
    }

    #[tokio::test]
    async fn redirect_of_a_confined_tenant_needs_an_exception_too() {
        let storage = serve(|_| "200 OK".to_owned()).await;
        let by_name = storage.replace("127.0.0.1", "localhost");
        for target in [storage.clone(), by_name] {
            let registry =
                serve(move |_| format!("307 Moved\r\nLocation: http://{target}/blob")).await;
            let get = async |allowed: &[&String]| {
                let exceptions =
                    allowed.iter().filter_map(|text| node_core::address::Exception::parse(text));
                let filter = EgressFilter::strict(exceptions.collect(), Vec::new());
                let (place, http) = (place(&format!("{registry}/web")), [registry.clone()]);
                let upstream = Upstream::new(place, None, None, &http, filter).unwrap();
                upstream.blob(&Digest::of(b""), 0).await
            };
            get(&[&registry, &storage]).await.unwrap();
            let error = get(&[&registry]).await.unwrap_err();
            assert!(matches!(error, UpstreamError::Failed { .. }), "{error}");
            assert!(error.to_string().contains("[egress.allow]"), "{error}");
        }
    }

    #[tokio::test]
    async fn identity_token_is_exchanged_and_a_refused_login_names_its_secret() {
        let registry = serve_bodies(|request| {
            let host = request.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
            let has = |text: &str| request.contains(text);
            if has("post /token") && has("grant_type=refresh_token") && has("refresh_token=hush") {
                ("200 OK".to_owned(), r#"{"access_token":"pass"}"#.to_owned())
            } else if has("bearer pass") {
                ("200 OK".to_owned(), String::new())
            } else {
                let challenge = format!("Bearer realm=\"http://{host}/token\"");
                (format!("401 No\r\nWWW-Authenticate: {challenge}"), String::new())
            }
        });
        let registry = registry.await;
        let upstream = |user: &str| {
            let address = format!("http://{registry}");
            let place = UpstreamLocation { address, ..place(&format!("{registry}/web")) };
            let http = std::slice::from_ref(&registry);
            Upstream::new(place, login(user), None, http, EgressFilter::default()).unwrap()
        };
        upstream("<token>").manifest("1").await.unwrap();
        let error = upstream("ann").manifest("1").await.unwrap_err();
        assert!(error.to_string().contains("refused the login from secret key"), "{error}");
    }

    #[tokio::test]
    async fn registry_that_has_shown_a_new_digest_is_not_unreachable() {
        let registry = serve(|request| {
            let found = format!("200 OK\r\n{CONTENT_DIGEST}: {}", Digest::of(b"new"));
            if request.starts_with("head ") { found } else { "no status".to_owned() }
        });
        let registry = registry.await;
        let place = place(&format!("{registry}/web"));
        let upstream =
            Upstream::new(place, None, None, &[registry], EgressFilter::default()).unwrap();
        let error = upstream.changed_manifest("1", &|_: Digest| false).await.err().unwrap();
        assert!(matches!(error, UpstreamError::Failed { .. }), "{error:?}");
    }

    #[test]
    fn https_ends_only_at_a_listed_host() {
        let http = ["listed.example.com:8080".to_owned()];
        let is_allowed = |url: &str| check_scheme(&Url::parse(url).unwrap(), &http).is_ok();
        assert!(
            is_allowed("https://a.example.com/x") && is_allowed("http://listed.example.com:8080/x")
        );
        for url in [
            "http://a.example.com/x",
            "http://listed.example.com/x",
            "http://listed.example.com:8080@a.example.com/x",
            "ftp://listed.example.com:8080/x",
        ] {
            assert!(!is_allowed(url), "{url}");
        }
        let service = |realm| token_service("https://a.example.com", realm).map(String::from);
        assert_eq!(service("http://a.example.com/token").unwrap(), "https://a.example.com/token");
        assert_eq!(service("https://b.example.com/token").unwrap(), "https://b.example.com/token");
        assert_eq!(service("http://b.example.com/token"), None);
    }

    #[tokio::test]
    async fn unreadable_page_of_tags_is_an_error() {
        let registry = serve(|_| "200 OK".to_owned()).await;
        let upstream = Upstream::new(
            place(&format!("{registry}/web")),
            None,
            None,
            &[registry],
            EgressFilter::default(),
        )
        .unwrap();
        let error = upstream.tags().await.unwrap_err();
        assert!(matches!(error, UpstreamError::Failed { .. }), "{error}");
        assert!(error.to_string().contains("its list of tags cannot be read: "), "{error}");
    }

    #[test]
    fn addresses_may_have_a_path() {
        let address = "https://mirror.example.com/hub/";
        assert_eq!(root(address), "https://mirror.example.com");
        assert_eq!(repository(address, "library/nginx"), "hub/library/nginx");
        assert_eq!(repository("https://a.example.com", "b"), "b");
        assert_eq!(url("oci://a.example.com/b/"), "https://a.example.com/b");
    }
}
