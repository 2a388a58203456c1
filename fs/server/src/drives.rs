//! Tracks which of the host's directories are on one physical disk, and so fail together.

use std::collections::BTreeMap;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::DiskInfo;
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::device::Drive;
use crate::disk::Disk;
use crate::machine::Machine;

/// A disk as it was when its node last started.
#[derive(Debug)]
struct Entry {
    hardware: Drive,
    /// Equal for disks that fail together. It is the number of one of them if possible, because the names of devices
    /// change between boots.
    drive: u16,
    /// The drive in the node's locality.
    label: Option<u16>,
    node: Option<NodeId>,
}

/// The disks that this server has found, by number.
#[derive(Debug, Default)]
pub(crate) struct Drives(Mutex<BTreeMap<u16, Entry>>);

impl Drives {
    /// Examines the responsive `disks`, and warns about those that share a drive.
    pub(crate) async fn survey(disks: BTreeMap<u16, &Disk>) -> Self {
        let (drives, mut sharing) = (Self::default(), BTreeMap::<_, Vec<String>>::new());
        for (number, found) in disks.keys().zip(join_all(disks.values().map(|disk| disk.drive())).await) {
            if let Err(failure) = found.map(|hardware| drives.record(*number, &hardware)) {
                tracing::warn!("{failure}");
            }
        }
        for (number, entry) in &*drives.0.lock() {
            sharing.entry(entry.drive).or_default().push(disks[number].to_string());
        }
        for paths in sharing.values().filter(|paths| paths.len() > 1) {
            let paths = paths.join(" and ");
            tracing::warn!("{paths} are on the same disk, so they fail together; list one directory per disk");
        }
        drives
    }

    /// Records the `hardware` of disk `number`. Returns the drive for its node's locality, unless every disk has its
    /// own. Other disks keep their drives, unless this one joins two.
    pub(crate) fn record(&self, number: u16, hardware: &Drive) -> Option<u16> {
        let mut known = self.0.lock();
        let former = known.remove(&number).map(|entry| entry.drive);
        let neighbours = known.values().filter(|other| fail_together(&other.hardware, hardware));
        let joined: Vec<u16> = neighbours.map(|other| other.drive).collect();
        let is_unused = |drive: &u16| known.values().all(|other| other.drive != *drive);
        let unused = former.into_iter().chain([number]).chain(1..u16::MAX).find(is_unused);
        let drive = joined.iter().copied().min().or(unused).expect("a host has few disks");
        known.values_mut().filter(|other| joined.contains(&other.drive)).for_each(|other| other.drive = drive);
        let needs_label = drive != number || known.iter().any(|(other, entry)| entry.drive != *other);
        let label = needs_label.then_some(drive);
        known.insert(number, Entry { hardware: hardware.clone(), drive, label, node: None });
        label
    }

    /// Forgets a disk that is unusable, because the kernel may give the name of its device to another.
    pub(crate) fn forget(&self, number: u16) {
        self.0.lock().remove(&number);
    }

    /// Returns true if disk `number` shares its drive, but its node's locality hides that from the placement.
    pub(crate) fn has_outdated_label(&self, number: u16) -> bool {
        let known = self.0.lock();
        known.get(&number).is_some_and(|own| {
            own.label != Some(own.drive) && known.values().filter(|other| other.drive == own.drive).count() > 1
        })
    }

    /// Returns true if disk `number` was found, but the id of its node is not recorded yet.
    pub(crate) fn lacks_node(&self, number: u16) -> bool {
        self.0.lock().get(&number).is_some_and(|entry| entry.node.is_none())
    }

    pub(crate) fn set_node(&self, number: u16, node: NodeId) {
        self.0.lock().entry(number).and_modify(|entry| entry.node = Some(node));
    }

    /// Returns the node on disk `number` and the disk's hardware, if both are known.
    pub(crate) fn describe(&self, number: u16, machine: &Machine) -> Option<(NodeId, DiskInfo)> {
        let known = self.0.lock();
        let Entry { hardware, drive, node, .. } = known.get(&number)?;
        let sharers = known.values().filter(|other| other.hardware.file_system == hardware.file_system).count();
        let disk = DiskInfo {
            number: number.into(),
            drive: (*drive).into(),
            is_drive_known: hardware.is_known,
            sharers: sharers.try_into().expect("the configuration limits the number of disks"),
            path: String::new(),
            device: hardware.device.clone().unwrap_or_default(),
            serial: hardware.serial.clone().unwrap_or_default(),
            machine: machine.name.clone(),
            storage: hardware.members.iter().chain([&hardware.file_system]).map(|name| machine.qualify(name)).collect(),
            ..DiskInfo::default()
        };
        Some(((*node)?, disk))
    }
}

fn fail_together(one: &Drive, other: &Drive) -> bool {
    one.file_system == other.file_system || !one.members.is_disjoint(&other.members)
}

#[cfg(test)]
mod tests {
    use super::{Drive, Drives};

    /// Returns a file system on the drives that its letters name.
    fn on(file_system: &str) -> Drive {
        let members = file_system.chars().filter(char::is_ascii_lowercase).map(String::from).collect();
        Drive { members, is_known: true, file_system: file_system.to_owned(), device: None, serial: None }
    }

    /// Returns the labels of a start, at which each disk is recorded by the survey and again for its node.
    fn start(drives: &Drives, file_systems: &str) -> Vec<Option<u16>> {
        let record = || (1..).zip(file_systems.split(' ')).map(|(number, name)| drives.record(number, &on(name)));
        record().for_each(drop);
        record().collect()
    }

    #[test]
    fn disks_that_overlap_have_one_drive() {
        let labels = |file_systems| start(&Drives::default(), file_systems);
        assert_eq!(labels("a b 1 2"), [None; 4]);
        assert_eq!(labels("a1 a2 b"), [1, 1, 3].map(Some));
        assert_eq!(labels("1 1 2"), [1, 1, 3].map(Some));
        assert_eq!(labels("a b c ab"), [1, 1, 3, 1].map(Some));
    }

    #[test]
    fn disk_that_gets_the_device_of_a_lost_one_shares_nothing() {
        let drives = Drives::default();
        start(&drives, "a b");
        drives.forget(1);
        assert_eq!(drives.record(2, &on("a")), None);
    }

    #[test]
    fn replaced_disk_changes_only_the_labels_of_its_new_neighbours() {
        let drives = Drives::default();
        start(&drives, "a1 a2 a3");
        assert_eq!(drives.record(1, &on("b")), Some(2));
        assert!((1..=3).all(|number| !drives.has_outdated_label(number)));

        let drives = Drives::default();
        start(&drives, "a b c");
        assert_eq!(drives.record(3, &on("a2")), Some(1));
        assert_eq!([1, 2, 3].map(|number| drives.has_outdated_label(number)), [true, false, false]);
        assert_eq!(drives.record(1, &on("a")), Some(1));
    }
}
