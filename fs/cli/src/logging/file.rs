//! Rotation of a daemon's log file, and the display of its last lines.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

/// Size above which a log is rotated when its daemon starts. One old log is kept.
const ROTATION_BYTES: u64 = 16 << 20;

/// Opens a daemon's log for appending, and returns the file and its current length. Creates a missing directory and
/// rotates an oversized log first.
pub(crate) fn open_log(path: &Path) -> io::Result<(File, u64)> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let open = || File::options().create(true).append(true).open(path);
    let log = open()?;
    let length = log.metadata()?.len();
    if length <= ROTATION_BYTES {
        return Ok((log, length));
    }
    fs::rename(path, path.with_extension("log.old"))?;
    Ok((open()?, 0))
}

/// Number of log lines shown when a daemon fails.
const SHOWN_LINES: usize = 10;
/// Number of bytes read from the end of the log to find its last lines.
const READ_BYTES: u64 = 16 << 10;

/// Returns the last lines after offset `from` in the log at `path`, indented for display.
pub(crate) fn log_tail(path: &Path, from: u64) -> String {
    match read_tail(path, from, READ_BYTES) {
        Ok(end) => last_lines(&String::from_utf8_lossy(&end)),
        Err(error) => format!("  (cannot read the log: {error})"),
    }
}

/// Reads at most `limit_bytes` from the end of a file, starting no earlier than offset `from`.
pub(crate) fn read_tail(path: &Path, from: u64, limit_bytes: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(from.max(length.saturating_sub(limit_bytes))))?;
    let mut end = Vec::new();
    file.take(limit_bytes).read_to_end(&mut end)?;
    Ok(end)
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
    if shown.is_empty() {
        return "  (nothing was written)".to_owned();
    }
    shown.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;
    use std::fs::File;
    use std::io::Write;

    use super::{ROTATION_BYTES, log_tail, open_log};

    #[test]
    fn log_is_rotated_above_its_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node-1.log");
        open_log(&path).unwrap().0.write_all(b"line\n").unwrap();
        assert_eq!(open_log(&path).unwrap().1, 5);
        File::options().append(true).open(&path).unwrap().set_len(ROTATION_BYTES + 1).unwrap();
        assert_eq!(open_log(&path).unwrap().1, 0);
        assert_eq!(directory.path().join("node-1.log.old").metadata().unwrap().len(), ROTATION_BYTES + 1);
        assert_eq!(path.metadata().unwrap().len(), 0);
    }

    #[test]
    fn only_the_last_lines_of_this_run_are_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut text = "of an earlier run\n".to_owned();
        let from = text.len() as u64;
        (1..=12).for_each(|number| writeln!(text, "line {number}").unwrap());
        std::fs::write(file.path(), &text).unwrap();
        let tail = log_tail(file.path(), from);
        assert!(tail.starts_with("  line 3\n") && tail.ends_with("  line 12"), "{tail}");
        let all = log_tail(file.path(), from + 70);
        assert!(!all.contains("earlier"), "{all}");
    }

    #[test]
    fn empty_or_missing_log_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(log_tail(file.path(), 0).contains("nothing was written"));
        assert!(log_tail(&file.path().join("no"), 0).contains("cannot read the log"));
    }
}
