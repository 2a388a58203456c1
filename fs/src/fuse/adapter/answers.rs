//! What the file system says, in the words of the kernel.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileType, FopenFlags, Generation, INodeNo, ReplyAttr, ReplyEmpty, ReplyEntry, ReplyStatfs,
};

use crate::filesystem::{Capacity, FileAttributes, FsError, Inode, OpenedDirectory, Pages};

/// How long the kernel believes a committed name and its attributes. Of a file being written it believes nothing.
const COMMITTED_TTL: Duration = Duration::from_secs(1);
/// The same while a change of them would be told.
const FOLLOWED_TTL: Duration = Duration::from_mins(10);
/// Buffer size that programs are advised to use.
const PREFERRED_BLOCK_BYTES: u32 = 1 << 20;
/// Unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
/// Unit of `statfs`.
const STATFS_BLOCK_BYTES: u32 = 4096;

/// `FOPEN_NOFLUSH` is never set: closing any descriptor of a file releases the process's POSIX locks on it.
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

pub(super) fn answer_empty(result: Result<(), FsError>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) fn answer_entry(found: Result<FileAttributes, FsError>, reply: ReplyEntry) {
    match found {
        Ok(file) => reply.entry(&time_to_live(&file), &attributes(&file), Generation(0)),
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) fn answer_attributes(found: Result<FileAttributes, FsError>, reply: ReplyAttr) {
    match found {
        // An entry must have the number that the kernel asks by; here it takes what programs are to see.
        Ok(file) => {
            let shown = FileAttr { ino: INodeNo(file.shown_inode.raw()), ..attributes(&file) };
            reply.attr(&time_to_live(&file), &shown);
        }
        Err(error) => reply.error(errno(&error)),
    }
}

pub(super) const fn time_to_live(file: &FileAttributes) -> Duration {
    // The kernel takes the inode for what programs are to see, unless it asks each time.
    let shows_itself = file.inode.raw() == file.shown_inode.raw();
    match (file.is_committed && shows_itself, file.is_followed) {
        (false, _) => Duration::ZERO,
        (true, false) => COMMITTED_TTL,
        (true, true) => FOLLOWED_TTL,
    }
}

pub(super) fn kind(file: &FileAttributes) -> FileType {
    if file.inode == Inode::ROOT { FileType::Directory } else { FileType::RegularFile }
}

pub(super) fn attributes(file: &FileAttributes) -> FileAttr {
    let modified = modified(file);
    // The directory has no change time of its own.
    let changed = if file.inode == Inode::ROOT { modified } else { UNIX_EPOCH + Duration::from_nanos(file.changed.0) };
    FileAttr {
        ino: INodeNo(file.inode.raw()),
        size: file.size_bytes,
        blocks: file.size_bytes.div_ceil(STAT_BLOCK_BYTES),
        atime: modified,
        mtime: modified,
        ctime: changed,
        crtime: modified,
        kind: kind(file),
        perm: u16::try_from(file.attributes.mode & 0o7777).expect("twelve bits"),
        nlink: u32::from(file.has_name),
        uid: file.attributes.uid,
        gid: file.attributes.gid,
        rdev: 0,
        blksize: PREFERRED_BLOCK_BYTES,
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

pub(super) fn answer_capacity(capacity: Result<Capacity, FsError>, reply: ReplyStatfs) {
    match capacity {
        Ok(capacity) => {
            let total = capacity.total_bytes / u64::from(STATFS_BLOCK_BYTES);
            let free = capacity.free_bytes / u64::from(STATFS_BLOCK_BYTES);
            // Nothing but room limits the number of files, and each takes some.
            let files = capacity.keys.saturating_add(free);
            reply.statfs(total, free, free, files, free, STATFS_BLOCK_BYTES, 255, STATFS_BLOCK_BYTES);
        }
        Err(error) => reply.error(errno(&error)),
    }
}
