//! The S3 gateway: serves S3 requests with the client library. `S3.md` describes the behaviour.
//!
//! Each module imports only from those below it.
//!
//! | module | job |
//! |---|---|
//! | `daemon` | the configuration, TLS, connections, metrics, startup and shutdown |
//! | `gateway` | takes an HTTP request through `s3s`, and logs it |
//! | `exchange` | one request: the callbacks of `s3s` for secrets, admission and operations |
//! | `buckets`, `uploads`, `objects` | the operations |
//! | `digest_repair` | `cairn fsck --repair-digest` |
//! | `request`, `response` | checks and corrections that `s3s` lacks |
//! | `store` | the client, the caller's rights, and the transfer and listing of objects |
//! | `model` | names, checksums, stored properties and conditions, without I/O |
//! | `error` | S3 errors |

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod buckets;
mod daemon;
mod digest_repair;
mod error;
mod exchange;
mod gateway;
mod model;
mod objects;
mod request;
mod response;
mod store;
mod uploads;

pub use daemon::config::{GatewayConfig, InvalidConfig};
pub use daemon::error::GatewayError;
pub use daemon::run;
pub use digest_repair::repair_digest;
pub use gateway::Gateway;
