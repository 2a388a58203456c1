//! The file index, which leads from a file number to the file's current key.

use cairn_proto::records::{Key, StampedEntry};

use crate::state::failure::StateError;
use crate::state::{State, damaged, keys};

impl State<'_> {
    /// Returns the current key and entry of a file, or `None` if the file is deleted.
    ///
    /// While the index is being built, it may lack the files that have not moved since the build began.
    pub(crate) fn key_of_file(&self, file: u64) -> Result<Option<(Key, StampedEntry)>, StateError> {
        let at = keys::file(file);
        let Some(found) = self.0.get(&at)? else { return Ok(None) };
        let text = std::str::from_utf8(&found.value).map_err(|error| damaged(&at, &error))?;
        let key = Key::try_from(text).map_err(|error| damaged(&at, &error))?;
        Ok(self.stamped_entry(&key)?.filter(|found| found.entry.file == file).map(|entry| (key, entry)))
    }
}
