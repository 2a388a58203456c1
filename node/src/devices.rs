//! Device directories. Each contains a `device.toml` file that identifies the device and its node.
//!
//! At startup the node inspects every directory (`directory_contents`) and validates the results (`selection`) before
//! it changes anything. This ensures that an unmounted disk, or a disk of another node, is never mistaken for an empty
//! device.

mod device;
mod device_file;
mod error;
mod examination;
mod muster;
mod places;

pub use device::Device;
pub(crate) use device::lock;
pub use error::DeviceError;
pub(crate) use examination::{database_is_gone, names_in};
pub(crate) use muster::{Known, Mustered, Roster, muster};
pub use places::Places;

/// Name of the implicit device of a node that has no `devices` setting.
const SOLE_DEVICE: &str = "data";
/// Name of the lock file that the running process holds.
const DEVICE_LOCK: &str = "device.lock";
pub(crate) const DATABASE_FOLDER: &str = "db";
const STAGING_FOLDER: &str = "staging";
