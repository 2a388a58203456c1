//! Metadata calls: lookups, listings, changes and watches of keys, and the key-value service.

mod deferred_batch;
mod entries;
mod key_watch;
mod name_changes;
mod rights;
mod values;

pub use deferred_batch::StampedChange;
pub(crate) use entries::none_if_not_found;
pub use entries::{ListPage, StampedPage};
pub use key_watch::{KeyWatch, WatchEvent};
pub use name_changes::{NAME_CHANGES_LIMIT, NameChange, NameChangeKind};
