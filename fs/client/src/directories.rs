//! The keys as a tree, with the delimiter `/`. The directory `a/b/` exists if any key begins with `a/b/`. Its optional
//! marker is the key `a/b/` itself, an empty blob that holds the directory's attributes.

mod changes;
mod following;
mod leased_lookups;
mod listing;
mod own_leases;

pub use changes::{DirectoryChange, DirectoryTouch};
pub use following::{Anchor, FollowedKey};
pub use listing::FoundName;
