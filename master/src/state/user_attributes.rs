//! Reads of the extended attributes in current and former key entries.

use cairn_proto::records::{Key, UserAttributes};
use cairn_proto::wire;

use super::failure::StateError;
use super::{State, damaged, keys};

impl State<'_> {
    /// Returns the extended attributes of `key`, or none if it does not exist.
    pub(crate) fn user_attributes(&self, key: &Key) -> Result<UserAttributes, StateError> {
        self.user_attributes_at(key, u64::MAX)
    }

    /// Returns the extended attributes of the entry that [`State::entry_at`] finds.
    pub(crate) fn user_attributes_at(&self, key: &Key, index: u64) -> Result<UserAttributes, StateError> {
        let at = keys::key(key);
        match self.message::<wire::KeyEntry>(&at)?.filter(|current| current.version <= index) {
            Some(mut current) => {
                Ok(UserAttributes::take_from(&mut current.record).map_err(|error| damaged(&at, &error))?)
            }
            None => Ok(self.version_at(key.as_str(), index)?.map(|found| found.user_attributes).unwrap_or_default()),
        }
    }
}
