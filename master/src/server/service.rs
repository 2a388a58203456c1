//! The gRPC services of a master. Each handler validates its request, calls a manager, and maps errors to gRPC
//! statuses.

mod access;
mod admin;
mod command_log;
mod connectivity;
mod detach_on_drop;
mod directories;
mod history;
mod kv;
mod locks;
mod metadata;
mod node_admin;
mod quotas;
mod registry;
mod request_gate;
mod reservations;
mod sender;
mod settings;

pub(crate) use access::AccessService;
pub(crate) use admin::AdminService;
pub(crate) use connectivity::ConnectivityService;
pub(crate) use directories::DirectoryService;
pub(crate) use history::HistoryService;
pub(crate) use kv::KeyValueService;
pub(crate) use locks::LockService;
pub(crate) use metadata::MetadataService;
pub(crate) use node_admin::NodeAdminService;
pub(crate) use quotas::QuotaService;
pub(crate) use registry::RegistryService;
pub(crate) use reservations::ReservationService;
pub(crate) use settings::SettingsService;
