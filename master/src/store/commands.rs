//! Log commands and their outcomes.

pub(super) mod command;
pub(super) mod operation;
pub(super) mod outcome;
pub(super) mod proposal;
pub(super) mod recent_commands;
