//! Conversion between the kernel's directory entries and keys.

use std::ffi::OsStr;

use cairn_client::{ClientError, PageDetail};
use cairn_proto::records::{Key, StampedEntry};

use super::directory_path::{DirectoryPath, split_key};
use super::directory_table::DirectoryState;
use super::flat_names::{escaped_key, key_of, name_of, text_of};
use super::guards::{SubtreeGuard, Turn};
use super::{MAX_EVICTIONS_PER_NAME, Namespace};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::tree_names::{self, ParsedName};

/// The number of entries fetched per request in the search for a shortened name.
const SEARCH_PAGE_ENTRIES: u32 = 1000;

/// The keys that a name in a directory stands for.
#[derive(Debug, Clone)]
pub(crate) struct NamedKeys {
    /// The key of a file with this name, if a file can have it.
    pub(crate) file: Option<Key>,
    /// The marker of a directory with this name, if a directory can have it.
    pub(crate) marker: Option<Key>,
    /// Whether this is the name of a file whose plain name belongs to a directory.
    pub(crate) is_shadowed: bool,
}

impl NamedKeys {
    /// Returns the key for a file with this name.
    pub(crate) fn file(&self) -> Result<Key, FsError> {
        self.file.clone().ok_or_else(|| FsError::InvalidName { why: "only a directory can have this name".to_owned() })
    }

    /// Returns the marker for a directory with this name.
    pub(crate) fn marker(&self) -> Result<Key, FsError> {
        self.marker.clone().ok_or_else(|| match &self.file {
            Some(file) if !self.is_shadowed => {
                FsError::NameTooLong { length_bytes: file.as_str().len() + 1, limit_bytes: file.as_str().len() }
            }
            _ => FsError::InvalidName { why: "only a file can have this name".to_owned() },
        })
    }
}

impl Namespace {
    /// Returns the keys for `name` in `parent`. The caller must hold the name with [`Namespace::hold_names`].
    pub(crate) async fn keys_of(&self, parent: Inode, name: &OsStr) -> Result<NamedKeys, FsError> {
        let path = self.directories.path(parent)?;
        if !self.is_tree {
            return Ok(NamedKeys { file: Some(key_of(name)?), marker: None, is_shadowed: false });
        }
        let name = text_of(name)?;
        let parsed = tree_names::parse(name).ok_or_else(reserved_name)?;
        let component =
            if parsed.is_shortened { self.find_shortened(&path, name, parsed).await? } else { parsed.text.to_owned() };
        let file = self.checked_key(&format!("{path}{component}"));
        let marker = self.checked_key(&format!("{path}{component}/"));
        if parsed.is_shadowed {
            let file = file?;
            let is_shown = if component.is_empty() {
                self.entry(&file).await?.is_some_and(|marker| marker.entry.size_bytes > 0)
            } else if self.store.find_name(&marker?).await?.directory.is_some() {
                self.directories.note_shadowed(&file);
                true
            } else {
                // `rm -r *` removes the directory first.
                self.directories.was_shadowed(&file)
            };
            let keys = NamedKeys { file: Some(file), marker: None, is_shadowed: true };
            return if is_shown { Ok(keys) } else { Err(reserved_name()) };
        }
        if component.is_empty() {
            return Ok(NamedKeys { file: None, marker: Some(marker?), is_shadowed: false });
        }
        Ok(NamedKeys { file: Some(file?), marker: marker.ok(), is_shadowed: false })
    }

    /// Returns the key of the existing or new file with these keys. On a flat mount that is the key with the same text
    /// as the name if it exists, and otherwise the key whose escaped form is the name.
    pub(crate) async fn existing_key(&self, keys: &NamedKeys) -> Result<Key, FsError> {
        let name = keys.file()?;
        let Some(key) = self.escaped_key(&name) else { return Ok(name) };
        if self.sessions.bound(&name).is_some() || self.store.stamped_entry(&name).await?.is_some() {
            return Ok(name);
        }
        let is_shown = self.sessions.bound(&key).is_some() || self.store.stamped_entry(&key).await?.is_some();
        Ok(if is_shown { key } else { name })
    }

    /// Returns the key that a flat mount shows under the text of `name` if there is no key with that text.
    pub(crate) fn escaped_key(&self, name: &Key) -> Option<Key> {
        if self.is_tree { None } else { escaped_key(name) }
    }

    /// Converts a path to a key. Fails if the path is too long.
    pub(crate) fn checked_key(&self, path: &str) -> Result<Key, FsError> {
        let limit_bytes = self.store.key_limit_bytes();
        if path.len() > limit_bytes {
            return Err(FsError::NameTooLong { length_bytes: path.len(), limit_bytes });
        }
        Key::try_from(path).map_err(|_| reserved_name())
    }

    /// Returns the component in the directory `path` whose shortened name is `name`.
    async fn find_shortened(
        &self,
        path: &DirectoryPath,
        name: &str,
        parsed: ParsedName<'_>,
    ) -> Result<String, FsError> {
        let (prefix, mut after) = (self.checked_key(&format!("{path}{}", parsed.text))?, None);
        let has_name = |component: &&str| {
            if parsed.is_shadowed {
                tree_names::shadowed_name_of(component) == name
            } else {
                tree_names::name_of(component) == name
            }
        };
        loop {
            let page = self
                .store
                .list_names(Some(prefix.as_str()), after.as_ref(), SEARCH_PAGE_ENTRIES, PageDetail::Entries)
                .await?
                .entries;
            let keys = page.keys.iter().map(|(key, _)| key).chain(page.directories.iter().map(|(key, _)| key));
            let mut components = keys.map(|key| key.as_str()[path.as_str().len()..].trim_end_matches('/'));
            if let Some(component) = components.find(has_name) {
                return Ok(component.to_owned());
            }
            after = Some(page.continue_after.ok_or_else(reserved_name)?);
        }
    }

    /// Prevents the rename of any directory at or above these names until the guard is dropped.
    pub(crate) async fn hold_names(&self, names: &[(Inode, &OsStr)]) -> Result<Option<SubtreeGuard<'_>>, FsError> {
        for (parent, _) in names {
            self.update_path(*parent).await?;
        }
        let path =
            |(parent, name): &(Inode, &OsStr)| Ok(format!("{}{}/", self.directories.path(*parent)?, name.display()));
        self.hold(Turn::AfterRenames, || names.iter().map(path).collect()).await
    }

    /// Prevents the rename of any directory at or above `inode` until the guard is dropped.
    pub(crate) async fn hold_inode(&self, inode: Inode, turn: Turn) -> Result<Option<SubtreeGuard<'_>>, FsError> {
        let path = || {
            if inode.is_directory() {
                self.directories.get(inode).ok().map(|directory| directory.path.to_string())
            } else {
                self.inodes.get(inode).map(|file| file.key().to_string())
            }
        };
        self.hold(turn, || Ok(path().into_iter().collect())).await
    }

    async fn hold(
        &self,
        turn: Turn,
        paths: impl Fn() -> Result<Vec<String>, FsError>,
    ) -> Result<Option<SubtreeGuard<'_>>, FsError> {
        if self.is_tree { self.subtrees.share(turn, paths).await.map(Some) } else { Ok(None) }
    }

    /// Returns the directory and the name under which the kernel may have cached the file `key`.
    fn entry_of_file(&self, key: &Key) -> Option<(Inode, String)> {
        if !self.is_tree {
            return Some((Inode::ROOT, name_of(key)?));
        }
        let (path, component) = split_key(key.as_str());
        let is_shadowed = component.is_empty() || self.directories.inode_at(&format!("{key}/")).is_some();
        let name =
            if is_shadowed { tree_names::shadowed_name_of(component) } else { tree_names::name_of(component).into() };
        Some((self.directories.inode_at(path)?, name))
    }

    /// Returns the parent and the name of the directory at `path`, if the kernel knows the parent.
    pub(super) fn entry_of_directory(&self, path: &str) -> Option<(Inode, String)> {
        let (parent, component) = split_key(path.strip_suffix('/')?);
        Some((self.directories.inode_at(parent)?, tree_names::name_of(component).into()))
    }

    /// Returns the invalidation of the name of the file `key`.
    pub(crate) fn name_invalidation(&self, key: &Key) -> Option<Invalidation> {
        self.entry_of_file(key).map(|(parent, name)| Invalidation::Name(parent, name))
    }

    /// Returns the key of the file `name` without a request, which an escaped or shortened name would need.
    pub(crate) fn plain_key(&self, parent: Inode, name: &OsStr) -> Option<Key> {
        if !self.is_tree {
            return key_of(name).ok();
        }
        let parsed = tree_names::parse(name.to_str()?).filter(|parsed| !parsed.is_shortened)?;
        self.checked_key(&format!("{}{}", self.directories.path(parent).ok()?, parsed.text)).ok()
    }

    /// Returns the keys of the files that the kernel may have got as `name` in `parent`. Sends no request.
    pub(crate) fn keys_with_name(&self, parent: Inode, name: &str) -> Vec<Key> {
        if !self.is_tree {
            let Ok(key) = Key::try_from(name) else { return Vec::new() };
            return escaped_key(&key).into_iter().chain([key]).collect();
        }
        let Some((directory, parsed)) = self.directories.get(parent).ok().zip(tree_names::parse(name)) else {
            return Vec::new();
        };
        match Key::try_from(format!("{}{}", directory.path, parsed.text)) {
            Ok(start) if parsed.is_shortened => self.inodes.keys_below(&start),
            key => key.into_iter().collect(),
        }
    }

    /// Returns the invalidation after which the kernel looks the file `key` up again, but keeps what is mounted on it.
    pub(crate) fn name_expiry(&self, key: &Key) -> Option<Invalidation> {
        self.entry_of_file(key).map(|(parent, name)| Invalidation::DirectoryName(parent, name))
    }

    /// Makes the kernel look up the file `key` again, because it may have another inode. Does not wait, and keeps what
    /// is mounted on the name.
    pub(crate) fn expire_name(&self, key: &Key) {
        if let Some((cache, (parent, name))) = self.kernel.kernel().zip(self.entry_of_file(key)) {
            cache.expire_name(parent, &name);
        }
    }

    /// Invalidates the name of the file `key` without waiting.
    pub(crate) fn forget_name(&self, key: &Key) {
        if let Some((cache, (parent, name))) = self.kernel.kernel().zip(self.entry_of_file(key)) {
            cache.forget_name(parent, &name);
        }
    }

    /// Asks the kernel to forget `inode`, which has the directory entry `entry`, if it is unused.
    pub(super) fn evict(&self, inode: Inode, entry: Option<(Inode, String)>) {
        if let Some((cache, (parent, name))) = self.kernel.kernel().zip(entry) {
            cache.evict(inode, parent, &name);
        }
    }

    /// Counts a lookup of the file or directory that `name` had when the store last responded. Returns uncacheable
    /// attributes.
    pub(crate) fn count_last_known(&self, parent: Inode, name: &OsStr) -> Option<FileAttributes> {
        if !self.is_tree {
            return self.inodes.count_last_known(&key_of(name).ok()?);
        }
        let parsed = tree_names::parse(name.to_str()?).filter(|parsed| !parsed.is_shortened && !parsed.is_shadowed)?;
        let path = format!("{}{}", self.directories.path(parent).ok()?, parsed.text);
        match self.directories.count_known(&format!("{path}/"), |record| record.state == DirectoryState::Stored) {
            Some((inode, record)) => Some(FileAttributes { is_committed: false, ..self.shown(inode, &record) }),
            None => self.inodes.count_last_known(&self.checked_key(&path).ok()?),
        }
    }

    /// Waits until no request uses a key below the result of `paths`, and keeps further requests out.
    pub(crate) async fn hold_for_rename(
        &self,
        paths: impl Fn() -> Result<Vec<String>, FsError>,
    ) -> Result<SubtreeGuard<'_>, FsError> {
        self.subtrees.exclude(paths).await
    }

    /// Returns the entry of `key` from the cache, or fetches it from the store.
    pub(crate) async fn entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        match self.store.known_stamped_entry(key) {
            Some(known) => Ok(Some(known)),
            None => self.store.stamped_entry(key).await,
        }
    }

    /// Asks the kernel to evict the oldest inodes if the inode limit is exceeded.
    pub(crate) fn limit_inodes(&self) {
        let count = self.inodes.excess().min(MAX_EVICTIONS_PER_NAME);
        for (inode, key) in (0..count).map_while(|_| self.inodes.eviction_candidate()) {
            self.evict(inode, self.entry_of_file(&key));
        }
    }
}

fn reserved_name() -> FsError {
    let why = "names that end in %key, %file or %long are reserved for keys that have no other name".to_owned();
    FsError::InvalidName { why }
}
