//! The gateway's access to the cluster.

mod caller;
mod download;
mod listing;
mod memory;
mod shared;
mod upload;
mod write_plan;

pub(super) use caller::Caller;
pub(super) use listing::{Page, Query};
pub(super) use memory::with_permit;
pub(crate) use shared::GatewayOptions;
pub(super) use shared::Store;
pub(super) use upload::{RequestBody, SIZE_LIMIT_BYTES};
pub(super) use write_plan::{Contents, WritePlan};
