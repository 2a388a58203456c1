//! Reads the mount table without accessing any mounted file system.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The file system type in the mount table.
pub(super) const KIND: &str = "fuse";
/// The default source name in the mount table. It becomes the subtype (`fuse.cairn`) if the source has another name.
pub(super) const NAME: &str = "cairn";
/// The mount table of this process's mount namespace.
const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// One mounted file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// The device number as `major:minor`. It is unique while the file system is mounted.
    pub(super) device: String,
    pub(super) path: PathBuf,
    pub(super) kind: String,
    pub(super) source: String,
}

impl MountEntry {
    /// Returns true if this is a Cairn mount, served by any process.
    #[doc(hidden)]
    pub fn is_cairn(&self) -> bool {
        // A mount from fstab has the source given there, so only its subtype identifies it.
        self.kind.strip_prefix(KIND).is_some_and(|kind| self.source == NAME || kind.strip_prefix('.') == Some(NAME))
    }
}

/// Returns the topmost mount at `path`.
pub fn mounted_at(path: &Path) -> io::Result<Option<MountEntry>> {
    let table = std::fs::read_to_string(MOUNT_TABLE)?;
    Ok(table.lines().filter_map(parse).rfind(|entry| entry.path == path))
}

fn parse(line: &str) -> Option<MountEntry> {
    let (place, what) = line.split_once(" - ")?;
    let mut place = place.split(' ');
    let device = place.nth(2)?.to_owned();
    let path = PathBuf::from(unescape(place.nth(1)?));
    let mut what = what.split(' ');
    Some(MountEntry { device, path, kind: what.next()?.to_owned(), source: what.next()?.to_owned() })
}

/// Decodes the octal escapes that the mount table uses for spaces, tabs, newlines and backslashes.
fn unescape(text: &str) -> OsString {
    let mut parts = text.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..3).and_then(|code| u8::from_str_radix(code, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part.as_bytes()[3..]);
            }
            None => bytes.extend_from_slice(part.as_bytes()),
        }
    }
    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{MountEntry, mounted_at, parse};

    #[test]
    fn parses_mountinfo_line() {
        let line = r"36 35 0:57 / /mnt/my\040blobs rw,nosuid shared:1 - fuse cairn rw,user_id=0";
        let expected = MountEntry {
            device: "0:57".to_owned(),
            path: PathBuf::from("/mnt/my blobs"),
            kind: "fuse".to_owned(),
            source: "cairn".to_owned(),
        };
        assert!(expected.is_cairn());
        assert_eq!(parse(line), Some(expected));
        assert!(parse("36 35 0:57 / /mnt rw - fuse.cairn host:7001 rw").unwrap().is_cairn());
        assert!(!parse("36 35 0:57 / /mnt rw - fuse.sshfs host: rw").unwrap().is_cairn());
        assert_eq!(parse("garbage"), None);
    }

    #[test]
    fn mount_table_contains_root() {
        assert!(mounted_at(Path::new("/")).unwrap().is_some());
        assert_eq!(mounted_at(Path::new("/no/such/mount")).unwrap(), None);
    }
}
