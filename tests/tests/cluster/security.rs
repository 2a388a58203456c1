//! Credentials, access rights and audit logs.

mod access_keys;
mod enable_tls;
mod private_names;
mod rpc_authorization;
