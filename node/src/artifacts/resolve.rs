//! Turns the name of an image, such as `web:1.0`, into a registered image that can be deployed.
//!
//! The image is registered by the digest of its manifest, with all parts that it needs. So it stays what it is when its
//! tag moves, and its content stays when the tag is deleted.

use super::{Artifacts, Item, errors, pull::copied_to, upstream::Place};
use api::v1;
use artifact::{
    APP_IMAGE_MEDIA_TYPE, Digest, Reference,
    app_image::VERSION_BYTES_MAX,
    container::{Chart, Config, Descriptor, Document, Manifest, Platform, Process},
};
use consensus::Ledger;
use model::{
    Added, Application, Blob, Caller, Command, ContentDigest, ContentName, ContentValue, Copies,
    DriverKind, ImageParts, Name, OnDisconnect, Repository, Resources, Serving, State,
    rejection::Code,
};
use std::collections::{BTreeMap, BTreeSet};
use storage::Disk;
use tokio::time::Instant;
use tonic::Status;

/// Time to stop gracefully, as with Docker, in ms.
const STOP_GRACE_MS: u64 = 10_000;
/// Most tags that an error names.
const TAGS_SHOWN: usize = 10;

/// A manifest of a repository.
#[derive(Clone, Debug)]
struct Found {
    repository: Repository,
    blob: Blob,
}

/// The parts of a container image, and how it starts.
struct Parts {
    parts: ImageParts,
    process: Process,
}

impl<L: Ledger, D: Disk> Artifacts<L, D> {
    /// Registers an image of the tenant's repositories, or of another registry, which is copied there first.
    pub(crate) async fn resolve(
        &self,
        (tenant, operator): (&Name, &Caller),
        reference: &str,
        deadline: Instant,
    ) -> Result<v1::ResolvedImage, Status> {
        let reference = Reference::read(reference).map_err(|bad| {
            errors::field("reference", &bad.to_string(), "write it like web:1.0 or shop/web:1.0")
        })?;
        // A tag may have moved a moment ago.
        self.inner.context.linearize(deadline).await?;
        let found = match self.find(tenant, &reference) {
            Some(found) => found,
            None => {
                self.check_own(tenant, &reference)?;
                let pulled = self.pull((tenant, operator), &reference).await;
                if let Ok(Some(fetched_bytes)) = pulled {
                    return Ok(v1::ResolvedImage { fetched_bytes, ..v1::ResolvedImage::default() });
                }
                // Without a connection the copy of an earlier pull will do.
                match (self.find_copy(tenant, &reference), pulled) {
                    (Some(copy), _) => copy,
                    (None, Err(status)) => return Err(status),
                    (None, Ok(_)) => return Err(errors::unknown_upload()),
                }
            }
        };
        let digest = Digest::from_bytes(found.blob.digest.0);
        let manifest = self.whole_content(tenant, found.blob).await?;
        let document = Document::read(&manifest);
        if let Ok(Document::Manifest(manifest)) = &document
            && let [layer] = &manifest.layers[..]
            && layer.media_type == APP_IMAGE_MEDIA_TYPE
        {
            return self.resolve_app_image(tenant, layer, (&reference, &found), deadline).await;
        }
        let (parts, application) = match &document {
            Ok(Document::Manifest(manifest)) if manifest.chart().is_some() => {
                self.chart(tenant, manifest, (&reference, digest)).await?
            }
            _ => {
                let Parts { parts, process } = self.parts(tenant, &found, document).await?;
                (parts, application(&reference, digest, &process)?)
            }
        };
        let command = Command::RegisterImage {
            tenant: tenant.clone(),
            digest: found.blob.digest,
            size_bytes: found.blob.size_bytes,
            application: Box::new(application.clone()),
            parts: Added(parts),
        };
        let item = Item::copy(tenant, digest, found.blob.size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        let mut image = self.register(&item, None, command, deadline).await?;
        // Another tag may have registered the same image.
        image.application = Some(api::convert::package::application_to_proto(&application));
        Ok(resolved(image, tenant, &found, &reference))
    }

    /// The manifest that a name stands for in the tenant's own repositories. A registry on the host of a control node is
    /// the cluster's own.
    fn find(&self, tenant: &Name, reference: &Reference) -> Option<Found> {
        let host = |address: &str| address.rsplit_once(':').map_or(address, |it| it.0).to_owned();
        let registry = reference.registry.as_deref().map(host);
        let is_own = |state: &State| {
            let own =
                |registry| state.nodes.iter().any(|(_, node)| host(&node.client_addr) == registry);
            registry.is_none_or(own)
        };
        if !self.inner.context.ledger.read(is_own) {
            return None;
        }
        // A pushed name begins with the tenant.
        let own = reference.repository.strip_prefix(tenant.as_str());
        let inner = own.and_then(|rest| rest.strip_prefix('/'));
        let whole = Some(reference.repository.as_str()).filter(|_| reference.registry.is_none());
        let names = [whole, inner].into_iter().flatten();
        let names: Vec<_> = names.filter_map(|name| Repository::new(name).ok()).collect();
        self.find_in(tenant, &names, reference)
    }

    /// Rejects a name that can only mean the cluster's own registry: another registry might have something else under it.
    fn check_own(&self, tenant: &Name, reference: &Reference) -> Result<(), Status> {
        let is_here = reference.registry.as_ref() == Some(&self.inner.context.web_addr());
        let own = reference.repository.strip_prefix(tenant.as_str());
        let inner = own.and_then(|rest| rest.strip_prefix('/')).unwrap_or(&reference.repository);
        let Ok(repository) = Repository::new(inner) else { return Ok(()) };
        let tags: Vec<String> = self.inner.context.ledger.read(|state| {
            state.tags_after(tenant, &repository, "").take(TAGS_SHOWN).map(str::to_owned).collect()
        });
        if !is_here && (reference.registry.is_some() || tags.is_empty()) {
            return Ok(());
        }
        let has = match tags.is_empty() {
            true => "is not there".to_owned(),
            false => format!("has the tags {}", tags.join(", ")),
        };
        let message =
            format!("there is no {tenant}/{inner}:{}; the repository {has}", reference.tag);
        Err(crate::rpc::grpc_status::of_rejection(
            &Code::UnknownContent.reject(message).at("reference"),
        ))
    }

    /// The copy of another registry's image.
    fn find_copy(&self, tenant: &Name, reference: &Reference) -> Option<Found> {
        let ledger = &self.inner.context.ledger;
        let place = ledger.read(|state| Place::of(state, tenant, reference));
        self.find_in(tenant, &[copied_to(&place)?], reference)
    }

    fn find_in(&self, tenant: &Name, names: &[Repository], reference: &Reference) -> Option<Found> {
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
                        Some(Found { repository: repository.clone(), blob: manifest.blob })
                    }
                    _ => None,
                }
            })
        };
        self.inner.context.ledger.read(look)
    }

    /// Reads the documents of a container image, those for all architectures.
    async fn parts(
        &self,
        tenant: &Name,
        found: &Found,
        document: Result<Document, artifact::container::ContainerError>,
    ) -> Result<Parts, Status> {
        let unusable = |bad: artifact::container::ContainerError| {
            errors::field("reference", &bad.to_string(), "name a container image")
        };
        let mut images = Vec::new();
        let (mut blobs, mut architectures) = (BTreeSet::new(), Vec::new());
        match document.map_err(unusable)? {
            Document::Manifest(manifest) => images.push(manifest),
            Document::Index(index) => {
                for own in index {
                    let known = own.platform.as_ref().and_then(Platform::architecture);
                    // Attestations of a builder, and images for other systems.
                    if known.is_none() {
                        continue;
                    }
                    // Of another registry's image there are only copies for the tenant's hosts.
                    let Ok(blob) = self.part(tenant, &own) else { continue };
                    blobs.insert(blob);
                    let text = self.whole_content(tenant, blob).await?;
                    match Document::read(&text).map_err(unusable)? {
                        Document::Manifest(manifest) => images.push(manifest),
                        Document::Index(_) => {}
                    }
                }
            }
        }
        let mut process = None;
        for Manifest { config, layers } in images {
            for part in layers.iter().chain([&config]) {
                blobs.insert(self.part(tenant, part)?);
            }
            let text = self.whole_content(tenant, self.part(tenant, &config)?).await?;
            let config = Config::read(&text).map_err(unusable)?;
            let architecture = config.platform.architecture();
            architectures.extend(architecture.map(str::to_owned));
            if architecture.is_some() || config.platform.is_unknown() {
                process.get_or_insert(config.config);
            }
        }
        let process = process.ok_or_else(|| {
            let message = format!("image {} runs on no Linux host", found.repository);
            errors::field("reference", &message, "name an image that is built for Linux")
        })?;
        // In order, as the log compares them with those of an earlier registration.
        architectures.sort_unstable();
        architectures.dedup();
        let parts = ImageParts { blobs: blobs.into_iter().collect(), architectures };
        Ok(Parts { parts, process })
    }

    /// The parts of a Helm chart, and the application that installs it.
    async fn chart(
        &self,
        tenant: &Name,
        manifest: &Manifest,
        (reference, digest): (&Reference, Digest),
    ) -> Result<(ImageParts, Application), Status> {
        let unusable = |bad: &dyn std::fmt::Display| {
            errors::field("reference", &bad.to_string(), "package the chart again with Helm")
        };
        let all = manifest.layers.iter().chain([&manifest.config]);
        let blobs: Result<BTreeSet<Blob>, _> = all.map(|part| self.part(tenant, part)).collect();
        let text = self.whole_content(tenant, self.part(tenant, &manifest.config)?).await?;
        let chart: Chart = serde_json::from_slice(&text).map_err(|bad| unusable(&bad))?;
        let name = Name::new(&chart.name).map_err(|bad| unusable(&bad))?;
        let application = Application {
            name,
            driver: DriverKind::Helm,
            serving: Default::default(),
            ..application(reference, digest, &Process::default())?
        };
        let blobs = blobs?.into_iter().collect();
        Ok((ImageParts { blobs, architectures: Vec::new() }, application))
    }

    /// A part of an image, which the tenant must have.
    fn part(&self, tenant: &Name, part: &Descriptor) -> Result<Blob, Status> {
        let digest = model::Digest(*part.digest.as_bytes());
        let size = |state: &State| state.blob_size(tenant, digest);
        let size = self.inner.context.ledger.read(size).ok_or_else(|| {
            let message = format!("a part of the image, {}, is not in the repository", part.digest);
            errors::field("reference", &message, "push the image again")
        })?;
        Ok(Blob { digest, size_bytes: size })
    }

    /// Registers an application image that was pushed as the only layer of a manifest.
    async fn resolve_app_image(
        &self,
        tenant: &Name,
        layer: &Descriptor,
        (reference, found): (&Reference, &Found),
        deadline: Instant,
    ) -> Result<v1::ResolvedImage, Status> {
        let blob = self.part(tenant, layer)?;
        let item = Item::copy(tenant, layer.digest, blob.size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        self.ensure(&item).await?;
        let (application, _warnings) = self.described(&item).await?;
        let command = Command::RegisterImage {
            tenant: tenant.clone(),
            digest: blob.digest,
            size_bytes: blob.size_bytes,
            application,
            parts: Added::default(),
        };
        let image = self.register(&item, None, command, deadline).await?;
        Ok(resolved(image, tenant, found, reference))
    }
}

/// The whole name of an image, with the digest that it has now.
fn resolved(
    image: v1::Image,
    tenant: &Name,
    found: &Found,
    reference: &Reference,
) -> v1::ResolvedImage {
    let tag = if reference.tag.is_empty() { String::new() } else { format!(":{}", reference.tag) };
    let name = format!("{tenant}/{}{tag}@{}", found.repository, found.blob.digest);
    v1::ResolvedImage { image: Some(image), name, fetched_bytes: 0 }
}

/// The application that runs a container image.
fn application(
    reference: &Reference,
    digest: Digest,
    process: &Process,
) -> Result<Application, Status> {
    let unnamed =
        |bad: model::BadName| errors::field("reference", &bad.to_string(), "rename the repository");
    let name = reference.short_name().replace(['.', '_'], "-");
    let version = reference.tag.replace('_', "-");
    let version = version.trim_start_matches(['-', '.']);
    let version = match version.get(..VERSION_BYTES_MAX).unwrap_or(version) {
        "" => "0",
        version => version,
    };
    let copies = match process.volumes.as_ref().is_none_or(BTreeMap::is_empty) {
        true => Copies::Stateless,
        false => Copies::Partitions,
    };
    let port = |number: u16| Some((Name::new(&format!("tcp-{number}")).ok()?, Some(number)));
    let ports = process.tcp_ports().filter_map(port).take(model::limits::PORTS_MAX).collect();
    Ok(Application {
        name: Name::new(&name).map_err(unnamed)?,
        version: version.to_owned(),
        driver: DriverKind::Container,
        num_partitions: 1,
        artifacts: BTreeMap::from([(
            Name::new("main").map_err(unnamed)?,
            model::Digest(*digest.as_bytes()),
        )]),
        // As everywhere else, a container has no limits unless someone sets them.
        limits: Resources::default(),
        on_disconnect: OnDisconnect::default(),
        stop_grace_ms: STOP_GRACE_MS,
        env: BTreeMap::new(),
        zones: Vec::new(),
        serving: Serving { ports, copies, ..Serving::default() }.into(),
        process: Default::default(),
    })
}

impl<L: Ledger, D: Disk> Artifacts<L, D> {
    /// Registers an image whose bytes a majority has.
    pub(super) async fn register(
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
        applied.map_err(|error| crate::rpc::grpc_status::of_ledger(&error))?;
        self.image(item).ok_or_else(|| Status::aborted("the image was removed in the meantime"))
    }
}
