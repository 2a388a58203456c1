//! Parses the command line, and reports usage errors.

mod command_groups;
mod leading_options;
mod single_dashes;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

use cairn_report::{ExitStatus, hide_secrets};
use clap::{CommandFactory, FromArgMatches};

use crate::commands::{Arguments, translate_mount_arguments};
use crate::output::console;

/// Parses a command line that begins with the program's name.
pub(crate) fn parse(line: impl IntoIterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let cairn = command_groups::with_grouped_help(Arguments::command());
    let line = leading_options::move_after_subcommand(translate_mount_arguments(line), &cairn);
    let line = single_dashes::double_in_find(line, &cairn);
    Arguments::from_arg_matches_mut(&mut cairn.try_get_matches_from(line)?)
}

/// Prints a usage error. Redacts private keys, because clap quotes the invalid argument.
pub(crate) fn report_usage(error: &clap::Error) -> ExitStatus {
    let text = error.to_string();
    let redacted = hide_secrets(&text);
    // clap reports `--help` and `--version` as errors; `exit` prints them to standard output and exits with 0.
    if !error.use_stderr() || redacted == text {
        error.exit();
    }
    console::message(format_args!(
        "{redacted}An argument looks like a private key or a password and was redacted. Pass the path of the key \
         file instead."
    ));
    ExitStatus::Usage
}
