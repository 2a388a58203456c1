//! Integration tests of the storage node: the store in isolation, and the whole node over gRPC.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod damaged_log;
mod devices;
mod fixtures;
mod full_store;
mod manifest;
mod model;
mod packs;
mod scrub;
mod service;
mod store;
mod stores;
mod tables;

use std::ffi::{c_int, c_void};

/// Keeps C++ from registering the destructors of static objects. A dropped node closes its stores in the background,
/// and `RocksDB` aborts if the exiting process has destroyed its global mutexes by then.
#[allow(unsafe_code)]
// SAFETY: The signature is that of the C library's function, and no test depends on an exit handler.
#[unsafe(no_mangle)]
extern "C" fn __cxa_atexit(_destructor: *mut c_void, _object: *mut c_void, _library: *mut c_void) -> c_int {
    0
}
