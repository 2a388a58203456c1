//! The master's view of the storage nodes: their records, their health, and the commands sent to them.

mod absent_chunks;
mod admissions;
mod client;
mod commands;
mod device_space;
mod events;
mod grpc_client;
mod health;
mod heartbeat_schedule;
mod intent;
mod join_decision;
mod joined_nodes;
mod manager;
mod member;
mod membership;
mod place_state;
mod segment_tokens;
mod table;
#[cfg(test)]
mod tests;

pub use absent_chunks::AbsentChunks;
pub use admissions::Admissions;
pub use client::NodeClient;
pub use commands::{ALL_SESSIONS, NodeCommandError, NodeCommands};
pub use grpc_client::GrpcNodeClient;
pub use health::{DamagedChunk, Health, NodeTiming};
pub use intent::{Intent, decide_intent};
pub use join_decision::{JoinDecision, decide_join};
pub use manager::{Nodes, ReviewStatus};
pub use member::Member;
pub use place_state::{PlaceState, PlaceStates};
pub use segment_tokens::SegmentTokens;
pub use table::NodeTable;
