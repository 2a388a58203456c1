//! Calls on the mounts with directories that record each step and observation in the history.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use super::client::{Client, Recorded, Target, ignore_errno};
use super::clock::Time;
use super::content::Content;
use super::event::{Access, ErrorCode, Event, Observation, Outcome, Place};
use super::tree::{Step, TREE_PREFIX, TreeChange, TreeObservation, is_directory};
use crate::status::ListedKey;

/// A client for one tree.
#[derive(Debug, Clone)]
pub(super) struct TreeClient {
    client: Client,
    /// The tree's top-level directory.
    pub(super) root: String,
}

impl TreeClient {
    /// Creates a client for the tree at `root`. With an empty `root` it can only observe, and observes all trees.
    pub(super) fn new(client: &Client, root: String) -> Self {
        Self { client: client.with_directories(), root }
    }

    pub(super) fn target(&self, place: Place, path: &str, access: Access) -> Recorded<Target> {
        self.client.target(place, path, access)
    }

    /// Records a step that began at `start` and ends now.
    pub(super) fn record(&self, place: Place, start: Time, step: Step, outcome: Outcome) {
        let (root, span) = (self.root.clone(), self.client.clock().since(start));
        self.client.record(&Event::TreeChange(TreeChange { root, place, span, step, outcome }));
    }

    /// Takes a step that is a single call. Returns false if the call fails with one of the `expected` errors.
    pub(super) fn attempt(&self, mount: Place, step: &Step, expected: &[i32]) -> Recorded<bool> {
        let root = self.target(mount, "", Access::Write)?;
        let at = |path: &str| root.path().join(path);
        let (start, mut refusal) = (root.now(), None);
        let result = root.call(&step.to_string(), || {
            let result = match step {
                Step::MakeDirectory(path) => fs::create_dir(at(path)),
                Step::RemoveDirectory(path) => fs::remove_dir(at(path)),
                Step::Rename { from, to } => fs::rename(at(from), at(to)),
                Step::Unlink(path) => fs::remove_file(at(path)),
                Step::Sync => File::open(at(&self.root))?.sync_all(),
                _ => unreachable!("{step} is not a single call"),
            };
            refusal = result.as_ref().err().and_then(io::Error::raw_os_error).filter(|errno| expected.contains(errno));
            if refusal.is_some() { Ok(false) } else { result.map(|()| true) }
        });
        match (step, refusal) {
            (Step::RemoveDirectory(path), Some(libc::ENOTEMPTY)) => {
                self.record(mount, start, Step::RefuseRemoval(path.clone()), Outcome::Done);
            }
            (_, Some(_)) => self.record(mount, start, step.clone(), Outcome::Failed),
            (_, None) => self.record(mount, start, step.clone(), Outcome::of_commit(&result)),
        }
        result
    }

    /// Creates or replaces a file.
    pub(super) fn write(&self, mount: Place, path: &str, bytes: &[u8]) -> Recorded<Step> {
        let file = self.start_writing(mount, path, bytes)?;
        self.finish_writing(file, vec![path.to_owned()], &[])
    }

    /// Creates or truncates a file, writes `bytes` and keeps the file open.
    pub(super) fn start_writing(&self, mount: Place, path: &str, bytes: &[u8]) -> Recorded<OpenFile> {
        let target = self.target(mount, path, Access::Write)?;
        let file = target.call("open", || File::create(target.path()))?;
        if let Err(code) = target.call("write", || (&file).write_all(bytes)) {
            drop(file);
            let step = Step::Write { paths: vec![path.to_owned()], content: Content::describe(bytes) };
            self.record(mount, target.opened, step, Outcome::Failed);
            return Err(code);
        }
        Ok(OpenFile { target, file, bytes: bytes.to_vec() })
    }

    /// Records that the data of an open file may be committed from now on.
    pub(super) fn record_buffer(&self, file: &OpenFile) {
        let step = Step::Buffer { path: file.target.key.clone(), content: Content::describe(&file.bytes) };
        self.record(file.target.place, file.target.opened, step, Outcome::Unknown);
    }

    /// Appends `more` and closes the file, which is now at one of `paths`.
    pub(super) fn finish_writing(&self, file: OpenFile, paths: Vec<String>, more: &[u8]) -> Recorded<Step> {
        let OpenFile { target, file, bytes } = file;
        let written = target.call("write", || (&file).write_all(more));
        let closed = written.and_then(|()| target.call("close", || Ok(nix::unistd::close(file)?)));
        let outcome = if written.is_ok() { Outcome::of_commit(&closed) } else { Outcome::Failed };
        let step = Step::Write { paths, content: Content::describe(&[&bytes, more].concat()) };
        self.record(target.place, target.opened, step.clone(), outcome);
        closed.map(|()| step)
    }

    pub(super) fn start_reading(&self, mount: Place, path: &str) -> Recorded<OpenFile> {
        let target = self.target(mount, path, Access::Read)?;
        let file = target.call("open", || File::open(target.path()))?;
        Ok(OpenFile { target, file, bytes: Vec::new() })
    }

    /// Reads a file, which is now at `path`, to its end.
    pub(super) fn finish_reading(&self, file: OpenFile, path: String) -> Recorded {
        let OpenFile { target, mut file, mut bytes } = file;
        let start = target.now();
        target.call("read", || file.read_to_end(&mut bytes))?;
        self.record(target.place, start, Step::Read { path, content: Content::describe(&bytes) }, Outcome::Done);
        Ok(())
    }

    /// Records the tree's entries: their lengths from the command line, or their contents from a mount.
    pub(super) fn observe(&self, place: Place) -> Recorded<Vec<String>> {
        let target = self.target(place, "", Access::Read)?;
        let mut entries = BTreeMap::new();
        if place == Place::CommandLine {
            let pattern = format!("{TREE_PREFIX}{}*", self.root);
            for ListedKey { key, size, .. } in target.command(&["ls", "--json", &pattern], &[])?.json_lines() {
                let path = key.strip_prefix(TREE_PREFIX).unwrap_or(&key).to_owned();
                entries.insert(path, Observation::Length(usize::try_from(size).ok()));
            }
        } else {
            target.call(&format!("a walk of /{}", self.root), || walk(&target.path(), &self.root, &mut entries))?;
        }
        let (paths, span) = (entries.keys().cloned().collect(), self.client.clock().since(target.opened));
        let prefix = self.root.clone();
        self.client.record(&Event::TreeObservation(TreeObservation { prefix, place, span, entries }));
        Ok(paths)
    }
}

/// A file that stays open across other steps.
#[derive(Debug)]
pub(super) struct OpenFile {
    target: Target,
    file: File,
    /// The bytes that were written so far.
    bytes: Vec<u8>,
}

/// The error with which an operation stops after an unexpected result. The checker reports that result.
pub(super) const UNEXPECTED_RESULT: ErrorCode = ErrorCode::Errno(libc::ECANCELED);

/// Adds the entry at `path` and all entries below it. Skips entries that disappear meanwhile.
fn walk(mount: &Path, path: &str, entries: &mut BTreeMap<String, Observation>) -> io::Result<()> {
    let observation = |bytes: &[u8]| Observation::Content(Some(Content::describe(bytes)));
    if !path.is_empty() && !is_directory(path) {
        let bytes = ignore_errno(libc::ENOENT, fs::read(mount.join(path)))?;
        entries.extend(bytes.map(|bytes| (path.to_owned(), observation(&bytes))));
        return Ok(());
    }
    let child = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        Ok(format!("{path}{}{slash}", entry.file_name().display()))
    };
    let Some(listing) = ignore_errno(libc::ENOENT, fs::read_dir(mount.join(path)))? else { return Ok(()) };
    // An open directory becomes stale when its mount learns that another mount has renamed it.
    let children = ignore_errno(libc::ESTALE, listing.map(child).collect::<io::Result<Vec<String>>>())?;
    let Some(children) = children else { return Ok(()) };
    if !path.is_empty() {
        entries.insert(path.to_owned(), observation(&[]));
    }
    children.iter().try_for_each(|child| walk(mount, child, entries))
}
