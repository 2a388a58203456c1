use std::fs::{self, File};
use std::io;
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

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use super::{ROTATION_BYTES, open_log};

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
}
