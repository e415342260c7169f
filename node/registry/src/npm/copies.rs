//! Reads the metadata of packages, and copies that of those which the tenant has not published.

use super::{
    NpmAccess, NpmStore, is_copy,
    tarballs::Uninspected,
    upstream::{failed, url_in},
};
use artifact::npm::{NpmDocument, Packument};
use model::State;
use node_core::{blocking::aside, limits::WorkPermit};
use std::sync::Arc;
use tokio::time::timeout_at;
use tonic::Status;

impl NpmStore {
    /// The metadata of a package with versions, and the turn for its memory. A copy is also served while its registry
    /// fails or hangs. With `must_ask` that registry is asked even if the copy is recent.
    pub async fn package(
        self: &Arc<Self>,
        at: &NpmAccess,
        must_ask: bool,
    ) -> Result<(Packument, WorkPermit), Status> {
        let mut state = self.state().await?;
        let is_foreign = at.is_foreign(&state)?;
        if is_copy(&state, &at.tenant, &at.repository())
            && let Some(refresh) = self.refresh(at, must_ask)
        {
            self.refreshes.wait_for_copy(&at.tenant, &refresh).await;
            state = self.state().await?;
        }
        let Some(found) = self.load(&state, at).await? else {
            if is_foreign && Box::pin(self.copy(&state, at)).await? {
                return Box::pin(self.first_copy(at)).await;
            }
            return Err(at.missing());
        };
        // Earlier releases did not look for shrinkwrap files.
        if !is_foreign
            && !Uninspected::of(&found.0, &state, at).is_empty()
            && let Some(refresh) = self.refresh(at, false)
        {
            drop(found);
            _ = timeout_at(self.deadline(), refresh.ended.cancelled()).await;
            return self.reload(at).await;
        }
        Ok(found)
    }

    /// Completes a package that has just been copied.
    async fn first_copy(&self, at: &NpmAccess) -> Result<(Packument, WorkPermit), Status> {
        self.refreshes.note_fresh(at);
        let state = self.state().await?;
        let found = self.load(&state, at).await?.ok_or_else(|| at.missing())?;
        let uninspected = Uninspected::of(&found.0, &state, at);
        if uninspected.is_empty() {
            return Ok(found);
        }
        drop(found);
        self.inspect((&state, at), uninspected).await;
        self.reload(at).await
    }

    /// The stored metadata with its turn; `None` if it has no version.
    pub(super) async fn load(
        &self,
        state: &State,
        at: &NpmAccess,
    ) -> Result<Option<(Packument, WorkPermit)>, Status> {
        let turn = self.turn(&at.tenant, &at.repository(), 0).await?;
        let package = self.stored((state, &turn), &at.tenant, &at.repository()).await?;
        Ok(package.filter(|package| !package.versions.is_empty()).map(|package| (package, turn)))
    }

    async fn reload(&self, at: &NpmAccess) -> Result<(Packument, WorkPermit), Status> {
        let state = self.state().await?;
        self.load(&state, at).await?.ok_or_else(|| at.missing())
    }

    /// Stores the metadata of the first registry that has the package. One that fails is not passed over: the next might
    /// have another package of that name.
    pub(super) async fn copy(&self, state: &State, at: &NpmAccess) -> Result<bool, Status> {
        for registry in state.npm_registries(&at.tenant) {
            let url = url_in(registry, &at.name.replace('/', "%2f"))?;
            let Some((text, size)) = self.get(&at.tenant, registry, url).await? else { continue };
            let turn = self.turn(&at.tenant, &at.repository(), size).await?;
            let (other, turn) = aside(move || (NpmDocument::of_registry(text), turn)).await?;
            let other = other.map_err(|error| failed(registry, error))?;
            if other.is_unpublished() {
                return Ok(false);
            }
            let registry = registry.clone();
            let copy = move |package: &mut Packument, served: &dyn Fn(&str) -> bool| {
                // The tenant may have published or removed the name meanwhile.
                if package.is_closed() {
                    return Ok(());
                }
                package.source.clone_from(&registry.address);
                package.copy(&other, served).map_err(|error| failed(&registry, error))
            };
            return self.change((at, &turn), None, copy).await.map(|()| true);
        }
        Ok(false)
    }
}
