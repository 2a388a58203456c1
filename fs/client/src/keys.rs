//! Metadata calls: lookups, listings, changes and watches of keys, and the key-value service.

mod deferred_batch;
mod entries;
mod key_watch;
mod name_changes;
mod rights;
mod user_attributes;
mod values;

pub use deferred_batch::StampedChange;
pub use entries::{ListPage, StampedPage};
pub(crate) use entries::{checked_cursor, checked_entry, none_if_not_found};
pub use key_watch::{KeyWatch, WatchEvent};
pub use name_changes::{NAME_CHANGES_LIMIT, NameChange, NameChangeKind};
pub use user_attributes::UserAttributeError;
