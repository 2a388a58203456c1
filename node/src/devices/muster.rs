use std::path::{Path, PathBuf};

use cairn_proto::ids::{DeviceId, NodeId};

use super::SOLE_DEVICE;
use super::error::DeviceError;
use super::examination::DirectoryContents;

/// A device that is listed in the node's identity file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Known {
    pub(crate) device: DeviceId,
    pub(crate) name: String,
}

/// The node state against which the device directories are validated at startup.
#[derive(Debug)]
pub(crate) struct Roster<'a> {
    /// The node id, or `None` before the first start.
    pub(crate) node: Option<NodeId>,
    /// The node directory.
    pub(crate) home: PathBuf,
    /// Whether the node directory holds a database although the identity lists no devices.
    pub(crate) is_undivided: bool,
    /// The devices used at the previous start.
    pub(crate) known: &'a [Known],
    /// Names of the devices to remove (`--without-device`).
    pub(crate) without: &'a [String],
}

/// A device that passed validation and will be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mustered {
    /// The device's index in the configuration.
    pub(crate) index: usize,
    /// The device id, or `None` if the device is new and must be initialized.
    pub(crate) device: Option<DeviceId>,
    pub(crate) has_database: bool,
}

/// Selects the devices to use, given the name, directory and contents of each configured device.
///
/// Fails on the first unexpected directory, because a device that is mistaken for empty would be written to and its
/// chunks would be reported as lost.
pub(crate) fn muster(
    roster: &Roster<'_>,
    configured: &[(String, PathBuf, DirectoryContents)],
) -> Result<Vec<Mustered>, DeviceError> {
    let is_without = |name: &str| roster.without.iter().any(|without| without == name);
    let is_configured = |known: &&Known| configured.iter().any(|(name, ..)| *name == known.name);
    let missed = roster.known.iter().filter(|known| !is_without(&known.name)).find(|known| !is_configured(known));
    if let Some(known) = missed {
        return Err(DeviceError::NotConfigured { name: known.name.clone() });
    }
    let names_home = configured.iter().any(|(_, dir, _)| *dir == roster.home);
    if roster.is_undivided && !names_home && !is_without(SOLE_DEVICE) {
        return Err(DeviceError::Undivided { dir: roster.home.clone(), name: SOLE_DEVICE });
    }
    let mut mustered = Vec::with_capacity(configured.len());
    for (index, (name, dir, found)) in configured.iter().enumerate().filter(|(_, (name, ..))| !is_without(name)) {
        let (device, has_database) = roster.judge(name, dir, found)?;
        mustered.push(Mustered { index, device, has_database });
    }
    if mustered.is_empty() { Err(DeviceError::NoneLeft) } else { Ok(mustered) }
}

impl Roster<'_> {
    /// Validates one directory. Returns its device id (`None` for a new device) and whether it holds a database.
    fn judge(
        &self,
        name: &str,
        dir: &Path,
        found: &DirectoryContents,
    ) -> Result<(Option<DeviceId>, bool), DeviceError> {
        let (name, dir) = (name.to_owned(), dir.to_owned());
        let known = self.known.iter().find(|known| known.name == name);
        let was_undivided = self.is_undivided && dir == self.home;
        match found {
            DirectoryContents::Nothing if known.is_some() => Err(DeviceError::Missing { name, dir }),
            DirectoryContents::Nothing => Ok((None, false)),
            DirectoryContents::Undivided if was_undivided => Ok((None, true)),
            DirectoryContents::Undivided => Err(DeviceError::Occupied { name, dir, what: "a database".to_owned() }),
            DirectoryContents::Else(what) => Err(DeviceError::Occupied { name, dir, what: what.clone() }),
            DirectoryContents::Device { file, .. } if Some(file.node) != self.node => {
                Err(DeviceError::OtherNode { dir, theirs: format!("node {} ({})", file.node_name, file.node) })
            }
            DirectoryContents::Device { file, .. } if file.name != name => {
                Err(DeviceError::OtherDevice { dir, found: file.name.clone(), name })
            }
            DirectoryContents::Device { file, has_database } => match known {
                Some(known) if known.device == file.device => Ok((Some(file.device), *has_database)),
                // Initialization was interrupted before the device was added to the identity file.
                None if !has_database || was_undivided => Ok((Some(file.device), *has_database)),
                Some(_) | None => Err(DeviceError::GivenUp { name, dir }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use cairn_proto::ids::{DeviceId, NodeId};

    use super::{Known, Mustered, Roster, muster};
    use crate::devices::DeviceError;
    use crate::devices::device_file::DeviceFile;
    use crate::devices::examination::DirectoryContents;

    const NODE: NodeId = NodeId::from_bytes([1; 16]);
    const FAST: DeviceId = DeviceId::from_bytes([2; 16]);
    const SLOW: DeviceId = DeviceId::from_bytes([3; 16]);

    fn known() -> Vec<Known> {
        [(FAST, "fast"), (SLOW, "slow")].map(|(device, name)| Known { device, name: name.to_owned() }).into()
    }

    fn roster<'a>(known: &'a [Known], without: &'a [String]) -> Roster<'a> {
        Roster { node: Some(NODE), home: PathBuf::from("/home"), is_undivided: false, known, without }
    }

    fn device(device: DeviceId, name: &str) -> DirectoryContents {
        let file = DeviceFile { device, name: name.to_owned(), node: NODE, node_name: "node-1".to_owned() };
        DirectoryContents::Device { file, has_database: true }
    }

    fn emptied(found: DirectoryContents) -> DirectoryContents {
        match found {
            DirectoryContents::Device { file, .. } => DirectoryContents::Device { file, has_database: false },
            other => other,
        }
    }

    fn at(name: &str, found: DirectoryContents) -> (String, PathBuf, DirectoryContents) {
        (name.to_owned(), PathBuf::from(format!("/{name}")), found)
    }

    fn kept(index: usize, device: DeviceId) -> Mustered {
        Mustered { index, device: Some(device), has_database: true }
    }

    #[test]
    fn devices_are_known_again_and_new_ones_are_formed() {
        let (known, fast, slow) = (known(), at("fast", device(FAST, "fast")), at("slow", device(SLOW, "slow")));
        let found = [fast, at("new", DirectoryContents::Nothing), slow];
        let formed = Mustered { index: 1, device: None, has_database: false };
        assert_eq!(muster(&roster(&known, &[]), &found).unwrap(), [kept(0, FAST), formed, kept(2, SLOW)]);
    }

    #[test]
    fn a_device_that_is_missing_is_never_taken_for_a_new_one() {
        let known = known();
        let fast = || at("fast", device(FAST, "fast"));
        let unmounted = muster(&roster(&known, &[]), &[fast(), at("slow", DirectoryContents::Nothing)]);
        assert!(matches!(unmounted, Err(DeviceError::Missing { name, .. }) if name == "slow"));
        let unnamed = muster(&roster(&known, &[]), &[fast()]);
        assert!(matches!(unnamed, Err(DeviceError::NotConfigured { name }) if name == "slow"));
    }

    #[test]
    fn a_device_is_given_up_by_name_and_stays_so() {
        let (all, slow) = (known(), ["slow".to_owned()]);
        let found = [at("fast", device(FAST, "fast")), at("slow", DirectoryContents::Nothing)];
        assert_eq!(muster(&roster(&all, &slow), &found).unwrap(), [kept(0, FAST)]);
        let back = [at("fast", device(FAST, "fast")), at("slow", device(SLOW, "slow"))];
        assert!(matches!(muster(&roster(&all[..1], &[]), &back), Err(DeviceError::GivenUp { .. })));
        assert_eq!(
            muster(&roster(&all[..1], &slow), &back).unwrap(),
            [kept(0, FAST)],
            "repeating --without-device is allowed"
        );
        let both = [slow[0].clone(), "fast".to_owned()];
        assert!(matches!(muster(&roster(&all, &both), &found), Err(DeviceError::NoneLeft)));
    }

    #[test]
    fn a_device_whose_forming_broke_off_is_formed_to_its_end() {
        let found = [at("fast", emptied(device(FAST, "fast")))];
        let formed = Mustered { index: 0, device: Some(FAST), has_database: false };
        assert_eq!(muster(&roster(&[], &[]), &found).unwrap(), [formed]);
    }

    #[test]
    fn disks_of_others_and_exchanged_ones_are_refused() {
        let all = known();
        let slow = || at("slow", device(SLOW, "slow"));
        let refused = |found: DirectoryContents| muster(&roster(&all, &[]), &[at("fast", found), slow()]).unwrap_err();
        assert!(matches!(refused(device(SLOW, "slow")), DeviceError::OtherDevice { .. }));
        assert!(matches!(refused(device(DeviceId::generate(), "fast")), DeviceError::GivenUp { .. }));
        assert!(matches!(refused(DirectoryContents::Else("thesis.tex".to_owned())), DeviceError::Occupied { .. }));
        assert!(matches!(refused(DirectoryContents::Undivided), DeviceError::Occupied { .. }));
        let first_start = Roster { node: None, ..roster(&[], &[]) };
        let foreign = muster(&first_start, &[at("fast", device(FAST, "fast"))]);
        assert!(matches!(foreign, Err(DeviceError::OtherNode { .. })));
    }

    #[test]
    fn a_node_that_had_no_devices_keeps_what_is_in_its_own_directory() {
        let undivided = |without| Roster { is_undivided: true, ..roster(&[], without) };
        let home = |found| ("main".to_owned(), PathBuf::from("/home"), found);
        let adopted = Mustered { index: 0, device: None, has_database: true };
        assert_eq!(muster(&undivided(&[]), &[home(DirectoryContents::Undivided)]).unwrap(), [adopted]);
        assert_eq!(muster(&undivided(&[]), &[home(device(FAST, "main"))]).unwrap(), [kept(0, FAST)]);
        let new = [at("new", DirectoryContents::Nothing)];
        assert!(matches!(muster(&undivided(&[]), &new), Err(DeviceError::Undivided { .. })));
        assert_eq!(muster(&undivided(&["data".to_owned()]), &new).unwrap().len(), 1);
    }
}
