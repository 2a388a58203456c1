use std::path::Path;
use std::{fs, io};

use super::device_file::{DEVICE_FILE, DEVICE_TEMP_FILE, DeviceFile};
use super::error::{DeviceError, io_error};
use super::{DATABASE_DIR, DEVICE_LOCK, STAGING_DIR};

/// The result of inspecting a device directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DirectoryContents {
    /// The directory is empty or does not exist.
    Empty,
    /// The directory contains a device file.
    Device {
        /// The parsed device file.
        file: DeviceFile,
        /// Whether the directory contains a database.
        has_database: bool,
    },
    /// A database without a device file, as in the directory of a node that has run without `devices`.
    ImplicitDevice,
    /// The directory contains unrelated files. Holds the name of one such file.
    Unrelated(String),
}

/// Inspects a device directory without changing it. Entries listed in `ignored` are ignored: these are the node's own
/// files and the directories of other devices.
pub(crate) fn inspect(dir: &Path, ignored: &[String]) -> Result<DirectoryContents, DeviceError> {
    let names = entry_names(dir)?;
    let has_database = !database_is_absent(&dir.join(DATABASE_DIR))?;
    if names.iter().any(|name| name == DEVICE_FILE) {
        return Ok(DirectoryContents::Device { file: DeviceFile::read(dir)?, has_database });
    }
    if has_database {
        return Ok(DirectoryContents::ImplicitDevice);
    }
    let nothing = [DEVICE_LOCK, DEVICE_TEMP_FILE, "lost+found", DATABASE_DIR, STAGING_DIR];
    let other = names.into_iter().find(|name| !nothing.contains(&name.as_str()) && !ignored.contains(name));
    Ok(other.map_or(DirectoryContents::Empty, DirectoryContents::Unrelated))
}

/// Returns true if no database exists in the directory. Fails if only part of a database is present.
pub(crate) fn database_is_absent(database: &Path) -> Result<bool, DeviceError> {
    let names = entry_names(database)?;
    let starts = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
    let keeps_data = names.iter().any(|name| {
        [".sst", ".log"].iter().any(|ending| name.ends_with(ending)) || name == "CURRENT" || name == "IDENTITY"
    });
    match (keeps_data || starts("MANIFEST-"), starts("CURRENT"), starts("MANIFEST-")) {
        (false, ..) => Ok(true),
        (true, true, true) => Ok(false),
        (true, false, _) => Err(DeviceError::Truncated { dir: database.into(), missing: "CURRENT" }),
        (true, true, false) => Err(DeviceError::Truncated { dir: database.into(), missing: "the MANIFEST file" }),
    }
}

/// Lists the entry names of a directory. Returns an empty list if the directory does not exist.
pub(crate) fn entry_names(dir: &Path) -> Result<Vec<String>, DeviceError> {
    let read = || -> io::Result<Vec<String>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(io_error(dir)),
    }
}
