//! Shared support for daemons: configuration files, startup checks, processes and signals, and the log filter.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

pub mod config_file;
mod credentials_directory;
mod failures;
mod http_address;
pub mod log_filter;
pub mod memory;
pub mod process;
pub mod startup_checks;

#[cfg(feature = "s3")]
pub use cairn_s3::certificate_warning;
pub use credentials_directory::CredentialsDirectory;
#[cfg(feature = "s3")]
pub use failures::gateway_failure;
pub use failures::open_failure;
pub use http_address::{HttpError, RELAY_HEADER, http_addresses, is_from_this_host};
