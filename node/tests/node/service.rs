//! Tests of a whole node over gRPC, with a fake master.

mod cluster;
mod commands;
mod devices;
mod failed_devices;
mod full_node;
mod join;
mod malformed_input;
mod read;
mod rebuild;
mod relay;
mod repair;
mod trim;
mod write;
