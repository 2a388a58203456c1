//! End-to-end tests: real daemons, a real kernel mount, the programs people use.
//!
//! One binary, so that its tests share the machine by one lock. `DESIGN.md` says how to run the long versions.

#![allow(clippy::unwrap_used, reason = "all of this binary is test code, functions beside the tests included")]
#![allow(clippy::print_stdout, reason = "what a fault did is shown with a failed run")]

mod commands;
mod compatibility;
mod durability;
mod harness;
mod masters;
mod mount;
mod network;
mod nodes;
mod operations;
mod recovery;
mod security;
mod timing;
