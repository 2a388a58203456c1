use std::path::{Path, PathBuf};

use cairn_proto::ids::{DeviceId, NodeId};

use super::IMPLICIT_DEVICE_NAME;
use super::directory_contents::DirectoryContents;
use super::error::DeviceError;

/// A device that is listed in the node's identity file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownDevice {
    pub(crate) device: DeviceId,
    pub(crate) name: String,
}

/// The node state against which the device directories are validated at startup.
#[derive(Debug)]
pub(crate) struct SelectionContext<'a> {
    /// The node id, or `None` before the first start.
    pub(crate) node: Option<NodeId>,
    /// The node directory.
    pub(crate) node_dir: PathBuf,
    /// Whether the node directory holds a database although the identity lists no devices.
    pub(crate) has_implicit_device: bool,
    /// The devices used at the previous start.
    pub(crate) known: &'a [KnownDevice],
    /// Names of the devices to remove (`--without-device`).
    pub(crate) without: &'a [String],
}

/// A device that passed validation and will be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SelectedDevice {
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
pub(crate) fn select_devices(
    context: &SelectionContext<'_>,
    configured: &[(String, PathBuf, DirectoryContents)],
) -> Result<Vec<SelectedDevice>, DeviceError> {
    let is_without = |name: &str| context.without.iter().any(|without| without == name);
    let is_configured = |known: &&KnownDevice| configured.iter().any(|(name, ..)| *name == known.name);
    let missed = context.known.iter().filter(|known| !is_without(&known.name)).find(|known| !is_configured(known));
    if let Some(known) = missed {
        return Err(DeviceError::NotConfigured { name: known.name.clone() });
    }
    let names_home = configured.iter().any(|(_, dir, _)| *dir == context.node_dir);
    if context.has_implicit_device && !names_home && !is_without(IMPLICIT_DEVICE_NAME) {
        return Err(DeviceError::NodeDirNotListed { dir: context.node_dir.clone(), name: IMPLICIT_DEVICE_NAME });
    }
    let mut selected = Vec::with_capacity(configured.len());
    for (index, (name, dir, found)) in configured.iter().enumerate().filter(|(_, (name, ..))| !is_without(name)) {
        let (device, has_database) = context.validate(name, dir, found)?;
        selected.push(SelectedDevice { index, device, has_database });
    }
    if selected.is_empty() { Err(DeviceError::NoDevices) } else { Ok(selected) }
}

impl SelectionContext<'_> {
    /// Validates one directory. Returns its device id (`None` for a new device) and whether it holds a database.
    pub(super) fn validate(
        &self,
        name: &str,
        dir: &Path,
        found: &DirectoryContents,
    ) -> Result<(Option<DeviceId>, bool), DeviceError> {
        let (name, dir) = (name.to_owned(), dir.to_owned());
        let known = self.known.iter().find(|known| known.name == name);
        let was_implicit = self.has_implicit_device && dir == self.node_dir;
        match found {
            DirectoryContents::Empty if known.is_some() => Err(DeviceError::Missing { name, dir }),
            DirectoryContents::Empty => Ok((None, false)),
            DirectoryContents::ImplicitDevice if was_implicit => Ok((None, true)),
            DirectoryContents::ImplicitDevice => {
                Err(DeviceError::NotEmpty { name, dir, what: "a database".to_owned() })
            }
            DirectoryContents::Unrelated(what) => Err(DeviceError::NotEmpty { name, dir, what: what.clone() }),
            DirectoryContents::Device { file, .. } if Some(file.node) != self.node => {
                Err(DeviceError::WrongNode { dir, theirs: format!("node {} ({})", file.node_name, file.node) })
            }
            DirectoryContents::Device { file, .. } if file.name != name => {
                Err(DeviceError::WrongDevice { dir, found: file.name.clone(), name })
            }
            DirectoryContents::Device { file, has_database } => match known {
                Some(known) if known.device == file.device => Ok((Some(file.device), *has_database)),
                // Initialization was interrupted before the device was added to the identity file.
                None if !has_database || was_implicit => Ok((Some(file.device), *has_database)),
                Some(_) | None => Err(DeviceError::Removed { name, dir }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use cairn_proto::ids::{DeviceId, NodeId};

    use super::{KnownDevice, SelectedDevice, SelectionContext, select_devices};
    use crate::devices::DeviceError;
    use crate::devices::device_file::DeviceFile;
    use crate::devices::directory_contents::DirectoryContents;

    const NODE: NodeId = NodeId::from_bytes([1; 16]);
    const FAST: DeviceId = DeviceId::from_bytes([2; 16]);
    const SLOW: DeviceId = DeviceId::from_bytes([3; 16]);

    fn known() -> Vec<KnownDevice> {
        [(FAST, "fast"), (SLOW, "slow")].map(|(device, name)| KnownDevice { device, name: name.to_owned() }).into()
    }

    fn context<'a>(known: &'a [KnownDevice], without: &'a [String]) -> SelectionContext<'a> {
        SelectionContext {
            node: Some(NODE),
            node_dir: PathBuf::from("/home"),
            has_implicit_device: false,
            known,
            without,
        }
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

    fn kept(index: usize, device: DeviceId) -> SelectedDevice {
        SelectedDevice { index, device: Some(device), has_database: true }
    }

    #[test]
    fn known_and_new_devices_are_selected() {
        let (known, fast, slow) = (known(), at("fast", device(FAST, "fast")), at("slow", device(SLOW, "slow")));
        let found = [fast, at("new", DirectoryContents::Empty), slow];
        let formed = SelectedDevice { index: 1, device: None, has_database: false };
        assert_eq!(select_devices(&context(&known, &[]), &found).unwrap(), [kept(0, FAST), formed, kept(2, SLOW)]);
    }

    #[test]
    fn missing_device_is_not_treated_as_new() {
        let known = known();
        let fast = || at("fast", device(FAST, "fast"));
        let unmounted = select_devices(&context(&known, &[]), &[fast(), at("slow", DirectoryContents::Empty)]);
        assert!(matches!(unmounted, Err(DeviceError::Missing { name, .. }) if name == "slow"));
        let unnamed = select_devices(&context(&known, &[]), &[fast()]);
        assert!(matches!(unnamed, Err(DeviceError::NotConfigured { name }) if name == "slow"));
    }

    #[test]
    fn removed_device_stays_removed() {
        let (all, slow) = (known(), ["slow".to_owned()]);
        let found = [at("fast", device(FAST, "fast")), at("slow", DirectoryContents::Empty)];
        assert_eq!(select_devices(&context(&all, &slow), &found).unwrap(), [kept(0, FAST)]);
        let back = [at("fast", device(FAST, "fast")), at("slow", device(SLOW, "slow"))];
        assert!(matches!(select_devices(&context(&all[..1], &[]), &back), Err(DeviceError::Removed { .. })));
        assert_eq!(
            select_devices(&context(&all[..1], &slow), &back).unwrap(),
            [kept(0, FAST)],
            "repeating --without-device is allowed"
        );
        let both = [slow[0].clone(), "fast".to_owned()];
        assert!(matches!(select_devices(&context(&all, &both), &found), Err(DeviceError::NoDevices)));
    }

    #[test]
    fn partly_initialized_device_is_selected() {
        let found = [at("fast", emptied(device(FAST, "fast")))];
        let formed = SelectedDevice { index: 0, device: Some(FAST), has_database: false };
        assert_eq!(select_devices(&context(&[], &[]), &found).unwrap(), [formed]);
    }

    #[test]
    fn foreign_and_swapped_disks_are_rejected() {
        let all = known();
        let slow = || at("slow", device(SLOW, "slow"));
        let refused =
            |found: DirectoryContents| select_devices(&context(&all, &[]), &[at("fast", found), slow()]).unwrap_err();
        assert!(matches!(refused(device(SLOW, "slow")), DeviceError::WrongDevice { .. }));
        assert!(matches!(refused(device(DeviceId::generate(), "fast")), DeviceError::Removed { .. }));
        assert!(matches!(refused(DirectoryContents::Unrelated("thesis.tex".to_owned())), DeviceError::NotEmpty { .. }));
        assert!(matches!(refused(DirectoryContents::ImplicitDevice), DeviceError::NotEmpty { .. }));
        let first_start = SelectionContext { node: None, ..context(&[], &[]) };
        let foreign = select_devices(&first_start, &[at("fast", device(FAST, "fast"))]);
        assert!(matches!(foreign, Err(DeviceError::WrongNode { .. })));
    }

    #[test]
    fn implicit_device_is_kept_when_devices_are_added() {
        let undivided = |without| SelectionContext { has_implicit_device: true, ..context(&[], without) };
        let node_dir = |found| ("main".to_owned(), PathBuf::from("/home"), found);
        let adopted = SelectedDevice { index: 0, device: None, has_database: true };
        assert_eq!(select_devices(&undivided(&[]), &[node_dir(DirectoryContents::ImplicitDevice)]).unwrap(), [adopted]);
        assert_eq!(select_devices(&undivided(&[]), &[node_dir(device(FAST, "main"))]).unwrap(), [kept(0, FAST)]);
        let new = [at("new", DirectoryContents::Empty)];
        assert!(matches!(select_devices(&undivided(&[]), &new), Err(DeviceError::NodeDirNotListed { .. })));
        assert_eq!(select_devices(&undivided(&["data".to_owned()]), &new).unwrap().len(), 1);
    }
}
