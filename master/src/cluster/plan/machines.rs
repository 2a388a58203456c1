//! Finds the hosts that run on one machine, and the drives that they share.
//!
//! Only the disks of one machine are compared. Equal serial numbers prove nothing, because virtual disks repeat them.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::{DiskInfo, SharedMachine};

use super::server_disks::ServerDisk;

/// A host, and the number that it gives to a drive.
pub(super) type DriveId<'a> = (&'a str, u16);

/// The machines that run several hosts.
#[derive(Default)]
pub(super) struct SharedMachines<'a> {
    pub(super) all: Vec<SharedMachine>,
    /// The id that stands for each drive of these hosts.
    drives: BTreeMap<DriveId<'a>, DriveId<'a>>,
}

impl<'a> SharedMachines<'a> {
    pub(super) fn of(listed: &[ServerDisk<'a>]) -> Self {
        let mut by_machine = BTreeMap::<&str, Vec<(DriveId<'a>, &DiskInfo)>>::new();
        for disk in listed {
            if let Some(info) = disk.node.disk.as_ref().filter(|info| !info.machine.is_empty()) {
                by_machine.entry(&info.machine).or_default().push(((disk.host, disk.drive), info));
            }
        }
        let mut found = Self::default();
        for disks in by_machine.values() {
            let hosts: BTreeSet<&str> = disks.iter().map(|((host, _), _)| *host).collect();
            if hosts.len() > 1 {
                let has_shared_drive = found.merge_drives(disks);
                found
                    .all
                    .push(SharedMachine { hosts: hosts.into_iter().map(str::to_owned).collect(), has_shared_drive });
            }
        }
        // The names of machines change at each boot.
        found.all.sort_by(|one, other| one.hosts.cmp(&other.hosts));
        found
    }

    /// Gives one id to the `disks` of a machine that fail together. Returns true if any are of different hosts.
    fn merge_drives(&mut self, disks: &[(DriveId<'a>, &DiskInfo)]) -> bool {
        self.drives.extend(disks.iter().map(|(id, _)| (*id, *id)));
        let (mut first_users, mut spans_hosts) = (BTreeMap::new(), false);
        for (id, name) in disks.iter().flat_map(|(id, info)| info.storage.iter().map(move |name| (*id, name))) {
            let first = *first_users.entry(name).or_insert(id);
            spans_hosts |= first.0 != id.0;
            let (from, to) = (self.drives[&id], self.drives[&first]);
            if from != to {
                self.drives.values_mut().filter(|drive| **drive == from).for_each(|drive| *drive = to);
            }
        }
        spans_hosts
    }

    /// Returns a value that is equal for the disks on one drive, whichever hosts list them.
    pub(super) fn drive_of(&self, disk: &ServerDisk<'a>) -> DriveId<'a> {
        let own = (disk.host, disk.drive);
        self.drives.get(&own).copied().unwrap_or(own)
    }

    /// Returns a value that is equal for the hosts of one machine.
    pub(super) fn machine_of<'b>(&'b self, host: &'b str) -> &'b str {
        let shared = self.all.iter().find(|machine| machine.hosts.iter().any(|other| other == host));
        shared.map_or(host, |machine| &machine.hosts[0])
    }
}
