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

use std::ffi::OsString;
use std::process::ExitCode;

use cairn_daemon::process::{KEEPER_ARGUMENT, keep_command};
use cairn_report::ExitStatus;

use invocation::Invocation;

/// Parses the process's arguments, runs the command, and returns its exit code.
pub fn main() -> ExitCode {
    let line: Vec<OsString> = std::env::args_os().collect();
    // A queue's worker starts a keeper for each file, so this avoids the cost of building the parser.
    if let [_, first, program, arguments @ ..] = &line[..]
        && first == KEEPER_ARGUMENT
    {
        let (program, arguments) = (program.clone(), arguments.to_vec());
        let keep = async move { keep_command(&program, &arguments).await.map(|()| ExitStatus::Done) };
        return Invocation::new("queue run", keep).single_threaded().run().into();
    }
    let arguments = match parser::parse(line) {
        Ok(arguments) => arguments,
        Err(error) => return parser::report_usage(&error).into(),
    };
    arguments.invocation().run().into()
}
