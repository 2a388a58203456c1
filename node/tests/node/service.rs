//! Tests of a whole node over gRPC, with a fake master.

mod cluster;
mod devices;
mod garbage;
mod joining;
mod mending;
mod orders;
mod reading;
mod rebuilding;
mod relaying;
mod writing;
