use std::marker::PhantomData;
use std::sync::Arc;

use cairn_client::{ClientError, DirectoryPage, FoundDirectory};
use cairn_proto::records::{Attributes, ChangeTime, Key, StampedEntry};

use super::{DirectoryEntry, ListedObject};
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::ChangeStamp;
use crate::filesystem::names::Namespace;
use crate::filesystem::names::directory_path::DirectoryPath;
use crate::filesystem::names::directory_table::{DirectoryStamp, DirectoryTable};
use crate::filesystem::names::flat_names::{is_escaped, name_of};
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::tree_names;

/// The number of entries fetched per request.
const PAGE_ENTRIES: u32 = 1000;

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
        (self.names.kernel.stamp(), self.directories.map(DirectoryTable::stamp).unwrap_or_default())
    }

    /// Returns the request for the page after `after`.
    pub(super) fn page_after(
        &self,
        after: Option<Key>,
    ) -> impl Future<Output = Result<DirectoryPage, ClientError>> + Send + use<> {
        let (store, path) = (Arc::clone(&self.names.store), self.directories.map(|_| self.path.clone()));
        async move {
            if let Some(path) = path {
                return store.list_directory(path.as_str(), after.as_ref(), PAGE_ENTRIES).await;
            }
            let page = store.list_stamped(after.as_ref(), PAGE_ENTRIES).await?;
            Ok(DirectoryPage { keys: page.keys, directories: Vec::new(), continue_after: page.continue_after })
        }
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

    /// Returns the entries for `page`, which starts after `after`, and for the files that are being written in its
    /// range. `written` has the [`Self::written_keys`] from before the request.
    pub(super) async fn entries(
        &self,
        mut page: DirectoryPage,
        mut written: Vec<Key>,
        after: Option<&Key>,
        first_position: u64,
        (stamp, directory_stamp): (ChangeStamp, DirectoryStamp),
    ) -> Result<Vec<Arc<DirectoryEntry>>, FsError> {
        let mut listed = self.files(&mut page, after)?;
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
        let mut entries = Vec::with_capacity(listed.len());
        for (key, file, object) in listed {
            let Some((name, is_shadowed)) = self.name(&key, &file, &page).await? else { continue };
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
                store_type: PhantomData,
            }));
        }
        Ok(entries)
    }

    /// Takes the files from `page`, and merges the sessions into them.
    fn files(&self, page: &mut DirectoryPage, after: Option<&Key>) -> Result<Vec<Listed>, FsError> {
        let mut files = Vec::with_capacity(page.keys.len() + page.directories.len());
        for (key, stamped) in page.keys.drain(..) {
            files.push(committed(key, &stamped)?);
        }
        for (key, session) in self.names.sessions.between(after, page.continue_after.as_ref()) {
            if self.contains(&key) {
                let file = (key, session.file_attributes(), ListedObject::File(InodeFile::Session(session)));
                place(&mut files, file);
            }
        }
        Ok(files)
    }

    /// Returns the name of a listed key, and whether its plain name belongs to a directory. Returns `None` if the key
    /// is not shown.
    async fn name(
        &self,
        key: &Key,
        file: &FileAttributes,
        page: &DirectoryPage,
    ) -> Result<Option<(String, bool)>, FsError> {
        let Some(table) = self.directories else { return Ok(self.flat_name(key).await?.map(|name| (name, false))) };
        let rest = &key.as_str()[self.path.as_str().len()..];
        if let Some(component) = rest.strip_suffix('/') {
            return Ok(Some((tree_names::name_of(component).into(), false)));
        }
        if rest.is_empty() {
            return Ok((file.size_bytes > 0).then(|| (tree_names::shadowed_name_of(rest), true)));
        }
        let is_shadowed = self.has_directory(key, page).await?;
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

    /// Returns true if a directory has the same component as the file `key` of `page`.
    async fn has_directory(&self, key: &Key, page: &DirectoryPage) -> Result<bool, FsError> {
        let marker = Some(format!("{key}/")).filter(|marker| marker.len() <= self.names.store.key_limit_bytes());
        let Some(marker) = marker.and_then(|marker| Key::try_from(marker).ok()) else { return Ok(false) };
        if page.continue_after.as_ref().is_some_and(|last| *last < marker) {
            return Ok(self.names.store.find_name(&marker).await?.directory.is_some());
        }
        Ok(page.directories.binary_search_by(|(listed, _)| listed.cmp(&marker)).is_ok())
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
    let inode = table.expected_inode(&DirectoryPath::of_marker(marker), found);
    let file = FileAttributes {
        inode,
        shown_inode: inode,
        size_bytes: 0,
        hole_bytes: 0,
        attributes: Attributes::default(),
        changed: ChangeTime::default(),
        has_name: true,
        is_committed: false,
        is_watched: false,
    };
    (marker.clone(), file, ListedObject::Directory { marker: marker.clone(), found, stamp })
}
