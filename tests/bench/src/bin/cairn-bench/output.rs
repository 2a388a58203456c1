use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use cairn_tests::binary::profile_directory;

/// Saves a report and prints it. The directory defaults to `bench` next to this executable.
pub(crate) fn publish(
    given: Option<PathBuf>,
    markdown: &str,
    write: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let directory = given.unwrap_or_else(|| profile_directory().join("bench"));
    write(&directory)?;
    writeln!(io::stdout(), "\n{markdown}\nreport written to {}", directory.display())
}

/// Prints one line of progress output.
pub(crate) fn show(line: fmt::Arguments<'_>) {
    writeln!(io::stdout(), "{line}").expect("cannot write to standard output");
}
