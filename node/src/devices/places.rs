use std::path::{Path, PathBuf};

use super::SOLE_DEVICE;
use super::error::DeviceError;
use super::examination::{DirectoryContents, examine};
use crate::device_config::DeviceConfig;

/// The settings that determine where a node stores its chunks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Places<'a> {
    /// The configured devices. If empty, the node directory is the only device.
    pub devices: &'a [DeviceConfig],
    /// Names of lost devices to remove permanently.
    pub without: &'a [String],
    /// The storage limit that applies if no devices are configured.
    pub limit_bytes: Option<u64>,
}

impl Places<'_> {
    /// Returns true if the node directory is the only device.
    pub(crate) fn is_sole(&self) -> bool {
        self.devices.is_empty() && !self.without.iter().any(|name| name == SOLE_DEVICE)
    }

    /// Returns the effective device list of the node in `home`, which is the node directory itself if no devices are
    /// configured. Fails if two devices resolve to the same directory.
    pub(crate) fn settled(&self, home: &Path) -> Result<Vec<DeviceConfig>, DeviceError> {
        if self.devices.is_empty() {
            let limit = self.limit_bytes.map(bytesize::ByteSize::b);
            return Ok(vec![DeviceConfig { name: SOLE_DEVICE.to_owned(), dir: home.to_owned(), limit }]);
        }
        let real: Vec<PathBuf> = self.devices.iter().map(|device| real_path(&device.dir)).collect();
        for (number, (device, path)) in self.devices.iter().zip(&real).enumerate() {
            if let Some(other) = real[..number].iter().position(|other| other == path) {
                let (one, other) = (self.devices[other].name.clone(), device.name.clone());
                return Err(DeviceError::SameDirectory { one, other, dir: path.clone() });
            }
        }
        let real_home = real_path(home);
        let config = |(device, path): (&DeviceConfig, PathBuf)| {
            let dir = if path == real_home { home.to_owned() } else { device.dir.clone() };
            DeviceConfig { dir, ..device.clone() }
        };
        Ok(self.devices.iter().zip(real).map(config).collect())
    }

    /// Returns the names of the entries in `dir` that are, or contain, device directories.
    pub(crate) fn folders_in(&self, dir: &Path) -> Vec<String> {
        let below = |config: &DeviceConfig| {
            let first = config.dir.strip_prefix(dir).ok()?.components().next()?;
            Some(first.as_os_str().to_string_lossy().into_owned())
        };
        self.devices.iter().filter_map(below).collect()
    }

    /// Inspects the directory of each device. The node's own files, listed in `of_node`, are ignored.
    pub(crate) fn examine(
        &self,
        home: &Path,
        settled: &[DeviceConfig],
        of_node: &[&str],
    ) -> Result<Vec<(String, PathBuf, DirectoryContents)>, DeviceError> {
        let examined = settled.iter().map(|config| {
            let mut ours = self.folders_in(&config.dir);
            if config.dir == home {
                ours.extend(of_node.iter().map(|&name| name.to_owned()));
            }
            Ok((config.name.clone(), config.dir.clone(), examine(&config.dir, &ours)?))
        });
        examined.collect()
    }
}

/// Resolves symbolic links, or returns `path` unchanged if it cannot be resolved.
fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
