//! Priorities for the systemd journal, which stores a line without a `<priority>` prefix as information.

use std::io::{self, Write};
use std::sync::LazyLock;

use nix::sys::stat::fstat;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The device and inode of the stream that systemd connected to the journal.
static JOURNAL_STREAM: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("JOURNAL_STREAM").ok());

/// Standard error, for whole lines of one level.
pub(crate) struct LeveledStderr(pub(crate) Level);

impl Write for LeveledStderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if is_journal() {
            let prefix = priority(self.0).as_bytes();
            let parts: Vec<_> = lines.split_inclusive(|byte| *byte == b'\n').flat_map(|line| [prefix, line]).collect();
            io::stderr().write_all(&parts.concat())?;
        } else {
            io::stderr().write_all(lines)?;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

impl MakeWriter<'_> for LeveledStderr {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(*event.level())
    }
}

/// Returns true if standard error is the journal. A process with a redirected standard error inherits the variable too.
fn is_journal() -> bool {
    let Some(stream) = JOURNAL_STREAM.as_deref() else { return false };
    fstat(io::stderr()).is_ok_and(|file| stream == format!("{}:{}", file.st_dev, file.st_ino))
}

fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}
