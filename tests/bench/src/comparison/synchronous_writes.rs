//! Detection of writes that are durable without a sync call: the file was opened with `O_SYNC` or `O_DSYNC`, or it has
//! the attribute S (`chattr +S`). Calls are in the format of `strace -y`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_tests::command_output::CommandOutput;

use super::system_error::SystemError;

const LSATTR_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true if `calls` open a file for synchronous writes, and write to it.
pub(super) fn writes_with_sync_flag(calls: &[&str]) -> bool {
    let written = written_paths(calls);
    calls.iter().filter_map(|call| path_opened_with_sync_flag(call)).any(|path| written.contains(path))
}

/// Returns true if `calls` write to a file that has the attribute S. Fails if the file system has no attributes.
pub(super) fn writes_with_sync_attribute(calls: &[&str]) -> Result<bool, SystemError> {
    for path in written_paths(calls).into_iter().filter(|path| path.is_file()) {
        let listed = CommandOutput::run(Command::new("lsattr").arg(path), LSATTR_TIMEOUT);
        if !listed.succeeded() {
            return Err(SystemError::failed("cannot read file attributes", &listed));
        }
        if lists_sync_attribute(&listed.text()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn written_paths<'trace>(calls: &[&'trace str]) -> BTreeSet<&'trace Path> {
    calls.iter().filter_map(|call| written_path(call)).collect()
}

/// Parses a successful call such as `write(3</a/b>, ""..., 9) = 9`.
fn written_path(call: &str) -> Option<&Path> {
    let (name, arguments) = call.split_once('(')?;
    let written_bytes: u64 = call.rsplit_once("= ")?.1.parse().ok()?;
    descriptor_path(arguments).filter(|_| name.contains("write") && written_bytes > 0)
}

/// Parses a successful call such as `openat(AT_FDCWD</a>, "b", O_WRONLY|O_DSYNC) = 3</a/b>`.
fn path_opened_with_sync_flag(call: &str) -> Option<&Path> {
    let (arguments, result) = call.strip_prefix("openat(")?.rsplit_once("= ")?;
    descriptor_path(result).filter(|_| arguments.contains("|O_SYNC") || arguments.contains("|O_DSYNC"))
}

/// Returns the path of the first file descriptor in `text`, or `None` if that descriptor is a socket or a pipe.
fn descriptor_path(text: &str) -> Option<&Path> {
    let (path, _) = text.split_once('<')?.1.split_once('>')?;
    Some(Path::new(path)).filter(|path| path.is_absolute())
}

fn lists_sync_attribute(lsattr_line: &str) -> bool {
    lsattr_line.split_once(' ').is_some_and(|(attributes, _)| attributes.contains('S'))
}

#[cfg(test)]
mod tests {
    use super::{lists_sync_attribute, writes_with_sync_flag, written_path};
    use std::path::Path;

    #[test]
    fn only_successful_writes_to_files_have_a_path() {
        assert_eq!(written_path("pwrite64(12</d/1.dat>, \"\"..., 4096, 8) = 4096"), Some(Path::new("/d/1.dat")));
        for call in [
            "write(7<socket:[123]>, \"\"..., 9) = 9",
            "write(7</d/1.dat>, \"\"..., 9) = -1 ENOSPC (No space left on device)",
            "fsync(7</d/1.dat>) = 0",
            "write(7, \"\"..., 9) = 9",
        ] {
            assert_eq!(written_path(call), None, "{call}");
        }
    }

    #[test]
    fn sync_flag_needs_a_write_to_the_same_file() {
        let open = "openat(AT_FDCWD</d>, \"a\", O_WRONLY|O_CREAT|O_DSYNC, 0666) = 9</d/a>";
        let write = "write(9</d/a>, \"\"..., 395) = 395";
        assert!(writes_with_sync_flag(&[open, write]));
        assert!(!writes_with_sync_flag(&[open, &write.replace("/d/a", "/d/b")]));
        assert!(!writes_with_sync_flag(&[&open.replace("|O_DSYNC", ""), write]));
    }

    #[test]
    fn file_name_is_not_mistaken_for_an_attribute() {
        assert!(lists_sync_attribute("--S-----------e------- /d/1.dat\n"));
        assert!(!lists_sync_attribute("--------------e------- /d/S.dat\n"));
    }
}
