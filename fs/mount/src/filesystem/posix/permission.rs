//! The permission check of POSIX, for the files and directories that the kernel does not see.

use cairn_proto::records::Attributes;

use super::process::{process_field, read_process_file};

/// The permission to list a directory.
pub(crate) const READ: u32 = 0o4;
/// The permission to remove and add entries of a directory.
pub(crate) const WRITE: u32 = 0o2;
/// The permission to use the entries of a directory.
pub(crate) const SEARCH: u32 = 0o1;
/// The bit with which only owners may remove the entries of a directory.
pub(crate) const STICKY_BIT: u32 = 0o1000;

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    gid: u32,
    thread: u32,
    /// The supplementary groups, once a decision has needed them.
    groups: Option<Vec<u32>>,
}

impl User {
    pub(crate) const fn new(uid: u32, gid: u32, thread: u32) -> Self {
        Self { uid, gid, thread, groups: None }
    }

    pub(crate) const fn is_root(&self) -> bool {
        self.uid == 0
    }

    /// Returns whether the user has all `wanted` permissions on `directory`. Reads the groups if they decide.
    pub(crate) async fn may(&mut self, wanted: u32, directory: &Attributes) -> bool {
        if self.decide(wanted, directory).is_none() {
            self.read_groups().await;
        }
        self.has(wanted, directory)
    }

    /// Reads the supplementary groups. The thread must be waiting for its request, so that its id is not reused.
    pub(crate) async fn read_groups(&mut self) {
        let thread = self.thread;
        self.groups = cairn_proto::spawn_blocking(move || groups_of(thread)).await.ok().flatten();
    }

    /// Like [`Self::may`], with the groups that are known. Unknown groups grant nothing.
    pub(crate) fn has(&self, wanted: u32, file: &Attributes) -> bool {
        self.decide(wanted, file) == Some(true)
    }

    /// Returns whether the user is known to be a member of `group`.
    pub(crate) fn is_in(&self, group: u32) -> bool {
        self.gid == group || self.groups.as_ref().is_some_and(|groups| groups.contains(&group))
    }

    /// Returns `None` if the result depends on groups that are unknown.
    fn decide(&self, wanted: u32, file: &Attributes) -> Option<bool> {
        let [owner, group, others] = [6, 3, 0].map(|shift| (file.mode >> shift) & wanted == wanted);
        if self.is_root() || self.uid == file.uid {
            return Some(self.is_root() || owner);
        }
        if group == others || self.is_in(file.gid) { Some(group) } else { self.groups.as_ref().map(|_| others) }
    }
}

/// Returns the supplementary groups of `thread`, which FUSE requests lack, or `None` if it is not visible.
fn groups_of(thread: u32) -> Option<Vec<u32>> {
    let status = read_process_file(thread, "status")?;
    process_field(&status, "Groups:")?.split_whitespace().map(|group| group.parse().ok()).collect()
}

#[tokio::test]
async fn first_matching_class_decides() {
    let may = async |(uid, gid), groups: Option<&[u32]>, mode| {
        let mut user = User { groups: groups.map(<[u32]>::to_vec), ..User::new(uid, gid, 0) };
        user.may(READ | SEARCH, &Attributes { mode, uid: 1, gid: 2, ..Attributes::default() }).await
    };
    assert!(may((0, 0), None, 0).await && may((1, 9), None, 0o500).await && !may((1, 2), None, 0o177).await);
    assert!(may((9, 2), None, 0o750).await && may((9, 9), Some(&[2]), 0o750).await && may((9, 9), None, 0o755).await);
    assert!(!may((9, 9), Some(&[3]), 0o750).await && !may((9, 9), Some(&[2]), 0o705).await);
    assert!(!may((9, 9), None, 0o750).await && !may((9, 9), None, 0o705).await);
}
