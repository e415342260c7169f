//! Copies images of other registries into the tenant's own, where they are deployed from.
//!
//! A pull continues when its caller leaves. The caller asks again until it has ended, and learns how far it has come.

use super::{
    Artifacts, errors,
    manifests::Fetched,
    upstream::{Upstream, UpstreamError, UpstreamLocation},
};
use artifact::{
    Digest, Reference,
    container::{Descriptor, OciDocument, Platform},
};
use consensus::Ledger;
use model::{
    Blob, Caller, Command, ContentDigest, ContentManifest, ContentName, ContentValue, Name,
    ObjectKind, ObjectSpec, Repository, State,
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::lock;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::Status;

/// Longest wait for a pull within one call.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// FAILED_PRECONDITION: another registry did not send an image.
pub(crate) const REGISTRY_FAILED: &str = "REGISTRY_FAILED";
/// The detail of such a rejection that says why there was no connection.
pub(crate) const UNREACHABLE: &str = "unreachable";
/// The detail of a rejection that names the registry for which there is no valid login.
pub(crate) const LOGIN_FAILED: &str = "login_failed";
/// The architectures that run containers, which a tenant without hosts gets.
const USUAL_ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];
/// The result of a pull waits this long for its caller.
const RESULT_KEPT: Duration = Duration::from_secs(10);
/// Most pulls at a time.
const PULLS_MAX: usize = 16;

/// A pull that runs or has ended.
#[derive(Clone)]
pub(crate) struct Pull {
    progress: Arc<PullProgress>,
    ended: watch::Receiver<Option<Result<Reference, Status>>>,
}

/// The state of a pull.
pub(crate) enum PullState {
    /// The bytes so far, and their total.
    Running(u64, u64),
    /// The name of its result.
    Done(Reference),
}

/// Bytes that have arrived, and all bytes to fetch as far as they are known.
#[derive(Default)]
pub(crate) struct PullProgress {
    pub(crate) fetched: AtomicU64,
    pub(crate) total: AtomicU64,
}

/// The repository that has the copies of another registry's.
pub(crate) fn copied_to(place: &UpstreamLocation) -> Option<Repository> {
    let registry = place.registry.replace([':', '[', ']'], "-");
    Repository::new(&format!("{}/{}", registry.trim_matches('-'), place.repository)).ok()
}

impl Artifacts {
    /// Copies an image into the tenant's repositories.
    pub(crate) async fn pull(
        &self,
        (tenant, operator): (&Name, &Caller),
        reference: &Reference,
    ) -> Result<PullState, Status> {
        let (all, tenant, operator, reference) =
            (self.clone(), tenant.clone(), operator.clone(), reference.clone());
        let pulled = self.pull_with(format!("{tenant}/{reference}"), |progress| async move {
            all.copy_image((&tenant, &operator), &reference, progress).await.map(|()| reference)
        });
        pulled.await
    }

    /// Starts a pull unless it runs, and waits for it for a while. Its `key` begins with `TENANT/`.
    pub(crate) async fn pull_with<
        F: Future<Output = Result<Reference, Status>> + Send + 'static,
    >(
        &self,
        key: String,
        work: impl FnOnce(Arc<PullProgress>) -> F,
    ) -> Result<PullState, Status> {
        let mut pull = {
            let mut pulls = lock(&self.inner.pulls);
            let own = pulls.keys().filter(|other| other.split('/').next() == key.split('/').next());
            let free = PULLS_MAX.saturating_sub(pulls.len());
            if !pulls.contains_key(&key)
                && !node_core::limits::is_fair(own.count() as u64, free as u64)
            {
                return Err(api::status::overloaded());
            }
            pulls.entry(key.clone()).or_insert_with(|| self.begin_pull(work)).clone()
        };
        let ended = timeout(WAIT_MAX, pull.ended.wait_for(Option::is_some)).await;
        let Ok(ended) = ended else {
            let PullProgress { fetched, total } = &*pull.progress;
            return Ok(PullState::Running(
                fetched.load(Ordering::Relaxed),
                total.load(Ordering::Relaxed),
            ));
        };
        let ended = ended.ok().and_then(|ended| ended.clone());
        lock(&self.inner.pulls).remove(&key);
        ended.unwrap_or_else(|| Err(api::status::stopped())).map(PullState::Done)
    }

    fn begin_pull<F: Future<Output = Result<Reference, Status>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<PullProgress>) -> F,
    ) -> Pull {
        let (done, ended) = watch::channel(None);
        let progress = Arc::new(PullProgress::default());
        let (all, own, work) = (self.clone(), progress.clone(), Box::pin(work(progress.clone())));
        drop(self.spawn(async move {
            done.send_replace(Some(work.await));
            // A later caller must not take this result for a new one.
            sleep(RESULT_KEPT).await;
            lock(&all.inner.pulls).retain(|_, pull| !Arc::ptr_eq(&pull.progress, &own));
        }));
        Pull { progress, ended }
    }

    /// The registry of a name, and the repository that has the copies of its images.
    pub(crate) fn upstream(
        &self,
        tenant: &Name,
        reference: &Reference,
    ) -> Result<(Upstream, Repository), Status> {
        let place = self.registries(|state| UpstreamLocation::of(state, tenant, reference));
        let repository = copied_to(&place).ok_or_else(|| {
            errors::field("reference", "the image's name is too long", "use a shorter one")
        })?;
        Ok((self.connect(tenant, place)?, repository))
    }

    /// The images of an index that the tenant's hosts can run.
    pub(crate) fn for_hosts<'a>(
        &self,
        tenant: &Name,
        index: &'a [Descriptor],
    ) -> Vec<&'a Descriptor> {
        let mut hosts = self.inner.context.ledger.read(|state| architectures(state, tenant));
        let of = |image: &Descriptor| image.platform.as_ref().and_then(Platform::architecture);
        if hosts.is_empty() {
            // Each architecture costs a pull. Another one is fetched when such a host joins.
            let offered = || index.iter().filter_map(of);
            let usual = offered().filter(|own| USUAL_ARCHITECTURES.contains(own));
            hosts = usual.map(str::to_owned).collect();
            if hosts.is_empty() {
                hosts.extend(offered().next().map(str::to_owned));
            }
        }
        index.iter().filter(|image| of(image).is_some_and(|own| hosts.contains(own))).collect()
    }

    /// A value of a registry's secret.
    pub(crate) fn secret_text(&self, tenant: &Name, secret: &Name, key: &str) -> Option<String> {
        let sealed = self.registries(|state| {
            let at = (tenant.clone(), ObjectKind::Secret, secret.clone());
            match &state.objects.get(&at)?.spec {
                ObjectSpec::Secret(found) => found.values.get(key).cloned(),
                _ => None,
            }
        });
        let opened = self.inner.context.open((tenant, secret, key), &sealed?)?;
        outbound::credential(opened.expose()).map(str::to_owned)
    }

    /// User name and password in a secret.
    pub(crate) fn login(&self, tenant: &Name, secret: &Name) -> Result<(String, String), Status> {
        let value = |key: &str| self.secret_text(tenant, secret, key);
        value("username").zip(value("password")).ok_or_else(|| {
            let message = format!("secret {secret} has no username and password for the registry");
            errors::field("reference", &message, "set both with `muster secret set`")
        })
    }

    pub(crate) async fn copy_image(
        &self,
        (tenant, operator): (&Name, &Caller),
        reference: &Reference,
        progress: Arc<PullProgress>,
    ) -> Result<(), Status> {
        let (upstream, repository) = self.upstream(tenant, reference)?;
        let copy = &Copying {
            upstream,
            tenant: tenant.clone(),
            repository,
            operator: operator.clone(),
            progress,
        };
        let wanted = reference.digest.as_deref().unwrap_or(&reference.tag);
        let mut items = Vec::new();
        let manifest = self.current_manifest(tenant, &copy.upstream, wanted).await?;
        let digest = self.copy_manifest(copy, manifest, (&mut items, true)).await?;
        if !reference.tag.is_empty() {
            let tag = ContentName::Tag(reference.tag.clone());
            items.push((tag, ContentValue::Tag(named(&digest))));
        }
        self.name((tenant, operator), &copy.repository, items).await
    }

    /// Names content in a repository.
    pub(crate) async fn name(
        &self,
        (tenant, operator): (&Name, &Caller),
        repository: &Repository,
        items: Vec<(ContentName, ContentValue)>,
    ) -> Result<(), Status> {
        let command =
            Command::PutContent { tenant: tenant.clone(), repository: repository.clone(), items };
        let deadline = Instant::now() + crate::FINISH_TIME;
        let context = &self.inner.context;
        let decided = context.decided(operator.clone(), None, command, deadline).await?;
        let applied = context.ledger.wait_for(decided.0, deadline).await;
        applied.map(drop).map_err(|error| node_core::grpc_status::of_ledger(&error))
    }

    /// Copies a manifest with all that it names, and adds their names to `items`. Of an index, only the images for the
    /// tenant's hosts are copied.
    async fn copy_manifest(
        &self,
        copy: &Copying,
        (text, media_type): Fetched,
        (items, may_be_index): (&mut Vec<(ContentName, ContentValue)>, bool),
    ) -> Result<Digest, Status> {
        let digest = Digest::of(&text);
        let document = OciDocument::read(&text).map_err(|bad| {
            errors::field("reference", &bad.to_string(), "name a container image")
        })?;
        let mut uses = BTreeSet::new();
        match document {
            OciDocument::Manifest(manifest) => {
                let total =
                    manifest.layers.iter().chain([&manifest.config]).map(|part| part.size_bytes);
                copy.progress
                    .total
                    .fetch_add(total.fold(0, u64::saturating_add), Ordering::Relaxed);
                for part in manifest.layers.iter().chain([&manifest.config]) {
                    let name = ContentName::Blob(named(&part.digest));
                    if uses.insert(name.clone()) {
                        let blob = self.copy_blob(copy, part).await?;
                        // At once: bytes without a name are removed after a while.
                        self.name(
                            (&copy.tenant, &copy.operator),
                            &copy.repository,
                            vec![(name, ContentValue::Blob(blob))],
                        )
                        .await?;
                    }
                }
            }
            OciDocument::Index(index) if may_be_index => {
                for own in self.for_hosts(&copy.tenant, &index) {
                    let own =
                        self.manifest_by_digest(&copy.tenant, &copy.upstream, own.digest).await?;
                    let own = Box::pin(self.copy_manifest(copy, own, (&mut *items, false))).await?;
                    uses.insert(ContentName::Manifest(named(&own)));
                }
            }
            OciDocument::Index(_) => {
                return Err(errors::field(
                    "reference",
                    "nested image indexes are not supported",
                    "name an image",
                ));
            }
        }
        let blob = self.keep_bytes(&copy.tenant, &text).await?;
        let value =
            ContentManifest { blob, media_type, uses: uses.into_iter().collect(), subject: None };
        items
            .push((ContentName::Manifest(named(&digest)), ContentValue::Manifest(Box::new(value))));
        Ok(digest)
    }

    /// Copies a blob, and counts its bytes. A registry that only names the content of others gives a deployer nothing.
    async fn copy_blob(&self, copy: &Copying, part: &Descriptor) -> Result<Blob, Status> {
        let (tenant, upstream, bytes) = (&copy.tenant, &copy.upstream, &copy.progress.fetched);
        let digest = model::Digest(*part.digest.as_bytes());
        let owned = |state: &State| state.blob_size(tenant, digest);
        if let Some(size_bytes) = self.inner.context.ledger.read(owned)
            && self.context().may_name((tenant, &copy.operator), digest)
            && self.is_available(tenant, Blob { digest, size_bytes }).await
        {
            bytes.fetch_add(size_bytes, Ordering::Relaxed);
            return Ok(Blob { digest, size_bytes });
        }
        self.keep_content(tenant, self.download(upstream, part, bytes).await?).await
    }

    pub async fn keep_bytes(&self, tenant: &Name, bytes: &[u8]) -> Result<Blob, Status> {
        let mut staging = self.stage(self.push_id()?).await?;
        staging.append(bytes).await.map_err(errors::of_store)?;
        self.keep_content(tenant, staging).await
    }
}

/// An image that is being copied.
struct Copying {
    upstream: Upstream,
    tenant: Name,
    repository: Repository,
    operator: Caller,
    progress: Arc<PullProgress>,
}

fn named(digest: &Digest) -> ContentDigest {
    model::Digest(*digest.as_bytes()).into()
}

/// The architectures of a tenant's hosts.
pub(crate) fn architectures(state: &State, tenant: &Name) -> BTreeSet<String> {
    let hosts = state.hosts.iter().filter(|((of, _), _)| of == tenant);
    hosts.map(|(_, host)| host.facts.arch.clone()).filter(|arch| !arch.is_empty()).collect()
}

pub(crate) fn of_upstream(error: UpstreamError) -> Status {
    match &error {
        // Programs repeat a call after REGISTRY_FAILED, which does not help with a wrong password.
        UpstreamError::Login { registry, .. } => {
            let remedy = "renew the login, and try it with `muster registry test`".to_owned();
            let rejection = model::rejection::Code::UnknownContent.reject(error.to_string());
            let rejection = model::Rejection { remedy, ..rejection };
            let rejection = rejection.with(LOGIN_FAILED, registry.as_str());
            node_core::grpc_status::of_rejection(&rejection.at("reference"))
        }
        UpstreamError::Helper { registry, .. } => {
            let remedy =
                "ask an admin to check artifacts.credential_helpers and the control node's log";
            let (class, message) = (model::Class::FailedPrecondition, error.to_string());
            let rejection =
                node_core::grpc_status::rejection(class, REGISTRY_FAILED, &message, remedy);
            let rejection = rejection.with(LOGIN_FAILED, registry.as_str());
            node_core::grpc_status::of_rejection(&rejection.at("reference"))
        }
        UpstreamError::Missing(_) | UpstreamError::Absent(_) | UpstreamError::Denied { .. } => {
            let remedy = if matches!(error, UpstreamError::Missing(_)) {
                "correct the name, or push the image; for a private one, apply a Registry with credentials that may pull it"
            } else {
                "correct the name or the tag, or check that the user of the login may pull the image"
            };
            let rejection = model::rejection::Code::UnknownContent.reject(error.to_string());
            let rejection = model::Rejection { remedy: remedy.to_owned(), ..rejection };
            node_core::grpc_status::of_rejection(&rejection.at("reference"))
        }
        UpstreamError::Failed { .. } | UpstreamError::Unreachable { .. } => {
            let message = format!("cannot fetch the image: {error}");
            let remedy = "correct the name, give the control nodes access to that registry (artifacts.http_registries if it has no HTTPS), or push the image here";
            let remedy = match error {
                UpstreamError::Unreachable { remedy: Some(shared), .. } => shared,
                _ => remedy,
            };
            let class = model::Class::FailedPrecondition;
            let rejection =
                node_core::grpc_status::rejection(class, REGISTRY_FAILED, &message, remedy);
            let is_unreachable = matches!(error, UpstreamError::Unreachable { .. });
            let rejection =
                if is_unreachable { rejection.with(UNREACHABLE, error) } else { rejection };
            node_core::grpc_status::of_rejection(&rejection.at("reference"))
        }
    }
}
