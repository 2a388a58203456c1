//! Converts file system results into FUSE replies.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_client::DirectoryChange;
use cairn_proto::records::FileKind;
use fuser::{Errno, FileAttr, FileType, FopenFlags, INodeNo, ReplyAttr, ReplyEmpty, ReplyStatfs};

use crate::filesystem::{FileAttributes, FsError, Inode, OpenedDirectory, Pages, Space};

/// Kernel cache timeout for the name and attributes of a committed file without a watch. Files that are being written
/// are never cached.
const COMMITTED_TTL: Duration = Duration::from_secs(1);
/// Kernel cache timeout for the name and attributes of a committed file while the watch is connected.
const WATCHED_TTL: Duration = Duration::from_mins(10);
/// The preferred I/O size reported in `st_blksize`.
const PREFERRED_BLOCK_BYTES: u32 = 1 << 20;
/// The `st_blksize` of a directory, which holds one page of a listing. It sets the size of glibc's buffer, and recent
/// kernels allocate as much for every READDIR.
const DIRECTORY_BLOCK_BYTES: u32 = 256 << 10;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
/// The block size reported by `statfs`.
const STATFS_BLOCK_BYTES: u32 = 4096;

/// Returns the flags for an OPEN reply. `FOPEN_NOFLUSH` is never set, because closing any descriptor of a file must
/// release the process's POSIX locks on it.
pub(super) const fn open_flags(pages: Pages) -> FopenFlags {
    match pages {
        Pages::Kept => FopenFlags::FOPEN_KEEP_CACHE,
        Pages::Bypassed => FopenFlags::FOPEN_DIRECT_IO,
    }
}

pub(super) fn listing_flags(opened: &OpenedDirectory) -> FopenFlags {
    let mut flags = FopenFlags::empty();
    flags.set(FopenFlags::FOPEN_CACHE_DIR, opened.caches);
    flags.set(FopenFlags::FOPEN_KEEP_CACHE, opened.keeps);
    flags
}

pub(super) fn errno(error: &FsError) -> Errno {
    Errno::from_i32(error.errno() as i32)
}

pub(super) fn reply_empty(result: Result<(), FsError>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) fn reply_directory_change(result: Result<DirectoryChange, FsError>, reply: ReplyEmpty) {
    match result {
        Ok(DirectoryChange::Done) => reply.ok(),
        Ok(DirectoryChange::NotEmpty) => reply.error(Errno::ENOTEMPTY),
        // `mv` then copies the tree and deletes the source.
        Ok(DirectoryChange::TooLarge) => reply.error(Errno::EXDEV),
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) fn reply_attributes(found: Result<FileAttributes, FsError>, reply: ReplyAttr) {
    match found {
        // An entry reply must carry the kernel inode, but an attribute reply carries the number that programs see.
        Ok(file) => {
            let shown = FileAttr { ino: INodeNo(file.shown_inode.raw()), ..attributes(&file) };
            reply.attr(&time_to_live(&file), &shown);
        }
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) const fn time_to_live(file: &FileAttributes) -> Duration {
    // With cached attributes, the kernel would report its own inode number instead of the file's.
    let shows_itself = file.inode.raw() == file.shown_inode.raw();
    match (file.is_committed && shows_itself, file.is_watched) {
        (false, _) => Duration::ZERO,
        (true, false) => COMMITTED_TTL,
        (true, true) => WATCHED_TTL,
    }
}

pub(super) fn kind(file: &FileAttributes) -> FileType {
    match file.attributes.kind() {
        _ if file.inode.is_directory() => FileType::Directory,
        FileKind::Symlink => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        _ => FileType::RegularFile,
    }
}

pub(super) fn attributes(file: &FileAttributes) -> FileAttr {
    let modified = modified(file);
    // The root directory has no change time of its own.
    let changed = if file.inode == Inode::ROOT { modified } else { UNIX_EPOCH + Duration::from_nanos(file.changed.0) };
    FileAttr {
        ino: INodeNo(file.inode.raw()),
        size: file.size_bytes,
        blocks: file.size_bytes.saturating_sub(file.hole_bytes).div_ceil(STAT_BLOCK_BYTES),
        atime: modified,
        mtime: modified,
        ctime: changed,
        crtime: modified,
        kind: kind(file),
        perm: u16::try_from(file.attributes.mode & 0o7777).expect("twelve bits fit in u16"),
        nlink: u32::from(file.has_name),
        uid: file.attributes.uid,
        gid: file.attributes.gid,
        rdev: 0,
        blksize: if file.inode.is_directory() { DIRECTORY_BLOCK_BYTES } else { PREFERRED_BLOCK_BYTES },
        flags: 0,
    }
}

fn modified(file: &FileAttributes) -> SystemTime {
    let whole = Duration::from_secs(file.attributes.mtime_seconds.unsigned_abs());
    let seconds =
        if file.attributes.mtime_seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    let nanoseconds = Duration::from_nanos(u64::from(file.attributes.mtime_nanoseconds));
    seconds.and_then(|seconds| seconds.checked_add(nanoseconds)).unwrap_or(UNIX_EPOCH)
}

pub(super) fn reply_space(space: Result<Space, FsError>, reply: ReplyStatfs) {
    match space {
        Ok(space) => {
            let [total, unused, available] = [space.total_bytes, space.unused_bytes, space.available_bytes]
                .map(|bytes| bytes / u64::from(STATFS_BLOCK_BYTES));
            // Without a quota, only free space limits the number of files, so report one free file per free block.
            let free_files = space.available_keys.unwrap_or(available);
            let files = space.keys.saturating_add(free_files);
            reply.statfs(total, unused, available, files, free_files, STATFS_BLOCK_BYTES, 255, STATFS_BLOCK_BYTES);
        }
        Err(error) => reply.error(errno(&error)),
    }
}
