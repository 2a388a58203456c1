//! Versioning and object lock, through every interface.

mod fixture;
mod lifecycle_rules;
