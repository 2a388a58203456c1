//! End-to-end tests with real daemons, real kernel mounts and common applications.
//!
//! The tests form one binary so that they are linked once. `DESIGN.md` explains how to run them at full size.

#![allow(clippy::unwrap_used, reason = "the whole binary is test code, including its helper functions")]
#![allow(clippy::print_stdout, reason = "the effects of injected faults are printed when a test fails")]

mod advice;
mod alone;
mod commands;
mod compatibility;
mod console;
mod durability;
mod history;
mod masters;
mod model;
mod mount;
mod network;
mod nodes;
mod operations;
mod pools;
mod queues;
mod recovery;
mod s3;
mod s3_daemon;
mod security;
mod timing;
mod versioning;
