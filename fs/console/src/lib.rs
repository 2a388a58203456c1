//! The web console: the pages in `assets/`, and the HTTP routes that they call. A gateway runs it on a second port.
//!
//! The gateway's own client only reads, in `accounts` and `lookups`. Every route gets a client that acts as the
//! signed-in access key, so the masters decide what it may do. Each module imports only from those below it.
//!
//! | module | job |
//! |---|---|
//! | `server` | authenticates a request, runs its route, and adds the security headers |
//! | `routes`, `assets` | the table of the routes, and the embedded pages |
//! | `api` | the routes |
//! | `call` | the signed-in user of a request, and the state that requests share |
//! | `accounts`, `clients`, `sign_in_limit` | the check of secrets and tokens; each user's client; failed sign-ins |
//! | `lookups` | buckets and unfinished uploads, which S3 also reads for its callers |
//! | `token`, `points`, `input`, `reply`, `clock`, `error`, `error_page`, `zip` | formats, without any request |

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod accounts;
mod api;
mod assets;
mod call;
mod clients;
mod clock;
mod error;
mod error_page;
mod input;
mod lookups;
mod messages;
mod points;
mod reply;
mod routes;
mod server;
mod sign_in_limit;
mod token;
mod zip;

pub use server::start;
