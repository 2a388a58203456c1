use std::fs;
use std::path::Path;

use cairn_disk::replace_file;
use cairn_proto::ids::{DeviceId, NodeId};
use serde::{Deserialize, Serialize};

use super::DEVICE_FORMAT;
use super::error::{DeviceError, io_error, is_damaged_text};

pub(super) const DEVICE_FILE: &str = "device.toml";
/// Temporary file that remains if the process crashes while writing the device file.
pub(super) const DEVICE_TEMP_FILE: &str = "device.toml.new";

/// The contents of `device.toml`, which identify a device and its node. The cluster id is in the node's identity file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceFile {
    pub(crate) device: DeviceId,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    /// The node's name, used only in error messages.
    pub(crate) node_name: String,
}

#[derive(Serialize, Deserialize)]
struct DeviceToml {
    format: u32,
    name: String,
    device: String,
    node_name: String,
    node: String,
}

#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

impl DeviceFile {
    /// Reads the device file in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self, DeviceError> {
        let path = dir.join(DEVICE_FILE);
        let damaged = |why: String| DeviceError::Damaged { path: path.clone(), why };
        let text = match fs::read_to_string(&path) {
            Err(error) if is_damaged_text(&error) => return Err(damaged(error.to_string())),
            read => read.map_err(io_error(&path))?,
        };
        let format = toml::from_str::<FormatHeader>(&text).map_err(|error| damaged(error.message().to_owned()))?.format;
        if format > DEVICE_FORMAT {
            return Err(DeviceError::UnsupportedFormat { dir: dir.into(), found: format });
        }
        let text = toml::from_str::<DeviceToml>(&text).map_err(|error| damaged(error.message().to_owned()))?;
        let id = |error: uuid::Error| damaged(error.to_string());
        Ok(Self {
            device: text.device.parse().map_err(id)?,
            name: text.name,
            node: text.node.parse().map_err(id)?,
            node_name: text.node_name,
        })
    }

    /// Writes the device file atomically, and syncs both the file and its directory.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), DeviceError> {
        let text = DeviceToml {
            format: DEVICE_FORMAT,
            name: self.name.clone(),
            device: self.device.to_string(),
            node_name: self.node_name.clone(),
            node: self.node.to_string(),
        };
        let text = toml::to_string(&text).expect("strings and integers always serialize to TOML");
        let path = dir.join(DEVICE_FILE);
        replace_file(&path, text.as_bytes()).map_err(io_error(&path))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cairn_proto::ids::{DeviceId, NodeId};

    use super::{DEVICE_FILE, DeviceFile};
    use crate::devices::DeviceError;

    #[test]
    fn device_file_round_trips_and_rejects_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let (device, node) = (DeviceId::generate(), NodeId::generate());
        let file = DeviceFile { device, name: "fast".to_owned(), node, node_name: "node-1".to_owned() };
        file.write(dir.path()).unwrap();
        assert_eq!(DeviceFile::read(dir.path()).unwrap(), file);
        let path = dir.path().join(DEVICE_FILE);
        let whole = fs::read_to_string(&path).unwrap();
        for length in 0..whole.trim_end().len() - 1 {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(matches!(DeviceFile::read(dir.path()), Err(DeviceError::Damaged { .. })), "{length}");
        }
        fs::write(&path, "format = 2\nshape = 7\n").unwrap();
        assert!(matches!(DeviceFile::read(dir.path()), Err(DeviceError::UnsupportedFormat { found: 2, .. })));
    }
}
