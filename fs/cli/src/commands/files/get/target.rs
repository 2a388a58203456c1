use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cairn_backup::SpecialFile;
use cairn_client::{Client, FoundBlob, VerifiedRows};
use cairn_disk::{AtomicFile, append_hole};
use cairn_proto::records::Attributes;
use cairn_report::Failure;
use nix::libc::O_NOFOLLOW;

use crate::commands::files::local_attributes::{copy_access, without_umask};
use crate::output::{Progress, console};

/// The destination of `cairn get`. A regular file is replaced atomically if its owner can be kept that way.
#[derive(Debug)]
pub(crate) enum GetTarget {
    /// Standard output.
    Stdout,
    /// A pipe or device. Writes cannot be undone.
    Special { file: File, path: PathBuf },
    /// A regular file.
    Regular(RegularTarget),
}

/// A regular file that is being written.
#[derive(Debug)]
pub(crate) struct RegularTarget {
    file: AtomicFile,
    path: PathBuf,
    attributes: Attributes,
    /// Whether a replaced file loses the permissions that `attributes` lack.
    narrows_mode: bool,
}

impl GetTarget {
    /// Opens the target; `-` is standard output, the only target for a symbolic link or a special file.
    pub(crate) fn create(path: &Path, attributes: &Attributes) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Ok(Self::Stdout);
        }
        // A regular file would hide the type, and a later download would write through a link.
        if attributes.is_symlink() {
            let why =
                "the key is a symbolic link; show its target with cairn stat, or download its directory with get -r";
            return Err(Failure::file("create", path)(io::Error::other(why)));
        }
        if let Some(special) = SpecialFile::of(attributes) {
            let why = format!("the key is a {}, which has no data; download its directory with get -r", special.noun());
            return Err(Failure::file("create", path)(io::Error::other(why)));
        }
        match std::fs::metadata(path) {
            Ok(metadata) if !metadata.is_file() => {
                let file = OpenOptions::new().write(true).open(path).map_err(Failure::file("open", path))?;
                Ok(Self::Special { file, path: path.to_owned() })
            }
            // Replace the target of a symbolic link, not the link itself.
            Ok(_) => {
                let real = path.canonicalize().map_err(Failure::file("resolve", path))?;
                RegularTarget::create(real, attributes).map(Self::Regular)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                RegularTarget::create(path.to_owned(), attributes).map(Self::Regular)
            }
            Err(error) => Err(Failure::file("stat", path)(error)),
        }
    }

    /// Appends bytes.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match self {
            Self::Stdout => console::bytes(bytes),
            Self::Special { file, path } => {
                file.write_all(bytes).map_err(|source| Failure::file("write", path.as_path())(source))
            }
            Self::Regular(target) => {
                target.file.write_all(bytes).map_err(|source| Failure::file("write", target.path.as_path())(source))
            }
        }
    }

    /// Skips the hole at the position of `rows`, if the target can have holes. Returns the number of bytes skipped.
    pub(crate) fn skip_hole(&mut self, rows: &mut VerifiedRows<'_>) -> Result<u64, Failure> {
        let Self::Regular(target) = self else { return Ok(0) };
        let length = rows.skip_hole();
        if length > 0 {
            append_hole(target.file.as_file(), length).map_err(Failure::file("extend", target.path.as_path()))?;
        }
        Ok(length)
    }

    /// Completes the download: flushes standard output, or publishes the file. Call only after all data is verified.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        match self {
            Self::Stdout => console::flush(),
            Self::Special { .. } => Ok(()),
            Self::Regular(target) => target.finish(),
        }
    }
}

impl RegularTarget {
    /// Starts a file that will replace whatever is at `path`. A symbolic link there is replaced, not followed.
    pub(super) fn create(path: PathBuf, attributes: &Attributes) -> Result<Self, Failure> {
        let file = AtomicFile::create(&path);
        Ok(Self {
            file: file.map_err(Failure::file("create", path.clone()))?,
            path,
            attributes: *attributes,
            narrows_mode: false,
        })
    }

    /// Makes a replaced file lose the permissions that the stored file lacks.
    pub(super) fn narrowing_mode(self) -> Self {
        Self { narrows_mode: true, ..self }
    }

    /// Returns the file, which has no name yet.
    pub(super) fn as_file(&self) -> &File {
        self.file.as_file()
    }

    fn finish(self) -> Result<(), Failure> {
        let path = self.path.clone();
        self.publish().map_err(Failure::file("write", path))
    }

    /// Stores the file. As with `cp`, a new one is subject to the umask, and a replaced one keeps its mode and owner.
    fn publish(self) -> io::Result<()> {
        let Self { file, path, attributes, narrows_mode } = self;
        let old = match std::fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            found => Some(found?).filter(std::fs::Metadata::is_file),
        };
        let stored = attributes.mode & 0o777;
        let kept = |mode: u32| mode & if narrows_mode { stored } else { 0o777 };
        let mode = old.as_ref().map_or(without_umask(stored), |old| kept(old.mode()));
        if let Some(old) = old
            && !copy_access(file.as_file(), &path, &old)?
        {
            return overwrite(&path, file.as_file(), (mode != old.mode() & 0o777).then_some(mode));
        }
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().set_modified(modified(&attributes))?;
        file.publish()
    }
}

/// Copies the verified `contents` into the file at `path`, which keeps its owner that way. Sets `mode` first, if given.
fn overwrite(path: &Path, mut contents: &File, mode: Option<u32>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).custom_flags(O_NOFOLLOW).open(path)?;
    if let Some(mode) = mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    file.set_len(0)?;
    contents.rewind()?;
    io::copy(&mut contents, &mut file)?;
    // Network file systems report failed writes on close.
    Ok(nix::unistd::close(file)?)
}

/// Returns the modification time, or the start of 1970 if the system cannot represent it.
pub(super) fn modified(attributes: &Attributes) -> SystemTime {
    let nanoseconds = Duration::from_nanos(attributes.mtime_nanoseconds.into());
    let seconds = Duration::from_secs(attributes.mtime_seconds.unsigned_abs());
    let epoch = SystemTime::UNIX_EPOCH;
    let whole = if attributes.mtime_seconds < 0 { epoch.checked_sub(seconds) } else { epoch.checked_add(seconds) };
    whole.and_then(|time| time.checked_add(nanoseconds)).unwrap_or(epoch)
}

/// Writes the verified contents of `blob` to `target`, and completes the target.
pub(super) async fn download(
    client: &Client,
    blob: Arc<FoundBlob>,
    mut target: GetTarget,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let reader = client.reader(blob);
    let mut rows = reader.verified_rows();
    loop {
        progress.skip(target.skip_hole(&mut rows)?);
        let Some(row) = rows.next().await? else { return target.finish() };
        target.write(&row)?;
        progress.advance(row.len());
    }
}

#[cfg(test)]
mod tests {
    use super::GetTarget;
    use cairn_proto::records::Attributes;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::path::Path;

    const ATTRIBUTES: Attributes =
        Attributes { mode: 0o640, uid: 0, gid: 0, mtime_seconds: 1_700_000_000, mtime_nanoseconds: 5 };

    #[test]
    fn file_is_replaced_atomically_and_keeps_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        std::fs::write(&path, "old").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        let mut target = GetTarget::create(&path, &ATTRIBUTES).unwrap();
        target.write(b"new").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        target.finish().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        let metadata = std::fs::metadata(&path).unwrap();
        assert_eq!((metadata.mode() & 0o7777, metadata.mtime(), metadata.mtime_nsec()), (0o600, 1_700_000_000, 5));
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn concurrent_downloads_to_one_file_do_not_interleave() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        let mut targets = [(); 2].map(|()| GetTarget::create(&path, &ATTRIBUTES).unwrap());
        for bytes in [b"first", b"whole"] {
            for target in &mut targets {
                target.write(bytes).unwrap();
            }
        }
        for target in targets {
            target.finish().unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), b"firstwhole");
        }
    }

    #[test]
    fn failed_get_leaves_the_old_file_and_no_partial_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        std::fs::write(&path, "old").unwrap();
        let mut target = GetTarget::create(&path, &ATTRIBUTES).unwrap();
        target.write(b"half").unwrap();
        drop(target);
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn symbolic_link_is_kept_and_its_target_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (real, link) = (directory.path().join("real"), directory.path().join("link"));
        std::fs::write(&real, "old").unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let mut target = GetTarget::create(&link, &ATTRIBUTES).unwrap();
        target.write(b"new").unwrap();
        target.finish().unwrap();
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(std::fs::read(&real).unwrap(), b"new");
    }

    #[test]
    fn device_is_written_in_place() {
        let mut target = GetTarget::create(Path::new("/dev/null"), &ATTRIBUTES).unwrap();
        target.write(b"gone").unwrap();
        target.finish().unwrap();
        assert!(!std::fs::metadata("/dev/null").unwrap().is_file());
    }

    #[test]
    fn missing_directory_is_reported_by_name() {
        let failure = GetTarget::create(Path::new("/no/such/f"), &ATTRIBUTES).unwrap_err();
        assert!(failure.to_string().contains("/no/such/"), "{failure}");
    }
}
