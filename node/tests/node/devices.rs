//! Tests of the directories of a node with several devices.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use cairn_node::{Device, DeviceConfig, DeviceError, DeviceOptions, IdentityError, NodeDirectory};
use tempfile::TempDir;

/// A temporary directory that contains a node directory and its device directories.
struct Machine {
    root: TempDir,
    devices: Vec<DeviceConfig>,
}

impl Machine {
    fn with(names: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut machine = Self { root, devices: Vec::new() };
        for name in names {
            machine.add(name, name);
        }
        machine
    }

    fn add(&mut self, name: &str, dir_name: &str) {
        let dir = self.root.path().join(dir_name);
        self.devices.push(DeviceConfig { name: name.to_owned(), dir, limit: None });
    }

    fn home(&self) -> std::path::PathBuf {
        self.root.path().join("home")
    }

    fn open_without(&self, without: &[&str]) -> Result<NodeDirectory, IdentityError> {
        let without: Vec<String> = without.iter().map(|&name| name.to_owned()).collect();
        NodeDirectory::open(
            &self.home(),
            "node-1",
            &DeviceOptions { devices: &self.devices, without: &without, limit_bytes: None },
        )
    }

    fn open(&self) -> Result<NodeDirectory, IdentityError> {
        self.open_without(&[])
    }

    /// Opens the node directory and creates a fake database on every device.
    fn fill(&self) -> NodeDirectory {
        let home = self.open().unwrap();
        for device in home.devices() {
            fill(&device.database());
        }
        home
    }

    fn refused(&self) -> DeviceError {
        match self.open() {
            Err(IdentityError::Device(error)) => error,
            other => panic!("{other:?}"),
        }
    }
}

fn fill(database: &Path) {
    fs::create_dir_all(database).unwrap();
    for name in ["CURRENT", "MANIFEST-000005"] {
        fs::write(database.join(name), b"x").unwrap();
    }
}

fn names(home: &NodeDirectory) -> Vec<&str> {
    home.devices().iter().map(Device::name).collect()
}

#[test]
fn devices_are_recognized_after_restart() {
    let mut machine = Machine::with(&["fast", "slow"]);
    let before = machine.fill().identity().clone();
    let home = machine.open().unwrap();
    assert_eq!((home.identity(), names(&home)), (&before, vec!["fast", "slow"]));
    drop(home);
    machine.add("new", "new");
    let home = machine.open().unwrap();
    assert_eq!(names(&home), ["fast", "slow", "new"]);
    assert_eq!(home.identity().incarnation, before.incarnation);
}

#[test]
fn unmounted_disk_is_reported_as_missing() {
    let machine = Machine::with(&["fast", "slow"]);
    drop(machine.fill());
    let slow = &machine.devices[1].dir;
    for empties in [|dir: &Path| fs::remove_dir_all(dir).unwrap(), |dir: &Path| fs::create_dir(dir).unwrap()] {
        empties(slow);
        let said = machine.refused().to_string();
        assert!(said.contains("device slow is missing") && said.contains("--without-device slow"), "{said}");
    }
    assert_eq!(fs::read_dir(slow).unwrap().count(), 0, "no files may be created in the empty directory");
}

#[test]
fn device_missing_from_config_prevents_start() {
    let mut machine = Machine::with(&["fast", "slow"]);
    drop(machine.fill());
    machine.devices.pop();
    assert!(matches!(machine.refused(), DeviceError::NotConfigured { name } if name == "slow"));
    machine.devices.clear();
    assert!(
        matches!(machine.refused(), DeviceError::NotConfigured { .. }),
        "the node must not fall back to its own directory"
    );
}

#[test]
fn removed_device_is_rejected_until_emptied() {
    let machine = Machine::with(&["fast", "slow"]);
    let before = machine.fill().identity().clone();
    let home = machine.open_without(&["slow"]).unwrap();
    assert_eq!((names(&home), home.identity().incarnation), (vec!["fast"], before.incarnation));
    drop(home);
    assert_eq!(names(&machine.open_without(&["slow"]).unwrap()), ["fast"], "repeating --without-device is allowed");
    assert!(matches!(machine.refused(), DeviceError::Removed { name, .. } if name == "slow"));
    fs::remove_dir_all(&machine.devices[1].dir).unwrap();
    assert_eq!(names(&machine.open().unwrap()), ["fast", "slow"], "an empty disk replaces the removed device");
}

#[test]
fn removing_last_device_is_rejected() {
    let machine = Machine::with(&["fast"]);
    drop(machine.fill());
    let refused = machine.open_without(&["fast"]);
    assert!(matches!(refused, Err(IdentityError::Device(DeviceError::NoDevices))));
    assert_eq!(names(&machine.open().unwrap()), ["fast"], "the failed start must not remove the device");
}

#[test]
fn incarnation_changes_only_if_all_databases_are_lost() {
    let machine = Machine::with(&["fast", "slow"]);
    let before = machine.fill().identity().clone();
    fs::remove_dir_all(machine.devices[0].dir.join("db")).unwrap();
    assert_eq!(machine.open().unwrap().identity(), &before);
    fs::remove_dir_all(machine.devices[1].dir.join("db")).unwrap();
    let after = machine.open().unwrap().identity().clone();
    assert_eq!(after.node, before.node);
    assert_ne!(after.incarnation, before.incarnation);
}

#[test]
fn foreign_and_swapped_devices_are_rejected() {
    let (machine, mut other) = (Machine::with(&["fast", "slow"]), Machine::with(&["fast", "slow"]));
    drop((machine.fill(), other.fill()));
    other.devices[0].dir = machine.devices[0].dir.clone();
    assert!(matches!(other.refused(), DeviceError::WrongNode { .. }));
    let mut exchanged = Machine { devices: machine.devices.clone(), ..machine };
    let first = exchanged.devices[0].dir.clone();
    exchanged.devices[0].dir = std::mem::replace(&mut exchanged.devices[1].dir, first);
    let said = exchanged.refused().to_string();
    assert!(said.contains("holds device slow, but is configured as device fast"), "{said}");
}

#[test]
fn unrelated_directory_is_not_used_as_device() {
    let mut machine = Machine::with(&["fast"]);
    drop(machine.fill());
    machine.add("thesis", "thesis");
    fs::create_dir(&machine.devices[1].dir).unwrap();
    fs::write(machine.devices[1].dir.join("thesis.tex"), b"words").unwrap();
    assert!(matches!(machine.refused(), DeviceError::NotEmpty { what, .. } if what == "thesis.tex"));
    assert_eq!(fs::read_dir(&machine.devices[1].dir).unwrap().count(), 1);
}

#[test]
fn symlink_to_another_device_is_rejected() {
    let mut machine = Machine::with(&["fast"]);
    drop(machine.fill());
    symlink(&machine.devices[0].dir, machine.root.path().join("link")).unwrap();
    machine.add("again", "link");
    assert!(matches!(machine.refused(), DeviceError::DuplicateDirectory { .. }));
}

#[test]
fn locked_device_is_rejected() {
    let (mut machine, other) = (Machine::with(&["fast"]), Machine::with(&[]));
    let _home = machine.fill();
    machine.add("new", "new");
    let places = DeviceOptions { devices: &machine.devices, ..DeviceOptions::default() };
    fs::create_dir(other.home()).unwrap();
    let copy = other.home().join("identity.toml");
    fs::copy(machine.home().join("identity.toml"), &copy).unwrap();
    let before = fs::read(&copy).unwrap();
    let refused = NodeDirectory::open(&other.home(), "node-1", &places);
    assert!(matches!(refused, Err(IdentityError::Device(DeviceError::Locked { .. }))));
    assert!(
        fs::read(&copy).unwrap() == before && !machine.devices[1].dir.exists(),
        "the failed start must not change anything"
    );
}

#[test]
fn single_directory_node_can_add_devices() {
    let mut machine = Machine::with(&[]);
    let before = machine.fill().identity().clone();
    machine.add("new", "new");
    assert!(
        matches!(machine.refused(), DeviceError::NodeDirNotListed { .. }),
        "the node directory must be listed as a device"
    );
    machine.add("data", "home");
    let home = machine.open().unwrap();
    assert_eq!(names(&home), ["new", "data"]);
    assert_eq!((home.identity().node, home.identity().incarnation), (before.node, before.incarnation));
    drop(home);
    assert_eq!(names(&machine.open().unwrap()), ["new", "data"]);
}

#[test]
fn devices_may_be_inside_node_directory() {
    let mut machine = Machine::with(&[]);
    machine.add("fast", "home/disks/fast");
    machine.add("slow", "home/disks/slow");
    fs::create_dir_all(machine.devices[0].dir.parent().unwrap()).unwrap();
    let before = machine.fill().identity().clone();
    assert_eq!(machine.open().unwrap().identity(), &before);
}

#[test]
fn truncated_identity_with_devices_is_rejected() {
    let machine = Machine::with(&["fast", "slow"]);
    drop(machine.fill());
    let path = machine.home().join("identity.toml");
    let whole = fs::read_to_string(&path).unwrap();
    for length in 0..whole.trim_end().len() - 1 {
        fs::write(&path, &whole[..length]).unwrap();
        assert!(matches!(machine.open(), Err(IdentityError::Damaged { .. })), "{length}");
    }
}
