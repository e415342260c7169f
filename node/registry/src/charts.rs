//! Helm charts of classic repositories and URLs. Each becomes an OCI chart of the tenant, so agents know only that form.

mod client;
mod locate;

pub(crate) use locate::ImageLocation;

use super::{
    Artifacts, ImageDescription, errors,
    pull::{PullProgress, PullState, UNREACHABLE},
    resolve::{full_name, read_reference},
};
use api::status::ClientError;
use artifact::{Digest, Reference, chart};
use consensus::Ledger;
use locate::{ClassicChart, no_version};
use manifest::chart::{Listed, about, listed, newest};
use model::{
    Blob, Caller, ContentManifest, ContentName, ContentValue, ImageParts, Name, Repository,
};
use node_core::{
    blocking::aside,
    limits::{WorkPermit, parsed_size},
};
use reqwest::Url;
use std::{collections::BTreeSet, sync::Arc};
use tonic::Status;

/// Largest index, in bytes.
const INDEX_MAX: usize = 128 << 20;
/// Largest archive, in bytes.
const ARCHIVE_MAX: usize = 64 << 20;

/// The chart that a repository has for a name.
pub(crate) enum FetchedChart {
    Archive(ChartArchive),
    /// The index points to a registry.
    Image(Reference),
}

/// A chart with the documents that make it an image.
pub(crate) struct ChartArchive {
    /// Its name among the tenant's repositories.
    reference: Reference,
    name: String,
    bytes: Vec<u8>,
    config: Vec<u8>,
    manifest: String,
    _memory: WorkPermit,
}

fn blob(bytes: &[u8]) -> Blob {
    Blob { digest: model::Digest(*Digest::of(bytes).as_bytes()), size_bytes: bytes.len() as u64 }
}

impl ChartArchive {
    fn read(source: &ClassicChart, (bytes, turn): (Vec<u8>, WorkPermit)) -> Result<Self, Status> {
        let no_chart = |why: &dyn std::fmt::Display| {
            errors::field(
                "reference",
                &format!("the archive is not a Helm chart: {why}"),
                "use the file that `helm package` creates",
            )
        };
        let text = chart::chart_yaml(&bytes).map_err(|error| no_chart(&error))?;
        let about = about(&text).ok_or_else(|| no_chart(&"Chart.yaml has no name or version"))?;
        let config = serde_json::to_vec(&about).unwrap_or_default();
        let manifest = chart::manifest_of((chart::CONFIG, &config), (chart::CONTENT, &bytes));
        let digest = Some(Digest::of(manifest.as_bytes()).to_string());
        let reference = Reference { digest, ..source.copy(&about.name, &about.version) };
        Ok(Self { reference, name: about.name, bytes, config, manifest, _memory: turn })
    }

    fn repository(&self) -> Result<Repository, Status> {
        let too_long =
            |_| errors::field("reference", "the chart's URL is too long", "use a shorter one");
        Repository::new(&self.reference.repository).map_err(too_long)
    }

    /// The image that it would become, and its full name.
    pub(crate) fn describe(&self, tenant: &Name) -> Result<(ImageDescription, String), Status> {
        let digest = Digest::of(self.manifest.as_bytes());
        let application = artifact::defaults::of_chart(&self.name, &self.reference, digest)
            .map_err(|bad| errors::field("reference", &bad.to_string(), "rename the chart"))?;
        let blobs = BTreeSet::from([blob(&self.bytes), blob(&self.config)]).into_iter().collect();
        let (blob, parts) =
            (blob(self.manifest.as_bytes()), ImageParts { blobs, ..ImageParts::default() });
        Ok((
            ImageDescription { blob, application, parts },
            full_name(tenant, &self.repository()?, &self.reference, blob.digest),
        ))
    }
}

impl Artifacts {
    /// Copies a chart into the tenant's repositories. With a warning if it is the copy of an earlier time.
    pub(crate) async fn pull_chart(
        &self,
        (tenant, operator): (&Name, &Caller),
        source: ClassicChart,
    ) -> Result<(PullState, String), Status> {
        let earlier = source.chart.as_ref().map(|(name, version)| source.copy(name, version));
        let (all, own) = (self.clone(), (tenant.clone(), operator.clone()));
        let pulled = self.pull_with(
            format!("{tenant}/{} {:?}", source.url, source.chart),
            |progress| async move { all.copy_chart((&own.0, &own.1), &source, progress).await },
        );
        let status = match pulled.await {
            Ok(pulled) => return Ok((pulled, String::new())),
            Err(status) => status,
        };
        let earlier = earlier.filter(|copy| self.find(tenant, copy).is_some());
        match earlier.zip(ClientError::from(status.clone()).metadata.get(UNREACHABLE)) {
            Some((copy, problem)) => {
                let warning =
                    format!("cannot reach {problem}; {copy} is the copy of an earlier pull");
                Ok((PullState::Done(copy), warning))
            }
            None => Err(status),
        }
    }

    async fn copy_chart(
        &self,
        owner: (&Name, &Caller),
        source: &ClassicChart,
        progress: Arc<PullProgress>,
    ) -> Result<Reference, Status> {
        let tenant = owner.0;
        let archive = match self.fetch_chart(tenant, source, &progress).await? {
            FetchedChart::Archive(archive) => archive,
            FetchedChart::Image(reference) => {
                self.copy_image(owner, &reference, progress).await?;
                let repository = self.upstream(tenant, &reference)?.1.to_string();
                return Ok(Reference { registry: None, repository, ..reference });
            }
        };
        let (repository, mut items) = (archive.repository()?, Vec::new());
        for bytes in [&archive.bytes, &archive.config] {
            let blob = self.keep_bytes(tenant, bytes).await?;
            items.push((ContentName::Blob(blob.digest.into()), ContentValue::Blob(blob)));
        }
        let uses: BTreeSet<_> = items.iter().map(|(name, _)| name.clone()).collect();
        let blob = self.keep_bytes(tenant, archive.manifest.as_bytes()).await?;
        let (media_type, uses) = (chart::MANIFEST.to_owned(), uses.into_iter().collect());
        let manifest = ContentManifest { blob, media_type, uses, subject: None };
        items.push((
            ContentName::Manifest(blob.digest.into()),
            ContentValue::Manifest(Box::new(manifest)),
        ));
        items.push((
            ContentName::Tag(archive.reference.tag.clone()),
            ContentValue::Tag(blob.digest.into()),
        ));
        self.name(owner, &repository, items).await?;
        Ok(archive.reference)
    }

    /// Fetches a chart and checks its digest. Stores nothing.
    pub(crate) async fn fetch_chart(
        &self,
        tenant: &Name,
        source: &ClassicChart,
        progress: &PullProgress,
    ) -> Result<FetchedChart, Status> {
        let _slot = self.download_slot(tenant)?;
        let (mut url, mut digest) = (source.url.clone(), None);
        if let Some((name, constraint)) = &source.chart {
            let listed = self.look_up(tenant, source, (name, constraint), progress).await?;
            let place = listed.urls.first().map_or("", String::as_str);
            if place.starts_with("oci://") {
                let has_tag = place.rsplit('/').next().is_some_and(|last| last.contains(':'));
                let tag = if has_tag {
                    String::new()
                } else {
                    format!(":{}", listed.version.replace('+', "_"))
                };
                return read_reference(&format!("{place}{tag}")).map(FetchedChart::Image);
            }
            url = below(&source.url, place).ok_or_else(|| {
                errors::field(
                    "reference",
                    &format!("the index has no URL for {name}"),
                    "choose another version",
                )
            })?;
            digest = listed
                .digest
                .filter(|digest| !digest.is_empty())
                .map(|digest| digest.trim_start_matches("sha256:").to_lowercase());
        }
        let file = match self.stored_archive(tenant, digest.as_deref()).await {
            Some(file) => file,
            None => self.get_file(tenant, source, url, (ARCHIVE_MAX, progress)).await?,
        };
        let source = source.clone();
        let read = aside(move || {
            if digest.is_some_and(|digest| digest != Digest::of(&file.0).to_hex()) {
                let message = "the chart's archive does not match the digest in the index";
                let remedy = "ask the repository's owner to index it again";
                return Err(errors::field("reference", message, remedy));
            }
            ChartArchive::read(&source, file)
        });
        read.await?.map(FetchedChart::Archive)
    }

    /// The entry of the index for a chart and a constraint.
    async fn look_up(
        &self,
        tenant: &Name,
        source: &ClassicChart,
        (name, constraint): (&str, &str),
        progress: &PullProgress,
    ) -> Result<Listed, Status> {
        let remedy = "use the same URL as for `helm repo add`";
        let no_index = |why: &str| {
            errors::field(
                "reference",
                &format!("{} has no index of charts: {why}", source.shown()),
                remedy,
            )
        };
        let url = below(&source.url, "index.yaml")
            .ok_or_else(|| no_index("it is not the URL of a directory"))?;
        let (mut index, turn) = self.get_file(tenant, source, url, (INDEX_MAX, progress)).await?;
        let own = name.to_owned();
        let read = aside(move || {
            // In place, because a copy would double the memory.
            let mut valid = 0;
            while let Err(error) = std::str::from_utf8(&index[valid..]) {
                valid += error.valid_up_to();
                index[valid] = b'?';
            }
            (listed(&String::from_utf8_lossy(&index), &own), turn)
        });
        let (all, _turn) = read.await?;
        let all = all.map_err(|why| no_index(&why))?;
        let versions = || all.iter().map(|entry| entry.version.as_str());
        let version = newest(versions(), constraint);
        let found = all.iter().find(|entry| Some(entry.version.as_str()) == version).cloned();
        found.ok_or_else(|| {
            no_version(&format!("{}/{name}", source.shown()), constraint, versions())
        })
    }

    /// The archive with this digest, if the tenant has it already.
    async fn stored_archive(
        &self,
        tenant: &Name,
        digest: Option<&str>,
    ) -> Option<(Vec<u8>, WorkPermit)> {
        let digest: model::Digest = format!("sha256:{}", digest?).parse().ok()?;
        let size_bytes = self.inner.context.ledger.read(|state| state.blob_size(tenant, digest));
        let size_bytes = size_bytes.filter(|size| *size <= ARCHIVE_MAX as u64)?;
        let turn = self.file_turn(tenant, parsed_size(size_bytes)).await.ok()?;
        Some((self.read_whole(tenant, Blob { digest, size_bytes }).await.ok()?, turn))
    }

    /// Stores a file of a package that is too large for the state. It is registered like an image, so that it is kept while
    /// a package needs it.
    pub async fn keep_file(
        &self,
        tenant: &Name,
        name: &str,
        bytes: &[u8],
        deadline: tokio::time::Instant,
    ) -> Result<(), Status> {
        let blob = self.keep_bytes(tenant, bytes).await?;
        let item = super::Item::copy(tenant, Digest::from_bytes(blob.digest.0), blob.size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        self.register(
            &item,
            None,
            ImageDescription::of_file(name, bytes)?.registration(tenant),
            deadline,
        )
        .await
        .map(drop)
    }
}

impl ImageDescription {
    /// The stored values of a chart, or an icon. Lists of images show it as `name`.
    pub fn of_file(name: &str, bytes: &[u8]) -> Result<Self, Status> {
        let reference = read_reference(&format!("{name}:0"))?;
        let application = artifact::defaults::of_chart(name, &reference, Digest::of(bytes));
        let application = application.map_err(|bad| Status::internal(bad.to_string()))?;
        let mut parts = ImageParts::default();
        if let Ok(text) = str::from_utf8(bytes) {
            // The log never reads the file, and has to know the labels that a chart waits for.
            parts.placeholders.extend(model::label_placeholders(text).map(str::to_owned));
        }
        let most = model::limits::PLACEHOLDERS_MAX_BYTES;
        if parts.placeholders.iter().map(String::len).sum::<usize>() > most {
            let message = format!("the placeholders for labels have more than {} KiB", most >> 10);
            return Err(errors::field("values", &message, "use fewer labels, or shorter defaults"));
        }
        Ok(Self { blob: blob(bytes), application, parts })
    }
}

/// The URL of a place that may be relative to a repository. Like Helm, it keeps the repository's query.
fn below(repository: &Url, place: &str) -> Option<Url> {
    let mut folder = repository.clone();
    folder.set_path(&format!("{}/", repository.path().trim_end_matches('/')));
    let mut url = folder.join(Some(place).filter(|place| !place.is_empty())?).ok()?;
    if Url::parse(place).is_err() && url.origin() == repository.origin() && url.query().is_none() {
        url.set_query(repository.query());
    }
    Some(url)
}
