//! The gRPC services of a master. Each handler validates its request, calls a manager, and maps errors to gRPC
//! statuses.

mod access;
mod admin;
mod command_log;
mod detach_on_drop;
mod kv;
mod metadata;
mod node_admin;
mod raft;
mod registry;
mod request_gate;
mod settings;

pub use access::AccessService;
pub use admin::AdminService;
pub use kv::KeyValueService;
pub use metadata::MetadataService;
pub use node_admin::NodeAdminService;
pub use raft::RaftService;
pub use registry::RegistryService;
pub use settings::SettingsService;
