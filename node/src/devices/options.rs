use std::path::{Path, PathBuf};

use super::IMPLICIT_DEVICE_NAME;
use super::directory_contents::{DirectoryContents, inspect};
use super::error::DeviceError;
use crate::device_config::DeviceConfig;

/// The settings that determine where a node stores its chunks.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeviceOptions<'a> {
    /// The configured devices. If empty, the node directory is the only device.
    pub devices: &'a [DeviceConfig],
    /// Names of lost devices to remove permanently.
    pub without: &'a [String],
    /// The storage limit that applies if no devices are configured.
    pub limit_bytes: Option<u64>,
}

impl DeviceOptions<'_> {
    /// Returns true if the node directory is the only device.
    pub(crate) fn uses_implicit_device(&self) -> bool {
        self.devices.is_empty() && !self.without.iter().any(|name| name == IMPLICIT_DEVICE_NAME)
    }

    /// Returns the effective device list of the node, which is the node directory itself if no devices are
    /// configured. Fails if two devices resolve to the same directory.
    pub(crate) fn resolved(&self, node_dir: &Path) -> Result<Vec<DeviceConfig>, DeviceError> {
        if self.devices.is_empty() {
            let limit = self.limit_bytes.map(bytesize::ByteSize::b);
            return Ok(vec![DeviceConfig { name: IMPLICIT_DEVICE_NAME.to_owned(), dir: node_dir.to_owned(), limit }]);
        }
        let real = |device: &DeviceConfig| if self.skips(device) { device.dir.clone() } else { real_path(&device.dir) };
        let real: Vec<PathBuf> = self.devices.iter().map(real).collect();
        for (number, (device, path)) in self.devices.iter().zip(&real).enumerate() {
            if let Some(other) = real[..number].iter().position(|other| other == path) {
                let (one, other) = (self.devices[other].name.clone(), device.name.clone());
                return Err(DeviceError::DuplicateDirectory { one, other, dir: path.clone() });
            }
        }
        let real_home = real_path(node_dir);
        let config = |(device, path): (&DeviceConfig, PathBuf)| {
            let dir = if path == real_home { node_dir.to_owned() } else { device.dir.clone() };
            DeviceConfig { dir, ..device.clone() }
        };
        Ok(self.devices.iter().zip(real).map(config).collect())
    }

    /// Returns the names of the entries in `dir` that are, or contain, device directories.
    pub(crate) fn device_dirs_in(&self, dir: &Path) -> Vec<String> {
        let below = |config: &DeviceConfig| {
            let first = config.dir.strip_prefix(dir).ok()?.components().next()?;
            Some(first.as_os_str().to_string_lossy().into_owned())
        };
        self.devices.iter().filter_map(below).collect()
    }

    /// Inspects the directory of each device. The node's own files, listed in `node_files`, are ignored.
    pub(crate) fn inspect(
        &self,
        node_dir: &Path,
        resolved: &[DeviceConfig],
        node_files: &[&str],
    ) -> Result<Vec<(String, PathBuf, DirectoryContents)>, DeviceError> {
        let examined = resolved.iter().map(|config| {
            let mut ignored = self.device_dirs_in(&config.dir);
            if config.dir == node_dir {
                ignored.extend(node_files.iter().map(|&name| name.to_owned()));
            }
            let found = if self.skips(config) { DirectoryContents::Empty } else { inspect(&config.dir, &ignored)? };
            Ok((config.name.clone(), config.dir.clone(), found))
        });
        examined.collect()
    }

    /// Returns true if the device must not be accessed, because its disk may fail or hang.
    fn skips(&self, device: &DeviceConfig) -> bool {
        self.without.contains(&device.name)
    }
}

/// Resolves symbolic links, or returns `path` unchanged if it cannot be resolved.
fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
