//! The node ids under which the kernel knows directories.
//!
//! The kernel keeps one entry for each directory. If a lookup finds the directory under another parent, `__d_unalias`
//! moves that entry, but only tries the locks that it needs. It fails with ESTALE beside any rename on the mount, and
//! beside any change in the old parent. The kernel then repeats the path walk once.
//!
//! So the kernel gets one attempt, whose success repairs `getcwd` and `..` for the programs inside. A second lookup
//! during that attempt gets a new node id, an *alias*, which needs no move. The old node keeps working for the programs
//! that use it, and the directory is *shared* until the kernel forgets it.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::iter::successors;
use std::time::{Duration, Instant};

use fuser::INodeNo;
use parking_lot::Mutex;

use crate::filesystem::{FileAttributes, Inode};

/// The cache timeout of a name whose entry the kernel is to move. An earlier lookup shows that the move has failed.
pub(super) const MOVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The request whose reply names a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// A lookup by this thread, which the kernel repeats if the move fails.
    Lookup(u32),
    /// A listing, in which the kernel ignores a failed move.
    Listing,
    /// A request that must not fail because of a move.
    Final,
}

/// The node for a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChosenNode {
    pub(super) node: INodeNo,
    pub(super) effect: Effect,
}

/// The effect of a reply on the kernel's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// The kernel tries to move the entry. It must cache the name for [`MOVE_TIMEOUT`].
    Moves,
    /// The directory gets a further node.
    Shares {
        /// The thread whose move has failed, and whose path walk the kernel will not repeat again.
        retrying: Option<u32>,
    },
}

/// The position of a node's entry in the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Under(INodeNo),
    /// The entry is under `parent`, unless a lookup arrives before `until`.
    Moving {
        parent: INodeNo,
        thread: u32,
        until: Instant,
    },
    Unknown,
}

#[derive(Debug)]
struct Node {
    directory: Inode,
    place: Place,
    lookups: u64,
}

/// The subdirectories that the kernel knows. Each usually has one node, whose id is its inode number.
#[derive(Debug, Default)]
pub(super) struct DirectoryNodes(Mutex<Nodes>);

#[derive(Debug, Default)]
struct Nodes {
    by_id: HashMap<INodeNo, Node>,
    aliases: HashMap<Inode, Vec<INodeNo>>,
    next_alias: u64,
}

impl DirectoryNodes {
    /// Returns the file or directory that the kernel means by `node`.
    pub(super) fn inode(&self, node: INodeNo) -> Inode {
        let inode = Inode::from_raw(node.0);
        if !inode.is_directory_alias() {
            return inode;
        }
        self.0.lock().by_id.get(&node).map_or(inode, |known| known.directory)
    }

    /// Returns the nodes to which a notification about a file or directory must go.
    pub(super) fn nodes(&self, inode: Inode) -> Vec<INodeNo> {
        let nodes = self.0.lock();
        if nodes.aliases.contains_key(&inode) { nodes.of(inode).collect() } else { vec![INodeNo(inode.raw())] }
    }

    /// Returns true if `directory` has several nodes. The kernel applies a change to only one of them, so it must not
    /// cache the names, the listing or the attributes.
    pub(super) fn is_shared(&self, directory: Inode) -> bool {
        self.0.lock().is_shared(directory)
    }

    /// Returns the attributes of `file` for a reply about `node`.
    pub(super) fn attributes(&self, node: INodeNo, file: FileAttributes) -> FileAttributes {
        if !file.inode.is_directory() {
            return file;
        }
        let is_committed = file.is_committed && !self.is_shared(file.inode);
        FileAttributes { inode: Inode::from_raw(node.0), is_committed, ..file }
    }

    /// Chooses the node under which the kernel gets `directory` in `parent`, and counts a lookup of it.
    pub(super) fn count(&self, parent: INodeNo, directory: Inode, naming: Naming, now: Instant) -> ChosenNode {
        let mut nodes = self.0.lock();
        let chosen = nodes.choose(parent, directory, naming, now);
        let new = || Node { directory, place: Place::Under(parent), lookups: 0 };
        nodes.by_id.entry(chosen.node).or_insert_with(new).lookups += 1;
        chosen
    }

    /// Records that the kernel has renamed `directory` from one parent to another.
    pub(super) fn rename(&self, directory: Inode, from: INodeNo, to: INodeNo) {
        let mut nodes = self.0.lock();
        let renamed = nodes.of(directory).find(|node| nodes.by_id[node].place.parent() == Some(from));
        if let Some(node) = renamed {
            nodes.set_place(node, Place::Under(to));
        }
    }

    /// Subtracts lookups that the kernel has forgotten, and returns the file or directory of `node`.
    pub(super) fn forget(&self, node: INodeNo, lookups: u64) -> Inode {
        let inode = self.inode(node);
        if inode.is_directory() {
            self.0.lock().forget(node, lookups);
        }
        inode
    }
}

impl Place {
    const fn parent(self) -> Option<INodeNo> {
        match self {
            Self::Under(parent) | Self::Moving { parent, .. } => Some(parent),
            Self::Unknown => None,
        }
    }
}

impl Nodes {
    fn of(&self, directory: Inode) -> impl Iterator<Item = INodeNo> {
        let own = Some(INodeNo(directory.raw())).filter(|own| self.by_id.contains_key(own));
        own.into_iter().chain(self.aliases.get(&directory).into_iter().flatten().copied())
    }

    fn is_shared(&self, directory: Inode) -> bool {
        self.aliases.contains_key(&directory) && self.of(directory).nth(1).is_some()
    }

    fn set_place(&mut self, node: INodeNo, place: Place) {
        self.by_id.entry(node).and_modify(|known| known.place = place);
    }

    fn choose(&mut self, parent: INodeNo, directory: Inode, naming: Naming, now: Instant) -> ChosenNode {
        let unmoved = |node| ChosenNode { node, effect: Effect::None };
        let Some(first) = self.of(directory).next() else { return unmoved(INodeNo(directory.raw())) };
        if let Place::Moving { thread, until, .. } = self.by_id[&first].place
            && now < until
            && naming != Naming::Listing
        {
            self.set_place(first, Place::Unknown);
            return self.share(directory, Some(thread));
        }
        if let Some(node) = self.of(directory).find(|node| self.by_id[node].place.parent() == Some(parent)) {
            return unmoved(node);
        }
        match naming {
            Naming::Lookup(thread) if self.may_move(first, parent) => {
                self.set_place(first, Place::Moving { parent, thread, until: now + MOVE_TIMEOUT });
                ChosenNode { node: first, effect: Effect::Moves }
            }
            Naming::Listing if self.may_move(first, parent) && !self.is_moving(first, now) => {
                self.set_place(first, Place::Unknown);
                unmoved(first)
            }
            _ => {
                if self.is_moving(first, now) {
                    self.set_place(first, Place::Unknown);
                }
                self.share(directory, None)
            }
        }
    }

    fn is_moving(&self, node: INodeNo, now: Instant) -> bool {
        matches!(self.by_id[&node].place, Place::Moving { until, .. } if now < until)
    }

    /// Returns false if the entry of `node` would go back and forth between nodes, or below itself, which gives ELOOP.
    fn may_move(&self, node: INodeNo, parent: INodeNo) -> bool {
        let is_shared = |node| self.by_id.get(&node).is_some_and(|known| self.is_shared(known.directory));
        let ancestors = successors(Some(parent), |child| self.by_id.get(child)?.place.parent());
        !is_shared(node) && !is_shared(parent) && ancestors.take(self.by_id.len() + 1).all(|above| above != node)
    }

    /// Returns an unused node for a directory that already has one.
    fn share(&mut self, directory: Inode, retrying: Option<u32>) -> ChosenNode {
        let mut node = INodeNo(directory.raw());
        if self.by_id.contains_key(&node) {
            self.next_alias += 1;
            node = INodeNo(Inode::directory_alias(self.next_alias).raw());
            self.aliases.entry(directory).or_default().push(node);
        }
        ChosenNode { node, effect: Effect::Shares { retrying } }
    }

    fn forget(&mut self, node: INodeNo, lookups: u64) {
        let Some(known) = self.by_id.get_mut(&node) else { return };
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups > 0 {
            return;
        }
        let directory = known.directory;
        self.by_id.remove(&node);
        if let Some(aliases) = self.aliases.get_mut(&directory) {
            aliases.retain(|alias| *alias != node);
            if aliases.is_empty() {
                self.aliases.remove(&directory);
            }
        }
    }
}
