//! Versioning and object lock, through every interface.

mod commands;
mod compliance;
mod fixture;
mod lifecycle_rules;
mod maintenance;
mod mount;
mod recovery;
mod rights;
