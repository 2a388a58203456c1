//! Cairn's gRPC protocol: generated messages and services, typed ids and records, errors, transport and TLS.

mod backoff;
mod backup_numbers;
mod dial;
mod encryption;
mod erased;
mod host_name;
pub mod ids;
mod origin;
mod rate_limit;
pub mod records;
mod refusal;
pub mod security;
mod stats_versions;
pub mod storage;
pub mod text;
pub mod transport;
pub mod values;
mod version;

#[doc(hidden)]
pub use backoff::Backoff;
#[doc(hidden)]
pub use erased::{Erased, spawn, spawn_blocking};
pub use host_name::host_name;
#[doc(hidden)]
pub use origin::Origin;
pub use rate_limit::RateLimit;
pub use refusal::{QUOTA_EXCEEDED, Refusal, RefusalCause, SPACE_WAIT_LIMIT, WireRefusal, late_node};
pub use stats_versions::StatsVersions;
pub use version::{VERSION, build_version, check_release, older_release, set_commit};

/// Messages and services generated from `proto/cairn/v1`. These types are not validated.
#[allow(missing_docs, clippy::pedantic, clippy::large_enum_variant, unreachable_pub)]
pub mod wire {
    tonic::include_proto!("cairn.v1");
}

/// Maximum size of a gRPC message that carries no cells.
pub const MESSAGE_LIMIT_BYTES: usize = 4 << 20;

/// Maximum size of a value in the key-value service. Values are kept small because every master logs them.
pub const VALUE_LIMIT_BYTES: usize = 1 << 20;

/// Maximum size of a gRPC message that carries cells. It fits the largest cell frame or batch plus its envelope.
pub const BULK_MESSAGE_LIMIT_BYTES: usize = 16 << 20;

/// Maximum number of calls in a request to the `Batches` service.
#[doc(hidden)]
pub const BATCH_CALLS_LIMIT: usize = 128;

/// Maximum number of chunks in a request to the `ChunkBatches` service.
pub const BATCH_CHUNKS_LIMIT: usize = 256;

/// Maximum total length of the segments in a batch of rebuilds.
pub const BATCH_LIMIT_BYTES: u64 = 4 << 20;
