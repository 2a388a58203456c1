//! The gRPC services of a master. Each handler validates its request, calls a manager, and maps errors to gRPC
//! statuses.

mod access;
mod admin;
mod command_log;
mod detach_on_drop;
mod kv;
mod metadata;
mod node_admin;
mod registry;
mod request_gate;
mod settings;

pub(crate) use access::AccessService;
pub(crate) use admin::AdminService;
pub(crate) use kv::KeyValueService;
pub(crate) use metadata::MetadataService;
pub(crate) use node_admin::NodeAdminService;
pub(crate) use registry::RegistryService;
pub(crate) use settings::SettingsService;
