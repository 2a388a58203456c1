//! The directory calls of the in-memory store.

use cairn_client::{ClientError, DirectoryChange, DirectoryPage, DirectoryTouch, FoundDirectory, FoundName};
use cairn_proto::records::{Key, StampedEntry};

use super::{FakeStoreState, key_of};

/// The maximum number of entries in a page. It is small, so that every test crosses page boundaries.
const PAGE_LIMIT: usize = 3;

impl FakeStoreState {
    fn stamped(&self, key: &str) -> Option<StampedEntry> {
        self.keys.get(&Key::try_from(key).ok()?).map(|(entry, _)| (*entry).into())
    }

    fn below(&self, prefix: &str) -> Vec<Key> {
        self.keys.keys().filter(|key| key.as_str().starts_with(prefix)).cloned().collect()
    }

    fn is_empty_directory(&self, marker: &Key) -> bool {
        self.below(marker.as_str()).iter().all(|key| key == marker && self.keys[key].0.size_bytes == 0)
    }

    pub(super) fn find_name(&self, marker: &Key) -> FoundName {
        let marker = marker.as_str();
        let directory = (!self.below(marker).is_empty()).then(|| FoundDirectory { marker: self.stamped(marker) });
        FoundName { file: self.stamped(&marker[..marker.len() - 1]), directory }
    }

    pub(super) fn list_keys(&self, after: Option<&Key>, limit: u32) -> DirectoryPage {
        let mut rest = self.keys.iter().filter(|(key, _)| after.is_none_or(|after| *key > after));
        let keys: Vec<_> =
            rest.by_ref().take(limit as usize).map(|(key, (entry, _))| (key.clone(), (*entry).into())).collect();
        let continue_after = rest.next().and(keys.last()).map(|(key, _)| key.clone());
        DirectoryPage { keys, directories: Vec::new(), continue_after }
    }

    pub(super) fn list_directory(&self, prefix: &str, after: Option<&Key>, limit: u32) -> DirectoryPage {
        let shown = |key: &Key| match key.as_str()[prefix.len()..].find('/') {
            Some(slash) => (key_of(&key.as_str()[..=prefix.len() + slash]), true),
            None => (key.clone(), false),
        };
        let mut entries: Vec<(Key, bool)> = self.below(prefix).iter().map(shown).collect();
        entries.dedup();
        entries.retain(|(key, _)| after.is_none_or(|after| key > after));
        let rest = entries.split_off(entries.len().min(PAGE_LIMIT).min(limit as usize));
        let continue_after = entries.last().filter(|_| !rest.is_empty()).map(|(key, _)| key.clone());
        let mut page = DirectoryPage { keys: Vec::new(), directories: Vec::new(), continue_after };
        for (key, is_directory) in entries {
            let entry = self.stamped(key.as_str());
            if is_directory {
                page.directories.push((key, FoundDirectory { marker: entry }));
            } else {
                page.keys.push((key, entry.unwrap()));
            }
        }
        page
    }

    pub(super) fn remove_directory(&mut self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        if !self.is_empty_directory(marker) {
            return Ok(DirectoryChange::NotEmpty);
        }
        let removed = self.keys.remove(marker).ok_or_else(|| ClientError::KeyNotFound { key: marker.to_string() });
        removed.map(|_| DirectoryChange::Done)
    }

    pub(super) fn rename_directory(
        &mut self,
        from: &Key,
        to: &Key,
        no_replace: bool,
    ) -> Result<DirectoryChange, ClientError> {
        let (moved, target) = (self.below(from.as_str()), self.find_name(to));
        if moved.is_empty() {
            return Err(ClientError::KeyNotFound { key: from.to_string() });
        }
        if target.file.is_some() || (no_replace && target.directory.is_some()) {
            return Err(ClientError::KeyExists { key: to.to_string() });
        }
        if !self.is_empty_directory(to) {
            return Ok(DirectoryChange::NotEmpty);
        }
        self.keys.remove(to);
        for key in moved {
            let value = self.keys.remove(&key).unwrap();
            self.keys.insert(key_of(&key.as_str().replacen(from.as_str(), to.as_str(), 1)), value);
        }
        Ok(DirectoryChange::Done)
    }

    pub(super) fn touch_directories(&mut self, touches: &[DirectoryTouch]) {
        for touch in touches {
            if let Some((entry, _)) = self.keys.get_mut(&touch.marker).filter(|(entry, _)| entry.file == touch.file) {
                entry.attributes.mtime_seconds = (touch.time.0 / 1_000_000_000).cast_signed();
                entry.attributes.mtime_nanoseconds = u32::try_from(touch.time.0 % 1_000_000_000).unwrap();
            }
        }
    }
}
