//! The names that this mount adds to a directory while it is being read. Its listings omit them, so that a program
//! which renames or copies each entry never gets its own output.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::filesystem::posix::Inode;

/// Maximum memory for the names of all listings. Beyond it, the listing with the most names forgets them.
const MEMORY_LIMIT_BYTES: usize = 32 << 20;
/// The memory that a name uses besides its text.
const NAME_OVERHEAD_BYTES: usize = 64;

/// A directory, and the number of one of its listings.
type ListingId = (Inode, u64);

/// A change of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameChange {
    /// The name did not exist before.
    Added,
    /// The name existed before. If it returns, as when an editor saves a file, it is listed.
    Removed,
}

/// The changed names of all listings that have begun and not ended.
#[derive(Debug, Default)]
pub(crate) struct AddedNames(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    listings: BTreeMap<ListingId, FirstChanges>,
    last_listing: u64,
    used_bytes: usize,
}

/// The first change of each name since a listing began.
#[derive(Debug, Default)]
struct FirstChanges {
    names: HashMap<OsString, NameChange>,
    used_bytes: usize,
}

/// The registration of one listing, which ends when this value is dropped.
#[derive(Debug)]
pub(super) struct AddedSince {
    table: Arc<AddedNames>,
    id: ListingId,
}

impl AddedNames {
    /// Registers a listing of `directory` that begins now.
    pub(super) fn begin(self: &Arc<Self>, directory: Inode) -> AddedSince {
        let mut state = self.0.lock();
        state.last_listing += 1;
        let id = (directory, state.last_listing);
        state.listings.insert(id, FirstChanges::default());
        AddedSince { table: Arc::clone(self), id }
    }

    /// Records a change for the listings of `directory`. Call this before the reply to the change.
    pub(crate) fn record(&self, (directory, name): (Inode, &OsStr), change: NameChange) {
        let State { listings, used_bytes, .. } = &mut *self.0.lock();
        let name_bytes = name.len() + NAME_OVERHEAD_BYTES;
        for (_, changes) in listings.range_mut((directory, 0)..=(directory, u64::MAX)) {
            if !changes.names.contains_key(name) {
                changes.names.insert(name.to_owned(), change);
                changes.used_bytes += name_bytes;
                *used_bytes += name_bytes;
            }
        }
        while *used_bytes > MEMORY_LIMIT_BYTES
            && let Some(largest) = listings.values_mut().max_by_key(|changes| changes.used_bytes)
        {
            *used_bytes -= std::mem::take(largest).used_bytes;
        }
    }

    /// Records a rename. `replaces` is true if the name `to` may have existed.
    pub(crate) fn record_rename(&self, from: (Inode, &OsStr), to: (Inode, &OsStr), replaces: bool) {
        self.record(from, NameChange::Removed);
        self.record(to, if replaces { NameChange::Removed } else { NameChange::Added });
    }
}

impl AddedSince {
    /// Returns true if no name has changed since the listing began.
    pub(super) fn is_empty(&self) -> bool {
        self.table.0.lock().listings[&self.id].names.is_empty()
    }

    /// Returns true if `name` did not exist when the listing began, and this mount has added it.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.table.0.lock().listings[&self.id].names.get(OsStr::new(name)) == Some(&NameChange::Added)
    }
}

impl Drop for AddedSince {
    fn drop(&mut self) {
        let mut state = self.table.0.lock();
        // The names are freed after the lock.
        let changes = state.listings.remove(&self.id).unwrap_or_default();
        state.used_bytes -= changes.used_bytes;
        drop(state);
    }
}

#[cfg(test)]
mod tests {
    use super::{AddedNames, Arc, Inode, MEMORY_LIMIT_BYTES, NameChange, OsStr};

    fn at(name: &str) -> (Inode, &OsStr) {
        (Inode::ROOT, OsStr::new(name))
    }

    #[test]
    fn only_names_that_are_newer_than_the_listing_are_added() {
        let table = Arc::new(AddedNames::default());
        table.record(at("early"), NameChange::Added);
        let listing = table.begin(Inode::ROOT);
        table.record_rename(at("saved"), at("saved~"), false);
        table.record(at("saved"), NameChange::Added);
        table.record(at("temporary"), NameChange::Added);
        table.record_rename(at("temporary"), at("replaced"), true);
        let added = ["early", "saved", "saved~", "temporary", "replaced"].map(|name| listing.contains(name));
        assert_eq!(added, [false, false, true, true, false]);
        assert!(table.begin(Inode::ROOT).is_empty());
    }

    #[test]
    fn abandoned_listing_yields_its_memory_first() {
        let (table, padding) = (Arc::new(AddedNames::default()), "x".repeat(MEMORY_LIMIT_BYTES / 8));
        let abandoned = table.begin(Inode::ROOT);
        let add = |number: u8| table.record(at(&format!("{number}{padding}")), NameChange::Added);
        (0..6).for_each(add);
        let active = table.begin(Inode::ROOT);
        add(6);
        assert!(abandoned.is_empty() && active.contains(&format!("6{padding}")));
        drop((abandoned, active));
        assert_eq!(table.0.lock().used_bytes, 0);
    }
}
