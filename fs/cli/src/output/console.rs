//! Output of commands: data on standard output, messages on standard error.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_report::{ExitStatus, Failure, WARNING_PREFIX, escape, quote};
use serde::Serialize;
use tracing::Level;

use super::journal::LeveledStderr;

// Unit tests must get the same text with and without a terminal.
static STDOUT_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| !cfg!(test) && io::stdout().is_terminal());
static STDERR_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| !cfg!(test) && io::stderr().is_terminal());
static STOPS_AT_CLOSED_PIPE: AtomicBool = AtomicBool::new(false);

/// Makes a closed pipe end the command. It then exits with 0, so it must have no other work left.
pub(crate) fn stop_at_closed_pipe() {
    STOPS_AT_CLOSED_PIPE.store(true, Ordering::Relaxed);
}

/// Ignores a closed pipe by default, so that a command finishes its work and keeps its exit code.
fn written(result: io::Result<()>) -> Result<(), Failure> {
    match result.map_err(Failure::Output) {
        Err(failure) if failure.is_closed_pipe() && !STOPS_AT_CLOSED_PIPE.load(Ordering::Relaxed) => Ok(()),
        result => result,
    }
}

/// Formats a key or other user-supplied text for standard output: quoted on a terminal, unchanged in a pipe.
pub(crate) fn name(name: &str) -> Cow<'_, str> {
    if *STDOUT_IS_TERMINAL { quote(name) } else { name.into() }
}

/// Formats user-supplied text like [`name`], but for standard error.
pub(crate) fn name_in_message(name: &str) -> Cow<'_, str> {
    if *STDERR_IS_TERMINAL || name.is_empty() { quote(name) } else { name.into() }
}

/// Writes a line to standard output.
pub(crate) fn line(text: impl Display) -> Result<(), Failure> {
    written(write_line(io::stdout().lock(), *STDOUT_IS_TERMINAL, text))
}

/// Writes a line. On a terminal, escapes control characters, which unquoted text such as a daemon's error may contain.
fn write_line(mut out: impl Write, is_terminal: bool, text: impl Display) -> io::Result<()> {
    if is_terminal { writeln!(out, "{}", escape(&text.to_string(), &['\n', '\t'])) } else { writeln!(out, "{text}") }
}

/// Writes one value as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    written(serde_json::to_writer(&mut out, value).map_err(io::Error::from).and_then(|()| writeln!(out)))
}

/// Prints the result of a command: as one line of JSON, or as text.
pub(crate) fn print_result<D: Display>(
    as_json: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> D,
) -> Result<ExitStatus, Failure> {
    if as_json { json(value) } else { line(text()) }?;
    Ok(ExitStatus::Done)
}

/// Writes raw bytes to standard output. They are the work of their command, so a closed pipe ends it.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    io::stdout().lock().write_all(bytes).map_err(Failure::Output)
}

/// Flushes standard output.
pub(crate) fn flush() -> Result<(), Failure> {
    written(io::stdout().lock().flush())
}

/// Prints a message to standard error. Write errors are ignored, because they cannot be reported anywhere.
pub(crate) fn message(text: impl Display) {
    drop(write_line(io::stderr().lock(), *STDERR_IS_TERMINAL, text));
}

/// Passes on the standard error of a child process unchanged. Ignores write errors, like [`message`].
pub(crate) fn relay_errors(bytes: &[u8]) {
    drop(io::stderr().lock().write_all(bytes));
}

/// Prints a warning to standard error.
pub(crate) fn warning(text: impl Display) {
    message_at(Level::WARN, format_args!("{WARNING_PREFIX}{text}"));
}

/// Prints the error that ends the process.
pub(crate) fn fatal(text: impl Display) {
    message_at(Level::ERROR, text);
}

/// Like [`message`], with a priority for the journal.
fn message_at(level: Level, text: impl Display) {
    let mut lines = Vec::new();
    drop(write_line(&mut lines, *STDERR_IS_TERMINAL, text).and_then(|()| LeveledStderr(level).write_all(&lines)));
}

/// Returns true if standard error is a terminal, so that progress bars can be drawn.
pub(crate) fn can_draw_progress() -> bool {
    io::stderr().is_terminal()
}

/// Prints the error of `command` for one of several keys, and returns its exit code.
pub(crate) fn key_failure(command: &str, key: &str, failure: &Failure) -> ExitStatus {
    message(failure.report(&format!("{command} {}", name_in_message(key))));
    failure.exit_status()
}
