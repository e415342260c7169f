//! Finishes an upload: verifies and validates it, stores it on a majority and registers it.
//!
//! Every node validates the image itself. A node that is asked to finish an invalid image removes
//! its copy, so no copy stays on any node.

use super::{Artifacts, ImageDescription, Item, errors, peers::Wanted};
use api::v1;
use artifact::{
    InspectError, StoreError,
    app_image::{Manifest, ValidImage, ValidationError},
};
use consensus::Ledger;
use futures::{StreamExt, stream::FuturesUnordered};
use model::{Caller, NodeId, RequestId};
use std::collections::BTreeMap;
use tokio::time::Instant;
use tonic::Status;

impl Artifacts {
    /// Finishes a tenant's upload, even if the caller disconnects. `operator` is the caller, if it may fetch the images
    /// that containers name.
    pub async fn finish_upload(
        &self,
        item: Item,
        (request_id, operator): (Option<RequestId>, Option<Caller>),
        deadline: Instant,
    ) -> Result<v1::FinishUploadResponse, Status> {
        self.inner.context.linearize(deadline).await?;
        if let Some(image) = self.image(&item)
            && let Some(size_bytes) = self.available_size(&item.tenant, &item.digest).await
        {
            // An earlier call may have been interrupted while only one node, perhaps another one,
            // had the image.
            let item = Item { size_bytes, ..item };
            let here = self.adopt(&item).await? || self.ensure(&item).await.is_ok();
            self.keep_at_majority(&item, (here, None)).await?;
            if here && image.containers.is_some() {
                let stored = Item::copy(&item.tenant, item.digest, size_bytes);
                let stored = stored.ok_or_else(errors::unknown_upload)?;
                self.with_containers(&stored, (None, operator.as_ref()), deadline).await?;
            }
            return Ok(v1::FinishUploadResponse { image: Some(image), warnings: Vec::new() });
        }
        let all = self.clone();
        let work = self.spawn(async move {
            let work = all.finish(
                item,
                (request_id, operator),
                (deadline, Instant::now() + crate::FINISH_TIME),
            );
            tokio::time::timeout(crate::FINISH_TIME, work).await
        });
        match work.await {
            Ok(Some(Ok(finished))) => finished,
            Ok(Some(Err(_elapsed))) => Err(errors::no_majority("finish the upload")),
            Ok(None) | Err(_) => Err(api::status::stopped()),
        }
    }

    /// The caller waits until `answer_by`.
    async fn finish(
        &self,
        item: Item,
        (request_id, operator): (Option<RequestId>, Option<Caller>),
        (answer_by, deadline): (Instant, Instant),
    ) -> Result<v1::FinishUploadResponse, Status> {
        let survey = self.resume(&item, deadline).await?;
        let item = Item { size_bytes: survey.size_bytes, ..item };
        if survey.sent < survey.size_bytes {
            return Err(api::status::upload_offset(survey.sent));
        }
        self.touch(&item.digest);
        let valid = self.valid_or_removed(&item).await?;
        let warnings = valid.warnings.iter().map(errors::warning).collect();
        let image = if valid.manifest.containers.is_empty() {
            let command = ImageDescription::of_app_image(&valid.manifest, &item, &BTreeMap::new())?
                .registration(&item.tenant);
            self.keep_at_majority(&item, (true, None)).await?;
            self.register(&item, request_id, command, deadline).await?
        } else {
            self.keep_at_majority(&item, (true, None)).await?;
            let known = (Some(valid.manifest), operator.as_ref());
            self.with_containers(&item, known, answer_by.min(deadline)).await?
        };
        Ok(v1::FinishUploadResponse { image: Some(image), warnings })
    }

    /// The registered image with its containers, or `IMAGE_FETCHING`.
    async fn with_containers(
        &self,
        item: &Item,
        known: (Option<Manifest>, Option<&Caller>),
        deadline: Instant,
    ) -> Result<v1::Image, Status> {
        match Box::pin(self.register_with_containers(item, known, deadline)).await? {
            Some((fetched, _)) => Err(errors::fetching_containers(fetched)),
            None => self.image(item).ok_or_else(errors::unknown_upload),
        }
    }

    /// Validates an image on this node. An invalid image is removed everywhere.
    async fn valid_or_removed(&self, item: &Item) -> Result<ValidImage, Status> {
        match self.validate(item).await {
            Ok(valid) => Ok(valid),
            Err(ValidationFailure::Invalid(status)) => {
                self.remove(item).await;
                self.reject_on_others(item).await;
                Err(status)
            }
            Err(ValidationFailure::OtherBytes(status)) => {
                self.reject_on_others(item).await;
                Err(status)
            }
            Err(ValidationFailure::Inconclusive(status)) => Err(status),
        }
    }

    /// Validates content that stays, whatever the result.
    pub(crate) async fn validated(&self, item: &Item) -> Result<ValidImage, Status> {
        self.validate(item).await.map_err(
            |(ValidationFailure::Invalid(status)
             | ValidationFailure::OtherBytes(status)
             | ValidationFailure::Inconclusive(status))| status,
        )
    }

    pub(crate) fn image(&self, item: &Item) -> Option<v1::Image> {
        let key = (item.tenant.clone(), model::Digest(*item.digest.as_bytes()));
        self.inner.context.ledger.read(|state| {
            let image = state.images.get(&key)?;
            Some(api::convert::package::image_to_proto(&item.tenant, image))
        })
    }

    /// Verifies, stores and validates an item whose bytes are all on this node.
    async fn validate(&self, item: &Item) -> Result<ValidImage, ValidationFailure> {
        let local = &self.inner.local;
        let blob = local.finish(item).await.map_err(|error| match error {
            StoreError::DigestMismatch { .. } => {
                ValidationFailure::OtherBytes(errors::of_store(error))
            }
            error => ValidationFailure::Inconclusive(errors::of_store(error)),
        })?;
        super::lock(&self.inner.verified).insert(item.digest, Instant::now());
        if blob.size_bytes != item.size_bytes {
            return Err(ValidationFailure::Inconclusive(errors::unknown_upload()));
        }
        let party = node_core::limits::QuotaOwner::Tenant(item.tenant.clone());
        let turn =
            self.context().turns.images.wait(&party, 1, Instant::now() + self.finish_limit(item));
        let _turn = turn.await.map_err(ValidationFailure::Inconclusive)?;
        match self.inner.inspector.validate(&local.store, &item.digest).await {
            Ok(valid) => Ok(valid),
            Err(InspectError::Invalid(ValidationError::Violations(violations))) => {
                Err(ValidationFailure::Invalid(errors::layout(&violations)))
            }
            Err(InspectError::Store(error)) => {
                Err(ValidationFailure::Inconclusive(errors::of_store(error)))
            }
            Err(error) => {
                tracing::error!(%error, digest = %item.digest, "could not read an image");
                Err(ValidationFailure::Inconclusive(api::status::fault()))
            }
        }
    }

    /// Asks the other voters to verify and store an item. `here` says whether this node has it. With a `holder`, the
    /// item is content of a repository, which they fetch from there. Returns when a majority has it.
    pub(crate) async fn keep_at_majority(
        &self,
        item: &Item,
        (here, holder): (bool, Option<NodeId>),
    ) -> Result<(), Status> {
        let voters = self.voters();
        let mut there = if here { voters.own } else { 0 };
        let mut finishing = FuturesUnordered::new();
        for id in voters.others {
            let (all, item) = (self.clone(), item.clone());
            finishing.push(self.spawn(async move { all.finish_at(id, &item, holder).await }));
        }
        while there < voters.majority {
            match finishing.next().await {
                Some(Ok(Some(Ok(true)))) => there += 1,
                Some(Ok(Some(Err(error)))) => {
                    tracing::debug!(%error, "a node did not store an image");
                }
                Some(_) => {}
                None => return Err(errors::no_majority("keep the image")),
            }
        }
        Ok(())
    }

    /// Asks all other nodes to remove their uploads of an item.
    async fn reject_on_others(&self, item: &Item) {
        let voters = self.voters();
        let rejected = Item { size_bytes: 0, ..item.clone() };
        let mut telling: FuturesUnordered<_> =
            voters.others.iter().map(|id| self.finish_at(*id, &rejected, None)).collect();
        let told = async { while telling.next().await.is_some() {} };
        // On an unreachable node the upload expires.
        if tokio::time::timeout(crate::ASK_TIME, told).await.is_err() {
            tracing::warn!(
                digest = %item.digest,
                "a rejected upload stays on some nodes until it expires"
            );
        }
    }

    async fn adopt(&self, item: &Item) -> Result<bool, Status> {
        let is_valid = self.is_valid(&item.digest).await.unwrap_or(false);
        Ok(is_valid && self.inner.local.adopt(item).await.map_err(errors::of_store)?)
    }

    async fn remove(&self, item: &Item) {
        let needed = self.is_used(&item.digest);
        if let Err(error) = self.inner.local.remove(item, needed).await {
            tracing::warn!(%error, digest = %item.digest, "could not remove a rejected upload");
        }
    }

    /// Finishes an item at another node's request. Returns whether this node has a complete and
    /// valid copy; an invalid one is removed. An item without a size is one that the other node has rejected.
    pub(crate) async fn finish_for_node(&self, item: &Item) -> Result<bool, Status> {
        if item.size_bytes == 0 {
            // Stored content is another tenant's.
            self.inner.local.remove(item, true).await.map_err(errors::of_store)?;
            return Ok(false);
        }
        self.touch(&item.digest);
        let held = self.stored_part(item).await?;
        if held.sent < item.size_bytes && !self.adopt(item).await? {
            let from: Vec<_> = match held.size_bytes {
                // This node never had the upload, or removed it as invalid. So fetch it only from
                // nodes with a complete copy.
                0 => self.holders(item).await,
                _ => self.voters().others.into_iter().collect(),
            };
            if let Err(error) =
                self.fetch_from_any((item, Wanted::Content), &from, item.size_bytes).await
            {
                // The other voters have finished or rejected the upload, so this partial copy is
                // useless. If the image was registered, repair fetches it.
                tracing::debug!(
                    digest = %item.digest,
                    %error,
                    "removed a partial copy of an upload"
                );
                self.inner.local.remove(item, true).await.map_err(errors::of_store)?;
                return Ok(false);
            }
        }
        match self.validate(item).await {
            Ok(_valid) => Ok(true),
            Err(ValidationFailure::OtherBytes(_)) => Ok(false),
            Err(ValidationFailure::Invalid(_)) => {
                self.remove(item).await;
                Ok(false)
            }
            Err(ValidationFailure::Inconclusive(status)) => Err(status),
        }
    }
}

/// Why the validation of an upload failed.
enum ValidationFailure {
    /// The content is not a valid image.
    Invalid(Status),
    /// The bytes do not match the digest. The upload is removed; stored content with that digest is another's.
    OtherBytes(Status),
    /// The check itself failed.
    Inconclusive(Status),
}
