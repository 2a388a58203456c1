//! The S3 gateway: serves S3 requests with the client library. `fs/docs/reference/s3.md` describes the behaviour.
//!
//! Each module imports only from those below it.
//!
//! | module | job |
//! |---|---|
//! | `for_console` | the items that the web console uses |
//! | `daemon` | the configuration, TLS, connections, metrics, startup and shutdown |
//! | `gateway` | responds to an HTTP request in time, and logs it |
//! | `link_page` | the page for a presigned URL that fails in a browser |
//! | `exchange` | one request: its authentication, its admission, and its way through `s3s` to an operation |
//! | `cors`, `forms`, `buckets`, `uploads`, `objects`, `health` | the operations |
//! | `webhooks` | sends event notifications |
//! | `digest_repair` | `cairn fsck --repair-digest` |
//! | `request`, `response` | signatures, bodies, unsupported features, and corrections to the output of `s3s` |
//! | `store` | the client, the caller's rights, bucket settings, and the transfer and listing of objects |
//! | `model` | names, checksums, stored properties, conditions, policies and rules, without I/O |
//! | `outage` | detects that the masters are unreachable |
//! | `error` | S3 errors |

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod buckets;
mod cors;
mod daemon;
mod digest_repair;
mod error;
mod exchange;
#[doc(hidden)]
pub mod for_console;
mod forms;
#[cfg(any(test, fuzzing))]
mod fuzz_target;
mod gateway;
mod health;
mod link_page;
mod model;
mod objects;
mod outage;
mod request;
mod response;
mod store;
mod uploads;
mod webhooks;

#[doc(hidden)]
pub use cairn_client::WritePath;
pub use daemon::config::{GatewayConfig, InvalidConfig};
#[doc(hidden)]
pub use daemon::declared::{Declarations, Declared};
pub use daemon::error::GatewayError;
pub use daemon::run;
#[doc(hidden)]
pub use daemon::run_declaring;
#[doc(hidden)]
pub use daemon::tls::certificate_warning;
pub use digest_repair::repair_digest;
#[cfg(any(test, fuzzing))]
pub use fuzz_target::fuzz_request;
pub use gateway::Gateway;
