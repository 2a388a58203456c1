//! Opening, bootstrapping, recovering and restoring a store, and detection of fatal errors.

mod fatal_errors;
mod cluster_check;
mod bootstrap;
pub(super) mod open;
#[cfg(test)]
mod open_tests;
pub(super) mod recover;
pub(super) mod recovery_plan;
mod removal;
pub(super) mod restore;
