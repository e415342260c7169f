//! Finds and verifies the signatures that a tenant's policy requires, and stores the keys that have signed with the image.
//!
//! That happens when an image is resolved, when the gate rejects it, and from time to time while it is in use. Signatures
//! are looked for in all repositories of the tenant, and in the registries from which the image has come.

mod remote;

pub(crate) use remote::Searched;

use super::{Artifacts, ImageDescription, upstream::UpstreamLocation};
use artifact::Reference;
use consensus::Ledger;
use identity::cosign;
use model::{
    Blob, ContentDigest, ContentName, ContentValue, Digest, DriverKind, Name, ObjectKind,
    ObjectSpec, Repository, State, retry::Backoff,
};
use remote::RemoteSearch;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const SIGNATURE_BYTES_MAX: u64 = 256 << 10;
/// The longest search in another registry. The next one continues it.
const SEARCH_MAX: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(CHECK_EVERY, Duration::from_secs(300));

/// The search for the signatures of one image.
struct Search {
    image: String,
    /// The keys that the policy accepts for it.
    keys: BTreeSet<String>,
    signers: BTreeSet<String>,
}

impl Search {
    /// The tags under which cosign keeps its signatures, and the list of referrers if a registry has none.
    fn tags(&self) -> [String; 2] {
        let tag = self.image.replace(':', "-");
        [format!("{tag}.sig"), tag]
    }

    /// The keys with which a layer signs the image.
    fn signers_of(&self, layer: &Value, content: &[u8]) -> BTreeSet<String> {
        let keys = self.keys.iter();
        keys.filter(|key| cosign::has_signed(key, &self.image, (layer, content))).cloned().collect()
    }
}

/// The entries of a list in a manifest or an index, each with its digest. The newest are usually last, and come first.
fn entries(document: &[u8], list: &str) -> Vec<(Value, artifact::Digest)> {
    let mut document: Value = artifact::container::json(document).unwrap_or_default();
    let Some(Value::Array(all)) = document.get_mut(list).map(Value::take) else {
        return Vec::new();
    };
    let with_digest = all.into_iter().rev().filter_map(|entry| {
        let digest = entry["digest"].as_str()?.parse().ok()?;
        Some((entry, digest))
    });
    with_digest.collect()
}

fn signature_layers(manifest: &[u8]) -> impl Iterator<Item = (Value, artifact::Digest)> + use<> {
    entries(manifest, "layers").into_iter().filter(|(layer, _)| {
        cosign::is_signature(layer)
            && layer["size"].as_u64().is_some_and(|size| size <= SIGNATURE_BYTES_MAX)
    })
}

/// The manifests in a tenant's repositories that may sign an image.
fn stored_candidates(state: &State, tenant: &Name, search: &Search) -> BTreeSet<Blob> {
    let (tags, mut found) = (search.tags().map(ContentName::Tag), BTreeSet::new());
    for repository in state.repositories_of(tenant) {
        let content = |name: &ContentName| {
            state.contents.get(&(tenant.clone(), repository.clone(), name.clone()))
        };
        for tag in tags.iter().filter_map(content) {
            let ContentValue::Tag(digest) = &tag.value else { continue };
            let Some(ContentValue::Manifest(manifest)) =
                content(&ContentName::Manifest(digest.clone())).map(|row| &row.value)
            else {
                continue;
            };
            let listed =
                manifest.uses.iter().filter(|name| matches!(name, ContentName::Manifest(_)));
            found.extend(listed.filter_map(|name| content(name)?.blob()).chain([manifest.blob]));
        }
        let referrers = state.contents_of(tenant, &repository).filter(|(_, row)| {
            matches!(&row.value, ContentValue::Manifest(manifest)
                if manifest.subject.as_ref().map(ContentDigest::as_str) == Some(&search.image))
        });
        found.extend(referrers.filter_map(|(_, row)| row.blob()));
    }
    found
}

impl Artifacts {
    /// Adds the names of a container image to its description, and the keys that have signed it. `own` is its repository
    /// if the tenant has pushed it. Returns the problem of a registry that could not be searched.
    pub(crate) async fn add_provenance(
        &self,
        tenant: &Name,
        described: &mut ImageDescription,
        (reference, own): (&Reference, Option<&Repository>),
    ) -> Option<String> {
        let context = &self.inner.context;
        if described.application.driver != DriverKind::Container {
            return None;
        }
        let names = &mut described.parts.names;
        if let Some(repository) = own {
            let hosts = [context.config.web.public_registry(), reference.registry.clone()];
            let hosts = hosts.into_iter().flatten().chain([context.web_addr()]);
            names.extend(hosts.map(|host| format!("{host}/{tenant}/{repository}")));
            names.insert(format!("{tenant}/{repository}"));
        } else {
            let place = self.registries(|state| UpstreamLocation::of(state, tenant, reference));
            names.insert(place.full_name());
        }
        context.ledger.read(|state| {
            let Some(known) = state.images.get(&(tenant.clone(), described.blob.digest)) else {
                return;
            };
            described.parts.names.extend(state.names_of_image(tenant, known));
            described.parts.signers.clone_from(&known.parts.signers);
        });
        Box::pin(self.add_signers(tenant, described)).await
    }

    /// Looks for signatures, unless the image needs none or has one.
    async fn add_signers(&self, tenant: &Name, described: &mut ImageDescription) -> Option<String> {
        let (ledger, parts) = (&self.inner.context.ledger, &mut described.parts);
        let keys = ledger.read(|state| state.keys_for(tenant, &state.policy(tenant), &parts.names));
        if keys.is_empty() || !keys.is_disjoint(&parts.signers) {
            return None;
        }
        let image = described.blob.digest.to_string();
        let mut search = Search { image, keys, signers: BTreeSet::new() };
        // The image of a subscribed product has its name and its signatures in the registry of its owner.
        let owners = parts.names.iter().filter_map(|name| Name::new(name.split('/').next()?).ok());
        for owner in BTreeSet::from_iter(owners.chain([tenant.clone()])) {
            self.search_stored(&owner, &mut search).await;
        }
        let mut problem = None;
        for name in parts.names.iter() {
            let reference = Reference::read(&format!("{name}@{}", search.image)).ok();
            let upstream = reference.filter(|reference| {
                reference.registry.is_some() && self.find(tenant, reference).is_none()
            });
            let Some(reference) = upstream.filter(|_| search.signers.is_empty()) else { continue };
            let failure = match self.upstream(tenant, &reference) {
                Ok((upstream, _)) => {
                    let memory = (&self.inner.manifests, &self.inner.searched);
                    let remote = RemoteSearch::new(tenant, &upstream, &search, memory);
                    let found = timeout(SEARCH_MAX, Box::pin(remote.run())).await;
                    match found {
                        Ok(Ok(signers)) => {
                            search.signers = signers;
                            None
                        }
                        Ok(Err(error)) => Some(error.to_string()),
                        Err(_) => Some("its registry is slow: repeat this to continue".to_owned()),
                    }
                }
                Err(status) => Some(status.message().to_owned()),
            };
            problem = failure.map(|why| format!("could not read the signatures of {name}: {why}"));
        }
        let is_missing = search.signers.is_empty();
        parts.signers.extend(search.signers);
        problem.filter(|_| is_missing)
    }

    async fn search_stored(&self, tenant: &Name, search: &mut Search) {
        let state = self.inner.context.ledger.read(State::clone);
        for blob in stored_candidates(&state, tenant, search) {
            let Ok(manifest) = self.whole_content(tenant, blob).await else { continue };
            for (layer, digest) in signature_layers(&manifest) {
                if let Some(content) = Box::pin(self.known_document(tenant, digest)).await {
                    let signers = search.signers_of(&layer, &content);
                    search.signers.extend(signers);
                }
            }
        }
    }

    /// Looks again for the signatures of a registered image. Returns its description if it has got one.
    ///
    /// # Errors
    /// It has none so far, and a registry could not be searched.
    pub async fn late_signature(
        &self,
        tenant: &Name,
        digest: Digest,
    ) -> Result<Option<ImageDescription>, String> {
        let known = self.inner.context.ledger.read(|state| {
            let row = state.images.get(&(tenant.clone(), digest))?;
            let mut parts = row.parts.0.clone();
            parts.names.0 = state.names_of_image(tenant, row);
            let blob = Blob { digest, size_bytes: row.size_bytes };
            Some(ImageDescription { blob, application: row.application.clone(), parts })
        });
        let Some(mut described) = known else { return Ok(None) };
        let before = described.parts.signers.len();
        match Box::pin(self.add_signers(tenant, &mut described)).await {
            Some(problem) => Err(problem),
            None => Ok(Some(described).filter(|now| now.parts.signers.len() > before)),
        }
    }

    /// Runs on the leader, for the clusters and tasks that wait at the gate.
    pub(crate) async fn follow_signatures(&self) {
        let mut tried = BTreeMap::<Wanted, (u32, Instant)>::new();
        loop {
            sleep(CHECK_EVERY).await;
            let wanted = unsigned_in_use(&self.inner.context.ledger.read(State::clone));
            tried.retain(|image, _| wanted.contains(image));
            for image in wanted {
                let (tenant, digest) = (image.0.clone(), image.1);
                let (attempts, due) = tried.entry(image).or_insert_with(|| (0, Instant::now()));
                if *due > Instant::now() {
                    continue;
                }
                let failure = match self.late_signature(&tenant, digest).await {
                    Ok(Some(signed)) => (self.register_described(&tenant, &signed).await.err())
                        .map(|status| status.message().to_owned()),
                    other => other.err(),
                };
                if let Some(error) = failure {
                    tracing::warn!(%tenant, %digest, error, "could not check the signatures of an image");
                }
                *attempts = attempts.saturating_add(1);
                *due = Instant::now() + BACKOFF.pause(*attempts);
            }
        }
    }
}

/// A tenant, an image, and the revision of the policy, whose change may bring the right key.
type Wanted = (Name, Digest, model::Revision);

/// The images of tasks and of deployments in production that lack a signature.
fn unsigned_in_use(state: &State) -> BTreeSet<Wanted> {
    let mut found = BTreeSet::new();
    for (tenant, _) in state.tenants.iter() {
        for row in state.objects_of(tenant, ObjectKind::Policy) {
            let ObjectSpec::Policy(policy) = &row.spec else { continue };
            let flagged = state.deployments_of(tenant).filter(|row| row.flag().is_some());
            let specs = flagged.flat_map(|row| row.specs());
            let deployed = specs.flat_map(|(.., spec)| state.unsigned_in(tenant, None, spec));
            let of_tasks = state.objects_of(tenant, ObjectKind::Task).filter_map(|row| {
                let ObjectSpec::Task(task) = &row.spec else { return None };
                state.unsigned_image(tenant, policy, task.image)
            });
            let all = deployed.chain(of_tasks);
            found.extend(all.map(|image| (tenant.clone(), image.digest, row.meta.revision)));
        }
    }
    found
}
