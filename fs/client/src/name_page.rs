//! The pages of listings, which may omit the attributes of some or all keys.

use cairn_proto::records::{Key, ListedName, StampedEntry};
use cairn_proto::wire;

use crate::error::ClientError;
use crate::responses::{checked_entry, optional_key};

/// A directory that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FoundDirectory {
    /// The entry of the marker, or `None` if the directory exists only through the keys in it.
    pub marker: Option<StampedEntry>,
}

/// One page of the listing of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DirectoryPage {
    /// The full keys that have no `/` after the prefix, in order. A key equal to the prefix is one of them.
    pub keys: Vec<(Key, StampedEntry)>,
    /// The full prefixes of the subdirectories, including the final `/`, in order.
    pub directories: Vec<(Key, FoundDirectory)>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

/// The part of a page that must have attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageDetail {
    /// Only this many of the first items.
    NamesAfter(u32),
    /// All items. The key cache keeps them while it has free space.
    Entries,
    /// All items, which are about to be looked up. The key cache evicts older entries for them.
    NeededEntries,
}

impl PageDetail {
    /// Returns the field `names_after` of the request.
    pub(crate) const fn names_after(self) -> Option<u32> {
        match self {
            Self::NamesAfter(entries) => Some(entries),
            Self::Entries | Self::NeededEntries => None,
        }
    }
}

/// One page of a listing, whose later items may lack attributes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamePage {
    /// The items with attributes, and the cursor of the whole page.
    pub entries: DirectoryPage,
    /// The keys and subdirectories that follow those items, in one order.
    pub names: Vec<ListedName>,
}

impl NamePage {
    /// Validates the parts that the responses to `List` and `ListDirectory` share.
    pub(crate) fn checked(
        keys: Vec<wire::ListedKey>,
        names: Option<wire::ListedNames>,
        continue_after: String,
    ) -> Result<Self, ClientError> {
        let mut checked: Vec<(Key, StampedEntry)> = Vec::with_capacity(keys.len());
        for listed in keys {
            checked.push(checked_entry(&listed.key, listed.entry)?);
        }
        let continue_after = optional_key(continue_after)?;
        Ok(Self {
            entries: DirectoryPage { keys: checked, directories: Vec::new(), continue_after },
            names: ListedName::unpack(&names.unwrap_or_default()).map_err(ClientError::invalid_response)?,
        })
    }
}

impl From<DirectoryPage> for NamePage {
    fn from(entries: DirectoryPage) -> Self {
        Self { entries, names: Vec::new() }
    }
}
