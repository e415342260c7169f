//! Turns the name of an image, such as `web:1.0`, into a registered image that can be deployed.
//!
//! The image is registered by the digest of its manifest, with all parts that it needs. So it stays what it is when its
//! tag moves, and its content stays when the tag is deleted.

use super::{
    Artifacts, Item,
    charts::{FetchedChart, ImageLocation},
    describe::{ImageDescription, Origin},
    errors,
    pull::{LOGIN_FAILED, PullState, REGISTRY_FAILED, UNREACHABLE, copied_to},
    upstream::UpstreamLocation,
};
use api::{status::ClientError, v1};
use artifact::{
    Digest, Reference,
    container::{OciDocument, Platform},
};
use consensus::Ledger;
use model::{
    Added, Blob, Caller, Class, Command, ContentDigest, ContentName, ContentValue, ImageOrigin,
    Name, Rejection, Repository, State, rejection::Code,
};
use node_core::grpc_status::{of_rejection, rejection};
use tokio::time::Instant;
use tonic::Status;

/// Most tags that an error names.
const TAGS_SHOWN: usize = 10;

/// A manifest of a repository.
#[derive(Clone, Debug)]
pub(crate) struct FoundManifest {
    pub(crate) repository: Repository,
    blob: Blob,
}

/// The present meaning of an image's name in the tenant's repositories.
#[derive(Clone, Copy, Debug)]
pub struct KnownTag {
    pub digest: model::Digest,
    /// Whether the tenant has pushed it. Otherwise it is the last copy from another registry.
    pub is_pushed: bool,
}

impl Artifacts {
    /// Registers an image of the tenant's repositories, or of another registry, which is copied there first.
    pub async fn resolve(
        &self,
        (tenant, operator): (&Name, &Caller),
        reference: &str,
        deadline: Instant,
    ) -> Result<v1::ResolvedImage, Status> {
        // A tag may have moved a moment ago.
        self.inner.context.linearize(deadline).await?;
        let running = |fetched_bytes, total_bytes| {
            Ok(v1::ResolvedImage { fetched_bytes, total_bytes, ..Default::default() })
        };
        let (reference, warning) = match self.locate(tenant, reference).await? {
            ImageLocation::Image(reference) => (reference, String::new()),
            ImageLocation::Classic(chart) => {
                match self.pull_chart((tenant, operator), chart).await? {
                    (PullState::Running(fetched, total), _) => return running(fetched, total),
                    (PullState::Done(reference), warning) => (reference, warning),
                }
            }
        };
        let own = self.find(tenant, &reference);
        let (found, warning) = match own.clone() {
            Some(found) => (found, warning),
            None => {
                self.check_own(tenant, &reference)?;
                match self.pull((tenant, operator), &reference).await {
                    Ok(PullState::Running(fetched, total)) => return running(fetched, total),
                    Ok(PullState::Done(_)) => (
                        self.find_copy(tenant, &reference).ok_or_else(errors::unknown_upload)?,
                        String::new(),
                    ),
                    Err(status) => self.earlier_copy(tenant, &reference, status)?,
                }
            }
        };
        let manifest = self.whole_content(tenant, found.blob).await?;
        let mut described = self.describe(tenant, &Origin::Stored, &manifest, &reference).await?;
        if own.is_none() && described.parts.volumes.is_some() {
            described.parts.origin = Added(origin_of(&reference, &manifest));
        }
        let name = (&reference, own.as_ref().map(|own| &own.repository));
        let unsearched = self.add_provenance(tenant, &mut described, name).await;
        let warning =
            Some(warning).filter(|text| !text.is_empty()).or(unsearched).unwrap_or_default();
        let Blob { digest, size_bytes } = described.blob;
        let item = Item::copy(tenant, Digest::from_bytes(digest.0), size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        let image = if described.parts.containers.is_some() {
            let registered = self.register_with_containers(&item, (None, Some(operator)), deadline);
            if let Some((fetched, total)) = Box::pin(registered).await? {
                return running(fetched, total);
            }
            self.image(&item).ok_or_else(errors::unknown_upload)?
        } else {
            let image =
                self.register(&item, None, described.registration(tenant), deadline).await?;
            // Another tag may have registered the same image.
            let application = api::convert::package::application_to_proto(&described.application);
            v1::Image { application: Some(application), ..image }
        };
        let name = full_name(tenant, &found.repository, &reference, found.blob.digest);
        Ok(v1::ResolvedImage { image: Some(image), name, warning, ..Default::default() })
    }

    /// The copy of an earlier pull, with a warning, if the registry cannot be reached. A registry that answers with an
    /// error may have a newer image under the tag, so that error stays.
    fn earlier_copy(
        &self,
        tenant: &Name,
        reference: &Reference,
        status: Status,
    ) -> Result<(FoundManifest, String), Status> {
        let Some(copy) = self.find_copy(tenant, reference) else { return Err(status) };
        if reference.digest.is_some() {
            tracing::info!(%reference, error = status.message(), "using the copy of an earlier pull");
            return Ok((copy, String::new()));
        }
        let error = ClientError::from(status.clone());
        if let Some(problem) = error.metadata.get(UNREACHABLE) {
            return Ok((
                copy,
                format!("cannot reach {problem}; {reference} is the copy of an earlier pull"),
            ));
        }
        let name = format!("{}:{}", copy.repository, reference.tag);
        match error.reason.as_str() {
            code if code == REGISTRY_FAILED || code == Code::UnknownContent.as_str() => {
                let refused_at = error.metadata.get(LOGIN_FAILED);
                let first =
                    if refused_at.is_some() { "renew the login" } else { "try again later" };
                let remedy = format!("{first}, or name the copy of an earlier pull: {name}");
                let mut rejection =
                    rejection(Class::FailedPrecondition, code, status.message(), &remedy);
                if let Some(registry) = refused_at {
                    rejection = rejection.with(LOGIN_FAILED, registry.as_str());
                }
                let class = if code == REGISTRY_FAILED { rejection.class } else { Class::NotFound };
                Err(of_rejection(&Rejection { class, ..rejection.at("reference") }))
            }
            _ => Err(status),
        }
    }

    /// Finds the image that [`Artifacts::resolve`] would register, and its full name. Registers and copies nothing.
    pub async fn preview(
        &self,
        tenant: &Name,
        reference: &str,
        deadline: Instant,
    ) -> Result<(ImageDescription, String), Status> {
        self.inner.context.linearize(deadline).await?;
        let reference = match self.locate(tenant, reference).await? {
            ImageLocation::Image(reference) => reference,
            ImageLocation::Classic(chart) => {
                match self.fetch_chart(tenant, &chart, &Default::default()).await? {
                    FetchedChart::Image(reference) => reference,
                    FetchedChart::Archive(archive) => return archive.describe(tenant),
                }
            }
        };
        let own = self.find(tenant, &reference);
        let found = match own.clone() {
            Some(found) => found,
            None => {
                self.check_own(tenant, &reference)?;
                match self.preview_upstream(tenant, &reference).await {
                    Ok(found) => return Ok(found),
                    Err(status) => self.earlier_copy(tenant, &reference, status)?.0,
                }
            }
        };
        let manifest = self.whole_content(tenant, found.blob).await?;
        let mut described = self.describe(tenant, &Origin::Stored, &manifest, &reference).await?;
        let name = (&reference, own.as_ref().map(|own| &own.repository));
        self.add_provenance(tenant, &mut described, name).await;
        Ok((described, full_name(tenant, &found.repository, &reference, found.blob.digest)))
    }

    async fn preview_upstream(
        &self,
        tenant: &Name,
        reference: &Reference,
    ) -> Result<(ImageDescription, String), Status> {
        let (upstream, repository) = self.upstream(tenant, reference)?;
        let wanted = reference.digest.as_deref().unwrap_or(&reference.tag);
        let (manifest, _) = self.current_manifest(tenant, &upstream, wanted).await?;
        let mut described =
            self.describe(tenant, &Origin::Upstream(&upstream), &manifest, reference).await?;
        self.add_provenance(tenant, &mut described, (reference, None)).await;
        let digest = model::Digest(*Digest::of(&manifest).as_bytes());
        Ok((described, full_name(tenant, &repository, reference, digest)))
    }

    /// Looks a name up without asking another registry.
    pub fn known_tag(&self, tenant: &Name, name: &str) -> Option<KnownTag> {
        let reference = Reference::read(name).ok()?;
        let own = self.find(tenant, &reference);
        let is_pushed = own.is_some();
        let found = own.or_else(|| self.find_copy(tenant, &reference))?;
        Some(KnownTag { digest: found.blob.digest, is_pushed })
    }

    /// The manifest that a name stands for in the tenant's own repositories.
    pub(crate) fn find(&self, tenant: &Name, reference: &Reference) -> Option<FoundManifest> {
        self.find_in(tenant, &self.own_repositories(tenant, reference), reference)
    }

    /// The tenant's repositories that a name may mean. A registry at `web.public_url`, or on the host of a control node,
    /// is the cluster's own.
    pub(crate) fn own_repositories(&self, tenant: &Name, reference: &Reference) -> Vec<Repository> {
        let host =
            |address: &str| address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned();
        let registry = reference.registry.as_deref().map(host);
        let is_own = |state: &State| {
            let own =
                |registry| state.nodes.iter().any(|(_, node)| host(&node.client_addr) == registry);
            registry.is_none_or(own)
        };
        if !self.is_public(reference) && !self.inner.context.ledger.read(is_own) {
            return Vec::new();
        }
        // A pushed name begins with the tenant.
        let own = reference.repository.strip_prefix(tenant.as_str());
        let inner = own.and_then(|rest| rest.strip_prefix('/'));
        let whole = reference.registry.is_none().then_some(reference.repository.as_str());
        let names = [whole, inner].into_iter().flatten();
        names.filter_map(|name| Repository::new(name).ok()).collect()
    }

    fn is_public(&self, reference: &Reference) -> bool {
        let web = &self.inner.context.config.web;
        reference.registry.as_deref().is_some_and(|registry| web.is_public_registry(registry))
    }

    /// Whether a name has the address of this registry.
    pub(crate) fn is_here(&self, reference: &Reference) -> bool {
        self.is_public(reference)
            || reference.registry.as_ref() == Some(&self.inner.context.web_addr())
    }

    /// Rejects a name that can only mean the cluster's own registry: another registry might have something else under it.
    pub(crate) fn check_own(&self, tenant: &Name, reference: &Reference) -> Result<(), Status> {
        let is_here = self.is_here(reference);
        let own = reference.repository.strip_prefix(tenant.as_str());
        let inner = own.and_then(|rest| rest.strip_prefix('/')).unwrap_or(&reference.repository);
        let Ok(repository) = Repository::new(inner) else { return Ok(()) };
        let tags: Vec<String> = self.inner.context.ledger.read(|state| {
            state.tags_after(tenant, &repository, "").take(TAGS_SHOWN).map(str::to_owned).collect()
        });
        if !is_here && (reference.registry.is_some() || tags.is_empty()) {
            return Ok(());
        }
        let has = if tags.is_empty() {
            "does not exist".to_owned()
        } else {
            format!("has the tags {}", tags.join(", "))
        };
        let message =
            format!("there is no {tenant}/{inner}:{}; the repository {has}", reference.tag);
        Err(of_rejection(&Code::UnknownContent.reject(message).at("reference")))
    }

    /// The copy of another registry's image.
    fn find_copy(&self, tenant: &Name, reference: &Reference) -> Option<FoundManifest> {
        let place = self.registries(|state| UpstreamLocation::of(state, tenant, reference));
        self.find_in(tenant, &[copied_to(&place)?], reference)
    }

    fn find_in(
        &self,
        tenant: &Name,
        names: &[Repository],
        reference: &Reference,
    ) -> Option<FoundManifest> {
        let look = |state: &State| {
            names.iter().find_map(|repository| {
                let content = |name: ContentName| {
                    let at = (tenant.clone(), repository.clone(), name);
                    state.contents.get(&at).map(|content| content.value.clone())
                };
                let digest: ContentDigest = match &reference.digest {
                    Some(digest) => digest.parse().ok()?,
                    None => match content(ContentName::Tag(reference.tag.clone()))? {
                        ContentValue::Tag(digest) => digest,
                        _ => return None,
                    },
                };
                match content(ContentName::Manifest(digest))? {
                    ContentValue::Manifest(manifest) => {
                        Some(FoundManifest { repository: repository.clone(), blob: manifest.blob })
                    }
                    _ => None,
                }
            })
        };
        self.inner.context.ledger.read(look)
    }
}

/// The place of an image with several architectures in another registry.
pub(crate) fn origin_of(reference: &Reference, manifest: &[u8]) -> Option<ImageOrigin> {
    let Ok(OciDocument::Index(index)) = OciDocument::read(manifest) else { return None };
    let architectures =
        index.iter().filter_map(|image| image.platform.as_ref().and_then(Platform::architecture));
    let registry = reference.registry.as_deref().unwrap_or("docker.io");
    let repository = format!("{registry}/{}", reference.repository);
    Some(ImageOrigin { repository, architectures: architectures.map(str::to_owned).collect() })
}

pub(crate) fn read_reference(text: &str) -> Result<Reference, Status> {
    Reference::read(text).map_err(|bad| {
        errors::field("reference", &bad.to_string(), "write it like web:1.0 or shop/web:1.0")
    })
}

/// The full name of an image, with the digest that it has now.
pub(crate) fn full_name(
    tenant: &Name,
    repository: &Repository,
    reference: &Reference,
    digest: model::Digest,
) -> String {
    let tag = if reference.tag.is_empty() { String::new() } else { format!(":{}", reference.tag) };
    format!("{tenant}/{repository}{tag}@{digest}")
}

impl Artifacts {
    /// Registers an image whose bytes a majority has.
    pub(crate) async fn register(
        &self,
        item: &Item,
        request_id: Option<model::RequestId>,
        command: Command,
        deadline: Instant,
    ) -> Result<v1::Image, Status> {
        let context = &self.inner.context;
        let caller = Caller::Node(context.node_id);
        let (revision, _) = context.decided(caller, request_id, command, deadline).await?;
        let applied = context.ledger.wait_for(revision, deadline).await;
        applied.map_err(|error| node_core::grpc_status::of_ledger(&error))?;
        self.image(item).ok_or_else(|| Status::aborted("the image was removed in the meantime"))
    }
}
