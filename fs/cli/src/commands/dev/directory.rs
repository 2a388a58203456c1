use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use cairn_daemon::{CredentialsDirectory, config_file};
use cairn_disk::if_exists;
use cairn_report::Failure;

use super::failure::DevFailure;
use crate::connection::dev_section::DevSettings;
use crate::connection::{ClientConfigFile, owned_file};

/// First line of the generated `cairn.toml`.
const HEADER: &str = "# Written by `cairn dev`. `cairn` commands read ./cairn-dev/cairn.toml to find the cluster.\n\n";

/// The default of `--dir`.
pub(super) const DEFAULT_DIRECTORY: &str = "./cairn-dev";

/// The directory of a dev cluster: `cairn.toml`, `config/`, `data/`, `log/`, `run/`.
#[derive(Debug, Clone)]
pub(crate) struct ClusterDirectory {
    root: PathBuf,
    /// Whether the directory was found in the working directory, instead of named by the user.
    is_default: bool,
}

/// An exclusive lock, held by the `cairn dev` process that starts, stops or supervises the cluster.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    _file: File,
}

impl ClusterDirectory {
    /// Returns the cluster directory at `path`, which need not exist yet.
    pub(crate) fn at(path: &Path) -> Result<Self, DevFailure> {
        let root = std::path::absolute(path).map_err(DevFailure::file("resolve", path))?;
        match root.to_str() {
            Some(_) => Ok(Self { root, is_default: path.as_os_str() == DEFAULT_DIRECTORY }),
            // The path is written to configuration files, which must be UTF-8.
            None => Err(DevFailure::file("use", root)(io::ErrorKind::InvalidFilename.into())),
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn client_config(&self) -> PathBuf {
        self.root.join("cairn.toml")
    }

    /// Returns the path of the file with the environment variables for S3 clients.
    pub(crate) fn s3_environment(&self) -> PathBuf {
        self.root.join("s3.env")
    }

    /// Returns the credentials directory of a secure cluster.
    pub(crate) fn credentials(&self) -> CredentialsDirectory {
        CredentialsDirectory::at(self.root.join("security"))
    }

    pub(crate) fn daemon_config(&self, name: &str) -> PathBuf {
        self.root.join("config").join(format!("{name}.toml"))
    }

    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.root.join("data").join(name)
    }

    /// Returns the path of the file in which a master records that it was removed from its group.
    pub(crate) fn removal_marker(&self, name: &str) -> PathBuf {
        self.data(name).join("removed")
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("log")
    }

    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.logs().join(format!("{name}.log"))
    }

    pub(crate) fn pid_file(&self, name: &str) -> PathBuf {
        self.root.join("run").join(format!("{name}.pid"))
    }

    /// Returns the path of the file that records the boot id with which a node was last ready.
    pub(crate) fn boot_file(&self, name: &str) -> PathBuf {
        self.root.join("run").join(format!("{name}.boot"))
    }

    /// Loads the cluster's settings. Returns `None` if there is no cluster yet, and fails if the directory has
    /// unrelated contents.
    pub(crate) fn settings(&self) -> Result<Option<DevSettings>, Failure> {
        if self.client_config().exists() {
            let file: ClientConfigFile = if self.is_default {
                let path = Path::new("cairn-dev/cairn.toml");
                config_file::parse(path, &owned_file::read(path, "--dir cairn-dev")?)?
            } else {
                config_file::load(&self.client_config())?
            };
            return match file.dev {
                Some(settings) => Ok(Some(settings)),
                None => Err(DevFailure::NotClusterDirectory(self.root.clone()).into()),
            };
        }
        if self.has_unrelated_files()? {
            return Err(DevFailure::NotClusterDirectory(self.root.clone()).into());
        }
        Ok(None)
    }

    /// Loads the cluster's settings, or fails if the directory has no cluster.
    pub(crate) fn existing_settings(&self) -> Result<DevSettings, Failure> {
        self.settings()?.ok_or_else(|| DevFailure::NoCluster(self.root.clone()).into())
    }

    fn has_unrelated_files(&self) -> Result<bool, DevFailure> {
        let entries = if_exists(std::fs::read_dir(&self.root)).map_err(DevFailure::file("read", &self.root))?;
        Ok(entries.into_iter().flatten().any(|entry| entry.map_or(true, |entry| entry.file_name() != "run")))
    }

    /// Writes `cairn.toml` atomically and durably. Must be called before any daemon stores data.
    pub(crate) fn save(&self, settings: &DevSettings) -> Result<(), Failure> {
        let file = ClientConfigFile {
            masters: settings.master_addresses(),
            access_key: settings.secure.then(|| self.credentials().administrator()),
            dev: Some(settings.clone()),
            ..ClientConfigFile::default()
        };
        let text = toml::to_string(&file).expect("the settings are plain values");
        let written = cairn_disk::replace_file(&self.client_config(), format!("{HEADER}{text}").as_bytes());
        Ok(written.map_err(DevFailure::file("write", self.client_config()))?)
    }

    /// Creates the cluster's subdirectories.
    pub(crate) fn create(&self) -> Result<(), DevFailure> {
        for dir in ["config", "data", "log", "run"] {
            let path = self.root.join(dir);
            std::fs::create_dir_all(&path).map_err(DevFailure::file("create", path))?;
        }
        Ok(())
    }

    /// Locks the directory. Fails with `Busy` if another `cairn dev` holds the lock.
    pub(crate) fn lock(&self) -> Result<DirectoryLock, DevFailure> {
        let (mut file, path) = self.open_lock_file()?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let pid = read_number(&mut file).map_or_else(|| "unknown".to_owned(), |pid| pid.to_string());
                return Err(DevFailure::Busy { directory: self.root.clone(), pid });
            }
            Err(TryLockError::Error(source)) => return Err(DevFailure::File { action: "lock", path, source }),
        }
        let write = |file: &mut File| {
            file.set_len(0)?;
            file.rewind()?;
            writeln!(file, "{}", std::process::id())
        };
        write(&mut file).map_err(DevFailure::file("write", path))?;
        Ok(DirectoryLock { _file: file })
    }

    /// Returns the pid of the process that holds the directory lock, if any.
    pub(crate) fn lock_holder(&self) -> Result<Option<u32>, DevFailure> {
        let (mut file, path) = self.open_lock_file()?;
        match file.try_lock() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Ok(read_number(&mut file)),
            Err(TryLockError::Error(source)) => Err(DevFailure::File { action: "lock", path, source }),
        }
    }

    fn open_lock_file(&self) -> Result<(File, PathBuf), DevFailure> {
        let path = self.root.join("run").join("dev.lock");
        let dir = self.root.join("run");
        std::fs::create_dir_all(&dir).map_err(DevFailure::file("create", dir))?;
        let open = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        Ok((open.map_err(DevFailure::file("open", path.clone()))?, path))
    }

    /// Returns the total size of the files under `data/`.
    pub(crate) fn data_bytes(&self) -> Result<u64, DevFailure> {
        let data = self.root.join("data");
        tree_bytes(&data).map_err(DevFailure::file("get the size of", data))
    }
}

/// Replaces a file atomically, without syncing. The file may be empty after a power failure, so use this only for files
/// that are rewritten at every start.
pub(crate) fn replace_file(path: &Path, text: &str) -> Result<(), DevFailure> {
    let new = path.with_added_extension("new");
    let replace = || {
        std::fs::write(&new, text)?;
        std::fs::rename(&new, path)
    };
    replace().map_err(DevFailure::file("write", path))
}

/// Reads a pid file. Returns `None` if the file is missing or does not hold a number.
pub(crate) fn read_pid_file(path: &Path) -> Result<Option<u32>, DevFailure> {
    let file = if_exists(File::open(path)).map_err(DevFailure::file("read", path))?;
    Ok(file.and_then(|mut file| read_number(&mut file)))
}

fn read_number(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

fn tree_bytes(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        // A running daemon can delete files during the scan.
        let Some(metadata) = if_exists(entry.metadata())? else { continue };
        bytes += if metadata.is_dir() { tree_bytes(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{ClusterDirectory, read_pid_file, replace_file};
    use crate::commands::dev::failure::DevFailure;
    use crate::commands::dev::settings::RequestedSettings;
    use cairn_report::ExitStatus;

    fn directory() -> (tempfile::TempDir, ClusterDirectory) {
        let dir = tempfile::tempdir().unwrap();
        let directory = ClusterDirectory::at(&dir.path().join("cluster")).unwrap();
        (dir, directory)
    }

    #[test]
    fn saved_settings_round_trip_and_list_masters() {
        let (_temp, directory) = directory();
        assert!(directory.settings().unwrap().is_none());
        directory.create().unwrap();
        let settings = RequestedSettings::default().create(7000).unwrap();
        directory.save(&settings).unwrap();
        assert_eq!(directory.settings().unwrap(), Some(settings));
        let text = std::fs::read_to_string(directory.client_config()).unwrap();
        assert!(text.contains("masters = [\"127.0.0.1:7001\""), "{text}");
    }

    #[test]
    fn directory_with_foreign_files_is_refused() {
        let (_temp, directory) = directory();
        std::fs::create_dir_all(directory.root()).unwrap();
        std::fs::write(directory.root().join("thesis.tex"), "").unwrap();
        let failure = directory.settings().unwrap_err();
        assert!(failure.to_string().ends_with("holds no dev cluster"), "{failure}");
    }

    #[test]
    fn client_configuration_is_not_a_dev_cluster() {
        let (_temp, directory) = directory();
        std::fs::create_dir_all(directory.root()).unwrap();
        std::fs::write(directory.client_config(), "masters = [\"a:1\"]").unwrap();
        assert!(directory.settings().unwrap_err().to_string().ends_with("holds no dev cluster"));
    }

    #[test]
    fn missing_cluster_exits_as_not_found() {
        let (_temp, directory) = directory();
        assert_eq!(directory.existing_settings().unwrap_err().exit_status(), ExitStatus::NotFound);
    }

    #[test]
    fn directory_lock_is_exclusive_and_names_its_holder() {
        let (_temp, directory) = directory();
        assert_eq!(directory.lock_holder().unwrap(), None);
        let lock = directory.lock().unwrap();
        assert_eq!(directory.lock_holder().unwrap(), Some(std::process::id()));
        assert!(matches!(directory.lock(), Err(DevFailure::Busy { .. })));
        drop(lock);
        assert_eq!(directory.lock_holder().unwrap(), None);
        directory.lock().unwrap();
    }

    #[test]
    fn truncated_pid_file_is_ignored() {
        let (dir, _) = directory();
        let path = dir.path().join("node-1.pid");
        assert_eq!(read_pid_file(&path).unwrap(), None);
        std::fs::write(&path, "").unwrap();
        assert_eq!(read_pid_file(&path).unwrap(), None);
        replace_file(&path, "4711\n").unwrap();
        assert_eq!(read_pid_file(&path).unwrap(), Some(4711));
    }

    #[test]
    fn data_size_includes_subdirectories() {
        let (_temp, directory) = directory();
        directory.create().unwrap();
        std::fs::create_dir_all(directory.data("node-1")).unwrap();
        std::fs::write(directory.data("node-1").join("a"), [0; 1000]).unwrap();
        std::fs::write(directory.data("b"), [0; 24]).unwrap();
        assert_eq!(directory.data_bytes().unwrap(), 1024);
    }
}
