use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use cairn_proto::ids::NodeId;

use super::device_file::DEVICE_FILE;
use super::directory_contents::{DirectoryContents, inspect};
use super::error::{DeviceError, io_error};
use super::{Device, HANG_TIMEOUT, KnownDevice, SelectionContext};
use crate::device_config::DeviceConfig;

/// A device that both the configuration and the identity file list. Its disk may have failed.
#[derive(Debug, Clone)]
pub(crate) struct RegisteredDevice {
    pub(crate) config: DeviceConfig,
    pub(crate) known: KnownDevice,
    pub(crate) node: NodeId,
}

impl RegisteredDevice {
    /// Locks the device. Writes nothing unless the directory holds this very device. Blocks on disk I/O.
    pub(crate) fn open(&self) -> Result<Device, DeviceError> {
        let DeviceConfig { name, dir, .. } = &self.config;
        let found = inspect(dir, &[])?;
        if let DirectoryContents::Unrelated(what) = found {
            let why = format!("the directory contains {what} but no {DEVICE_FILE}; mount the disk of device {name}");
            return Err(io_error(dir)(io::Error::other(why)));
        }
        let context = SelectionContext {
            node: Some(self.node),
            node_dir: PathBuf::new(),
            has_implicit_device: false,
            known: std::slice::from_ref(&self.known),
            without: &[],
        };
        context.validate(name, dir, &found)?;
        Device::open(&self.config)
    }
}

/// Tries all devices concurrently, and returns the name and fault of each that has failed or hangs. Fails on an
/// operator's mistake, and if every device has failed.
pub(crate) fn find_failed(devices: &[RegisteredDevice]) -> Result<Vec<(String, DeviceError)>, DeviceError> {
    let start = |device: &RegisteredDevice| {
        let ((sender, outcome), tried) = (mpsc::sync_channel(1), device.clone());
        let thread = std::thread::Builder::new().name("device-check".to_owned());
        thread.spawn(move || sender.send(tried.open().map(drop))).map_err(io_error(&device.config.dir))?;
        Ok(outcome)
    };
    let outcomes: Vec<_> = devices.iter().map(start).collect::<Result<_, DeviceError>>()?;
    let (started, mut failed) = (Instant::now(), Vec::new());
    for (RegisteredDevice { config, .. }, outcome) in devices.iter().zip(outcomes) {
        let hung = |_| Err(io_error(&config.dir)(io::Error::other(describe_hang(HANG_TIMEOUT))));
        match outcome.recv_timeout(HANG_TIMEOUT.saturating_sub(started.elapsed())).unwrap_or_else(hung) {
            Ok(()) => {}
            Err(error) if is_disk_fault(&error) => failed.push((config.name.clone(), error)),
            Err(error) => return Err(error),
        }
    }
    if !failed.is_empty() && failed.len() == devices.len() { Err(failed.remove(0).1) } else { Ok(failed) }
}

pub(crate) fn describe_hang(waited: Duration) -> String {
    format!("the disk has not responded for {} s", waited.as_secs())
}

fn is_disk_fault(error: &DeviceError) -> bool {
    match error {
        DeviceError::Io { source, .. } => source.kind() != ErrorKind::PermissionDenied,
        // The previous process keeps the lock of a disk that hangs, even after it was killed.
        DeviceError::Locked { .. }
        | DeviceError::Damaged { .. }
        | DeviceError::Truncated { .. }
        | DeviceError::Missing { .. } => true,
        _ => false,
    }
}
