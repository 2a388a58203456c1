//! Names, directories and their listings.

mod directory_path;
mod directory_reader;
mod directory_table;
mod flat_names;
mod key_guards;
mod listing;
mod listing_prefetch;
mod move_suspects;
mod subtree_guards;
mod touch_sender;

pub(crate) use directory_path::{DirectoryPath, paths_above, split_key};
pub(crate) use directory_reader::DirectoryReader;
pub(crate) use directory_table::{DirectoryRecord, DirectoryStamp, DirectoryState, DirectoryTable};
pub(crate) use flat_names::{escaped_key, key_of, name_of, text_of};
pub(crate) use key_guards::NameLocks;
pub use listing::DirectoryEntry;
pub(crate) use listing::{ListedObject, ListingScope, dots};
pub(crate) use move_suspects::{MoveSuspects, Suspect};
pub(crate) use subtree_guards::{SubtreeGuard, SubtreeLocks, Turn};
pub(crate) use touch_sender::TouchSender;
