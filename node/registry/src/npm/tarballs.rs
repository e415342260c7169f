//! Reads tarballs, fetches those of copies, and looks for shrinkwrap files in them.

use super::{
    NpmAccess, NpmStore,
    upstream::{failed, url_in},
};
use crate::{
    spool::{TempFile, of_io},
    upstream::check_scheme,
};
use api::BoxStream;
use artifact::npm::{Packument, has_shrinkwrap, verify};
use bytes::Bytes;
use model::{Blob, Name, Registry, State};
use node_core::blocking::aside;
use reqwest::Url;
use serde_json::Value;
use std::io::Seek;
use tokio::time::timeout_at;
use tonic::Status;

/// Most stored tarballs that one refresh inspects.
const INSPECTED_MAX: usize = 200;
/// Most tarballs beside that of `latest` that one refresh downloads before a client asks for them.
const PREVIEWED_MAX: usize = 20;

/// The places of a copied version's tarball.
struct Source {
    version: String,
    /// The field `dist` of the version.
    dist: Value,
    /// The path that registries usually have for it.
    path: String,
    /// The address of the registry that sent the metadata.
    registry: String,
}

impl Source {
    fn of(package: &Packument, version: &str) -> Option<Self> {
        let manifest = package.versions.get(version).filter(|_| package.is_copy)?;
        Some(Self {
            version: version.to_owned(),
            dist: manifest.value()["dist"].clone(),
            path: package.tarball_path(version),
            registry: package.source.clone(),
        })
    }

    /// The URLs to try for a registry. Its usual path comes before another place, because a registry behind a proxy may
    /// name a host that only the proxy reaches. `http` lists the hosts that have no HTTPS.
    fn urls(&self, registry: &Registry, http: &[String]) -> Result<Vec<Url>, Status> {
        let (root, usual) = (url_in(registry, "")?, url_in(registry, &self.path)?);
        let stated = self.dist["tarball"].as_str().and_then(|url| Url::parse(url).ok());
        let Some(mut stated) = stated else { return Ok(vec![usual]) };
        let needs_https = root.scheme() == "https" && check_scheme(&stated, http).is_err();
        if needs_https && stated.set_scheme("https").is_err() {
            return Ok(vec![usual]);
        }
        Ok(if stated.as_str().starts_with(root.as_str()) {
            vec![stated]
        } else if registry.address == self.registry {
            vec![usual, stated]
        } else {
            vec![usual]
        })
    }
}

/// The versions of a package that may have a shrinkwrap file without saying so, and whose tarball can tell.
pub(super) struct Uninspected {
    /// Versions with their field `dist`, whose tarball an earlier release has stored.
    stored: Vec<(String, Value, Blob)>,
    /// The `latest` version of a copy. A client decides by the metadata, before it asks for the tarball.
    latest: Option<Source>,
    /// Its other versions. They are worth their downloads only if the publisher uses shrinkwrap files.
    others: Vec<Source>,
    /// Whether a version is known to have such a file.
    is_pinned: bool,
}

impl Uninspected {
    pub(super) fn of(package: &Packument, state: &State, at: &NpmAccess) -> Self {
        let (repository, latest) = (at.repository(), package.tags.get("latest"));
        let mut found =
            Self { stored: Vec::new(), latest: None, others: Vec::new(), is_pinned: false };
        for (version, manifest) in package.versions.iter().rev() {
            if !manifest.may_hide_shrinkwrap() {
                found.is_pinned |= manifest.has_shrinkwrap();
                continue;
            }
            match state.npm_tarball(&at.tenant, &repository, version) {
                Some(blob) if found.stored.len() < INSPECTED_MAX => {
                    found.stored.push((version.clone(), manifest.value()["dist"].clone(), blob));
                }
                None if latest == Some(version) => found.latest = Source::of(package, version),
                None if found.others.len() < PREVIEWED_MAX => {
                    found.others.extend(Source::of(package, version));
                }
                _ => {}
            }
        }
        found
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
            && self.latest.is_none()
            && (self.others.is_empty() || !self.is_pinned)
    }
}

impl NpmStore {
    /// The tarball of a version, with its size. That of a copy is fetched once.
    pub async fn tarball(
        &self,
        at: &NpmAccess,
        version: &str,
    ) -> Result<(BoxStream<'static, Result<Bytes, Status>>, u64), Status> {
        let (state, all) = (self.state().await?, &self.artifacts);
        let is_foreign = at.is_foreign(&state)?;
        let mut blob = state.npm_tarball(&at.tenant, &at.repository(), version);
        // After a restore the bytes of a copy may be gone.
        if let Some(stored) = blob
            && is_foreign
            && !all.is_available(&at.tenant, stored).await
        {
            blob = None;
        }
        if blob.is_none() {
            if state.npm_unpublished(&at.tenant, &at.repository()).contains(version) {
                return Err(Status::not_found(format!("{}@{version} was unpublished", at.name)));
            }
            if is_foreign {
                blob = Box::pin(self.fetch_tarball(&state, at, version)).await?;
            }
        }
        let Some(blob) = blob else { return Err(no_version(&at.name, version)) };
        let bytes = if blob.size_bytes <= u64::from(all.inner.config.chunk_bytes()) {
            all.brief_content(&at.tenant, blob).await?
        } else {
            all.content(&at.tenant, blob, (0, blob.size_bytes)).await?
        };
        Ok((bytes, blob.size_bytes))
    }

    /// Fetches and keeps the tarball of a copy; `None` if no registry has it.
    async fn fetch_tarball(
        &self,
        state: &State,
        at: &NpmAccess,
        version: &str,
    ) -> Result<Option<Blob>, Status> {
        let mut source = self.source(state, at, version).await?;
        // A lock file may know a newer version than the copy, and an address in the copy may have expired.
        if source.is_none() || !self.refreshes.is_fresh(at) {
            match Box::pin(self.copy(state, at)).await {
                Ok(_) => source = self.source(&self.state().await?, at, version).await?,
                Err(error) if source.is_none() => return Err(error),
                Err(error) => {
                    tracing::warn!(
                        package = at.name,
                        error = error.message(),
                        "using an older copy"
                    );
                }
            }
        }
        let Some(source) = source else { return Ok(None) };
        let Some((file, shrinkwrap)) = self.download(state, &at.tenant, &source).await? else {
            return Ok(None);
        };
        let blob = self.artifacts.keep_temp_file(&at.tenant, file).await?;
        // The version may have changed or gone meanwhile.
        let note = move |now: &mut Packument, _: &dyn Fn(&str) -> bool| {
            if now.is_copy && now.note_tarball(&source.version, &source.dist, shrinkwrap) {
                Ok(())
            } else {
                Err(no_version(&now.name, &source.version))
            }
        };
        let turn = self.turn(&at.tenant, &at.repository(), 0).await?;
        self.change((at, &turn), Some((version, blob)), note).await.map(|()| Some(blob))
    }

    async fn source(
        &self,
        state: &State,
        at: &NpmAccess,
        version: &str,
    ) -> Result<Option<Source>, Status> {
        Ok(self.load(state, at).await?.and_then(|found| Source::of(&found.0, version)))
    }

    /// A tarball that matches its checksums, and whether it has a shrinkwrap file, if it can be unpacked.
    async fn download(
        &self,
        state: &State,
        tenant: &Name,
        source: &Source,
    ) -> Result<Option<(TempFile, Option<bool>)>, Status> {
        for registry in state.npm_registries(tenant) {
            let mut failure = None;
            for url in source.urls(registry, &self.artifacts.inner.config.http_registries)? {
                match self.get_checked(tenant, registry, url, source.dist.clone()).await {
                    Ok(None) => {}
                    Ok(found) => return Ok(found),
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                return Err(error);
            }
        }
        Ok(None)
    }

    async fn get_checked(
        &self,
        tenant: &Name,
        registry: &Registry,
        url: Url,
        dist: Value,
    ) -> Result<Option<(TempFile, Option<bool>)>, Status> {
        let Some((mut file, _)) = self.get(tenant, registry, url).await? else { return Ok(None) };
        let registry = registry.clone();
        let checked = aside(move || -> Result<_, Status> {
            verify(&dist, &mut file).map_err(|error| failed(&registry, error))?;
            file.rewind().map_err(of_io)?;
            let shrinkwrap = has_shrinkwrap(&mut file).ok();
            Ok(Some((file, shrinkwrap)))
        });
        checked.await?
    }

    /// Notes in the metadata which versions have a shrinkwrap file. A failure leaves them to a later refresh.
    pub(super) async fn inspect(&self, (state, at): (&State, &NpmAccess), versions: Uninspected) {
        if let Err(error) = Box::pin(self.note_shrinkwraps((state, at), versions)).await {
            tracing::warn!(
                package = at.name,
                error = error.message(),
                "could not inspect tarballs"
            );
        }
    }

    async fn note_shrinkwraps(
        &self,
        (state, at): (&State, &NpmAccess),
        versions: Uninspected,
    ) -> Result<(), Status> {
        let mut found: Vec<(String, Value, Option<bool>)> = Vec::new();
        for (version, dist, blob) in versions.stored {
            let shrinkwrap = self.artifacts.parse(&at.tenant, blob, has_shrinkwrap).await;
            found.push((version, dist, shrinkwrap.ok()));
        }
        // They are not kept: a version that nobody has installed goes when its registry withdraws it.
        let (deadline, needed) = (self.deadline(), usize::from(versions.latest.is_some()));
        for (index, source) in versions.latest.into_iter().chain(versions.others).enumerate() {
            let is_pinned = versions.is_pinned || found.iter().any(|(.., has)| *has == Some(true));
            if index >= needed && !is_pinned {
                break;
            }
            let download = timeout_at(deadline, self.download(state, &at.tenant, &source));
            let Ok(downloaded) = download.await else { break };
            if let Ok(Some((_, shrinkwrap))) = downloaded {
                found.push((source.version, source.dist, shrinkwrap));
            }
        }
        found.retain(|(.., shrinkwrap)| shrinkwrap.is_some());
        if found.is_empty() {
            return Ok(());
        }
        let note = move |package: &mut Packument, _: &dyn Fn(&str) -> bool| -> Result<(), Status> {
            for (version, dist, shrinkwrap) in &found {
                package.note_tarball(version, dist, *shrinkwrap);
            }
            Ok(())
        };
        let turn = self.turn(&at.tenant, &at.repository(), 0).await?;
        self.change((at, &turn), None, note).await
    }
}

fn no_version(name: &str, version: &str) -> Status {
    Status::not_found(format!("{name} has no version {version:.100}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn other_host_comes_last_and_keeps_https() {
        let urls = |from: &str, stated: &str| -> Vec<String> {
            let registry = json!({ "address": "npm.example.com/a", "credentials": null });
            let source = Source {
                version: "1.0.0".to_owned(),
                dist: json!({ "tarball": stated }),
                path: "usual".to_owned(),
                registry: from.to_owned(),
            };
            let http = ["listed.example.com:8080".to_owned()];
            let urls = source.urls(&serde_json::from_value(registry).unwrap(), &http).unwrap();
            urls.into_iter().map(String::from).collect()
        };
        let (own, usual) = ("npm.example.com/a", "https://npm.example.com/a/usual");
        assert_eq!(urls(own, "http://npm.example.com/a/x"), ["https://npm.example.com/a/x"]);
        assert_eq!(urls(own, "http://cdn.example.com/x"), [usual, "https://cdn.example.com/x"]);
        let listed = "http://listed.example.com:8080/x";
        assert_eq!(urls(own, listed), [usual, listed]);
        assert_eq!(urls(own, "data:,x"), [usual]);
        assert_eq!(urls("deleted.example.com", "https://cdn.example.com/x"), [usual]);
    }
}
