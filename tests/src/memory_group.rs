//! A cgroup that limits the memory of its processes, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

use crate::{COMMAND_DEADLINE, fuse, wait};

/// The files of the memory controller in one version of cgroups.
#[derive(Debug, PartialEq, Eq)]
struct Controller {
    limit: &'static str,
    events: &'static str,
    /// The start of the line in `events` that counts how often the limit was reached.
    limit_event: &'static str,
    /// The file with the line `oom_kill`.
    kills: &'static str,
}

const VERSION_1: Controller = Controller {
    limit: "memory.limit_in_bytes",
    events: "memory.failcnt",
    limit_event: "",
    kills: "memory.oom_control",
};
const VERSION_2: Controller =
    Controller { limit: "memory.max", events: "memory.events", limit_event: "max ", kills: "memory.events" };

/// A new cgroup with a memory limit. Dropping it removes the group, once its processes have exited.
#[derive(Debug)]
pub struct MemoryGroup {
    path: PathBuf,
    controller: Controller,
}

impl MemoryGroup {
    /// Creates the group. Returns `None` and prints a notice without root.
    ///
    /// # Panics
    /// Panics if root cannot limit memory on this machine.
    #[must_use]
    pub fn create(limit_bytes: u64) -> Option<Self> {
        if !Uid::effective().is_root() {
            fuse::notice("skipped: limiting memory requires root");
            return None;
        }
        let own_groups = fs::read_to_string("/proc/self/cgroup").expect("failed to read this process's cgroups");
        let (parent, controller) = find_parent(Path::new("/sys/fs/cgroup"), &own_groups)
            .expect("no cgroup of this process has `memory` in its cgroup.subtree_control");
        let path = parent.join(format!("cairn-test-{}", std::process::id()));
        fs::create_dir(&path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()));
        let group = Self { path, controller };
        fs::write(group.path.join(group.controller.limit), limit_bytes.to_string()).expect("failed to set the limit");
        Some(group)
    }

    /// Returns the file that a process joins the group through, by writing its id.
    #[must_use]
    pub fn members_file(&self) -> PathBuf {
        self.path.join("cgroup.procs")
    }

    /// Returns how often the group has reached its limit.
    ///
    /// # Panics
    /// Panics if the kernel does not report that count.
    #[must_use]
    pub fn times_at_limit(&self) -> u64 {
        self.count(self.controller.events, self.controller.limit_event)
    }

    /// Returns how many processes the kernel has killed for lack of memory.
    ///
    /// # Panics
    /// Panics if the kernel does not report that count.
    #[must_use]
    pub fn killed_processes(&self) -> u64 {
        self.count(self.controller.kills, "oom_kill ")
    }

    fn count(&self, file: &str, label: &str) -> u64 {
        let events = fs::read_to_string(self.path.join(file)).expect("failed to read the events");
        let count = events.lines().find_map(|line| line.strip_prefix(label)?.parse().ok());
        count.unwrap_or_else(|| panic!("no count in {events:?}"))
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        if wait::within(COMMAND_DEADLINE, || fs::remove_dir(&self.path).ok()).is_none() {
            fuse::notice(&format!("could not remove {}", self.path.display()));
        }
    }
}

/// Returns the innermost of `own_groups` whose children can limit memory, so that the outer limits still apply. In
/// version 2 that is usually an ancestor, because a group with processes cannot pass a controller to its children.
fn find_parent(root: &Path, own_groups: &str) -> Option<(PathBuf, Controller)> {
    if let Some((_, own)) = own_groups.lines().find_map(|line| line.split_once(":memory:/")) {
        return Some((root.join("memory").join(own), VERSION_1));
    }
    let own = Path::new(own_groups.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let parent = own.ancestors().map(|group| root.join(group)).find(|group| {
        let enabled = fs::read_to_string(group.join("cgroup.subtree_control"));
        enabled.is_ok_and(|names| names.split_whitespace().any(|name| name == "memory"))
    })?;
    Some((parent, VERSION_2))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{VERSION_1, VERSION_2, find_parent};

    #[test]
    fn parent_is_the_innermost_group_whose_children_can_limit_memory() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir_all(root.join("slice/scope")).unwrap();
        assert_eq!(find_parent(root, "0::/slice/scope\n"), None);
        for (group, enabled) in [("", "cpu memory"), ("slice", "memory pids"), ("slice/scope", "")] {
            fs::write(root.join(group).join("cgroup.subtree_control"), enabled).unwrap();
        }
        assert_eq!(find_parent(root, "0::/slice/scope\n"), Some((root.join("slice"), VERSION_2)));
        assert_eq!(find_parent(root, "4:memory:/job\n0::/\n"), Some((root.join("memory/job"), VERSION_1)));
    }
}
