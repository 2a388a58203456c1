//! Decides which disks of `cairn server` run the masters, one membership change at a time.
//!
//! A step depends only on the cluster's status, so an interrupted change resumes.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use cairn_proto::wire::{GetStatusResponse, Label, MasterState, MasterStatus};

use super::server_disks::{ServerDisk, host_in, is_server_master};

/// Number of masters in a cluster with at least as many disks.
pub const MASTERS: usize = 3;

/// A change of the masters' group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Start a master on the disk of the node with this name.
    Add(String),
    /// Remove a master that is retired, or whose successor has joined.
    Remove(u64),
    /// Remove a master whose disk has failed, unless it returns soon.
    RemoveFailed(u64),
}

/// A host, with its site and one of its drives if those are known.
#[derive(Clone, Copy)]
struct Place<'a> {
    site: &'a [Label],
    host: &'a str,
    drive: Option<u16>,
}

/// The numbers of masters that share each failure domain of a place. The widest domain decides a comparison.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    first_label: usize,
    all_labels: usize,
    host: usize,
    drive: usize,
}

struct Member<'a> {
    status: &'a MasterStatus,
    disk: Option<ServerDisk<'a>>,
}

impl<'a> Member<'a> {
    fn place(&self) -> Place<'a> {
        self.disk.as_ref().map_or(Place { site: &[], host: host_in(&self.status.address), drive: None }, place_of)
    }

    fn is_misplaced(&self) -> bool {
        self.disk.is_some_and(|disk| disk.avoids_master())
    }

    fn is_active(&self) -> bool {
        self.status.state() == MasterState::Active
    }

    /// Returns true if the master's node drains, or was removed before the master could move.
    fn is_leaving(&self) -> bool {
        self.disk.map_or_else(|| self.is_active() && is_server_master(self.status), |disk| disk.is_retiring())
    }

    fn has_failed(&self) -> bool {
        !self.is_active() && self.disk.map_or_else(|| is_server_master(self.status), |disk| disk.has_failed())
    }
}

/// The members, and the disks that could run another master.
struct Group<'a> {
    staying: Vec<Member<'a>>,
    leaving: Vec<Member<'a>>,
    free: Vec<ServerDisk<'a>>,
    disk_count: usize,
}

/// Returns the next change, or `None` if the masters are placed as well as is possible now.
pub(super) fn next_step(status: &GetStatusResponse) -> Option<Step> {
    let disks = ServerDisk::all(status);
    // Only the Raft leader knows which masters respond.
    let is_partial = status.masters.iter().any(|master| master.state() == MasterState::Unknown);
    if disks.is_empty() || !status.masters.iter().any(is_server_master) || is_partial {
        return None;
    }
    let member = |status| Member { status, disk: disks.iter().find(|disk| disk.holds(status)).copied() };
    let (leaving, staying) = status.masters.iter().map(member).partition(Member::is_leaving);
    let is_free = |disk: &ServerDisk<'_>| disk.is_working() && !status.masters.iter().any(|master| disk.holds(master));
    let free = disks.iter().copied().filter(is_free).collect();
    let group = Group { staying, leaving, free, disk_count: disks.iter().filter(|disk| !disk.is_retiring()).count() };
    group.drop_useless().or_else(|| group.reshape())
}

impl Group<'_> {
    /// Removes a member that does not help the quorum. That precedes the addition of its successor, which can then
    /// have the same port.
    fn drop_useless(&self) -> Option<Step> {
        if let Some(member) = self.leaving.iter().find(|member| !member.is_active() || !member.status.voter) {
            return Some(Step::Remove(member.status.id));
        }
        let is_dispensable = |member: &Member<'_>| {
            // The master of a host that is down must not give another host the majority.
            let hosts_shared = |place| self.crowding(place, Some(member)).host;
            let has_successor =
                self.free.iter().any(|disk| hosts_shared(place_of(disk)) <= hosts_shared(member.place()));
            has_successor || member.disk.is_none() || !member.status.voter || self.staying.len() > MASTERS
        };
        let failed = self.staying.iter().find(|member| member.has_failed() && is_dispensable(member))?;
        Some(Step::RemoveFailed(failed.status.id))
    }

    /// Grows, shrinks or spreads a group whose members all vote. A working master leaves after its successor has joined.
    fn reshape(&self) -> Option<Step> {
        if !self.staying.iter().all(|member| member.is_active() && member.status.voter) {
            return None;
        }
        let count = self.staying.len();
        let has_separate = self.staying.iter().any(|member| !is_server_master(member.status));
        let wanted = match self.disk_count {
            _ if has_separate => count | 1,
            // Two masters would tolerate no failure.
            ..MASTERS => 1,
            _ => MASTERS,
        };
        // Masters are replaced one at a time, because a host has a port for only one surplus master.
        let has_surplus = count + self.leaving.len() > wanted.max(MASTERS);
        if count < wanted && !has_surplus && (count == 0 || count + self.free.len() >= wanted) {
            return self.best_free(None).map(add);
        }
        if let Some(member) = self.leaving.first() {
            return (count >= wanted || has_surplus).then_some(Step::Remove(member.status.id));
        }
        if has_separate {
            return None;
        }
        let crowding = |member: &Member<'_>| self.crowding(member.place(), Some(member));
        if count > MASTERS {
            // A host keeps its lowest port, which clients list.
            let surplus = self
                .staying
                .iter()
                .max_by_key(|member| (crowding(member), member.is_misplaced(), &member.status.address))?;
            return Some(Step::Remove(surplus.status.id));
        }
        let better = |member| {
            self.best_free(Some(member)).filter(|disk| {
                // A disk that its server has yet to report may be no better, and a single master stays where it is.
                let may_be_misplaced = disk.avoids_master() || disk.node.disk.is_none() || count < MASTERS;
                let new = (self.crowding(place_of(disk), Some(member)), may_be_misplaced);
                new < (crowding(member), Member::is_misplaced(member))
            })
        };
        self.staying.iter().find_map(better).map(add)
    }

    /// Counts the members other than `except` near `place`.
    fn crowding(&self, place: Place<'_>, except: Option<&Member<'_>>) -> Crowding {
        let others = self.staying.iter().filter(|member| except.is_none_or(|it| it.status.id != member.status.id));
        let count = |is_near: &dyn Fn(Place<'_>) -> bool| {
            others.clone().map(Member::place).filter(|other| is_near(*other)).count()
        };
        Crowding {
            first_label: count(&|other| other.host == place.host || other.site.first() == place.site.first()),
            all_labels: count(&|other| other.host == place.host || other.site == place.site),
            host: count(&|other| other.host == place.host),
            drive: count(&|other| other.host == place.host && other.drive.is_some() && other.drive == place.drive),
        }
    }

    /// Returns the least crowded free disk, if possible one that is meant for masters. Of two hosts, the one with the
    /// oldest master gets the majority.
    fn best_free(&self, replaced: Option<&Member<'_>>) -> Option<&ServerDisk<'_>> {
        let senior = self.staying.iter().min_by_key(|member| member.status.id).map(|member| member.place().host);
        self.free.iter().min_by_key(|disk| {
            (
                self.crowding(place_of(disk), replaced),
                disk.avoids_master(),
                Reverse(Some(disk.host) == senior),
                disk.number,
                disk.host,
            )
        })
    }
}

fn place_of<'a>(disk: &ServerDisk<'a>) -> Place<'a> {
    Place { site: disk.site(), host: disk.host, drive: Some(disk.drive) }
}

fn add(disk: &ServerDisk<'_>) -> Step {
    Step::Add(disk.node.name.clone())
}
