//! A client of other registries, such as Docker Hub.

pub(super) mod place;

pub(super) use place::Place;

use artifact::{Digest, container::DOCUMENT_BYTES_MAX};
use place::{host, repository, root, url};
use reqwest::{
    Client, RequestBuilder, Response, StatusCode,
    header::{ACCEPT, CONTENT_TYPE, LINK, RANGE, RETRY_AFTER, WWW_AUTHENTICATE},
    redirect::Policy,
};
use serde::Deserialize;
use std::{collections::BTreeMap, error::Error, sync::Mutex, time::Duration};

const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
const CONNECT: Duration = Duration::from_secs(10);
/// Most pages of a list of tags.
const TAG_PAGES_MAX: usize = 200;
/// Attempts of a request that gets 429 or 5xx.
pub(super) const ATTEMPTS: u32 = 5;
/// The wait before the second attempt. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// A registry that asks for a longer wait is not tried again.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why another registry did not send something.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpstreamError {
    /// It has no such content, or hides it.
    #[error("{0} has no such image, or requires credentials for it")]
    Missing(String),
    /// There is no connection to it.
    #[error("{registry}: {problem}")]
    Unreachable {
        /// The registry.
        registry: String,
        /// The problem.
        problem: String,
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
    pub(super) fn after_answer(self) -> Self {
        match self {
            Self::Unreachable { registry, problem } => Self::Failed { registry, problem },
            other => other,
        }
    }
}

/// User name and password.
pub(super) type Login = (String, String);

/// One repository of another registry.
pub(super) struct Upstream {
    client: Client,
    place: Place,
    login: Option<Login>,
    /// The header `Authorization` that the registry accepted last, by address.
    proof: Mutex<BTreeMap<String, String>>,
}

/// The answer of a token service.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Upstream {
    /// `http` lists the hosts that may be asked without HTTPS.
    pub(super) fn new(
        mut place: Place,
        login: Option<Login>,
        http: &[String],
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
            address.starts_with("http://") && !http.iter().any(|it| it == host(address))
        };
        if let Some(plain) = addresses.into_iter().find(is_plain) {
            let problem = format!(
                "{plain} has no HTTPS, and its host is not among artifacts.http_registries"
            );
            return Err(UpstreamError::Failed { registry: place.registry, problem });
        }
        let client = client(&place.registry, &place.ca, Policy::default())?;
        Ok(Self { client, place, login, proof: Mutex::default() })
    }

    /// A manifest by tag or digest, with its media type.
    pub(super) async fn manifest(
        &self,
        reference: &str,
    ) -> Result<(Vec<u8>, String), UpstreamError> {
        let response = self.get(&format!("manifests/{reference}"), (MANIFESTS, 0)).await?;
        let kind = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let kind = kind.map(|it| it.split(';').next().unwrap_or(it).trim().to_owned());
        Ok((self.document(response).await?, kind.unwrap_or_default()))
    }

    /// The tags of the repository.
    pub(super) async fn tags(&self) -> Result<Vec<String>, UpstreamError> {
        let (mut tags, mut query) = (Vec::new(), "n=1000".to_owned());
        for _ in 0..TAG_PAGES_MAX {
            let response = self.get(&format!("tags/list?{query}"), ("application/json", 0)).await?;
            let link = response.headers().get(LINK).and_then(|it| it.to_str().ok());
            let next =
                link.and_then(|link| Some(link.split_once('?')?.1.split_once('>')?.0.to_owned()));
            let page: serde_json::Value =
                serde_json::from_slice(&self.document(response).await?).unwrap_or_default();
            tags.extend(
                page["tags"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(|it| it.as_str().map(str::to_owned)),
            );
            let Some(next) = next else { return Ok(tags) };
            query = next;
        }
        let problem = "the repository has too many tags to choose a version".to_owned();
        Err(UpstreamError::Failed { registry: self.place.registry.clone(), problem })
    }

    /// Reads a document to its end.
    pub(super) async fn document(&self, mut response: Response) -> Result<Vec<u8>, UpstreamError> {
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
    pub(super) async fn blob(
        &self,
        digest: &Digest,
        offset: u64,
    ) -> Result<Response, UpstreamError> {
        self.get(&format!("blobs/{digest}"), ("*/*", offset)).await
    }

    /// The error of a download that ended early.
    pub(super) fn interrupted(&self) -> UpstreamError {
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
        let ask = async |proof: Option<String>| {
            let mut request = self.client.get(&url).header(ACCEPT, accept);
            if let Some(proof) = proof {
                request = request.header(reqwest::header::AUTHORIZATION, proof);
            }
            if offset > 0 {
                request = request.header(RANGE, format!("bytes={offset}-"));
            }
            send(registry, request).await
        };
        let known = self.proofs().get(address).cloned();
        let mut response = ask(known).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = response.headers().get(WWW_AUTHENTICATE);
            let challenge =
                challenge.and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned();
            let proof = self.prove((registry, login), &challenge).await?;
            self.proofs().insert(address.to_owned(), proof.clone());
            response = ask(Some(proof)).await?;
        }
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Err(UpstreamError::Missing(registry.to_owned()))
            }
            status => {
                let problem = format!("it answered {status}");
                Err(UpstreamError::Failed { registry: registry.to_owned(), problem })
            }
        }
    }

    fn proofs(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
        super::lock(&self.proof)
    }

    /// Answers a registry's challenge: with the login itself, or with a token of the service that it names.
    async fn prove(
        &self,
        (registry, login): (&str, Option<&Login>),
        challenge: &str,
    ) -> Result<String, UpstreamError> {
        let missing = || UpstreamError::Missing(registry.to_owned());
        let (scheme, fields) = challenge.split_once(' ').ok_or_else(missing)?;
        if scheme.eq_ignore_ascii_case("basic") {
            let (user, password) = login.ok_or_else(missing)?;
            return Ok(identity::basic_authorization(user, password));
        }
        let field = |name: &str| {
            let found =
                fields.split(',').find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='));
            found.map(|value| value.trim_matches('"').to_owned())
        };
        let realm =
            field("realm").filter(|realm| realm.starts_with("https://") || host(realm) == registry);
        let mut request = self.client.get(realm.ok_or_else(missing)?);
        let scope = format!("repository:{}:pull", self.place.repository);
        request = request.query(&[("scope", field("scope").unwrap_or(scope))]);
        if let Some(service) = field("service") {
            request = request.query(&[("service", service)]);
        }
        if let Some((user, password)) = login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = send(registry, request).await?;
        if !answer.status().is_success() {
            return Err(missing());
        }
        let bytes = self.document(answer).await?;
        let token: Token = serde_json::from_slice(&bytes).map_err(|_| missing())?;
        let token = token.token.or(token.access_token).ok_or_else(missing)?;
        Ok(format!("Bearer {token}"))
    }
}

/// A client that trusts the certificates `ca` too.
pub(super) fn client(registry: &str, ca: &str, redirects: Policy) -> Result<Client, UpstreamError> {
    let tls = identity::registry_config(ca)
        .map_err(|problem| UpstreamError::Failed { registry: registry.to_owned(), problem })?;
    Client::builder()
        .use_preconfigured_tls(tls)
        .redirect(redirects)
        .connect_timeout(CONNECT)
        .read_timeout(CONNECT * 6)
        .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| failed(registry, &error))
}

/// The wait after the attempt with this number, from 1.
pub(super) fn pause_after(attempt: u32) -> Duration {
    FIRST_PAUSE * 2_u32.pow(attempt.clamp(1, ATTEMPTS) - 1)
}

/// Sends a request, and repeats it while the answer is 429 or 5xx.
pub(super) async fn send(
    registry: &str,
    request: RequestBuilder,
) -> Result<Response, UpstreamError> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        // A request without a body can always be cloned.
        let again =
            request.try_clone().ok_or_else(|| UpstreamError::Missing(registry.to_owned()))?;
        let response = again.send().await.map_err(|error| failed(registry, &error))?;
        let problem = match response.status() {
            StatusCode::TOO_MANY_REQUESTS => {
                "it answered 429, its pull rate limit has been reached: log in, or configure a mirror".to_owned()
            }
            status if status.is_server_error() => format!("it answered {status}"),
            _ => return Ok(response),
        };
        let asked =
            response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        let pause = pause_after(attempt).max(Duration::from_secs(asked.unwrap_or(0)));
        if attempt == ATTEMPTS || pause > PAUSE_MAX {
            return Err(UpstreamError::Failed { registry: registry.to_owned(), problem });
        }
        tokio::time::sleep(pause).await;
    }
}

/// The innermost cause: the outer ones name the URL, which may have a token.
pub(super) fn failed(registry: &str, error: &reqwest::Error) -> UpstreamError {
    let mut cause: &dyn Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    let problem = match error.source() {
        Some(_) => cause.to_string(),
        None => "it did not answer".to_owned(),
    };
    let registry = registry.to_owned();
    match problem.contains("certificate") {
        true => {
            let problem = format!("{problem}; to trust its authority, apply a Registry with `ca`");
            UpstreamError::Failed { registry, problem }
        }
        false => UpstreamError::Unreachable { registry, problem },
    }
}

#[cfg(test)]
mod tests {
    use super::{place::*, *};
    use artifact::Reference;
    use model::{Name, State};

    fn place(reference: &str) -> Place {
        let tenant = Name::new("acme").unwrap();
        Place::of(&State::default(), &tenant, &Reference::read(reference).unwrap())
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
            Upstream::new(place, login, &http).unwrap().place.address
        };
        assert_eq!(address(None), "http://reg.local:5000");
        assert_eq!(address(Some(("ann".into(), "hush".into()))), "https://reg.local:5000");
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
