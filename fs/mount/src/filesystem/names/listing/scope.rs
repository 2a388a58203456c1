use std::collections::HashSet;
use std::sync::Arc;

use cairn_client::{ClientError, DirectoryPage, FoundDirectory, NamePage, PageDetail};
use cairn_proto::records::{Attributes, ChangeTime, Key, ListedName, StampedEntry};

use super::{DirectoryEntry, ListedObject};
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::ChangeStamp;
use crate::filesystem::names::Namespace;
use crate::filesystem::names::added_names::AddedSince;
use crate::filesystem::names::directory_path::DirectoryPath;
use crate::filesystem::names::directory_table::{DirectoryStamp, DirectoryTable};
use crate::filesystem::names::flat_names::{is_escaped, name_of};
use crate::filesystem::names::listed_ranges::{directory_names, may_follow};
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::tree_names;

/// The number of entries fetched per request.
const PAGE_ENTRIES: u32 = 1000;
/// The same for a page of names.
const PAGE_NAMES: u32 = 2048;
/// A flat mount fetches attributes if more than one in this many names is escaped.
const NAMES_PER_ESCAPED: usize = 16;

/// The directory that a request lists. Turns the store's keys and this mount's sessions into its entries.
pub(super) struct ListingScope<'a> {
    pub(super) names: &'a Namespace,
    /// `None` on a flat mount, where `/` is not a delimiter.
    pub(super) directories: Option<&'a DirectoryTable>,
    pub(super) inode: Inode,
    pub(super) path: DirectoryPath,
}

type Listed = (Key, FileAttributes, ListedObject);

impl ListingScope<'_> {
    /// Returns the current change counters of files and directories.
    pub(super) fn stamps(&self) -> (ChangeStamp, DirectoryStamp) {
        (self.names.kernel.stamp(), self.directories.map_or_default(DirectoryTable::stamp))
    }

    /// Returns the request for the page after `after`.
    pub(super) fn page_after(
        &self,
        after: Option<Key>,
        detail: PageDetail,
    ) -> impl Future<Output = Result<NamePage, ClientError>> + Send + use<> {
        let (store, path) = (Arc::clone(&self.names.store), self.directories.map(|_| self.path.clone()));
        let limit = if detail == PageDetail::Entries { PAGE_ENTRIES } else { PAGE_NAMES };
        async move { store.list_names(path.as_ref().map(DirectoryPath::as_str), after.as_ref(), limit, detail).await }
    }

    /// Returns true if `page` should have had attributes, because the lookup of an escaped name always needs a request.
    pub(super) fn has_many_escaped(&self, page: &NamePage) -> bool {
        let escaped = || page.names.iter().filter(|name| is_escaped(&name.key)).count();
        self.directories.is_none() && escaped() * NAMES_PER_ESCAPED > page.names.len()
    }

    /// Returns the keys after `after` of the files that are being written in the directory.
    pub(super) fn written_keys(&self, after: Option<&Key>) -> Vec<Key> {
        let keys = self.names.sessions.between(after, None).into_iter().map(|(key, _)| key);
        keys.filter(|key| self.contains(key)).collect()
    }

    fn contains(&self, key: &Key) -> bool {
        self.directories.is_none()
            || key.as_str().strip_prefix(self.path.as_str()).is_some_and(|rest| !rest.contains('/'))
    }

    /// Returns the keys and the entries for a page that starts after `after`, and for the files that are being written
    /// in its range. `written` has the [`Self::written_keys`] from before the request. Omits the `added` names.
    pub(super) async fn entries(
        &self,
        NamePage { entries: mut page, names }: NamePage,
        mut written: Vec<Key>,
        added: Option<&AddedSince>,
        after: Option<&Key>,
        first_position: u64,
        (stamp, directory_stamp): (ChangeStamp, DirectoryStamp),
    ) -> Result<(Vec<Key>, Vec<Arc<DirectoryEntry>>), FsError> {
        let mut listed = self.files(&mut page, &names, after)?;
        written.retain(|key| page.continue_after.as_ref().is_none_or(|last| key <= last));
        for key in written {
            // A session that has ended since may have committed its file after the store read the page.
            let found = listed.binary_search_by(|(other, ..)| other.cmp(&key));
            if found.is_ok_and(|at| matches!(listed[at].2, ListedObject::File(InodeFile::Session(_)))) {
                continue;
            }
            let Some(current) = self.names.entry(&key).await? else { continue };
            place(&mut listed, committed(key, &current)?);
        }
        if let Some(table) = self.directories.filter(|_| !page.directories.is_empty()) {
            listed.extend(
                page.directories.iter().map(|(marker, found)| subdirectory(table, marker, *found, directory_stamp)),
            );
            listed.sort_by(|one, other| one.0.cmp(&other.0));
        }
        let markers = page.directories.iter().map(|(marker, _)| marker).chain(names.iter().map(|name| &name.key));
        let (directories, last) = (directory_names(markers), page.continue_after.as_ref());
        let (mut keys, mut entries) = (Vec::with_capacity(listed.len()), Vec::with_capacity(listed.len()));
        for (key, file, object) in listed {
            let Some((name, is_shadowed)) = self.name(&key, &file, &directories, last).await? else { continue };
            if added.is_some_and(|added| added.contains(&name)) {
                continue;
            }
            let next_position = first_position + entries.len() as u64 + 1;
            let (parent, stamp) = ((self.inode, self.path.clone()), (!is_shadowed).then_some(stamp));
            entries.push(Arc::new(DirectoryEntry {
                next_position,
                name,
                file,
                object,
                parent,
                stamp,
                directory_stamp,
            }));
            keys.push(key);
        }
        Ok((keys, entries))
    }

    /// Takes the files from `page`, appends `names`, and merges the sessions into them.
    fn files(
        &self,
        page: &mut DirectoryPage,
        names: &[ListedName],
        after: Option<&Key>,
    ) -> Result<Vec<Listed>, FsError> {
        let mut files = Vec::with_capacity(page.keys.len() + page.directories.len() + names.len());
        for (key, stamped) in page.keys.drain(..) {
            files.push(committed(key, &stamped)?);
        }
        for name in names {
            files.push(self.without_attributes(name)?);
        }
        for (key, session) in self.names.sessions.between(after, page.continue_after.as_ref()) {
            if self.contains(&key) {
                let file = (key, session.file_attributes(), ListedObject::File(InodeFile::Session(session)));
                place(&mut files, file);
            }
        }
        Ok(files)
    }

    fn without_attributes(&self, name: &ListedName) -> Result<Listed, FsError> {
        let key = &name.key;
        let is_subdirectory = key.as_str().ends_with('/') && key.as_str() != self.path.as_str();
        let file = if let Some(table) = self.directories.filter(|_| is_subdirectory) {
            blank(table.expected_inode(&DirectoryPath::of_marker(key), Some(name.file).filter(|file| *file != 0)))
        } else {
            let attributes = Attributes::default().with_kind(name.kind);
            FileAttributes { size_bytes: name.size_bytes, attributes, ..blank(Inode::of_file(name.file)?) }
        };
        Ok((key.clone(), file, ListedObject::Name(key.clone())))
    }

    /// Returns the name of a listed key, and whether its plain name belongs to a directory. Returns `None` if the key
    /// is not shown. The key's page has `directories`, and is continued after `last`.
    async fn name(
        &self,
        key: &Key,
        file: &FileAttributes,
        directories: &HashSet<&str>,
        last: Option<&Key>,
    ) -> Result<Option<(String, bool)>, FsError> {
        let Some(table) = self.directories else { return Ok(self.flat_name(key).await?.map(|name| (name, false))) };
        let rest = &key.as_str()[self.path.as_str().len()..];
        if let Some(component) = rest.strip_suffix('/') {
            return Ok(Some((tree_names::name_of(component).into(), false)));
        }
        if rest.is_empty() {
            return Ok((file.size_bytes > 0).then(|| (tree_names::shadowed_name_of(rest), true)));
        }
        let is_shadowed = if may_follow(key, last) {
            Box::pin(self.has_directory(key)).await?
        } else {
            directories.contains(key.as_str())
        };
        if is_shadowed {
            table.note_shadowed(key);
        }
        Ok(Some((
            if is_shadowed { tree_names::shadowed_name_of(rest) } else { tree_names::name_of(rest).into() },
            is_shadowed,
        )))
    }

    /// Returns the name of `key` on a flat mount, or `None` if the name is too long or is taken by another key.
    async fn flat_name(&self, key: &Key) -> Result<Option<String>, FsError> {
        let Some(name) = name_of(key) else { return Ok(None) };
        if !is_escaped(key) {
            return Ok(Some(name));
        }
        let Ok(rival) = Key::try_from(name.as_str()) else { return Ok(None) };
        let is_taken =
            self.names.sessions.bound(&rival).is_some() || self.names.store.stamped_entry(&rival).await?.is_some();
        Ok((!is_taken).then_some(name))
    }

    /// Asks the store whether a directory has the same component as the file `key`.
    async fn has_directory(&self, key: &Key) -> Result<bool, FsError> {
        let marker = Some(format!("{key}/")).filter(|marker| marker.len() <= self.names.store.key_limit_bytes());
        let Some(marker) = marker.and_then(|marker| Key::try_from(marker).ok()) else { return Ok(false) };
        Ok(self.names.store.find_name(&marker).await?.directory.is_some())
    }
}

fn committed(key: Key, stamped: &StampedEntry) -> Result<Listed, FsError> {
    let node = InodeFile::Committed { key: key.clone(), entry: stamped.entry };
    Ok((key, FileAttributes::from_stamped(stamped)?, ListedObject::File(node)))
}

/// Adds `file` in key order, or replaces the one with its key.
fn place(files: &mut Vec<Listed>, file: Listed) {
    match files.binary_search_by(|(listed, ..)| listed.cmp(&file.0)) {
        Ok(at) => files[at] = file,
        Err(at) => files.insert(at, file),
    }
}

fn subdirectory(table: &DirectoryTable, marker: &Key, found: FoundDirectory, stamp: DirectoryStamp) -> Listed {
    let inode = table.expected_inode(&DirectoryPath::of_marker(marker), found.marker.map(|marker| marker.entry.file));
    (marker.clone(), blank(inode), ListedObject::Directory { marker: marker.clone(), found, stamp })
}

/// Returns attributes that have only `inode`.
fn blank(inode: Inode) -> FileAttributes {
    FileAttributes {
        inode,
        shown_inode: inode,
        size_bytes: 0,
        hole_bytes: 0,
        attributes: Attributes::default(),
        changed: ChangeTime::default(),
        has_name: true,
        is_committed: false,
        is_watched: false,
    }
}
