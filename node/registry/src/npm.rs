//! Stores npm packages: bytes on a majority first, then their names by compare-and-set.
//!
//! Reading order: `change` (one compare-and-set), `upstream` (requests to other registries), `copies` and `tarballs` (reads),
//! `refresh` (work in the background), `audit`, `recall` (after a restore).

mod audit;
mod change;
mod copies;
mod recall;
mod refresh;
mod tarballs;
mod upstream;

use super::{
    Artifacts,
    spool::{TempFile, of_io},
};
use artifact::npm::{NpmDocument, NpmError, Packument, Publication};
use consensus::Ledger;
use model::{Blob, Caller, ContentValue, NPM_METADATA, Name, Repository, State};
use node_core::{
    audit_log::commands::COPIED,
    blocking::aside,
    limits::{FairPool, WorkPermit, parsed_size},
};
use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Status;

/// Media types of the metadata, so that the state alone tells where a package is from.
const PUBLISHED: &str = "application/vnd.muster.npm.published+json";
/// A copy that an operator has unpublished as a whole.
const REMOVED: &str = "application/vnd.muster.npm.removed+json";

/// A smaller temporary file stays in memory.
const IN_MEMORY_BYTES: usize = 256 << 10;

/// The npm packages of all tenants.
pub struct NpmStore {
    artifacts: Artifacts,
    /// Changes of one package take turns on this node, so that they conflict only with those of other nodes.
    turns: [tokio::sync::Mutex<()>; 32],
    refreshes: refresh::Refreshes,
    /// Memory for audits that wait for other registries.
    audits: Arc<FairPool>,
    recall: recall::Recall,
    client: Mutex<Option<(String, Arc<super::upstream::UpstreamClient>)>>,
}

/// A package, and a caller that may use it.
pub struct NpmAccess {
    pub caller: Caller,
    pub tenant: Name,
    pub name: String,
}

/// The request of a client.
pub struct NpmRequest {
    pub document: NpmDocument,
    tarball: TempFile,
    pub turn: WorkPermit,
}

/// A file that keeps its error, which is not the fault of the request that is parsed into it.
struct ErrorKeepingFile(TempFile, Option<io::Error>);

impl io::Write for ErrorKeepingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(|error| self.1.insert(error).kind().into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NpmAccess {
    fn repository(&self) -> Repository {
        Repository::of_npm(&self.name)
    }

    pub fn missing(&self) -> Status {
        Status::not_found(format!("tenant {} has no package {}", self.tenant, self.name))
    }

    /// Whether the package has to come from another registry.
    ///
    /// # Errors
    /// If it would have to, but its scope is reserved.
    fn is_foreign(&self, state: &State) -> Result<bool, Status> {
        let kind = media_type(state, &self.tenant, &self.repository());
        let is_foreign = kind.is_none_or(|kind| kind == COPIED);
        if is_foreign && state.is_npm_reserved(&self.tenant, &self.name) {
            return Err(Status::not_found(format!(
                "tenant {} has not published {}, and takes no package of that scope from another registry",
                self.tenant, self.name
            )));
        }
        Ok(is_foreign)
    }
}

pub(crate) fn of_npm(error: NpmError) -> Status {
    match error {
        NpmError::Invalid(message) => Status::invalid_argument(message),
        NpmError::Missing(message) => Status::not_found(message),
        NpmError::Conflict(message) => Status::already_exists(message),
    }
}

/// The media type of a package's metadata; `None` if the tenant has no such package.
fn media_type<'a>(state: &'a State, tenant: &Name, package: &Repository) -> Option<&'a str> {
    match &state.tagged(tenant, package, NPM_METADATA)?.1.value {
        ContentValue::Manifest(manifest) => Some(manifest.media_type.as_str()),
        ContentValue::Blob(_) | ContentValue::Tag(_) => None,
    }
}

/// Whether a package is a copy from another registry.
pub fn is_copy(state: &State, tenant: &Name, package: &Repository) -> bool {
    media_type(state, tenant, package) == Some(COPIED)
}

impl NpmStore {
    pub fn new(artifacts: Artifacts) -> Self {
        Self {
            artifacts,
            turns: Default::default(),
            refreshes: refresh::Refreshes::new(),
            audits: FairPool::new(audit::WAITING_BYTES_MAX),
            recall: recall::Recall::default(),
            client: Mutex::default(),
        }
    }

    pub fn artifacts(&self) -> &Artifacts {
        &self.artifacts
    }

    pub fn deadline(&self) -> Instant {
        Instant::now()
            + Duration::from_millis(self.artifacts.context().config.server.call_timeout_ms)
    }

    /// The state with every acknowledged change.
    pub async fn state(&self) -> Result<State, Status> {
        let context = self.artifacts.context();
        context.linearize(self.deadline()).await?;
        Ok(context.ledger.read(State::clone))
    }

    /// Waits until there is memory for the metadata of a package and for `more_bytes` of JSON.
    pub async fn turn(
        &self,
        tenant: &Name,
        package: &Repository,
        more_bytes: u64,
    ) -> Result<WorkPermit, Status> {
        let stored = self.artifacts.context().ledger.read(|state| {
            state.tagged(tenant, package, NPM_METADATA).and_then(|(_, row)| row.blob())
        });
        let bytes = stored.map_or(0, |blob| blob.size_bytes) + more_bytes;
        self.artifacts.file_turn(tenant, parsed_size(bytes)).await
    }

    /// The metadata that a state names.
    pub async fn stored(
        &self,
        (state, _turn): (&State, &WorkPermit),
        tenant: &Name,
        repository: &Repository,
    ) -> Result<Option<Packument>, Status> {
        let row = state.tagged(tenant, repository, NPM_METADATA).map(|(_, row)| row);
        let Some((row, blob)) = row.and_then(|row| Some((row, row.blob()?))) else {
            return Ok(None);
        };
        // After a restore the bytes may be gone. A copy is then fetched again, and a package is published again. The
        // revision of a restore is its time in microseconds.
        let is_copy = is_copy(state, tenant, repository);
        let is_from_backup = row.since.0.saturating_mul(1_000) < state.globals.restored_at.0.0;
        let is_lost = if is_copy {
            !self.artifacts.is_available(tenant, blob).await
        } else {
            is_from_backup && self.artifacts.is_lost(tenant, blob).await
        };
        if is_lost {
            let name = repository.npm_package().unwrap_or_default();
            return Ok(Some(Packument::lost(
                name,
                is_copy,
                state.npm_unpublished(tenant, repository),
            )));
        }
        self.artifacts.parse(tenant, blob, Packument::read).await.map(Some)
    }

    /// Reads the request of a client. Returns it with its tarball, and with the turn for its memory.
    pub async fn request(
        &self,
        at: &NpmAccess,
        (text, size): (TempFile, u64),
    ) -> Result<NpmRequest, Status> {
        let turn = self.turn(&at.tenant, &at.repository(), size).await?;
        let mut tarball = ErrorKeepingFile(self.artifacts.temp_file(IN_MEMORY_BYTES), None);
        let read = aside(move || {
            let document = NpmDocument::of_client(text, &mut tarball);
            match tarball {
                ErrorKeepingFile(_, Some(error)) => Err(of_io(error)),
                ErrorKeepingFile(tarball, None) => {
                    Ok(NpmRequest { document: document.map_err(of_npm)?, tarball, turn })
                }
            }
        });
        read.await?
    }

    /// Adds the version that the operator `by` sent. Returns its name and its tarball.
    pub async fn publish(
        &self,
        at: &NpmAccess,
        sent: NpmRequest,
        by: String,
    ) -> Result<(String, Blob), Status> {
        let name = at.name.clone();
        let read = aside(move || {
            let NpmRequest { document, mut tarball, turn: _turn } = sent;
            Publication::read(&name, &document, &mut tarball, &by).map(|new| (new, tarball))
        });
        let (new, tarball) = read.await?.map_err(of_npm)?;
        let blob = self.artifacts.keep_temp_file(&at.tenant, tarball).await?;
        let (version, now) = (new.version.clone(), self.now());
        let turn = self.turn(&at.tenant, &at.repository(), new.size_bytes()).await?;
        let add = move |package: &mut Packument, served: &dyn Fn(&str) -> bool| {
            package.publish(&new, served, &now).map_err(of_npm)
        };
        self.change((at, &turn), Some((&version, blob)), add).await?;
        Ok((version, blob))
    }

    /// Changes the metadata of a package that the tenant has published, in the turn of its request if that has one.
    pub async fn edit(
        &self,
        at: &NpmAccess,
        turn: Option<WorkPermit>,
        edit: impl Fn(&mut Packument) -> Result<(), NpmError> + Send + Sync + 'static,
    ) -> Result<(), Status> {
        let refusal = Status::failed_precondition(format!(
            "{} is a copy from another registry: it can only be unpublished",
            at.name
        ));
        self.edit_existing((at, turn), Some(refusal), edit).await
    }

    /// Removes all versions but those in `kept`, of a published package or a copy. The client has read `revision`.
    pub async fn unpublish(
        &self,
        at: &NpmAccess,
        turn: Option<WorkPermit>,
        (revision, kept): (String, NpmDocument),
    ) -> Result<(), Status> {
        let edit = move |package: &mut Packument| {
            package.check_revision(&revision).and_then(|()| package.unpublish(&kept))
        };
        self.edit_existing((at, turn), None, edit).await
    }

    /// Changes a package with versions. With a `refusal`, that is the answer for a copy.
    async fn edit_existing(
        &self,
        (at, turn): (&NpmAccess, Option<WorkPermit>),
        refusal: Option<Status>,
        edit: impl Fn(&mut Packument) -> Result<(), NpmError> + Send + Sync + 'static,
    ) -> Result<(), Status> {
        let turn = match turn {
            Some(turn) => turn,
            None => self.turn(&at.tenant, &at.repository(), 0).await?,
        };
        let missing = at.missing();
        let edit = move |package: &mut Packument, _: &dyn Fn(&str) -> bool| match &refusal {
            Some(refusal) if package.is_copy => Err(refusal.clone()),
            _ if package.versions.is_empty() => Err(missing.clone()),
            _ => edit(package).map_err(of_npm),
        };
        self.change((at, &turn), None, edit).await
    }

    fn now(&self) -> String {
        let ms = i64::try_from(self.artifacts.context().clock.now().0).unwrap_or_default();
        format!("{:.3}", jiff::Timestamp::from_millisecond(ms).unwrap_or_default())
    }

    /// Access to a package for work that no client has asked for.
    fn own_access(&self, tenant: &Name, name: &str) -> NpmAccess {
        let caller = Caller::Node(self.artifacts.context().node_id);
        NpmAccess { caller, tenant: tenant.clone(), name: name.to_owned() }
    }
}
