//! Reads the mount table without accessing any mounted file system.

use std::collections::{HashMap, HashSet};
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
    /// The directory of the file system that is mounted. It is `/` except in a bind mount.
    pub(super) root: PathBuf,
    pub(super) path: PathBuf,
    pub(super) kind: String,
    pub(super) source: String,
    pub(super) is_read_only: bool,
}

impl MountEntry {
    /// Returns true if this is a Cairn mount, served by any process.
    #[doc(hidden)]
    pub fn is_cairn(&self) -> bool {
        // A mount from fstab has the source given there, so only its subtype identifies it.
        self.kind.strip_prefix(KIND).is_some_and(|kind| self.source == NAME || kind.strip_prefix('.') == Some(NAME))
    }

    /// Returns the mount point.
    #[doc(hidden)]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the mount or the bind mount refuses changes.
    #[doc(hidden)]
    pub const fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Returns the path of the mounted directory within its file system. It is empty except for a bind mount.
    #[doc(hidden)]
    pub fn bound_directory(&self) -> &Path {
        self.root.strip_prefix("/").unwrap_or(&self.root)
    }

    /// Returns the ID of the user who has mounted this FUSE file system.
    #[doc(hidden)]
    pub fn owner(&self) -> Option<u32> {
        let table = std::fs::read(MOUNT_TABLE).ok()?;
        let mut lines = table.split(|byte| *byte == b'\n');
        let line = lines.find(|line| parse(line).is_some_and(|other| other.device == self.device))?;
        let options = str::from_utf8(line.rsplit(|byte| *byte == b' ').next()?).ok()?;
        options.split(',').find_map(|option| option.strip_prefix("user_id="))?.parse().ok()
    }

    /// Returns the mount points that show the whole file system, of which this mount may show a part.
    #[doc(hidden)]
    pub fn whole_mount_points(&self) -> io::Result<Vec<PathBuf>> {
        let table = std::fs::read(MOUNT_TABLE)?;
        let entries = table.split(|byte| *byte == b'\n').filter_map(parse);
        Ok(entries
            .filter(|other| other.device == self.device && other.root == Path::new("/"))
            .map(|other| other.path)
            .collect())
    }
}

/// Returns all mounts. A later one covers an earlier one at the same path.
#[doc(hidden)]
pub fn mount_table() -> io::Result<Vec<MountEntry>> {
    Ok(std::fs::read(MOUNT_TABLE)?.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

/// Returns the topmost mount at `path`.
pub fn mounted_at(path: &Path) -> io::Result<Option<MountEntry>> {
    Ok(mount_table()?.into_iter().rfind(|entry| entry.path == path))
}

/// Returns the mount with the ID `id` in the mount table of any process.
pub(super) fn mount_with_id(table: &str, id: &str) -> Option<MountEntry> {
    parse(table.lines().find(|line| line.split(' ').next() == Some(id))?.as_bytes())
}

/// Returns true if something is mounted on `path` of the file system `device`, in the mount namespace of any process
/// that this one may inspect.
pub(super) fn is_mount_point_anywhere(device: &str, path: &Path) -> io::Result<bool> {
    let mut searched = HashSet::new();
    let others = std::fs::read_dir("/proc")?.flatten().map(|process| process.path());
    for process in std::iter::once(PathBuf::from("/proc/self")).chain(others) {
        // These fail for entries that are no processes, and for processes that have exited.
        let Ok(namespace) = std::fs::read_link(process.join("ns/mnt")) else { continue };
        if !searched.contains(&namespace)
            && let Ok(table) = std::fs::read(process.join("mountinfo"))
        {
            if has_mount_on(&table, device, path) {
                return Ok(true);
            }
            searched.insert(namespace);
        }
    }
    Ok(false)
}

/// Returns true if `table` has a mount on `path` of the file system `device`.
fn has_mount_on(table: &[u8], device: &str, path: &Path) -> bool {
    let with_ids = |line| {
        let mut ids = <[u8]>::split(line, |byte| *byte == b' ');
        Some((ids.next()?, (ids.next()?, parse(line)?)))
    };
    let mounts: HashMap<_, _> = table.split(|byte| *byte == b'\n').filter_map(with_ids).collect();
    mounts.values().any(|(parent, mount)| {
        mounts.get(parent).is_some_and(|(_, parent)| {
            parent.device == device
                && mount.path.strip_prefix(&parent.path).is_ok_and(|below| parent.root.join(below) == path)
        })
    })
}

/// Returns the mount points of a table in the format of `/etc/fstab`.
pub fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let entries = table.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii_start().starts_with(b"#"));
    let points =
        entries.filter_map(|line| line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty()).nth(1));
    points.map(|point| unescape(point).into()).collect()
}

/// Parses a line as bytes, because paths need not be UTF-8. `procfs` refuses such paths, and decodes no escapes.
fn parse(line: &[u8]) -> Option<MountEntry> {
    let text = |field| String::from_utf8_lossy(field).into_owned();
    let mut fields = line.split(|byte| *byte == b' ');
    let device = text(fields.nth(2)?);
    let root = fields.next()?;
    let root = PathBuf::from(unescape(root.strip_suffix(b"//deleted").unwrap_or(root)));
    let path = PathBuf::from(unescape(fields.next()?));
    let is_read_only = fields.next()?.starts_with(b"ro");
    fields.find(|field| *field == b"-")?;
    Some(MountEntry { device, root, path, kind: text(fields.next()?), source: text(fields.next()?), is_read_only })
}

/// Decodes the octal escapes that the mount table uses for spaces, tabs, newlines and backslashes.
fn unescape(field: &[u8]) -> OsString {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        match part.get(..3).and_then(|code| u8::from_str_radix(str::from_utf8(code).ok()?, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part[3..]);
            }
            None => bytes.extend_from_slice(part),
        }
    }
    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{MountEntry, has_mount_on, mount_points, mounted_at, parse};

    #[test]
    fn parses_mountinfo_line() {
        let line = br"36 35 0:57 / /mnt/my\040blobs rw,nosuid shared:1 - fuse cairn rw,user_id=0";
        let expected = MountEntry {
            is_read_only: false,
            device: "0:57".to_owned(),
            root: PathBuf::from("/"),
            path: PathBuf::from("/mnt/my blobs"),
            kind: "fuse".to_owned(),
            source: "cairn".to_owned(),
        };
        assert!(expected.is_cairn());
        assert_eq!(parse(line), Some(expected));
        assert!(parse(b"36 35 0:57 / /mnt rw - fuse.cairn host:7001 rw").unwrap().is_cairn());
        assert!(!parse(b"36 35 0:57 / /mnt rw - fuse.sshfs host: rw").unwrap().is_cairn());
        assert_eq!(parse(b"garbage"), None);
    }

    #[test]
    fn mount_point_is_found_through_a_bind_mount_of_its_directory() {
        let table = b"2 1 0:57 /app /vol rw - fuse cairn rw\n3 2 8:1 /real /vol/a\\040b rw - ext4 /dev/sda1 rw\n";
        assert!(has_mount_on(table, "0:57", Path::new("/app/a b")));
        for (device, path) in [("0:58", "/app/a b"), ("0:57", "/a b"), ("0:57", "/app"), ("8:1", "/real")] {
            assert!(!has_mount_on(table, device, Path::new(path)), "{device} {path}");
        }
    }

    #[test]
    fn path_need_not_be_utf8() {
        let entry = parse(b"36 35 8:1 / /media/caf\xe9 rw - vfat /dev/sdb1 rw").unwrap();
        assert_eq!(entry.path.as_os_str().as_encoded_bytes(), b"/media/caf\xe9");
    }

    #[test]
    fn fstab_may_have_comments_escapes_and_wide_spaces() {
        let table = " # a /old\n\nb \t/a\\040b\\011c\\134 ext4\r\nc /disk\u{3000}1 xfs";
        assert_eq!(mount_points(table.as_bytes()), ["/a b\tc\\", "/disk\u{3000}1"].map(PathBuf::from));
    }

    #[test]
    fn mount_table_contains_root() {
        assert!(mounted_at(Path::new("/")).unwrap().is_some());
        assert_eq!(mounted_at(Path::new("/no/such/mount")).unwrap(), None);
    }
}
