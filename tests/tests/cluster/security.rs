//! Credentials, access rights and audit logs.

mod access_keys;
mod private_names;
mod rpc_authorization;
