//! Reads npm packages, and copies those that the tenant has not published from its other registries.

use super::{NpmPlace, NpmStore};
use crate::artifacts::{
    aside, lock,
    upstream::{self, UpstreamError, place},
};
use artifact::npm::{Packument, TARBALL_BYTES_MAX, verify};
use consensus::Ledger;
use model::{Blob, Name, Registry, State};
use reqwest::{StatusCode, header::ACCEPT};
use std::time::Duration;
use storage::Disk;
use tokio::time::Instant;
use tonic::Status;

/// Time for which copied metadata counts as current.
const FRESH: Duration = Duration::from_secs(300);
/// Most packages for which a node remembers that time.
const ASKED_MAX: usize = 100_000;

fn failed(registry: &Registry, problem: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the registry {} failed: {problem}", registry.address))
}

impl<L: Ledger, D: Disk> NpmStore<L, D> {
    /// The metadata of a package with versions. A copy is also served while its registry fails.
    pub(crate) async fn package(&self, at: &NpmPlace) -> Result<Packument, Status> {
        let (state, key) = (self.state().await?, (at.tenant.clone(), at.repository()));
        let mut package = self.stored(&state, &key.0, &key.1).await?;
        let is_fresh = lock(&self.asked).get(&key).is_some_and(|at| at.elapsed() < FRESH);
        if package.as_ref().is_none_or(|it| it.is_copy && !is_fresh) {
            match self.copy(&state, at).await {
                Ok(new) => package = new.or(package),
                Err(error) if package.is_none() => return Err(error),
                Err(error) => tracing::warn!(
                    package = at.name,
                    error = error.message(),
                    "serving an older copy"
                ),
            }
            let mut asked = lock(&self.asked);
            if asked.len() >= ASKED_MAX {
                asked.clear();
            }
            asked.extend(package.as_ref().map(|_| (key, Instant::now())));
        }
        package.filter(|it| !it.versions.is_empty()).ok_or_else(|| at.missing())
    }

    /// Stores the metadata of the first registry that has the package. One that fails is not passed over: the next might
    /// have another package of that name.
    async fn copy(&self, state: &State, at: &NpmPlace) -> Result<Option<Packument>, Status> {
        for registry in state.npm_registries(&at.tenant) {
            let Some(bytes) = self.get(&at.tenant, registry, &at.name.replace('/', "%2f")).await?
            else {
                continue;
            };
            let other = aside(move || Packument::read_foreign(&bytes))
                .await?
                .ok_or_else(|| failed(registry, "its answer is not JSON"))?;
            if other["time"]["unpublished"].is_object() {
                return Ok(None);
            }
            let copy = |package: &mut Packument, served: &dyn Fn(&str) -> bool| {
                // The tenant may have published the name meanwhile.
                let is_own = !package.is_copy && *package != Packument::new(&at.name);
                if is_own {
                    Ok(())
                } else {
                    package.copy(&other, served).map_err(|error| failed(registry, error))
                }
            };
            return self.change(at, None, copy).await.map(Some);
        }
        Ok(None)
    }

    /// The tarball of a version. That of a copy is fetched once.
    pub(crate) async fn tarball(&self, at: &NpmPlace, version: &str) -> Result<Blob, Status> {
        let state = self.state().await?;
        // After a restore the bytes of a copy may be gone.
        if let Some(blob) = state.npm_tarball(&at.tenant, &at.repository(), version)
            && (!super::is_copy(&state, &at.tenant, &at.repository())
                || self.artifacts.is_available(&at.tenant, blob).await)
        {
            return Ok(blob);
        }
        let mut package = self.package(at).await?;
        if package.is_copy && !package.versions.contains_key(version) {
            // A lock file may know a newer version than the copy.
            package = self.copy(&state, at).await?.unwrap_or(package);
        }
        let missing = || Status::not_found(format!("{} has no version {version:.100}", at.name));
        let dist =
            &package.versions.get(version).filter(|_| package.is_copy).ok_or_else(missing)?["dist"];
        for registry in state.npm_registries(&at.tenant) {
            // Metadata must not send a control node, or its credentials, to another place.
            let own = format!("{}/", place::url(&registry.address));
            let stated = dist["tarball"].as_str().and_then(|url| url.strip_prefix(&own));
            let path = stated.map_or_else(|| package.tarball_path(version), str::to_owned);
            let Some(bytes) = self.get(&at.tenant, registry, &path).await? else { continue };
            let sums = dist.clone();
            let bytes = aside(move || verify(&sums, &bytes).map(|()| bytes))
                .await?
                .map_err(|error| failed(registry, error))?;
            let blob = self.keep(&at.tenant, &bytes).await?;
            let is_same = |now: &mut Packument, _: &dyn Fn(&str) -> bool| {
                now.versions
                    .get(version)
                    .filter(|it| now.is_copy && it["dist"] == *dist)
                    .map(drop)
                    .ok_or_else(missing)
            };
            return self.change(at, Some((version, blob)), is_same).await.map(|_| blob);
        }
        Err(missing())
    }

    /// A file of a registry; `None` if it has none.
    async fn get(
        &self,
        tenant: &Name,
        registry: &Registry,
        path: &str,
    ) -> Result<Option<Vec<u8>>, Status> {
        let mut response = self.follow(tenant, registry, path).await?;
        match response.status() {
            StatusCode::NOT_FOUND => return Ok(None),
            status if !status.is_success() => {
                return Err(failed(registry, format!("it answered {status}")));
            }
            _ => {}
        }
        let mut bytes = Vec::new();
        while let Some(part) = response
            .chunk()
            .await
            .map_err(|error| failed(registry, upstream::failed("its download", &error)))?
        {
            bytes.extend_from_slice(&part);
            if bytes.len() > TARBALL_BYTES_MAX {
                return Err(failed(registry, "it sent more than 256 MiB"));
            }
        }
        Ok(Some(bytes))
    }

    /// Follows redirects itself, so that only the registry gets its credentials.
    async fn follow(
        &self,
        tenant: &Name,
        registry: &Registry,
        path: &str,
    ) -> Result<reqwest::Response, Status> {
        let first = reqwest::Url::parse(&format!("{}/{path}", place::url(&registry.address)));
        let (all, url) = (&self.artifacts, first.map_err(|error| failed(registry, error))?);
        let own = &url.origin();
        let get = |url: reqwest::Url| async move {
            let host = place::host(url.as_str()).to_owned();
            if url.scheme() != "https" && !all.inner.config.http_registries.contains(&host) {
                return Err(failed(
                    registry,
                    format!("{host} has no HTTPS, and is not among artifacts.http_registries"),
                ));
            }
            let client =
                self.client(&host, &registry.ca).map_err(|error| failed(registry, error))?;
            let mut request = client.get(url.clone()).header(ACCEPT, "application/json, */*");
            if let Some(secret) = registry.credentials.as_ref().filter(|_| url.origin() == *own) {
                let (user, password) = all.login(tenant, secret)?;
                request = request.basic_auth(user, Some(password));
            }
            upstream::send(&host, request).await.map_err(|error| failed(registry, error))
        };
        upstream::follow(url, get).await
    }

    /// An install asks for hundreds of files, so the client of the last certificates keeps its connections.
    fn client(&self, host: &str, ca: &str) -> Result<reqwest::Client, UpstreamError> {
        let mut last = lock(&self.client);
        match &*last {
            Some((trusted, client)) if trusted == ca => Ok(client.clone()),
            _ => Ok(last.insert((ca.to_owned(), upstream::client(host, ca)?)).1.clone()),
        }
    }
}
