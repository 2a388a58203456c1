use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_proto::ids::{ClusterId, DeviceId, IncarnationId};

use crate::device_config::DeviceConfig;
use crate::devices::{
    DATABASE_DIR, Device, DeviceError, DeviceOptions, KnownDevice, NODE_LOCK, RegisteredDevice, SelectedDevice,
    SelectionContext, database_is_absent, entry_names, find_failed, select_devices,
};
use crate::identity::{IDENTITY_FILE, IDENTITY_TEMP_FILE, Identity, IdentityError};
use crate::node_lock::NodeLock;

/// The node directory and the node's devices, all locked by this process.
#[derive(Debug)]
pub struct NodeDirectory {
    dir: PathBuf,
    identity: Identity,
    devices: Vec<Device>,
    lock: Arc<NodeLock>,
}

/// A device of a node that is starting.
pub(crate) struct StartingDevice {
    pub(crate) name: String,
    /// `None` for the implicit device.
    pub(crate) registered: Option<RegisteredDevice>,
    /// The locked device, or its fault.
    pub(crate) locked: Result<Device, DeviceError>,
}

impl NodeDirectory {
    /// Opens the directory and devices of the node called `name`, and initializes any that are new.
    ///
    /// If all databases are gone, the node gets a new incarnation, which tells the masters that its chunks are lost.
    /// The identity is durable on return.
    pub fn open(dir: &Path, name: &str, options: &DeviceOptions<'_>) -> Result<Self, IdentityError> {
        Self::open_except(dir, name, read_identity(dir, name, options)?, options, &[])
    }

    /// Opens the directory like [`Self::open`], but tolerates failed disks as long as one known device works. Returns
    /// the devices separately, in the order of the configuration.
    pub(crate) fn open_with_failed_devices(
        dir: &Path,
        name: &str,
        options: &DeviceOptions<'_>,
    ) -> Result<(Self, Vec<StartingDevice>), IdentityError> {
        let stored = read_identity(dir, name, options)?;
        let kept = || options.devices.iter().filter(|config| !options.without.contains(&config.name));
        let known: Vec<_> = kept().filter_map(|config| registered(stored.as_ref()?, config)).collect();
        let failed = find_failed(&known)?;
        let failed_names: Vec<String> = failed.iter().map(|(name, _)| name.clone()).collect();
        let mut directory = Self::open_except(dir, name, stored, options, &failed_names)?;
        let locked = directory.devices.drain(..).map(|device| (device.name().to_owned(), Ok(device)));
        let all = locked.chain(failed.into_iter().map(|(name, fault)| (name, Err(fault)))).map(|(name, locked)| {
            let config = kept().find(|config| config.name == name);
            StartingDevice {
                name,
                registered: config.and_then(|config| registered(&directory.identity, config)),
                locked,
            }
        });
        let mut devices: Vec<_> = all.collect();
        devices.sort_by_key(|device| kept().position(|config| config.name == device.name));
        Ok((directory, devices))
    }

    /// Opens the directory without accessing the `failed` devices, which stay in the identity file.
    fn open_except(
        dir: &Path,
        name: &str,
        stored: Option<Identity>,
        options: &DeviceOptions<'_>,
        failed: &[String],
    ) -> Result<Self, IdentityError> {
        if options.uses_implicit_device() && stored.as_ref().is_none_or(|identity| identity.devices.is_empty()) {
            return Self::open_with_implicit_device(dir, name, stored, options.limit_bytes);
        }
        let skipped = [options.without, failed].concat();
        let options = &DeviceOptions { without: &skipped, ..*options };
        let resolved = options.resolved(dir)?;
        let found = options.inspect(dir, &resolved, &[NODE_LOCK, IDENTITY_FILE, IDENTITY_TEMP_FILE])?;
        let selected = select_devices(&context(dir, stored.as_ref(), options)?, &found)?;
        let lock = Arc::new(NodeLock::acquire(dir)?);
        let identity = match stored {
            Some(identity) => identity,
            None => Identity::new(name).save(dir)?,
        };
        let (identity, devices) = register_devices(identity, dir, &resolved, &selected, failed)?;
        Ok(Self { dir: dir.to_owned(), identity, devices, lock })
    }

    /// Opens a node that stores its chunks directly in the node directory.
    fn open_with_implicit_device(
        dir: &Path,
        name: &str,
        stored: Option<Identity>,
        limit_bytes: Option<u64>,
    ) -> Result<Self, IdentityError> {
        let wiped = database_is_absent(&dir.join(DATABASE_DIR))?;
        let lock = Arc::new(NodeLock::acquire(dir)?);
        let identity = match stored {
            Some(identity) if !wiped => identity,
            Some(identity) => Identity { incarnation: IncarnationId::generate(), ..identity }.save(dir)?,
            None => Identity::new(name).save(dir)?,
        };
        Ok(Self { dir: dir.to_owned(), identity, devices: vec![Device::implicit(dir, limit_bytes)], lock })
    }

    /// Returns the node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn lock(&self) -> Arc<NodeLock> {
        Arc::clone(&self.lock)
    }

    /// Returns the node's devices.
    pub fn devices(&self) -> &[Device] {
        &self.devices
    }

    /// Binds the node permanently to `cluster`. The binding is durable on return. Fails if the node already belongs to
    /// another cluster.
    pub fn bind_to_cluster(&mut self, cluster: ClusterId) -> Result<(), IdentityError> {
        match self.identity.cluster {
            Some(ours) if ours == cluster => Ok(()),
            Some(ours) => Err(IdentityError::WrongCluster { ours, theirs: cluster }),
            None => {
                self.identity = Identity { cluster: Some(cluster), ..self.identity.clone() }.save(&self.dir)?;
                Ok(())
            }
        }
    }
}

/// Reads the identity file. Returns `None` before the first start.
fn read_identity(dir: &Path, name: &str, options: &DeviceOptions<'_>) -> Result<Option<Identity>, IdentityError> {
    if is_empty(dir, &options.device_dirs_in(dir))? { Ok(None) } else { Identity::read(dir, name).map(Some) }
}

fn registered(identity: &Identity, config: &DeviceConfig) -> Option<RegisteredDevice> {
    let known = identity.devices.iter().find(|known| known.name == config.name)?.clone();
    Some(RegisteredDevice { config: config.clone(), known, node: identity.node })
}

fn context<'a>(
    dir: &Path,
    stored: Option<&'a Identity>,
    options: &DeviceOptions<'a>,
) -> Result<SelectionContext<'a>, DeviceError> {
    let known = stored.map_or(&[][..], |identity| &identity.devices);
    let has_implicit_device = known.is_empty() && !database_is_absent(&dir.join(DATABASE_DIR))?;
    let node = stored.map(|identity| identity.node);
    Ok(SelectionContext { node, node_dir: dir.to_owned(), has_implicit_device, known, without: options.without })
}

/// Opens the selected devices and records them in the identity file. New devices are initialized first, so a crash in
/// between leaves only an unused device, which the next start picks up.
fn register_devices(
    identity: Identity,
    dir: &Path,
    resolved: &[DeviceConfig],
    selected: &[SelectedDevice],
    failed: &[String],
) -> Result<(Identity, Vec<Device>), IdentityError> {
    let (mut known, devices): (Vec<KnownDevice>, Vec<Device>) =
        open_devices(&identity, resolved, selected)?.into_iter().unzip();
    known.extend(identity.devices.iter().filter(|before| failed.contains(&before.name)).cloned());
    known.sort_by_key(|known| resolved.iter().position(|config| config.name == known.name));
    for given_up in identity.devices.iter().filter(|before| !known.contains(before)) {
        tracing::warn!(device = given_up.name, "permanently removed a device from the node");
    }
    let is_wiped = failed.is_empty() && selected.iter().all(|selected| !selected.has_database);
    let incarnation = if is_wiped { IncarnationId::generate() } else { identity.incarnation };
    let changed = Identity { incarnation, devices: known, ..identity.clone() };
    let identity = if changed == identity { identity } else { changed.save(dir)? };
    Ok((identity, devices))
}

/// Locks all existing devices, then initializes the new ones.
fn open_devices(
    identity: &Identity,
    resolved: &[DeviceConfig],
    selected: &[SelectedDevice],
) -> Result<Vec<(KnownDevice, Device)>, DeviceError> {
    let open = |selected: &SelectedDevice| {
        let opened = selected.device.map(|device| Ok((device, Device::open(&resolved[selected.index])?)));
        opened.transpose()
    };
    let there: Vec<Option<(DeviceId, Device)>> = selected.iter().map(open).collect::<Result<_, _>>()?;
    let all = selected.iter().zip(there).map(|(selected, there)| {
        let config = &resolved[selected.index];
        let (device, opened) = there.map_or_else(|| Device::initialize(config, identity.node, &identity.name), Ok)?;
        Ok((KnownDevice { device, name: config.name.clone() }, opened))
    });
    all.collect()
}

/// Returns true if the directory is empty, ignoring the device directories in `device_dirs` and files left by an
/// interrupted first start.
fn is_empty(dir: &Path, device_dirs: &[String]) -> Result<bool, IdentityError> {
    let nothing = [NODE_LOCK, IDENTITY_TEMP_FILE, "lost+found"];
    let is_nothing = |name: &String| nothing.contains(&name.as_str()) || device_dirs.contains(name);
    Ok(entry_names(dir)?.iter().all(is_nothing))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use cairn_proto::ids::ClusterId;

    use super::NodeDirectory;
    use crate::devices::{DeviceError, DeviceOptions};
    use crate::identity::{FORMAT_VERSION, IDENTITY_FILE, IdentityError};

    fn open(dir: &Path, name: &str) -> Result<NodeDirectory, IdentityError> {
        NodeDirectory::open(dir, name, &DeviceOptions::default())
    }

    #[test]
    fn new_node_directory_has_owner_only_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let node_dir = dir.path().join("node-1");
        drop(open(&node_dir, "node-1").unwrap());
        assert_eq!(fs::metadata(&node_dir).unwrap().permissions().mode() & 0o777, 0o700);
    }

    fn database_file(dir: &Path, name: &str) {
        fs::create_dir_all(dir.join("db")).unwrap();
        fs::write(dir.join("db").join(name), b"x").unwrap();
    }

    fn create_fake_database(dir: &Path) {
        database_file(dir, "CURRENT");
        database_file(dir, "MANIFEST-000005");
    }

    #[test]
    fn identity_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut node_dir = open(dir.path(), "node-1").unwrap();
        let cluster = ClusterId::generate();
        node_dir.bind_to_cluster(cluster).unwrap();
        let before = node_dir.identity().clone();
        create_fake_database(dir.path());
        drop(node_dir);
        assert_eq!(open(dir.path(), "node-1").unwrap().identity(), &before);
        assert_eq!(before.cluster, Some(cluster));
    }

    #[test]
    fn wiped_database_starts_new_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let before = open(dir.path(), "node-1").unwrap().identity().clone();
        let after = open(dir.path(), "node-1").unwrap().identity().clone();
        assert_eq!(after.node, before.node);
        assert_ne!(after.incarnation, before.incarnation);
    }

    #[test]
    fn locked_directory_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let _home = open(dir.path(), "node-1").unwrap();
        assert!(matches!(open(dir.path(), "node-1"), Err(IdentityError::Locked(_))));
    }

    #[test]
    fn unrelated_directory_is_rejected_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), b"words").unwrap();
        assert!(matches!(open(dir.path(), "node-1"), Err(IdentityError::NotANode(_))));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn newer_format_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(IDENTITY_FILE), format!("format = {}\nsoul = 7\n", FORMAT_VERSION + 1)).unwrap();
        assert!(
            matches!(open(dir.path(), "node-1"), Err(IdentityError::UnsupportedFormat { found, .. }) if found == FORMAT_VERSION + 1)
        );
    }

    #[test]
    fn truncated_identity_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "node-1").unwrap());
        let path = dir.path().join(IDENTITY_FILE);
        let whole = fs::read_to_string(&path).unwrap();
        for length in 0..whole.trim_end().len() - 1 {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(matches!(open(dir.path(), "node-1"), Err(IdentityError::Damaged { .. })), "{length}");
        }
    }

    #[test]
    fn swapped_directories_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "node-1").unwrap());
        assert!(matches!(open(dir.path(), "node-2"), Err(IdentityError::WrongNode { .. })));
    }

    #[test]
    fn database_without_current_or_manifest_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "node-1").unwrap());
        database_file(dir.path(), "000012.sst");
        assert!(matches!(
            open(dir.path(), "node-1"),
            Err(IdentityError::Device(DeviceError::Truncated { missing: "CURRENT", .. }))
        ));
        database_file(dir.path(), "CURRENT");
        assert!(matches!(open(dir.path(), "node-1"), Err(IdentityError::Device(DeviceError::Truncated { .. }))));
        assert!(dir.path().join("db/000012.sst").exists());
    }

    #[test]
    fn cluster_binding_is_permanent() {
        let dir = tempfile::tempdir().unwrap();
        let mut node_dir = open(dir.path(), "node-1").unwrap();
        let ours = ClusterId::generate();
        node_dir.bind_to_cluster(ours).unwrap();
        node_dir.bind_to_cluster(ours).unwrap();
        assert!(matches!(node_dir.bind_to_cluster(ClusterId::generate()), Err(IdentityError::WrongCluster { .. })));
    }
}
