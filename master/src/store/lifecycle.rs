//! How a store is opened, founded and recovered, and what ends it.

mod failures;
mod foreign_folder;
mod founding;
pub(super) mod open;
#[cfg(test)]
mod open_tests;
pub(super) mod recover;
pub(super) mod recovery_plan;
mod removal;
pub(super) mod restore;
