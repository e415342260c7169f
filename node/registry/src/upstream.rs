//! A client of other registries, such as Docker Hub.

mod client;
mod http;
pub(crate) mod location;

pub use client::UpstreamClient;
pub(crate) use http::{ATTEMPTS, check_scheme, failed, follow, host_of, pause_after, send};
pub(crate) use location::UpstreamLocation;

use artifact::{
    Digest,
    container::DOCUMENT_BYTES_MAX,
    registry::{bearer_authorization, challenge_field},
};
use location::{host, repository, root, url};
use node_core::egress::EgressFilter;
use reqwest::{
    Method, Response, StatusCode, Url,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderName, LINK, RANGE, WWW_AUTHENTICATE},
};
use std::{collections::BTreeMap, sync::Mutex};

const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
/// Most pages of a list of tags.
const TAG_PAGES_MAX: usize = 200;
/// Most memory for the tags of a repository, in bytes.
const TAGS_BYTES_MAX: usize = 8 << 20;

/// Why another registry did not send something.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// It has no such content, or hides it.
    #[error("{0} has no such image, or requires credentials for it")]
    Missing(String),
    /// It does not accept the user name and password.
    #[error("{0} rejects the login, or has no such image for this user")]
    Login(String),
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

/// User name and password.
pub(crate) type Login = (String, String);

/// One repository of another registry.
pub(crate) struct Upstream {
    client: UpstreamClient,
    place: UpstreamLocation,
    login: Option<Login>,
    /// The hosts that may be asked without HTTPS.
    http: Vec<String>,
    /// The header `Authorization` that the registry accepted last, by address.
    proof: Mutex<BTreeMap<String, String>>,
}

impl Upstream {
    /// `http` lists the hosts that may be asked without HTTPS.
    pub(crate) fn new(
        mut place: UpstreamLocation,
        login: Option<Login>,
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
        let addresses = place.mirror.iter().chain([&place.address]);
        let is_plain = |address: &&String| {
            address.starts_with("http://") && !http.iter().any(|allowed| allowed == host(address))
        };
        if let Some(plain) = addresses.into_iter().find(is_plain) {
            let problem = format!(
                "{plain} has no HTTPS, and its host is not among artifacts.http_registries"
            );
            return Err(UpstreamError::Failed { registry: place.registry, problem });
        }
        let client = UpstreamClient::new(&place.registry, &place.ca, filter)?;
        Ok(Self { client, place, login, http: http.to_vec(), proof: Mutex::default() })
    }

    /// A manifest by tag or digest, with its media type.
    pub(crate) async fn manifest(
        &self,
        reference: &str,
    ) -> Result<(Vec<u8>, String), UpstreamError> {
        let response = self.get(&format!("manifests/{reference}"), (MANIFESTS, 0)).await?;
        let kind = response.headers().get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
        let kind = kind.map(|kind| kind.split(';').next().unwrap_or(kind).trim().to_owned());
        Ok((self.document(response).await?, kind.unwrap_or_default()))
    }

    /// The tags of the repository.
    pub(crate) async fn tags(&self) -> Result<Vec<String>, UpstreamError> {
        let (mut tags, mut query) = (Vec::new(), "n=1000".to_owned());
        for _ in 0..TAG_PAGES_MAX {
            let response = self.get(&format!("tags/list?{query}"), ("application/json", 0)).await?;
            let link = response.headers().get(LINK).and_then(|header| header.to_str().ok());
            let next =
                link.and_then(|link| Some(link.split_once('?')?.1.split_once('>')?.0.to_owned()));
            let page = artifact::container::json(&self.document(response).await?);
            let page: serde_json::Value = page.map_err(|error| UpstreamError::Failed {
                registry: self.place.registry.clone(),
                problem: format!("its list of tags cannot be read: {error}"),
            })?;
            let listed = page["tags"].as_array().into_iter().flatten();
            tags.extend(listed.filter_map(|tag| tag.as_str().map(str::to_owned)));
            if tags.iter().map(|tag: &String| 32 + tag.len()).sum::<usize>() > TAGS_BYTES_MAX {
                break;
            }
            let Some(next) = next else { return Ok(tags) };
            query = next;
        }
        let problem = "the repository has too many tags to choose a version".to_owned();
        Err(UpstreamError::Failed { registry: self.place.registry.clone(), problem })
    }

    /// Reads a document to its end.
    pub(crate) async fn document(&self, mut response: Response) -> Result<Vec<u8>, UpstreamError> {
        let mut bytes = Vec::new();
        while let Some(part) =
            response.chunk().await.map_err(|error| failed(&self.place.registry, &error))?
        {
            bytes.extend_from_slice(&part);
            if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
                let problem = "it sent a manifest that is too large".to_owned();
                return Err(UpstreamError::Failed {
                    registry: self.place.registry.clone(),
                    problem,
                });
            }
        }
        Ok(bytes)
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
            registry: self.place.registry.clone(),
            problem: "it interrupted a download".to_owned(),
        }
    }

    /// Asks the mirror, then the registry.
    async fn get(&self, path: &str, accept: (&str, u64)) -> Result<Response, UpstreamError> {
        if let Some(mirror) = &self.place.mirror {
            match self.get_at((mirror, None), path, accept).await {
                Ok(response) => return Ok(response),
                Err(error) => tracing::info!(%error, "the mirror of a registry has no such image"),
            }
        }
        self.get_at((&self.place.address, self.login.as_ref()), path, accept).await
    }

    async fn get_at(
        &self,
        (address, login): (&str, Option<&Login>),
        path: &str,
        (accept, offset): (&str, u64),
    ) -> Result<Response, UpstreamError> {
        let registry = host(address);
        let url =
            format!("{}/v2/{}/{path}", root(address), repository(address, &self.place.repository));
        let url = Url::parse(&url).map_err(|_| UpstreamError::Missing(registry.to_owned()))?;
        let ask = async |proof: Option<String>| {
            let range = (offset > 0).then(|| (RANGE, format!("bytes={offset}-")));
            let headers = [(ACCEPT, accept.to_owned())].into_iter().chain(range);
            self.follow(registry, url.clone(), headers.collect(), proof).await
        };
        let known = self.proofs().get(address).cloned();
        let mut response = ask(known).await?;
        // The challenge of a host that the registry redirects to would name who gets the login.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == url.origin()
        {
            let challenge = response.headers().get(WWW_AUTHENTICATE);
            let challenge =
                challenge.and_then(|header| header.to_str().ok()).unwrap_or_default().to_owned();
            let proof = self.prove((address, login), &challenge).await?;
            self.proofs().insert(address.to_owned(), proof.clone());
            response = ask(Some(proof)).await?;
        }
        match response.status() {
            status if status.is_success() => Ok(response),
            status @ (StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Err(denied(registry, status, login))
            }
            status => {
                let problem = format!("it answered {status}");
                Err(UpstreamError::Failed { registry: registry.to_owned(), problem })
            }
        }
    }

    /// Gets a URL through its redirects. Only its own origin gets `proof`, and HTTPS ends only at a listed host.
    async fn follow(
        &self,
        registry: &str,
        url: Url,
        headers: Vec<(HeaderName, String)>,
        proof: Option<String>,
    ) -> Result<Response, UpstreamError> {
        let (own, is_secure) = (url.origin(), url.scheme() == "https");
        let get = |url: Url| {
            let allowed = if is_secure { check_scheme(&url, &self.http) } else { Ok(()) };
            let proof =
                proof.clone().filter(|_| url.origin() == own).map(|proof| (AUTHORIZATION, proof));
            let headers: Vec<_> = headers.iter().cloned().chain(proof).collect();
            async move {
                allowed?;
                let mut request = Box::pin(self.client.request(Method::GET, url)).await?;
                for (name, value) in headers {
                    request = request.header(name, value);
                }
                send(registry, request).await
            }
        };
        follow(url, get).await
    }

    fn proofs(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
        super::lock(&self.proof)
    }

    /// Answers a registry's challenge: with the login itself, or with a token of the service that it names.
    async fn prove(
        &self,
        (address, login): (&str, Option<&Login>),
        challenge: &str,
    ) -> Result<String, UpstreamError> {
        let registry = host(address);
        let missing = || UpstreamError::Missing(registry.to_owned());
        let (scheme, fields) = challenge.split_once(' ').ok_or_else(missing)?;
        if scheme.eq_ignore_ascii_case("basic") {
            let (user, password) = login.ok_or_else(missing)?;
            return Ok(identity::basic_authorization(user, password));
        }
        let field = |name| challenge_field(fields, name);
        let realm = field("realm").and_then(|realm| token_service(address, realm));
        let mut url = realm.ok_or_else(missing)?;
        let scope = format!("repository:{}:pull", self.place.repository);
        url.query_pairs_mut().append_pair("scope", field("scope").unwrap_or(&scope));
        url.query_pairs_mut().extend_pairs(field("service").map(|service| ("service", service)));
        let proof = login.map(|(user, password)| identity::basic_authorization(user, password));
        let answer = self.follow(registry, url, Vec::new(), proof).await?;
        if !answer.status().is_success() {
            return Err(denied(registry, answer.status(), login));
        }
        bearer_authorization(&self.document(answer).await?).ok_or_else(missing)
    }
}

fn denied(registry: &str, status: StatusCode, login: Option<&Login>) -> UpstreamError {
    match (outbound::Kind::of_status(status), login) {
        (outbound::Kind::Login, Some(_)) => UpstreamError::Login(registry.to_owned()),
        _ => UpstreamError::Missing(registry.to_owned()),
    }
}

/// The token service that the registry at `address` names. Behind a proxy a registry may name its own host without
/// HTTPS; the login then keeps the registry's scheme.
fn token_service(address: &str, realm: &str) -> Option<Url> {
    if realm.starts_with("https://") {
        return Url::parse(realm).ok();
    }
    let path = &realm[root(realm).len()..];
    Url::parse(&format!("{}{path}", root(address))).ok().filter(|_| host(realm) == host(address))
}

#[cfg(test)]
mod tests {
    use super::{location::*, *};
    use artifact::Reference;
    use model::{Name, State};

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
            Upstream::new(place, login, &http, EgressFilter::default()).unwrap().place.address
        };
        assert_eq!(address(None), "http://reg.local:5000");
        assert_eq!(address(Some(("ann".into(), "hush".into()))), "https://reg.local:5000");
    }

    /// Answers requests by a rule on their lines in lower case, and returns its address.
    async fn serve(answer: impl Fn(&str) -> String + Send + 'static) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                let head = answer(&String::from_utf8_lossy(&request).to_lowercase());
                let text =
                    format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
                stream.write_all(text.as_bytes()).await.unwrap();
            }
        });
        address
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
        let upstream = Upstream::new(
            place,
            Some(("ann".into(), "hush".into())),
            &[registry],
            EgressFilter::default(),
        )
        .unwrap();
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
                let upstream = Upstream::new(place, None, &http, filter).unwrap();
                upstream.blob(&Digest::of(b""), 0).await
            };
            get(&[&registry, &storage]).await.unwrap();
            let error = get(&[&registry]).await.unwrap_err();
            assert!(matches!(error, UpstreamError::Failed { .. }), "{error}");
            assert!(error.to_string().contains("[egress.allow]"), "{error}");
        }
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
