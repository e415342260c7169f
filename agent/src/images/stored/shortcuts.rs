//! Gets the missing files of an application image without downloading them: from peers, or as a delta.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, atomic::AtomicBool};

use model::Digest;
use storage::Disk;

use super::StoredImages;
use super::files::{Missing, on_disk, stored_bytes};
use crate::downloads::{Fetch, ImageError};
use crate::host_files::blocking;
use crate::images::deltas::{DELTA_BYTES_MIN, DeltaOutcome, applied, request_for};
use crate::images::modules::{UnpackedImage, digest_of_file};
use crate::peers::{PeerSource, Wish};

/// The application whose images upgrade agents, and the program of this one.
const AGENT: &str = "muster";
const OWN_PROGRAM: &str = "/proc/self/exe";

fn write_error(error: io::Error) -> ImageError {
    let is_disk_full = error.kind() == io::ErrorKind::StorageFull;
    ImageError { is_disk_full, ..ImageError::transient(error.to_string()) }
}

impl Missing {
    /// Writes a file as a peer has it. `left_bytes` are those of all missing files.
    async fn write_from(
        &self,
        peer: &PeerSource,
        number: usize,
        left_bytes: u64,
    ) -> Result<(), ImageError> {
        let listed = &self.list.files[number];
        let (digest, bytes_max) =
            (listed.file.digest, listed.file.size_bytes.max(listed.stored_bytes));
        let mut chunks = peer.open(Digest(*digest.as_bytes()), Some(self.image), 0).await?;
        let (mut output, mut written_bytes) = (None::<Arc<File>>, 0);
        while let Some(chunk) = chunks.next().await? {
            let bytes = chunk.data.len() as u64;
            written_bytes += bytes;
            if written_bytes > bytes_max {
                return Err(ImageError::transient("its copy is too large"));
            }
            let done_bytes = written_bytes.min(listed.stored_bytes);
            self.progress.note_local(bytes, left_bytes - done_bytes, left_bytes);
            let (path, open) = (self.cache.path_of(&digest, chunk.is_deflated), output.take());
            let written = blocking(move || {
                let file = open.map_or_else(|| File::create_new(path).map(Arc::new), Ok)?;
                (&*file).write_all(&chunk.data).map(|()| file)
            });
            output = Some(written.await.map_err(write_error)?);
        }
        Ok(())
    }

    /// Takes the files that a peer has. One of another architecture has only some.
    async fn copy_from(&mut self, peer: &PeerSource) -> Result<(), ImageError> {
        let (mut left_bytes, mut failures) = (stored_bytes(&self.list, &self.numbers), 0);
        for number in self.numbers.clone() {
            let written = self.write_from(peer, number, left_bytes).await;
            let (cache, listed) = (self.cache.clone(), self.list.files[number].clone());
            let bytes = listed.stored_bytes;
            if on_disk(move || cache.is_intact(&listed.file)).await? {
                self.numbers.retain(|other| *other != number);
                (left_bytes, failures) = (left_bytes - bytes, 0);
                continue;
            }
            let error =
                written.err().unwrap_or_else(|| ImageError::transient("its copy is damaged"));
            failures += 1;
            if error.is_disk_full || failures > 1 {
                return Err(error);
            }
        }
        Ok(())
    }
}

impl<D: Disk> StoredImages<D> {
    /// Copies files from peers, until none is missing or this host has to download the rest.
    pub(super) async fn copy_files(
        &self,
        fetch: &Fetch,
        wish: &mut Wish,
        missing: &mut Missing,
    ) -> Result<(), ImageError> {
        while !missing.numbers.is_empty()
            && let Some(peer) = self.next_peer(fetch, wish).await
        {
            let digest = missing.image;
            match missing.copy_from(&peer).await {
                Ok(()) => tracing::info!(peer = %peer.name, %digest, "copied from a peer"),
                Err(error) if error.is_disk_full => return Err(error),
                Err(error) => {
                    tracing::warn!(peer = %peer.name, %digest, %error, "could not copy from a peer")
                }
            }
        }
        let left_bytes = stored_bytes(&missing.list, &missing.numbers);
        missing.progress.restart(left_bytes);
        Ok(())
    }

    /// Returns whether the files have come as a delta. It fails only if their download would fail too.
    pub(super) async fn try_file_delta(
        &self,
        fetch: &Fetch,
        missing: &Missing,
        unpacked_bytes: u64,
    ) -> Result<bool, ImageError> {
        let bytes = stored_bytes(&missing.list, &missing.numbers);
        // Its files stay in the cache without compression. A repair cannot rely on the old ones.
        let plain_bytes: u64 =
            missing.numbers.iter().map(|number| missing.list.files[*number].file.size_bytes).sum();
        let fits = self.check_room(fetch, unpacked_bytes + plain_bytes + bytes).is_ok();
        if bytes < DELTA_BYTES_MIN || !fits || self.folder(missing.image).exists() {
            return Ok(false);
        }
        let Some((base, place)) = self.base_for(missing.image, &missing.list.manifest.name).await?
        else {
            return Ok(false);
        };
        // A node without the delta sends only the last byte.
        let mut asked = missing.request(&fetch.tenant, &missing.numbers, bytes - 1);
        asked.delta = Some(request_for(vec![base.to_string()]));
        let (cache, list, numbers) =
            (missing.cache.clone(), missing.list.clone(), missing.numbers.clone());
        let apply = |delta: PathBuf| async move {
            let add =
                move || cache.add_archive(&list, &numbers, applied(File::open(delta)?, &[place])?);
            blocking(add).await.map_err(write_error)
        };
        let is_patient = AtomicBool::new(true);
        let outcome = self.with_delta(fetch, (missing.image, bytes), (&asked, &is_patient), apply);
        Ok(outcome.await? == DeltaOutcome::Applied)
    }

    /// The job's previous image of an application with its folder, or else another one of that application. An agent
    /// has only its program.
    async fn base_for(
        &self,
        new: Digest,
        application: &str,
    ) -> Result<Option<(Digest, PathBuf)>, ImageError> {
        let previous = storage::lock(&self.uses).before(new);
        for image in previous.into_iter().chain(self.present_by_age().await?.into_iter().rev()) {
            if matches!(self.manifest(image).await?, Some(UnpackedImage::Application(own)) if own.name == application)
            {
                return Ok(Some((image, self.folder(image))));
            }
        }
        if application != AGENT {
            return Ok(None);
        }
        let own = blocking(|| digest_of_file(OWN_PROGRAM.as_ref())).await.ok();
        Ok(own.map(|digest| (Digest(*digest.as_bytes()), OWN_PROGRAM.into())))
    }
}
