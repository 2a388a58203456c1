//! `cairn get -r`: downloads the keys under a prefix as a local directory tree.
//!
//! Nothing is written outside the target. The names come from `tree_listing`. A subdirectory is entered only if it is a
//! real directory, and files and links are renamed into place, which neither follows a link nor replaces a directory.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_client::{ClientError, FoundBlob, KeyView, Scope};
use cairn_mount::tree_names::name_of;
use cairn_proto::records::{DELIMITER, Key, LINK_TARGET_LIMIT_BYTES, StampedEntry, prefix_pattern};
use cairn_report::{ExitStatus, Failure, Reporter};
use cairn_undo::Exactness;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::time::TimeSpec;

use super::listing::{NamedPage, list_named};
use super::target::{GetTarget, RegularTarget, download, modified};
use crate::commands::files::local_attributes::{without_umask, write_user_attributes};
use crate::commands::files::tree_copy::{Copied, TreeCopy};
use crate::names::Name;
use crate::output::{Progress, console};

/// The permissions that a directory has at least while it is filled.
const OWNER_ONLY: u32 = 0o700;
/// Number of files that one request looks up.
const LOOKUP_FILES: usize = 32;
/// Number of directories of which one request lists a page.
const LISTED_DIRECTORIES: usize = 16;

/// The source and destination of a download.
pub(super) struct TreeDownload {
    pub(super) name: Name,
    root: PathBuf,
}

impl TreeDownload {
    /// The destination is `given` if set, otherwise the name of the directory.
    pub(super) fn new(directory: Name, given: Option<PathBuf>) -> Result<Self, Failure> {
        let prefix = directory.prefix();
        let name = prefix.strip_suffix(DELIMITER).and_then(|path| path.rsplit(DELIMITER).next());
        let root = given.or_else(|| Some(name_of(name?).into_owned().into()));
        let root = root.ok_or_else(|| Failure::NoFileName("\"\"".into()))?;
        if root == Path::new("-") {
            let why = "a tree cannot go to standard output; name a directory";
            return Err(Failure::file("write", root)(io::Error::other(why)));
        }
        Ok(Self { name: directory, root })
    }

    /// Downloads every key. Each file is atomic, but the tree is a single state only if `view` is of the past.
    pub(super) async fn run(&self, view: &KeyView, exactness: Exactness) -> Result<ExitStatus, Failure> {
        let pattern = prefix_pattern(self.name.prefix());
        // This check protects the local files, and the next one finds what was thinned out during the download.
        if exactness == Exactness::Required {
            exactness.check(view, Scope::Pattern(&pattern), &self.name).await?;
        }
        let status = self.copy_all(view).await;
        if matches!(status, Ok(_) | Err(Failure::Client(ClientError::KeyNotFound { .. }))) {
            exactness.check(view, Scope::Pattern(&pattern), &self.name).await?;
        }
        status
    }

    async fn copy_all(&self, view: &KeyView) -> Result<ExitStatus, Failure> {
        let mut copy = TreeCopy::new("get", &self.name);
        let mut walk = RemoteWalk::start(view, self).await?;
        let jobs = stream::unfold(&mut walk, |walk| async move { walk.next().await.map(|jobs| (jobs, walk)) });
        copy.run(jobs.flat_map(stream::iter), async |_, file, progress| fetch(view, file?, progress).await).await?;
        // Creating an entry changes the time of its directory, and a directory's mode may forbid entering it.
        for (key, marker, path, mode) in walk.marked.into_iter().rev() {
            let directory = stream::iter([(key.to_string(), path)]);
            copy.run(directory, async |_, path, _| finish_directory(view, &key, &marker, &path, mode).await).await?;
        }
        Ok(copy.finish().1)
    }
}

/// A directory, or the rest of one, that has not been listed yet.
struct Unlisted {
    prefix: String,
    path: PathBuf,
    after: Option<Key>,
}

/// A file to download.
struct FoundFile {
    blob: Arc<FoundBlob>,
    path: PathBuf,
}

/// A depth-first walk that creates the local directories. It yields each file with its key, and each key or prefix that
/// fails with the reason.
struct RemoteWalk<'a> {
    view: &'a KeyView,
    /// The files of the last pages, and the directories that have failed.
    files: VecDeque<(String, Result<PathBuf, Failure>)>,
    /// At most [`LISTED_DIRECTORIES`] pages of subdirectories for each level of the tree.
    unlisted: Vec<Unlisted>,
    /// The directories that get the attributes of their markers at the end, with their modes, parents first.
    marked: Vec<(Key, StampedEntry, PathBuf, u32)>,
}

impl<'a> RemoteWalk<'a> {
    /// Lists the first page and creates the root. A root that exists keeps its attributes, and may be a link.
    async fn start(view: &'a KeyView, download: &TreeDownload) -> Result<Self, Failure> {
        let TreeDownload { name, root } = download;
        let prefix = name.prefix();
        let mut page = list_named(view, prefix, None).await?;
        let is_empty = page.files.is_empty() && page.directories.is_empty() && page.continue_after.is_none();
        if is_empty && page.marker.is_none() && !prefix.is_empty() {
            return Err(ClientError::KeyNotFound { key: prefix.to_owned() }.into());
        }
        // The marker of a bucket has no versions, so it exists at every time.
        if is_empty && view.versioned_point().is_some() {
            let (shown, operand) = (name.name(prefix), name.operand(prefix));
            console::warning(format_args!("{shown} had no files at that time; see cairn versions -r {operand}"));
        }
        let mut walk = Self { view, files: VecDeque::new(), unlisted: Vec::new(), marked: Vec::new() };
        if !root.is_dir() {
            walk.enter(root, page.marker.take())?;
        }
        walk.queue(prefix, root, page);
        Ok(walk)
    }

    async fn next(&mut self) -> Option<Vec<(String, Result<FoundFile, Failure>)>> {
        let view = self.view;
        while self.files.is_empty() {
            let directories = self.unlisted.split_off(self.unlisted.len().saturating_sub(LISTED_DIRECTORIES));
            if directories.is_empty() {
                return None;
            }
            let listings = directories.iter().map(|it| list_named(view, &it.prefix, it.after.as_ref()));
            let pages = view.client().in_batches(join_all(listings)).await;
            for (directory, page) in directories.into_iter().zip(pages) {
                if let Err(failure) = page.map_err(Failure::from).and_then(|page| self.add_page(&directory, page)) {
                    self.files.push_back((directory.prefix, Err(failure)));
                }
            }
        }
        let files = self.files.drain(..self.files.len().min(LOOKUP_FILES));
        let lookups = files.map(|(key, path)| async move {
            let found = look_up(view, &key, path).await;
            (key, found)
        });
        Some(view.client().in_batches(join_all(lookups)).await)
    }

    fn add_page(&mut self, Unlisted { prefix, path, after }: &Unlisted, mut page: NamedPage) -> Result<(), Failure> {
        if after.is_none() {
            self.enter(path, page.marker.take())?;
        }
        self.queue(prefix, path, page);
        Ok(())
    }

    fn enter(&mut self, path: &Path, marker: Option<(Key, StampedEntry)>) -> Result<(), Failure> {
        let stored = marker.as_ref().map(|(_, marker)| marker.entry.attributes.permissions());
        let mode = enter_directory(path, stored).map_err(Failure::file("create the directory", path))?;
        self.marked.extend(marker.zip(mode).map(|((key, entry), mode)| (key, entry, path.to_owned(), mode)));
        Ok(())
    }

    fn queue(&mut self, prefix: &str, path: &Path, page: NamedPage) {
        let NamedPage { files, directories, continue_after, .. } = page;
        self.files.extend(files.into_iter().map(|(key, name)| (key.to_string(), Ok(path.join(name)))));
        if continue_after.is_some() {
            self.unlisted.push(Unlisted { prefix: prefix.to_owned(), path: path.to_owned(), after: continue_after });
        }
        let unlisted =
            |(key, name): (Key, String)| Unlisted { prefix: key.to_string(), path: path.join(name), after: None };
        self.unlisted.extend(directories.into_iter().rev().map(unlisted));
    }
}

/// Creates a directory, or checks that one exists. Fails if anything else is at `path`, even a link to a directory.
///
/// Returns its final mode, if it has a `stored` one. An existing directory only loses the permissions that this lacks.
fn enter_directory(path: &Path, stored: Option<u32>) -> io::Result<Option<u32>> {
    match DirBuilder::new().mode(stored.map_or(0o777, |stored| stored | OWNER_ONLY)).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => return created.map(|()| stored.map(without_umask)),
    }
    let existing = fs::symlink_metadata(path)?;
    if !existing.is_dir() {
        return Err(io::Error::other("a file or symbolic link has that name; remove it"));
    }
    let Some(stored) = stored else { return Ok(None) };
    let old = existing.permissions().mode();
    let mode = old & (stored | !0o777);
    // An earlier download may have made the directory read-only.
    if old != mode | OWNER_ONLY {
        fs::set_permissions(path, Permissions::from_mode(mode | OWNER_ONLY))?;
    }
    Ok(Some(mode))
}

async fn finish_directory(
    view: &KeyView,
    key: &Key,
    marker: &StampedEntry,
    path: &Path,
    mode: u32,
) -> Result<Copied, Failure> {
    let found = if marker.has_user_attributes { view.user_attributes(key).await? } else { None };
    let (directory, attributes) = (File::open(path).map_err(Failure::file("open", path))?, marker.entry.attributes);
    let written = found.map_or(Ok(()), |(_, user_attributes)| write_user_attributes(&directory, &user_attributes));
    directory
        .set_modified(modified(&attributes))
        .and_then(|()| directory.set_permissions(Permissions::from_mode(mode)))
        .map_err(Failure::file("set the mode and time of", path))?;
    written.map(|()| Copied::Directory).map_err(Failure::file("set the extended attributes of", path))
}

async fn look_up(view: &KeyView, key: &str, path: Result<PathBuf, Failure>) -> Result<FoundFile, Failure> {
    let (path, found) = (path?, view.look_up(&Key::try_from(key)?).await?);
    Ok(FoundFile { blob: Arc::new(found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_owned() })?), path })
}

async fn fetch(view: &KeyView, FoundFile { blob, path }: FoundFile, mut progress: Progress) -> Result<Copied, Failure> {
    let path = path.as_path();
    let (attributes, size_bytes) = (blob.entry().attributes, blob.entry().size_bytes);
    if attributes.is_symlink() {
        let target = view.client().reader(Arc::clone(&blob)).read(0, LINK_TARGET_LIMIT_BYTES).await?;
        let create = |hidden: &Path| symlink(OsStr::from_bytes(&target), hidden);
        replace_with(path, create, &blob).map_err(Failure::file("create the link", path))?;
        return Ok(Copied::Link);
    }
    if attributes.kind().is_special() {
        let create = |hidden: &Path| {
            mknod(hidden, SFlag::from_bits_truncate(attributes.mode), Mode::empty(), 0)?;
            fs::set_permissions(hidden, Permissions::from_mode(without_umask(attributes.mode & 0o777)))
        };
        replace_with(path, create, &blob).map_err(Failure::file("create", path))?;
        return Ok(Copied::File { size_bytes });
    }
    let target = RegularTarget::create(path.to_owned(), &attributes)?.narrowing_mode();
    // The contents are stored even if the extended attributes cannot be.
    let written = write_user_attributes(target.as_file(), blob.user_attributes());
    download(view.client(), blob, GetTarget::Regular(target), &mut progress).await?;
    written.map(|()| Copied::File { size_bytes }).map_err(Failure::file("set the extended attributes of", path))
}

/// Replaces `path` with the link or special file that `create` makes, and gives it the time of `blob`.
fn replace_with(path: &Path, create: impl Fn(&Path) -> io::Result<()>, blob: &FoundBlob) -> io::Result<()> {
    let parent = path.parent().expect("the path of an entry has its directory");
    let made = tempfile::Builder::new().prefix(".cairn-").make_in(parent, create)?.into_temp_path();
    let attributes = blob.entry().attributes;
    let mtime = TimeSpec::new(attributes.mtime_seconds, attributes.mtime_nanoseconds.into());
    utimensat(AT_FDCWD, &*made, &TimeSpec::UTIME_OMIT, &mtime, UtimensatFlags::NoFollowSymlink)?;
    Ok(made.persist(path)?)
}
