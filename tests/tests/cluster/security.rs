//! Credentials, access rights and audit logs.

mod access_keys;
mod modes;
mod private_names;
mod rpc_authorization;
