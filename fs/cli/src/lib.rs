//! The `cairn` command line; see `DESIGN.md`. Each module imports only those below it in this table.
//!
//! | module | contents |
//! |---|---|
//! | `parser` | parses the command line, and groups the help |
//! | `commands` | one module for each command or family of commands |
//! | `arguments` | the argument types that several commands accept |
//! | `keys` | lookups of versions, and hints about directories |
//! | `names` | resolves each name of a stored file, directory, prefix or pattern |
//! | `connection` | finds the cluster, and connects to it |
//! | `invocation` | runs a parsed command, and reports its failure |
//! | `logging` | the log options and formats |
//! | `output` | standard output, messages, tables and progress bars |
//! | `mount_description` | the cluster and the prefix that a mount shows |

mod arguments;
mod commands;
mod connection;
mod invocation;
mod keys;
mod logging;
mod mount_description;
mod names;
mod output;
mod parser;

#[cfg(fuzzing)]
pub use cairn_backup::fuzz_backup_list;

use std::process::ExitCode;

/// Parses the process's arguments, runs the command, and returns its exit code.
pub fn main() -> ExitCode {
    let arguments = match parser::parse(std::env::args_os()) {
        Ok(arguments) => arguments,
        Err(error) => return parser::report_usage(&error).into(),
    };
    arguments.invocation().run().into()
}
