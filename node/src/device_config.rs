use std::collections::BTreeSet;
use std::path::PathBuf;
use std::str::FromStr;

use bytesize::ByteSize;
use cairn_proto::values::{self, InvalidValue, field};
use schemars::JsonSchema;
use serde::Deserialize;

/// Maximum number of devices per node.
pub(crate) const MAX_DEVICES: usize = 16;
/// Minimum memory for a node with one device. With less, write buffers and stream windows would be too small.
const MIN_MEMORY: ByteSize = ByteSize::mib(64);
/// Additional memory required for each device after the first.
const MEMORY_PER_EXTRA_DEVICE: ByteSize = ByteSize::mib(32);
/// Maximum length of a device name.
const NAME_LIMIT_BYTES: usize = 64;

/// The configuration of one device: a directory with its own store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeviceConfig {
    /// Name of the device. It is also stored in the device's directory, so the node detects swapped disks.
    pub name: String,
    /// Directory that holds the device's data.
    pub dir: PathBuf,
    /// Maximum amount of data to store on the device. Defaults to the whole disk minus a small reserve.
    #[serde(default, deserialize_with = "field::storage_limit")]
    #[schemars(with = "Option<String>")]
    pub limit: Option<ByteSize>,
}

/// An error in the list of devices.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDevices {
    /// The value is not of the form `NAME=DIR` or `NAME=DIR:LIMIT`.
    #[error("device {0:?} is not of the form NAME=DIR or NAME=DIR:LIMIT")]
    InvalidSyntax(String),
    /// The limit in `NAME=DIR:LIMIT` is ambiguous or misspelled.
    #[error("invalid device limit: {0}; if the text is part of the directory name, end the directory with a slash")]
    Limit(InvalidValue),
    /// The device name is empty, too long or contains an invalid character.
    #[error("invalid device name {0:?}; use 1 to {NAME_LIMIT_BYTES} letters, digits, '-', '_' or '.'")]
    Name(String),
    /// Two devices have the same name.
    #[error("two devices are named {0:?}; give each device a unique name")]
    DuplicateName(String),
    /// Two devices have the same directory.
    #[error("two devices use the directory {}; give each device its own directory", .0.display())]
    DuplicateDirectory(PathBuf),
    /// The node has more than the maximum number of devices.
    #[error("too many devices: {0} configured, the maximum is {MAX_DEVICES}; run a second node for the rest")]
    TooMany(usize),
    /// The node's `limit` is set together with `devices`.
    #[error("limit cannot be combined with devices; set a limit for each device instead")]
    NodeLimitWithDevices,
    /// `memory` is too low for the number of devices.
    #[error("memory = {memory} is too low for {devices} devices; set it to at least {minimum}")]
    Memory {
        /// The configured memory.
        memory: ByteSize,
        /// The number of devices.
        devices: usize,
        /// The minimum memory for that number of devices.
        minimum: ByteSize,
    },
}

/// Returns the minimum memory for a node with the given number of devices.
pub(crate) fn min_memory(devices: usize) -> ByteSize {
    ByteSize::b(MIN_MEMORY.as_u64() + MEMORY_PER_EXTRA_DEVICE.as_u64() * devices.saturating_sub(1) as u64)
}

/// Validates the device list against the memory budget, without accessing the disks.
pub(crate) fn check(devices: &[DeviceConfig], memory: ByteSize) -> Result<(), InvalidDevices> {
    if devices.len() > MAX_DEVICES {
        return Err(InvalidDevices::TooMany(devices.len()));
    }
    let (mut names, mut dirs) = (BTreeSet::new(), BTreeSet::new());
    for device in devices {
        if !is_valid_name(&device.name) {
            return Err(InvalidDevices::Name(device.name.clone()));
        }
        if !names.insert(&device.name) {
            return Err(InvalidDevices::DuplicateName(device.name.clone()));
        }
        if !dirs.insert(&device.dir) {
            return Err(InvalidDevices::DuplicateDirectory(device.dir.clone()));
        }
    }
    let minimum = min_memory(devices.len());
    if devices.len() > 1 && memory < minimum {
        return Err(InvalidDevices::Memory { memory, devices: devices.len(), minimum });
    }
    Ok(())
}

fn is_valid_name(name: &str) -> bool {
    let allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    !name.is_empty() && name.len() <= NAME_LIMIT_BYTES && name.chars().all(allowed)
}

impl FromStr for DeviceConfig {
    type Err = InvalidDevices;

    /// Parses `NAME=DIR` or `NAME=DIR:LIMIT`. The text after the last colon is treated as the limit if it is a size or
    /// resembles a size, such as `1,5TB`.
    fn from_str(text: &str) -> Result<Self, InvalidDevices> {
        let form = || InvalidDevices::InvalidSyntax(text.to_owned());
        let (name, rest) = text.split_once('=').ok_or_else(form)?;
        let is_limit = |end: &str| {
            values::size(end).is_ok() || (end.starts_with(|first: char| first.is_ascii_digit()) && end.ends_with('B'))
        };
        let (dir, limit) = match rest.rsplit_once(':').filter(|(_, end)| is_limit(end)) {
            Some((dir, limit)) => (dir, Some(values::storage_limit(limit).map_err(InvalidDevices::Limit)?)),
            None => (rest, None),
        };
        if name.is_empty() || dir.is_empty() {
            return Err(form());
        }
        Ok(Self { name: name.to_owned(), dir: PathBuf::from(dir), limit })
    }
}

#[cfg(test)]
mod tests {
    use bytesize::ByteSize;

    use super::{DeviceConfig, InvalidDevices, MAX_DEVICES, check};

    fn device(text: &str) -> DeviceConfig {
        text.parse().unwrap()
    }

    #[test]
    fn device_parses_with_optional_limit() {
        let parts = |text: &str| {
            let DeviceConfig { name, dir, limit } = device(text);
            (name, dir.display().to_string(), limit)
        };
        assert_eq!(parts("fast=/mnt/a"), ("fast".to_owned(), "/mnt/a".to_owned(), None));
        assert_eq!(parts("fast=/mnt/a:2GiB").2, Some(ByteSize::gib(2)));
        assert_eq!(parts("fast=/mnt/a:b").1, "/mnt/a:b");
        assert_eq!(parts("fast=/mnt/pci-0:1f").1, "/mnt/pci-0:1f");
        for wrong in ["fast=/mnt/a:500", "fast=/mnt/a:1,5TB"] {
            assert!(matches!(wrong.parse::<DeviceConfig>(), Err(InvalidDevices::Limit(_))), "{wrong}");
        }
        for wrong in ["/mnt/a", "=/mnt/a", "fast=", "fast=:1GiB"] {
            assert_eq!(wrong.parse::<DeviceConfig>(), Err(InvalidDevices::InvalidSyntax(wrong.to_owned())));
        }
    }

    #[test]
    fn duplicate_device_name_or_directory_is_rejected() {
        let refused = |texts: &[&str]| {
            let devices: Vec<DeviceConfig> = texts.iter().map(|text| device(text)).collect();
            check(&devices, ByteSize::gib(1)).unwrap_err()
        };
        assert_eq!(refused(&["a=/x", "a=/y"]), InvalidDevices::DuplicateName("a".to_owned()));
        assert_eq!(refused(&["a=/x", "b=/x"]), InvalidDevices::DuplicateDirectory("/x".into()));
        assert!(matches!(refused(&["a b=/x"]), InvalidDevices::Name(_)));
    }

    #[test]
    fn minimum_memory_grows_with_device_count() {
        let devices: Vec<DeviceConfig> =
            (0..=MAX_DEVICES).map(|number| device(&format!("{number}=/{number}"))).collect();
        assert_eq!(check(&devices[..2], ByteSize::mib(96)), Ok(()));
        assert!(matches!(check(&devices[..3], ByteSize::mib(96)), Err(InvalidDevices::Memory { devices: 3, .. })));
        assert!(matches!(check(&devices, ByteSize::gib(4)), Err(InvalidDevices::TooMany(_))));
    }
}
