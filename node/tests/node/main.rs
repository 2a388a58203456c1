//! Integration tests of the storage node: the store in isolation, and the whole node over gRPC.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod damaged_log;
mod devices;
mod fixtures;
mod full_store;
mod manifest;
mod model;
mod scrub;
mod service;
mod store;
mod stores;
mod tables;
