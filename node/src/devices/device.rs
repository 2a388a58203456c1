use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::{create_data_dir, sync_dir};
use cairn_proto::ids::{DeviceId, NodeId};
use fail::fail_point;

use super::device_file::DeviceFile;
use super::error::{DeviceError, io_error};
use super::{DATABASE_DIR, DEVICE_LOCK, IMPLICIT_DEVICE_NAME, NODE_LOCK, Probe, STAGING_DIR};
use crate::device_config::DeviceConfig;

/// A device directory that is locked by this process.
#[derive(Debug)]
pub struct Device {
    name: String,
    dir: PathBuf,
    limit_bytes: Option<u64>,
    /// `None` for the implicit device, which the lock on the node directory protects.
    lock: Option<File>,
}

impl Device {
    /// Returns the implicit device of a node that stores its chunks in the node directory.
    pub(crate) fn implicit(dir: &Path, limit_bytes: Option<u64>) -> Self {
        Self { name: IMPLICIT_DEVICE_NAME.to_owned(), dir: dir.to_owned(), limit_bytes, lock: None }
    }

    pub(crate) fn open(config: &DeviceConfig) -> Result<Self, DeviceError> {
        let lock = lock_device(config)?;
        let limit_bytes = config.limit.map(|limit| limit.as_u64());
        Ok(Self { name: config.name.clone(), dir: config.dir.clone(), limit_bytes, lock: Some(lock) })
    }

    /// Initializes a directory as a new device of the given node. The device file is durable on return.
    pub(crate) fn initialize(
        config: &DeviceConfig,
        node: NodeId,
        node_name: &str,
    ) -> Result<(DeviceId, Self), DeviceError> {
        create_data_dir(&config.dir).map_err(io_error(&config.dir))?;
        if let Some(parent) = config.dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            sync_dir(parent).map_err(io_error(parent))?;
        }
        let formed = Self::open(config)?;
        let device = DeviceId::generate();
        DeviceFile { device, name: config.name.clone(), node, node_name: node_name.to_owned() }.write(&config.dir)?;
        tracing::info!(device = config.name, id = %device, dir = %config.dir.display(), "initialized a new device");
        fail_point!("device-formed", |_| Err(io_error(&config.dir)(io::ErrorKind::Interrupted.into())));
        Ok((device, formed))
    }

    pub(crate) fn probe(&self) -> Result<Probe, DeviceError> {
        Probe::open(&self.dir, &self.dir.join(if self.lock.is_some() { DEVICE_LOCK } else { NODE_LOCK }))
    }

    /// Returns the device's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the configured storage limit, if any.
    pub fn limit_bytes(&self) -> Option<u64> {
        self.limit_bytes
    }

    /// Returns the path of the database directory.
    pub fn database(&self) -> PathBuf {
        self.dir.join(DATABASE_DIR)
    }

    /// Returns the directory in which tables are written before ingestion. It is on the same file system as the
    /// database, so ingestion does not copy the tables.
    pub fn staging(&self) -> PathBuf {
        self.dir.join(STAGING_DIR)
    }
}

/// Locks the file at `path`, or returns `None` if another process holds the lock. The kernel releases the lock when the
/// process exits, even after a crash.
pub(crate) fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().create(true).truncate(false).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(source)) => Err(source),
    }
}

fn lock_device(config: &DeviceConfig) -> Result<File, DeviceError> {
    let path = config.dir.join(DEVICE_LOCK);
    let locked = || DeviceError::Locked { name: config.name.clone(), dir: config.dir.clone() };
    lock(&path).map_err(io_error(&path))?.ok_or_else(locked)
}
