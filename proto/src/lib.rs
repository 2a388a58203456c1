//! The gRPC contract of Cairn: generated messages, typed ids, and what a refusal carries.

pub mod ids;
mod rate_limit;
pub mod records;
mod refusal;
pub mod security;
mod stats_versions;
pub mod storage;
pub mod transport;
pub mod values;

pub use rate_limit::RateLimit;
pub use refusal::{Refusal, WireRefusal, late_node};
pub use stats_versions::StatsVersions;

/// Messages and services generated from `proto/cairn/v1`. Nothing in here is checked yet.
#[allow(missing_docs, clippy::pedantic, clippy::large_enum_variant, unreachable_pub)]
pub mod wire {
    tonic::include_proto!("cairn.v1");
}

/// Version of all programs of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Bytes that one gRPC message may have on any service but the bulk ones.
pub const MESSAGE_LIMIT_BYTES: usize = 4 << 20;

/// Bytes that a value of the key-value service may have: all values go through the log of every master.
pub const VALUE_LIMIT_BYTES: usize = 1 << 20;

/// Bytes that one gRPC message with cells may have: the largest cell frame, or a batch, and its envelope.
pub const BULK_MESSAGE_LIMIT_BYTES: usize = 16 << 20;
