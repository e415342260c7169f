//! Limits of decoded messages: the `max_decoding_message_size` of each client and server.

/// Largest request that the client port decodes, in bytes. It is above the limit of a command
/// (`raft.command_bytes_max`, 2 MiB), so that a command that is too large gets a proper rejection.
pub const REQUEST_BYTES_MAX: usize = 5 << 20;

/// Most memory for the items of all lists and maps in one decoded request, in bytes.
pub const DECODED_BYTES_MAX: usize = 32 << 20;

/// Largest answer that a client decodes, in bytes: a page of 500 resources.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Largest message of an agent's session in either direction, in bytes: 4,096 reports, or all
/// orders of a host.
pub const SESSION_BYTES_MAX: usize = 32 << 20;

/// Largest message between control nodes, in bytes. Raft entries are below 1 MiB each, and one
/// append contains several.
pub const PEER_BYTES_MAX: usize = 16 << 20;

/// Largest chunk of an image or snapshot, in bytes.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Largest message with one chunk, in bytes: the chunk and the other fields.
pub const CHUNK_MESSAGE_BYTES_MAX: usize = CHUNK_BYTES_MAX + (64 << 10);

/// Most documents in one `Apply`: the limit of a batch.
pub const DOCUMENTS_MAX: usize = model::limits::BATCH_MAX;

/// Most resource names in one `Watch`.
pub const WATCH_RESOURCES_MAX: usize = 500;

/// Longest wait for a host to call back for a command, or to continue a log in its next session. It covers a stall of
/// 30 s, and a new connection over a slow link.
pub const HOST_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(60);

/// Further time for a request about pods, for which the agent asks its Kubernetes several times.
pub const PODS_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(120);
