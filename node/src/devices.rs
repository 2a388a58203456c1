//! Device directories. Each contains a `device.toml` file that identifies the device and its node.
//!
//! At startup the node inspects every directory (`directory_contents`) and validates the results (`selection`) before
//! it changes anything. This ensures that an unmounted disk, or a disk of another node, is never mistaken for an empty
//! device.

mod device;
mod device_file;
mod directory_contents;
mod error;
mod options;
mod probe;
mod registered_device;
mod selection;

use std::time::Duration;

pub use device::Device;
pub(crate) use device::lock;
pub(crate) use directory_contents::{database_is_absent, entry_names};
pub use error::DeviceError;
pub(crate) use error::is_damaged_text;
pub use options::DeviceOptions;
pub(crate) use probe::Probe;
pub(crate) use registered_device::{RegisteredDevice, describe_hang, find_failed};
pub(crate) use selection::{KnownDevice, SelectedDevice, SelectionContext, select_devices};

/// Format version of a device directory. Increase it whenever an older binary could misread the contents.
const DEVICE_FORMAT: u32 = 1;
/// Name of the implicit device of a node that has no `devices` setting.
const IMPLICIT_DEVICE_NAME: &str = "data";
/// Name of the lock file that the running process holds.
const DEVICE_LOCK: &str = "device.lock";
/// Name of the lock file in the node directory.
pub(crate) const NODE_LOCK: &str = "LOCK";
pub(crate) const DATABASE_DIR: &str = "db";
const STAGING_DIR: &str = "staging";
/// Time without progress after which a disk counts as hung. Clients give up on the whole node after 20 s.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(15);
