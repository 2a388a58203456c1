//! Keys and their entries: lookups, listings, changes and watches.

mod batch_lookup;
mod changes;
mod gaps;
mod key_view;
mod key_watch;
mod name_changes;

pub use changes::UserAttributeError;
pub use key_view::{KeyView, ListPage, Scope, StampedPage};
pub use key_watch::{KeyWatch, WatchEvent};
pub use name_changes::{NAME_CHANGES_LIMIT, NameChange, NameChangeKind, StampedChange};
