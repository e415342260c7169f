//! Reads an archive of `muster catalog export`, and pushes its images.

use crate::{
    command::{Session, image},
    failure::Failure,
    registry::RegistryClient,
    render::bytes,
};
use api::v1;
use artifact::{
    APP_IMAGE_MEDIA_TYPE, Digest, Hasher,
    archive::{self, ExportIndex, IndexEntry},
    container::{DOCUMENT_BYTES_MAX, OciDocument},
};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek},
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
};

/// Bytes that are read at a time.
const PART_BYTES: u64 = 256 << 10;

/// An export on this machine.
pub(super) struct Export {
    name: String,
    file: Arc<File>,
    /// Offset and size of its files by path.
    places: BTreeMap<String, (u64, u64)>,
}

fn damaged(name: &str, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{name} is damaged: {why}"), "copy or export it again").at("file")
}

impl Export {
    /// Opens an archive; `None` if it is not an export. A compressed one is unpacked to a temporary file.
    pub(super) fn open(path: &Path, is_gzip: bool) -> Result<Option<Self>, Failure> {
        let name = path.display().to_string();
        let read = || -> io::Result<_> {
            let mut file = File::open(path)?;
            if is_gzip {
                let mut plain = tempfile::tempfile()?;
                io::copy(&mut flate2::read::MultiGzDecoder::new(file), &mut plain)?;
                plain.rewind()?;
                file = plain;
            }
            let mut places = BTreeMap::new();
            artifact::tar_file::each(&file, u64::MAX, |entry| {
                let path = entry.path()?.to_string_lossy().trim_start_matches("./").to_owned();
                places.insert(path, (entry.raw_file_position(), entry.size()));
                Ok(())
            })?;
            Ok((file, places))
        };
        let (file, places) = read().map_err(|error| damaged(&name, error))?;
        if places.contains_key(archive::MARKER.0) && !places.contains_key(archive::PACKAGES) {
            let remedy = "push it with `skopeo copy oci-archive:FILE docker://…`: docs/registry.md";
            return Err(Failure::usage(
                format!("{name} contains an image, but no package"),
                remedy,
            )
            .at("file"));
        }
        Ok(places.contains_key(archive::MARKER.0).then(|| Self {
            name,
            file: Arc::new(file),
            places,
        }))
    }

    /// The size and the parts of one of its files.
    fn parts(
        &self,
        path: &str,
    ) -> Result<(u64, impl Iterator<Item = io::Result<Vec<u8>>> + Clone + use<>), Failure> {
        let (offset, size) = *self
            .places
            .get(path)
            .ok_or_else(|| damaged(&self.name, format!("{path} is missing")))?;
        let file = self.file.clone();
        let part = move |at: u64| {
            let mut part = vec![0; PART_BYTES.min(size - at) as usize];
            file.read_exact_at(&mut part, offset + at).map(|()| part)
        };
        Ok((size, (0..size).step_by(PART_BYTES as usize).map(part)))
    }

    fn whole(&self, path: &str, bytes_max: u64) -> Result<Vec<u8>, Failure> {
        let (size, parts) = self.parts(path)?;
        if size > bytes_max {
            return Err(damaged(&self.name, format!("{path} is too large")));
        }
        Ok(parts
            .collect::<io::Result<Vec<_>>>()
            .map_err(|_| damaged(&self.name, "the archive is truncated"))?
            .concat())
    }

    /// The manifests of its packages.
    pub(super) fn manifests(&self) -> Result<v1::ManifestFile, Failure> {
        let bytes = self.whole(archive::PACKAGES, api::limits::REQUEST_BYTES_MAX as u64)?;
        let text = String::from_utf8(bytes).map_err(|error| damaged(&self.name, error))?;
        Ok(v1::ManifestFile { name: format!("{}/{}", self.name, archive::PACKAGES), text })
    }

    /// Its images, after a check that all their content is there and has its digest.
    pub(super) fn images(&self) -> Result<Vec<IndexEntry>, Failure> {
        for path in self
            .places
            .keys()
            .filter(|path| path.starts_with("blobs/sha256/") && !path.ends_with('/'))
        {
            let mut hasher = Hasher::default();
            for part in self.parts(path)?.1 {
                hasher.update(&part.map_err(|_| damaged(&self.name, "the archive is truncated"))?);
            }
            if archive::blob_path(&hasher.finish()) != *path {
                return Err(damaged(&self.name, format!("{path} does not match its digest")));
            }
        }
        let index = serde_json::from_slice(&self.whole(archive::INDEX, DOCUMENT_BYTES_MAX)?);
        let ExportIndex { manifests, .. } = index.map_err(|error| damaged(&self.name, error))?;
        for entry in &manifests {
            self.content_of(entry)?
                .iter()
                .try_for_each(|(digest, _)| self.parts(&archive::blob_path(digest)).map(drop))?;
        }
        Ok(manifests)
    }

    /// The digests of an image in the order to push them, each with whether it is a manifest. Its own is the last.
    fn content_of(&self, entry: &IndexEntry) -> Result<Vec<(Digest, bool)>, Failure> {
        let own: Digest = entry.digest.parse().map_err(|error| damaged(&self.name, error))?;
        if entry.media_type == APP_IMAGE_MEDIA_TYPE {
            return Ok(vec![(own, false)]);
        }
        let (mut all, mut open) = (Vec::new(), vec![own]);
        while let Some(digest) = open.pop() {
            all.push((digest, true));
            let document =
                OciDocument::read(&self.whole(&archive::blob_path(&digest), DOCUMENT_BYTES_MAX)?);
            match document.map_err(|error| damaged(&self.name, error))? {
                OciDocument::Manifest(manifest) => all.extend(
                    manifest
                        .layers
                        .iter()
                        .chain([&manifest.config])
                        .map(|blob| (blob.digest, false)),
                ),
                OciDocument::Index(images) if digest == own => {
                    open.extend(
                        images
                            .iter()
                            .map(|image| image.digest)
                            .filter(|child| self.places.contains_key(&archive::blob_path(child))),
                    );
                    if open.is_empty() {
                        return Err(damaged(
                            &self.name,
                            format!("the images of {own} are missing"),
                        ));
                    }
                }
                OciDocument::Index(_) => {
                    return Err(damaged(&self.name, "nested image indexes are not supported"));
                }
            }
        }
        all.reverse();
        Ok(all)
    }

    /// Pushes and registers one of its images.
    pub(super) async fn push(
        &self,
        session: &Session,
        tenant: &str,
        entry: &IndexEntry,
    ) -> Result<(), Failure> {
        let name = entry.annotations.get(archive::IMAGE_NAME).map_or("imported", String::as_str);
        let reference = artifact::Reference::read(&format!("{tenant}/{name}"))
            .map_err(|error| damaged(&self.name, error))?;
        let repository = reference.repository.split_once('/').map_or(name, |(_, own)| own);
        let content = self.content_of(entry)?;
        let sizes = content
            .iter()
            .filter_map(|(digest, _)| Some(self.places.get(&archive::blob_path(digest))?.1));
        session.printer.say(&format!("pushing {name}: {}", bytes(sizes.sum())));
        if let [(digest, false)] = content[..] {
            let failed = |error| crate::archive_file::file_failure(&std::env::temp_dir(), &error);
            let mut zip = tempfile::Builder::new().suffix(".zip").tempfile().map_err(failed)?;
            self.parts(&archive::blob_path(&digest))?
                .1
                .try_for_each(|part| io::Write::write_all(&mut zip, &part?))
                .map_err(failed)?;
            return image::local(session, tenant, zip.path(), None, false).await.map(drop);
        }
        let mut remote =
            RegistryClient::open(&session.client, tenant).await?.repository(repository)?;
        for (digest, is_manifest) in content {
            let path = archive::blob_path(&digest);
            if is_manifest {
                let (text, own) = (self.whole(&path, DOCUMENT_BYTES_MAX)?, digest.to_string());
                let place =
                    if own == entry.digest && name.contains(':') { &reference.tag } else { &own };
                remote.push_manifest(place, &archive::media_type_of(&text), &text).await?;
            } else {
                let (size, parts) = self.parts(&path)?;
                let body = || Ok(reqwest::Body::wrap_stream(tokio_stream::iter(parts.clone())));
                remote.push_blob(&digest, size, &body).await?;
            }
        }
        image::resolve_name(session, tenant, &format!("{tenant}/{repository}@{}", entry.digest))
            .await
            .map(drop)
    }
}
