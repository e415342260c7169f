//! Settings of crates that do not depend on serde, for `#[serde(with)]`. Names, meaning and defaults are those of the
//! named type. Its other fields are not settings.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! foreign {
    ($(#[$doc:meta])* $name:ident, $path:path, { $($field:ident: $type:ty),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($field: $type),*
        }

        impl $name {
            pub fn serialize<S: Serializer>(value: &$path, output: S) -> Result<S::Ok, S::Error> {
                Serialize::serialize(&Self { $($field: value.$field),* }, output)
            }

            pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<$path, D::Error> {
                let settings: Self = Deserialize::deserialize(input)?;
                let mut value = <$path>::default();
                $(value.$field = settings.$field;)*
                Ok(value)
            }
        }

        impl Default for $name {
            fn default() -> Self {
                let default = <$path>::default();
                Self { $($field: default.$field),* }
            }
        }
    };
}

foreign!(
    /// Connections: `api::network::GrpcConfig`.
    Wire, api::network::GrpcConfig, {
    connect_timeout_ms: u64,
    keepalive_every_ms: u64,
    keepalive_timeout_ms: u64,
    call_timeout_ms: Option<u64>,
    streams_max: u32,
    stream_window_bytes: u32,
    connection_window_bytes: u32,
    headers_bytes_max: u32,
});

foreign!(
    /// Handshakes: `api::network::AcceptConfig`.
    Accept, api::network::AcceptConfig, {
    handshakes_max: usize,
    handshake_timeout_ms: u64,
});

foreign!(
    /// The Raft log: `storage::log::LogConfig`.
    Log, storage::log::LogConfig, {
    segment_bytes: u64,
});

foreign!(
    /// The reconcilers: `actors::ActorsConfig`.
    Actors, actors::ActorsConfig, {
    sweep_ms: u64,
    step_rows: u32,
});

foreign!(
    /// Certificates: `identity::AuthorityConfig`.
    Certificates, identity::AuthorityConfig, {
    authority_validity_ms: u64,
    certificate_validity_ms: u64,
    backdate_ms: u64,
});

foreign!(
    /// A store of images: `artifact::StoreConfig`.
    Store, artifact::StoreConfig, {
    chunk_bytes_max: u32,
    chunk_bytes_min: u32,
    blob_bytes_max: u64,
    uploads_max: usize,
    uploads_bytes_max: u64,
    upload_idle_ms: u64,
});

foreign!(
    /// Limits of the image format:
    ImageLimits, artifact::ImageLimits, {
    image_bytes_max: u64,
    entries_max: usize,
    directory_bytes_max: u64,
    entry_bytes_max: u64,
    total_bytes_max: u64,
    ratio_max: u64,
    ratio_free_bytes: u64,
    path_bytes_max: usize,
    descriptor_bytes_max: u64,
    descriptors_bytes_max: u64,
    wasm_section_bytes_max: u64,
    violations_max: usize,
});
