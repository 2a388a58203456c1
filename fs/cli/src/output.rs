//! Output, errors and exit codes of the commands.

pub(crate) mod console;
mod exit_status;
mod failure;
mod format;
mod journal;
mod progress;
mod quoting;

pub(crate) use exit_status::ExitStatus;
pub(crate) use failure::Failure;
pub(crate) use format::{
    duration, exact_duration, id_text, locality, master_state, node_state, number, plain_table, plural, precise_time,
    setting_value, size, sort_by_name,
};
pub(crate) use journal::LeveledStderr;
pub(crate) use progress::Progress;
pub(crate) use quoting::{escape, quote};
