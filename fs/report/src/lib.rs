//! Errors and their exit codes, text formats, and the [`Reporter`] that receives warnings and progress. This crate
//! prints nothing.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod exit_status;
mod failure;
mod format;
mod keep_for;
mod key_loop;
mod quoting;
mod reporter;
mod secrets;

pub use exit_status::ExitStatus;
pub use failure::Failure;
#[doc(hidden)]
pub use format::duration_in_words;
pub use format::{
    duration, exact_duration, id_text, locality, master_state, node_state, plural, precise_time, setting_value, size,
    sort_by_name,
};
#[doc(hidden)]
pub use keep_for::KeepFor;
pub use key_loop::{KeyLoop, stops_every_command, stops_uploads};
pub use quoting::{escape, quote};
pub use reporter::{Counter, Reporter, WARNING_PREFIX};
#[doc(hidden)]
pub use secrets::hide_secrets;
