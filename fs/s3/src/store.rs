//! The gateway's access to the cluster.

mod caller;
mod download;
mod hash_queue;
mod listing;
mod memory;
mod public;
mod repetition;
mod settings;
mod shared;
mod upload;
mod versions;
mod write_plan;

pub(super) use caller::Caller;
pub(super) use listing::{Page, Query};
pub(super) use memory::{Budget, with_permit};
pub(super) use repetition::RepetitionCheck;
pub(crate) use shared::GatewayOptions;
pub(super) use shared::{REQUEST_DOCUMENTS_LIMIT_BYTES, SMALL_DOCUMENT_BYTES, Store};
pub(super) use upload::{Frames, RequestBody, SIZE_LIMIT_BYTES, UnreadBody};
pub(super) use versions::explain_version_change;
pub(super) use write_plan::{Contents, WritePlan};
