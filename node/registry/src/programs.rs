//! Takes the programs for hosts out of their image, for the install script.

use super::{Artifacts, ImageDescription, spool::of_io};
use api::reason::bad_field;
use artifact::{
    Digest, InspectError,
    app_image::{File, Manifest, Payload},
};
use consensus::Ledger;
use model::{Blob, Caller, Name};
use node_core::blocking::aside;
use std::{collections::BTreeMap, fs, io, path::PathBuf};
use tokio::time::Instant;
use tonic::Status;

/// A program on this node's disk.
#[derive(Clone, Debug)]
pub struct Program {
    pub digest: Digest,
    pub path: PathBuf,
}

/// Programs by architecture, as `uname -m` prints it.
pub type Programs = BTreeMap<&'static str, Program>;

/// The last attempt to unpack an image.
pub(crate) struct Attempt {
    image: Digest,
    ended: Instant,
    result: Result<Programs, Status>,
}

fn executables(manifest: &Manifest) -> Result<BTreeMap<&'static str, &File>, Status> {
    match manifest.modules.as_slice() {
        [module] if let Payload::Exec(files) = &module.payload => {
            Ok(files.iter().map(|(architecture, file)| (architecture.name(), file)).collect())
        }
        _ => Err(node_core::grpc_status::rejected(bad_field(
            "image",
            "the image does not consist of one module of executables",
            "use muster_VERSION_programs.zip of a release",
        ))),
    }
}

fn unreadable(error: &InspectError) -> Status {
    tracing::error!(?error, "could not read the programs for hosts");
    Status::internal(format!("could not read the programs for hosts: {error}"))
}

impl Artifacts {
    /// The architectures for which an image of a tenant has a program.
    pub async fn architectures_of(
        &self,
        tenant: &Name,
        image: Digest,
        deadline: Instant,
    ) -> Result<Vec<&'static str>, Status> {
        let item = self.for_download(tenant, image, deadline).await?;
        let valid = self.validated(&item).await?;
        Ok(executables(&valid.manifest)?.into_keys().collect())
    }

    /// Records that an admin has uploaded an image of muster's programs, which tells it from one that only has the name.
    pub(crate) async fn note_choice(
        &self,
        caller: &Caller,
        tenant: &Name,
        digest: model::Digest,
    ) -> Result<(), Status> {
        let ledger = &self.inner.context.ledger;
        let Some(row) = ledger.read(|state| state.chosen_by_upload(caller, tenant, digest)) else {
            return Ok(());
        };
        let blob = Blob { digest, size_bytes: row.size_bytes };
        let described = ImageDescription { blob, application: row.application, parts: row.parts.0 };
        self.register_described(tenant, &described).await
    }

    /// Whether a control node has the bytes of a registered image.
    pub async fn has_image(&self, tenant: &Name, image: model::Digest) -> bool {
        self.available_size(tenant, &Digest::from_bytes(image.0)).await.is_some()
    }

    /// The programs that an admin has set. Anybody may ask, so each image is unpacked once, also if the caller leaves.
    pub async fn host_programs(&self) -> Result<Programs, Status> {
        let all = self.clone();
        let unpacking = self.spawn(async move { all.unpack_once().await });
        unpacking
            .await
            .ok()
            .flatten()
            .unwrap_or_else(|| Err(Status::unavailable("this node stops")))
    }

    async fn unpack_once(&self) -> Result<Programs, Status> {
        let (asked, mut last) = (Instant::now(), self.inner.programs.lock().await);
        let set = self.context().ledger.read(|state| state.globals.host_programs.0.clone());
        let Some(set) = set else { return Ok(Programs::new()) };
        let image = Digest::from_bytes(set.image.0);
        // Callers that have waited for an attempt share its failure, so that they do not wait for one each.
        let holds =
            |last: &&Attempt| last.image == image && (last.result.is_ok() || last.ended >= asked);
        if let Some(last) = last.as_ref().filter(holds) {
            return last.result.clone();
        }
        let result = self.unpack_programs(&set.tenant, image).await;
        *last = Some(Attempt { image, ended: Instant::now(), result: result.clone() });
        result
    }

    async fn unpack_programs(&self, tenant: &Name, image: Digest) -> Result<Programs, Status> {
        let context = self.context();
        self.for_download(tenant, image, context.longest()).await?;
        // Downloads that have begun keep their open files.
        let folder = context.folders.blobs().join("programs");
        let old = folder.clone();
        match aside(move || fs::remove_dir_all(old)).await? {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(of_io(error)),
            _ => {}
        }
        let valid = self.inner.inspector.unpack(&self.inner.local.store, &image, folder.clone());
        let valid = valid.await.map_err(|error| unreadable(&error))?;
        let program = |file: &File| Program { digest: file.digest, path: folder.join(&file.path) };
        let files = executables(&valid.manifest)?.into_iter();
        Ok(files.map(|(name, file)| (name, program(file))).collect())
    }
}
