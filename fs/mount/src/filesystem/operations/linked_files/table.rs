//! The groups of files that `link` has made of one source. Pure: it does no I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry};
use tokio::sync::Mutex as AsyncMutex;

/// The maximum number of files in all groups.
const FILES_LIMIT: usize = 100_000;

/// A file of a group.
#[derive(Debug, Clone)]
pub(super) struct Member {
    /// The last known key.
    pub(super) key: Key,
    /// The last commit that the group knows of.
    pub(super) entry: KeyEntry,
    /// Members with the same revision have the same data.
    pub(super) revision: u64,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    /// Held while a change is passed on. Acquire it before any other lock.
    pub(super) turn: Arc<AsyncMutex<()>>,
    /// The process that made the last link.
    pub(super) linker: Option<u32>,
    /// The numbers of the sessions that may still be writing a member.
    pub(super) writers: Vec<u64>,
    pub(super) has_data: bool,
    /// The highest revision of a member.
    pub(super) revision: u64,
    members: BTreeMap<u64, Box<Member>>,
}

/// The groups of a mount, by the file numbers of their members.
#[derive(Debug, Default)]
pub(in crate::filesystem::operations) struct LinkTable {
    groups: HashMap<u64, Group>,
    group_of: HashMap<u64, u64>,
    last_group: u64,
}

impl Member {
    /// Returns true if `entry` has the data that the group knows of.
    pub(super) fn is_at(&self, entry: &KeyEntry) -> bool {
        let is_empty = entry.size_bytes == 0 && self.entry.size_bytes == 0;
        entry.file == self.entry.file
            && (is_empty || entry.blob == self.entry.blob || entry.is_recoding_of(&self.entry))
    }
}

impl LinkTable {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns the keys of the groups in which a change is being passed on.
    pub(in crate::filesystem::operations) fn changing_keys(&self) -> Vec<Key> {
        let changing = self.groups.values().filter(|group| group.turn.try_lock().is_err());
        changing.flat_map(|group| group.members.values()).map(|member| member.key.clone()).collect()
    }

    pub(in crate::filesystem::operations) fn turns(&self) -> Vec<Arc<AsyncMutex<()>>> {
        self.groups.values().map(|group| Arc::clone(&group.turn)).collect()
    }

    pub(super) fn group(&mut self, file: u64) -> Option<&mut Group> {
        self.groups.get_mut(self.group_of.get(&file)?)
    }

    pub(super) fn member(&mut self, file: u64) -> Option<Member> {
        self.group(file)?.members.get(&file).map(|member| Member::clone(member))
    }

    /// Returns the other members of the group of `file` that are below `revision`.
    pub(super) fn others(&mut self, file: u64, revision: u64) -> Vec<Member> {
        let members = self.group(file).into_iter().flat_map(|group| group.members.values());
        let others = members.filter(|member| member.entry.file != file && member.revision < revision);
        others.map(|member| Member::clone(member)).collect()
    }

    /// Adds `copy` to the group of `source`, and returns that group.
    pub(super) fn add(&mut self, source: (Key, KeyEntry), copy: (Key, KeyEntry)) -> &mut Group {
        self.last_group += 1;
        let number = *self.group_of.entry(source.1.file).or_insert(self.last_group);
        self.group_of.insert(copy.1.file, number);
        let group = self.groups.entry(number).or_default();
        let revision = group.members.get(&source.1.file).map_or(0, |member| member.revision);
        for (key, entry) in [source, copy] {
            group.has_data |= entry.size_bytes > 0;
            group.members.entry(entry.file).or_insert_with(|| Box::new(Member { key, entry, revision }));
        }
        group
    }

    /// Replaces the record of a member, unless it has left its group.
    pub(super) fn update(&mut self, member: Member) {
        if let Some(group) = self.group(member.entry.file) {
            group.has_data |= member.entry.size_bytes > 0;
            group.revision = group.revision.max(member.revision);
            group.members.insert(member.entry.file, Box::new(member));
        }
    }

    /// Makes `file` independent. A group ends with its last but one member.
    pub(super) fn remove(&mut self, file: u64) {
        let Some(number) = self.group_of.remove(&file) else { return };
        let Some(group) = self.groups.get_mut(&number) else { return };
        group.members.remove(&file);
        if group.members.len() == 1 {
            for last in group.members.keys() {
                self.group_of.remove(last);
            }
            self.groups.remove(&number);
        }
    }

    /// Ends the groups that are not needed if the table is full. Returns false if it is still full.
    pub(super) fn make_space(&mut self, mut is_needed: impl FnMut(&mut Group) -> bool) -> bool {
        if self.group_of.len() >= FILES_LIMIT {
            self.groups.retain(|_, group| is_needed(group));
            self.group_of.retain(|_, number| self.groups.contains_key(number));
        }
        self.group_of.len() < FILES_LIMIT
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, Key, KeyEntry};

    use super::{FILES_LIMIT, LinkTable};

    #[test]
    fn full_table_ends_only_the_groups_that_are_not_needed() {
        let (mut table, blob, attributes) = (LinkTable::default(), BlobId::generate(), Attributes::default());
        let file = |file, size_bytes| {
            (Key::try_from("key").unwrap(), KeyEntry { blob, serial: 1, size_bytes, attributes, file, grown_since: 1 })
        };
        table.add(file(0, 0), file(1, 0));
        for copy in 3..FILES_LIMIT as u64 {
            assert!(table.make_space(|_| false));
            table.add(file(2, 9), file(copy, 9));
        }
        assert!(!table.make_space(|_| true));
        assert!(table.make_space(|group| !group.has_data));
        assert!(table.member(1).is_some() && table.member(2).is_none());
        table.remove(0);
        assert!(table.is_empty() && table.group_of.is_empty());
    }
}
