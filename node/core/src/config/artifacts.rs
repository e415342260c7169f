//! Limits for images on one control node.

mod credential_helper;

pub use credential_helper::CredentialHelperConfig;

use serde::{Deserialize, Serialize};

/// Limits for images on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ArtifactsConfig {
    /// An image may be this large. The limit is 1 GiB.
    pub image_bytes_max: u64,
    /// A chunk of an upload or download may be this large. The limit is 1 MiB.
    pub chunk_bytes_max: u32,
    /// Each chunk of an upload but the last must be at least this large.
    pub chunk_bytes_min: u32,
    /// The node takes this many uploads at once.
    pub uploads_max: usize,
    /// The declared sizes of all uploads may add up to this.
    pub uploads_bytes_max: u64,
    /// An upload that gets no chunk for this long is deleted.
    pub upload_idle_ms: u64,
    /// A transfer without progress for this long is aborted.
    pub stall_ms: u64,
    /// The node serves this many downloads to agents at once, and as many to operators and nodes. Further agents wait,
    /// and others are rejected: docs/network-access.md#use-a-slow-link.
    pub downloads_max: usize,
    /// Registered images are compared with the disk at this interval.
    pub sweep_ms: u64,
    /// The node looks for missing images this long after the state has changed.
    pub settle_ms: u64,
    /// Each image is compared with its digest at this interval.
    pub verify_every_ms: u64,
    /// An image that no tenant has registered is kept for this time.
    pub unused_grace_ms: u64,
    /// A layer or other blob of a repository may be this large.
    pub content_bytes_max: u64,
    /// Content of a repository is kept for this time if no tag or manifest refers to it.
    pub content_unused_ms: u64,
    /// Images may be fetched without HTTPS from these registries, each written as `host[:port]`.
    pub http_registries: Vec<String>,
    /// These programs renew the logins of other registries. Each has a `program`, its `tenants` (or `"*"`), its
    /// `registries` and optionally `env`: docs/containers.md#renew-logins-that-expire.
    pub credential_helpers: Vec<CredentialHelperConfig>,
}

impl Default for ArtifactsConfig {
    fn default() -> Self {
        Self {
            image_bytes_max: 1 << 30,
            chunk_bytes_max: 1 << 20,
            chunk_bytes_min: 64 << 10,
            uploads_max: 32,
            uploads_bytes_max: 4 << 30,
            upload_idle_ms: 600_000,
            stall_ms: 60_000,
            downloads_max: 64,
            sweep_ms: 30_000,
            settle_ms: 500,
            verify_every_ms: 24 * 60 * 60 * 1_000,
            unused_grace_ms: 600_000,
            content_bytes_max: 64 << 30,
            content_unused_ms: 7 * 24 * 60 * 60 * 1_000,
            http_registries: Vec::new(),
            credential_helpers: Vec::new(),
        }
    }
}

impl ArtifactsConfig {
    /// Largest chunk, in bytes: the setting, limited by the message size.
    pub fn chunk_bytes(&self) -> u32 {
        let most = u32::try_from(api::limits::CHUNK_BYTES_MAX).unwrap_or(u32::MAX);
        self.chunk_bytes_max.clamp(1, most)
    }

    /// The limits of the blob store. It accepts parts of chunks, which occur when a copy catches
    /// up, and has room for copies of registered images beside the uploads.
    pub fn store(&self) -> artifact::StoreConfig {
        artifact::StoreConfig {
            chunk_bytes_max: self.chunk_bytes(),
            chunk_bytes_min: 1,
            blob_bytes_max: self.content_bytes_max.max(self.image_bytes_max),
            uploads_max: self.uploads_max.saturating_mul(2),
            uploads_bytes_max: self
                .uploads_bytes_max
                .saturating_add(self.content_bytes_max.saturating_mul(4)),
            upload_idle_ms: self.upload_idle_ms,
        }
    }
}
