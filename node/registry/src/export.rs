//! Writes packages with their images as one archive. `artifact::archive` has its layout.

use super::{Artifacts, errors};
use api::{BoxStream, json::Schema, limits::REQUEST_BYTES_MAX, reason::bad_field};
use artifact::{
    APP_IMAGE_MEDIA_TYPE, Digest,
    archive::{self, ExportIndex, IndexEntry},
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use model::{Blob, DriverKind, Image, Name, Package, State};
use node_core::grpc_status::rejected;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

/// The import sends the manifests in one request, beside the descriptions of their images.
const MANIFESTS_BYTES_MAX: usize = REQUEST_BYTES_MAX - (1 << 20);

/// A piece of an archive.
enum Piece {
    Bytes(Bytes),
    Stored(Blob),
}

impl Piece {
    fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Stored(blob) => blob.size_bytes,
        }
    }
}

impl Artifacts {
    /// The size and the bytes of an archive with a package, those that it requires, and `more` images by name.
    pub async fn export<'a>(
        &self,
        state: &'a State,
        tenant: &Name,
        package: &'a Package,
        more: BTreeMap<String, &'a Image>,
    ) -> Result<(u64, BoxStream<'static, Result<Bytes, Status>>), Status> {
        let packages = state.with_required(tenant, vec![package]);
        let (schema, mut text, mut images) =
            (Schema::load().map_err(|_| api::status::fault())?, String::new(), BTreeMap::new());
        for package in packages {
            let mut stored = BTreeMap::new();
            for digest in package.digests() {
                let image = state
                    .images
                    .get(&(tenant.clone(), digest))
                    .ok_or_else(errors::unknown_upload)?;
                let is_file = package.catalog.digests().any(|own| own == digest)
                    || package.applications.iter().any(|application| {
                        application.process.chart.stored().any(|own| own == digest)
                    });
                if is_file {
                    let size = image.size_bytes;
                    let parts =
                        self.content(tenant, Blob { digest, size_bytes: size }, (0, size)).await?;
                    stored.insert(digest.to_string(), parts.map_ok(Vec::from).try_concat().await?);
                } else {
                    images.insert(digest, image);
                }
            }
            text += &format!(
                "---\n{:#}\n",
                manifest::catalog::portable(&schema, tenant, package, &stored)
            );
        }
        if text.len() > MANIFESTS_BYTES_MAX {
            let message = format!(
                "the packages have more than {} MiB with their icons and values, so no installation could import them",
                MANIFESTS_BYTES_MAX >> 20
            );
            return Err(rejected(bad_field(
                "package",
                message,
                "use smaller icons, or fewer profiles with large values",
            )));
        }
        let own = images.into_values().map(|image| (image.application.name.to_string(), image));
        let (mut manifests, mut blobs) = (Vec::new(), BTreeSet::new());
        let mut all: Vec<_> = own.chain(more).collect();
        // The import pushes them in this order, and so needs no other registry for the containers of an application image.
        all.sort_by_key(|(_, image)| image.parts.containers.is_some());
        for (name, image) in all {
            manifests.push(self.index_entry(tenant, name, image).await?);
            blobs.extend(image.blobs());
        }
        let index = serde_json::to_string_pretty(&ExportIndex { schema_version: 2, manifests })
            .unwrap_or_default();
        let texts = [
            (archive::MARKER.0, archive::MARKER.1.to_owned()),
            (archive::PACKAGES, text),
            (archive::INDEX, index),
        ];
        let files =
            texts.into_iter().map(|(path, text)| (path.to_owned(), Piece::Bytes(text.into())));
        let blobs = blobs.into_iter().map(|blob| {
            (archive::blob_path(&Digest::from_bytes(blob.digest.0)), Piece::Stored(blob))
        });
        let mut pieces = Vec::new();
        for (path, content) in files.chain(blobs) {
            let (before, after) = archive::frame(&path, content.size())
                .map_err(|error| Status::internal(error.to_string()))?;
            pieces.extend([Piece::Bytes(before.into()), content, Piece::Bytes(after.into())]);
        }
        pieces.push(Piece::Bytes(Bytes::from_static(&archive::END)));
        Ok((pieces.iter().map(Piece::size).sum(), self.bytes_of(tenant, pieces)))
    }

    async fn index_entry(
        &self,
        tenant: &Name,
        name: String,
        image: &Image,
    ) -> Result<IndexEntry, Status> {
        let blob = Blob { digest: image.digest, size_bytes: image.size_bytes };
        let media_type = match image.application.driver {
            _ if image.parts.containers.is_some() => APP_IMAGE_MEDIA_TYPE.to_owned(),
            DriverKind::Exec | DriverKind::Wasm => APP_IMAGE_MEDIA_TYPE.to_owned(),
            DriverKind::Container | DriverKind::Helm => {
                archive::media_type_of(&self.whole_content(tenant, blob).await?)
            }
        };
        let annotations = [(archive::IMAGE_NAME.to_owned(), name)].into();
        Ok(IndexEntry {
            media_type,
            digest: blob.digest.to_string(),
            size: blob.size_bytes,
            annotations,
        })
    }

    /// Reads one piece at a time.
    fn bytes_of(
        &self,
        tenant: &Name,
        pieces: Vec<Piece>,
    ) -> BoxStream<'static, Result<Bytes, Status>> {
        let (all, tenant) = (self.clone(), tenant.clone());
        let open = move |piece| {
            let (all, tenant) = (all.clone(), tenant.clone());
            async move {
                match piece {
                    Piece::Bytes(bytes) => Ok(stream::iter([Ok(bytes)]).boxed()),
                    Piece::Stored(blob) => all.content(&tenant, blob, (0, blob.size_bytes)).await,
                }
            }
        };
        stream::iter(pieces).then(open).try_flatten().boxed()
    }
}
