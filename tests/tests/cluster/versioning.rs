//! Versioning and object lock, through every interface.

mod compliance;
mod fixture;
mod lifecycle_rules;
mod mount;
mod rights;
