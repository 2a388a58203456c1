//! `cairn put -r`: uploads a local directory tree.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_client::{Client, ClientError, UserAttributeError};
use cairn_codec::Layout;
use cairn_proto::records::{
    AttributeMerge, Attributes, DELIMITER, FileKind, Key, KeyEntry, Precondition, UserAttributeChange,
};
use cairn_report::{ExitStatus, Failure};
use cairn_undo::key_streams::directory_prefix;
use futures_util::stream;

use super::destination::{Destination, inherited_owner};
use super::source::{Owner, PutSource, file_attributes, owned_by};
use crate::commands::files::local_attributes::read_user_attributes;
use crate::commands::files::tree_copy::{Copied, TreeCopy, TreeReport};
use crate::names::Name;
use crate::output::{ConsoleReporter, Progress};

/// The source and destination of an upload.
pub(super) struct TreeUpload {
    root: PathBuf,
    prefix: String,
    layout: Option<Layout>,
}

impl TreeUpload {
    /// Fails unless `root` is a directory. It becomes `target` if that `is_given`, and otherwise goes into it.
    pub(super) fn new(root: &Path, target: &Name, is_given: bool, layout: Option<Layout>) -> Result<Self, Failure> {
        fs::read_dir(root).map_err(Failure::file("list", root))?;
        let prefix = if is_given {
            target.prefix().to_owned()
        } else {
            let real = root.canonicalize().map_err(Failure::file("resolve", root))?;
            let name = root.file_name().or(real.file_name()).and_then(|name| name.to_str());
            directory_prefix(target.key_inside(name.ok_or_else(|| Failure::NoFileName(root.to_owned()))?)?.as_str())
        };
        if !prefix.is_empty() {
            Key::check(&prefix)?;
        }
        Ok(Self { root: root.to_owned(), prefix, layout })
    }

    /// Uploads every entry. Each file is atomic, but the tree is not. If it `inherits`, all get the target's owner.
    pub(super) async fn run(&self, client: &Client, inherits: bool) -> Result<(TreeReport, ExitStatus), Failure> {
        let mut copy = TreeCopy::new("put", &ConsoleReporter);
        let owner = if inherits { Some(inherited_owner(client, &format!("{}_", self.prefix)).await?) } else { None };
        let uploader = Uploader { client, layout: self.layout, owner };
        let walk = LocalWalk { upload: self, pending: vec![self.root.clone()] };
        let entries = stream::iter(walk.map(|(path, found)| (path.to_string_lossy().into_owned(), (path, found))));
        copy.run(entries, async |_, (path, found), progress| uploader.upload(&path, found?, progress).await).await?;
        Ok(copy.finish())
    }
}

/// A depth-first walk that follows no link except the root. It yields each path with its key and metadata.
struct LocalWalk<'a> {
    upload: &'a TreeUpload,
    /// The paths still to visit, in reverse order: the unvisited entries of the current directory and its ancestors.
    pending: Vec<PathBuf>,
}

impl LocalWalk<'_> {
    /// Queues the entries of a directory. Returns `None` for the top level, which has no marker.
    fn visit(&mut self, path: &Path) -> Result<Option<(Key, Metadata)>, Failure> {
        let relative = path.strip_prefix(&self.upload.root).expect("the walk only appends names to the root");
        let not_text = || Failure::file("name", path)(io::Error::other("a key must be UTF-8"));
        let relative = relative.to_str().ok_or_else(not_text)?;
        let metadata = if relative.is_empty() { fs::metadata(path) } else { fs::symlink_metadata(path) };
        let metadata = metadata.map_err(Failure::file("stat", path))?;
        let mut text = [self.upload.prefix.as_str(), relative].concat();
        text.extend((metadata.is_dir() && !relative.is_empty()).then_some(DELIMITER));
        let key = (!text.is_empty()).then(|| Key::try_from(text)).transpose()?;
        if metadata.is_dir() {
            let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            let mut entries: Vec<PathBuf> = entries.map_err(Failure::file("list", path))?;
            entries.sort_unstable_by(|one, other| other.cmp(one));
            self.pending.append(&mut entries);
        }
        Ok(key.map(|key| (key, metadata)))
    }
}

impl Iterator for LocalWalk<'_> {
    type Item = (PathBuf, Result<(Key, Metadata), Failure>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let path = self.pending.pop()?;
            if let Some(found) = self.visit(&path).transpose() {
                return Some((path, found));
            }
        }
    }
}

/// Uploads single entries of a tree.
struct Uploader<'a> {
    client: &'a Client,
    layout: Option<Layout>,
    /// Replaces the local owners.
    owner: Option<Owner>,
}

impl Uploader<'_> {
    async fn upload(
        &self,
        path: &Path,
        (key, metadata): (Key, Metadata),
        mut progress: Progress,
    ) -> Result<Copied, Failure> {
        let attributes = owned_by(self.owner, file_attributes(&metadata));
        if metadata.is_symlink() {
            let target = fs::read_link(path).map_err(Failure::file("read the link", path))?;
            let mut writer = self.client.writer(key, Precondition::None, self.layout);
            writer.write(target.as_os_str().as_bytes()).await?;
            writer.commit(attributes.into_symlink()).await?;
            return Ok(Copied::Link);
        }
        let kind = FileKind::of_mode(metadata.mode());
        if kind.is_special() {
            let writer = self.client.writer(key, Precondition::None, self.layout);
            writer.commit(attributes.with_kind(kind)).await?;
            return Ok(Copied::File { size_bytes: 0 });
        }
        if !metadata.is_dir() && !metadata.is_file() {
            let why = "device files cannot be stored";
            return Err(Failure::file("upload", path)(io::Error::other(why)));
        }
        let (entry, copied) = if metadata.is_dir() {
            (self.write_marker(&key, attributes).await?, Copied::Directory)
        } else {
            let (layout, merge) = (self.layout, AttributeMerge::NARROW_ACCESS);
            let to = Destination {
                client: self.client,
                key: &key,
                layout,
                creates_directory: false,
                merge,
                directory: None,
            };
            let mut source = PutSource::open(path).await?;
            source.give_to(self.owner);
            let entry = to.store(&mut source, &mut progress).await?;
            (entry, Copied::File { size_bytes: entry.size_bytes })
        };
        self.add_user_attributes(path, &key, &entry).await?;
        Ok(copied)
    }

    /// Sets each extended attribute of `path`. As with `cp -a`, the file keeps its other ones, such as its S3 tags.
    async fn add_user_attributes(&self, path: &Path, key: &Key, entry: &KeyEntry) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::file("copy the extended attributes of", path)(error);
        let attributes = read_user_attributes(path).map_err(failed)?;
        for (name, value) in attributes.iter() {
            let change = UserAttributeChange::Set(name.clone(), value.clone());
            match self.client.change_user_attributes(key, entry.file, &change).await {
                Ok(_) => {}
                Err(UserAttributeError::Client(error)) => return Err(error.into()),
                Err(fault) => return Err(failed(io::Error::other(fault.to_string()))),
            }
        }
        Ok(())
    }

    /// Creates the marker of a directory. An existing one only gets the time, and loses the permissions that
    /// `attributes` lack. So it keeps its file number and any data, and the upload needs no right to overwrite it.
    async fn write_marker(&self, key: &Key, attributes: Attributes) -> Result<KeyEntry, Failure> {
        match self.client.writer(key.clone(), Precondition::Absent, self.layout).commit(attributes).await {
            Err(ClientError::KeyExists { .. }) => {}
            created => return Ok(created?),
        }
        let existing = self.client.view().entry(key).await?;
        let existing = existing.ok_or_else(|| ClientError::KeyChanged { key: key.to_string() })?;
        let attributes = AttributeMerge::NARROW_ACCESS.apply_to_marker(existing.entry.attributes, attributes);
        if existing.entry.attributes != attributes {
            self.client.set_attributes(key, existing.entry.blob, attributes).await?;
        }
        Ok(KeyEntry { attributes, ..existing.entry })
    }
}
