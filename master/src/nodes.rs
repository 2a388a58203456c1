//! The master's view of the storage nodes: their records, their health, and the commands sent to them.

mod absent_chunks;
mod activity;
mod admissions;
mod beats;
mod client;
mod device_room;
mod events;
mod grpc_client;
mod health;
mod intending;
mod intent;
mod joining;
mod manager;
mod member;
mod newcomers;
mod orders;
mod place_state;
mod polling;
mod registering;
mod review;
mod scrubs;
mod segment_tokens;
mod table;
#[cfg(test)]
mod tests;

pub use absent_chunks::AbsentChunks;
pub use admissions::Admissions;
pub use client::NodeClient;
pub use grpc_client::GrpcNodeClient;
pub use health::{DamagedChunk, Health, NodeTiming};
pub use intent::{Intent, decide_intent};
pub use joining::{JoinDecision, decide_join};
pub use manager::Nodes;
pub use member::Member;
pub use orders::{EVERY_SESSION, OrderError, Orders};
pub use place_state::{PlaceState, PlaceStates};
pub use review::ReviewStatus;
pub use segment_tokens::SegmentTokens;
pub use table::NodeTable;
