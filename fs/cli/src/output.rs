//! Output of the commands: data, messages, tables and progress bars.

pub(crate) mod console;
mod journal;
mod modification_time;
mod progress;
mod reporter;
mod table;

pub(crate) use journal::LeveledStderr;
pub(crate) use modification_time::mtime;
pub(crate) use progress::Progress;
pub(crate) use reporter::ConsoleReporter;
pub(crate) use table::{number, plain_table};
