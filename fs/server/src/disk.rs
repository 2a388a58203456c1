//! The server's access to a disk. Any call may hang, so each runs on its own thread and has a timeout.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, fs, io};

use cairn_disk::{create_data_dir, if_exists, parent_of, replace_file, sync_dir};
use cairn_mount::fuse::{mount_points, mounted_at};
use cairn_proto::Erased;
use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::config::{MAX_DISKS, ServerConfig};
use crate::device::Drive;
use crate::encryption::{self, ENCRYPTED_DIR, KeyFile, Keys, NEW_ENCRYPTED_DIR};
use crate::failure::ServerFailure;
use crate::label::{DiskLabel, FORMAT};

pub(crate) const NODE_DIR: &str = "node";
pub(crate) const MASTER_DIR: &str = "master";
/// Directory for the daemons' generated configuration files.
pub(crate) const RUN_DIR: &str = "run";
/// Directory for the automatic backups of the metadata.
pub(crate) const BACKUP_DIR: &str = "backups";
const LABEL_FILE: &str = "cairn-disk.toml";
/// Marker by which `replace-disk` allows an empty directory to be initialized.
const REPLACEMENT_FILE: &str = "cairn-replacement";
/// The entries of a new file system and of an interrupted initialization.
const ENTRIES_OF_EMPTY_DISK: [&str; 6] =
    ["lost+found", "cairn-disk.toml.new", REPLACEMENT_FILE, RUN_DIR, BACKUP_DIR, NEW_ENCRYPTED_DIR];
/// Timeout of one access. A hung disk delays the start of its host by this much.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The contents of a directory that is listed as a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Contents {
    Labelled(Box<DiskLabel>),
    Empty,
    /// Empty, and marked by `replace-disk`.
    Replacement,
    /// The directory does not exist.
    Absent,
    Unusable(ServerFailure),
}

/// A directory that is listed as a disk. No file on it is kept open, so it can be unmounted once its daemons exit.
#[derive(Debug, Clone)]
pub(crate) struct Disk {
    /// The listed path. Files belong below [`Self::root`].
    pub(crate) path: PathBuf,
    keys: Keys,
    timeout: Duration,
    /// Whether the last access found the disk encrypted.
    is_encrypted: Arc<AtomicBool>,
    /// Held during each access, so that a hung disk blocks at most one thread.
    busy: Arc<Mutex<()>>,
    /// A label that the start has refused at this path, and the cause.
    refusal: Arc<parking_lot::Mutex<Option<(DiskLabel, ServerFailure)>>>,
}

/// The field that the identity files of nodes and masters share.
#[derive(Deserialize)]
struct StoredCluster {
    cluster: Option<String>,
}

type DiskWork = Box<dyn FnOnce(&Path) -> io::Result<Erased> + Send>;

impl Disk {
    /// Returns a disk that cannot be unlocked or initialized.
    pub(crate) fn at(path: PathBuf) -> Self {
        Self::with_keys(path, Keys::Unknown)
    }

    pub(crate) fn with_keys(path: PathBuf, keys: Keys) -> Self {
        let is_encrypted = Arc::new(matches!(keys, Keys::File(_)).into());
        Self { path, keys, timeout: ACCESS_TIMEOUT, is_encrypted, busy: Arc::default(), refusal: Arc::default() }
    }

    /// Allows each access to take `wake_time` longer.
    pub(crate) fn with_wake_time(self, wake_time: Duration) -> Self {
        Self { timeout: ACCESS_TIMEOUT + wake_time, ..self }
    }

    /// Returns the directory of the label and all data, as of the last access.
    pub(crate) fn root(&self) -> PathBuf {
        if self.is_encrypted.load(Ordering::Relaxed) { self.path.join(ENCRYPTED_DIR) } else { self.path.clone() }
    }

    /// Unlocks the disk and runs `work` on its [root](Self::root). `action` is the verb for the error message.
    pub(crate) async fn access<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ServerFailure> {
        self.access_erased(action, Box::new(|path| work(path).map(Erased::new))).await.map(Erased::restore)
    }

    async fn access_erased(&self, action: &str, work: DiskWork) -> Result<Erased, ServerFailure> {
        let finished = timeout(self.timeout, async {
            let (busy, path) = (Arc::clone(&self.busy).lock_owned().await, self.path.clone());
            let (keys, is_encrypted) = (self.keys.clone(), Arc::clone(&self.is_encrypted));
            let (sender, result) = oneshot::channel();
            // The runtime would wait for a blocking task when the process exits.
            std::thread::Builder::new().spawn(move || {
                // The receiver is gone after the timeout.
                sender.send(find_root(path, &keys, &is_encrypted).and_then(|root| work(&root))).ok();
                drop(busy);
            })?;
            result.await.map_err(io::Error::other)?
        });
        finished.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let error = match error.downcast::<ServerFailure>() {
                Ok(failure) => return failure,
                Err(error) => error,
            };
            let step = match error.kind() {
                io::ErrorKind::PermissionDenied => "check that the disk is mounted and that the server's user owns it",
                _ => "check the disk",
            };
            ServerFailure::Disk(format!("cannot {action} {self}: {error}; {step}"))
        })
    }

    pub(crate) async fn contents(&self) -> Contents {
        let contents = self.access("read", read_contents).await.unwrap_or_else(Contents::Unusable);
        let mut refusal = self.refusal.lock();
        match (&contents, &*refusal) {
            (Contents::Labelled(label), Some((refused, cause))) if **label == *refused => {
                return Contents::Unusable(cause.clone());
            }
            // The new disk may get the same label.
            (Contents::Replacement, _) => *refusal = None,
            _ => {}
        }
        contents
    }

    /// Treats the disk as unusable for as long as it has `label`, or until it is replaced.
    pub(crate) fn refuse(&self, label: &DiskLabel, cause: &ServerFailure) {
        *self.refusal.lock() = Some((label.clone(), cause.until_restart()));
    }

    /// Reads all `disks` for a start. Fails if the settings, such as a wrong key, leave no label readable.
    pub(crate) async fn contents_of_all(disks: &[Self]) -> Result<Vec<Contents>, ServerFailure> {
        let all = join_all(disks.iter().map(Self::contents)).await;
        let has_label = all.iter().any(|contents| matches!(contents, Contents::Labelled(_)));
        let check = |contents| match contents {
            Contents::Unusable(failure @ ServerFailure::Settings(_)) if !has_label => Err(failure),
            contents => Ok(contents),
        };
        all.into_iter().map(check).collect()
    }

    /// Reads the encryption key, if any, and returns the listed disks without accessing them.
    pub(crate) fn all_of(config: &ServerConfig) -> Result<Vec<Self>, ServerFailure> {
        Ok(Self::all_with(config, config.encryption_key.as_deref().map(KeyFile::read).transpose()?))
    }

    pub(crate) fn all_with(config: &ServerConfig, key: Option<KeyFile>) -> Vec<Self> {
        let keys = key.map_or(Keys::None, |file| Keys::File(file.into()));
        let disks = config.disks.iter().map(|path| Self::with_keys(path.clone(), keys.clone()));
        disks.map(|disk| disk.with_wake_time(config.wake_time())).collect()
    }

    /// Fails if the disk is to be encrypted but cannot be. Its directory need not exist yet.
    pub(crate) async fn check_encryptable(&self) -> Result<(), ServerFailure> {
        let keys = self.keys.clone();
        self.access("encrypt", move |path| {
            encryption::prepare(if path.try_exists()? { path } else { parent_of(path) }, &keys).map(drop)
        })
        .await
    }

    /// Creates the directory if it is absent. Its parent must exist.
    pub(crate) async fn create(&self) -> Result<(), ServerFailure> {
        self.access("create", |path| match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => created.and_then(|()| sync_dir(parent_of(path))),
        })
        .await
    }

    /// Labels an empty disk durably. Keeps a label that another task has written meanwhile.
    pub(crate) async fn initialize(&self, label: DiskLabel) -> Result<(), ServerFailure> {
        let keys = self.keys.clone();
        self.access("initialize", move |path| {
            let path = &encrypt_if_new(path, &keys)?;
            create_data_dir(&path.join(RUN_DIR))?;
            create_data_dir(&path.join(BACKUP_DIR))?;
            if !path.join(LABEL_FILE).try_exists()? {
                write_label(path, &label)?;
            }
            if_exists(fs::remove_file(path.join(REPLACEMENT_FILE))).map(drop)
        })
        .await?;
        // Another access updates the root.
        self.access("read", |_| Ok(())).await
    }

    /// Replaces the label durably if it differs. Fails if the disk has none, so an empty mount point stays empty.
    pub(crate) async fn update_label(&self, label: DiskLabel) -> Result<(), ServerFailure> {
        self.access("update the label of", move |path| {
            let stored: DiskLabel = read_toml(&path.join(LABEL_FILE))?.ok_or(io::ErrorKind::NotFound)?;
            if stored == label { Ok(()) } else { write_label(path, &label) }
        })
        .await
    }

    /// Writes the configuration file of the daemon `command`, and returns its path. An unchanged file is not written,
    /// so that the daemons of a full disk start.
    pub(crate) async fn write_config(&self, command: &'static str, text: String) -> Result<PathBuf, ServerFailure> {
        self.access("write to", move |path| {
            let file = path.join(RUN_DIR).join(command).with_extension("toml");
            if if_exists(fs::read(&file))?.is_none_or(|stored| stored != text.as_bytes()) {
                // Fails if the disk has vanished.
                fs::metadata(path.join(LABEL_FILE))?;
                create_data_dir(parent_of(&file))?;
                replace_file(&file, text.as_bytes())?;
            }
            Ok(file)
        })
        .await
    }

    /// Allows the server to initialize this directory in place of a lost disk. Fails unless it is empty and,
    /// without `force`, a mount point.
    pub(crate) async fn mark_as_replacement(&self, force: bool) -> Result<(), ServerFailure> {
        match self.contents().await {
            Contents::Empty | Contents::Replacement => {
                if !force && !self.is_mount_point().await? {
                    return Err(ServerFailure::Disk(format!(
                        "{self} is not a mount point; mount the new disk there, or pass --force to store the data on \
                         the parent directory's disk"
                    )));
                }
                self.access("write to", |path| fs::write(path.join(REPLACEMENT_FILE), "").and_then(|()| sync_dir(path)))
                    .await
            }
            Contents::Labelled(label) => Err(ServerFailure::Disk(format!(
                "{self} still holds disk {} of host {}; mount an empty disk there first",
                label.number, label.host.name
            ))),
            Contents::Absent => {
                Err(ServerFailure::Disk(format!("{self} does not exist; mount the new disk there first")))
            }
            Contents::Unusable(failure) => Err(failure),
        }
    }

    async fn is_mount_point(&self) -> Result<bool, ServerFailure> {
        let path = self.path.clone();
        self.access("read", move |_| Ok(fs::metadata(&path)?.dev() != fs::metadata(path.join(".."))?.dev())).await
    }

    /// Identifies the hardware below the directory.
    pub(crate) async fn drive(&self) -> Result<Drive, ServerFailure> {
        self.access("read", Drive::of).await
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(formatter)
    }
}

/// Unlocks the disk at `path` and returns its root. Updates `is_encrypted`; with a key, a disk that is absent or empty
/// counts as encrypted, so that no path for it leads outside the encrypted directory.
fn find_root(path: PathBuf, keys: &Keys, is_encrypted: &AtomicBool) -> io::Result<PathBuf> {
    let is_plain = path.join(LABEL_FILE).try_exists()?;
    let encrypted = if is_plain { None } else { encryption::unlock(&path, keys)? };
    is_encrypted.store(encrypted.is_some() || (!is_plain && matches!(keys, Keys::File(_))), Ordering::Relaxed);
    Ok(encrypted.unwrap_or(path))
}

/// Encrypts a disk without a label if the host has a key. Returns the disk's new root.
fn encrypt_if_new(root: &Path, keys: &Keys) -> io::Result<PathBuf> {
    if root.ends_with(ENCRYPTED_DIR) || root.join(LABEL_FILE).try_exists()? {
        return Ok(root.to_owned());
    }
    let Some(key) = encryption::prepare(root, keys)? else { return Ok(root.to_owned()) };
    if if_exists(fs::read_dir(root.join(BACKUP_DIR)))?.is_some_and(|mut backups| backups.next().is_some()) {
        return Err(io::Error::other(format!("it still has unencrypted files in {BACKUP_DIR}")));
    }
    let marker = root.join(REPLACEMENT_FILE);
    let keep_marker =
        |new: &Path| if marker.try_exists()? { fs::write(new.join(REPLACEMENT_FILE), "") } else { Ok(()) };
    encryption::encrypt(root, key, keep_marker)?;
    if_exists(fs::remove_file(marker))?;
    Ok(root.join(ENCRYPTED_DIR))
}

fn read_contents(path: &Path) -> io::Result<Contents> {
    let unusable = |why: String| Ok(Contents::Unusable(ServerFailure::Disk(format!("{} {why}", path.display()))));
    if let Some(table) = read_toml::<toml::Table>(&path.join(LABEL_FILE))? {
        if table.get("format").and_then(toml::Value::as_integer) > Some(FORMAT.into()) {
            return unusable("was labelled by a newer version of Cairn; run that version".to_owned());
        }
        let label = table.try_into().ok().filter(|label: &DiskLabel| (1..=MAX_DISKS).contains(&label.number));
        let Some(mut label) = label else {
            return unusable(format!(
                "has a damaged {LABEL_FILE}; copy it from another disk and correct its first `number`"
            ));
        };
        // The daemons store the cluster's id before the server does.
        for daemon in [NODE_DIR, MASTER_DIR] {
            if label.host.cluster.is_none() {
                label.host.cluster = read_identity(path, daemon)?.and_then(|stored: StoredCluster| stored.cluster);
            }
        }
        return Ok(Contents::Labelled(Box::new(label)));
    }
    if let Some(point) = missing_mount(path)? {
        return unusable(format!(
            "is missing its disk: {} is in /etc/fstab but is not mounted; mount it",
            point.display()
        ));
    }
    let Some(entries) = if_exists(fs::read_dir(path))? else { return Ok(Contents::Absent) };
    for entry in entries {
        let name = entry?.file_name();
        if !ENTRIES_OF_EMPTY_DISK.iter().any(|allowed| name == *allowed) {
            let name = name.display();
            return unusable(format!(
                "contains {name} but no {LABEL_FILE}; mount the right disk, or use an empty directory"
            ));
        }
    }
    Ok(if path.join(REPLACEMENT_FILE).try_exists()? { Contents::Replacement } else { Contents::Empty })
}

fn write_label(path: &Path, label: &DiskLabel) -> io::Result<()> {
    replace_file(&path.join(LABEL_FILE), toml::to_string(label).map_err(io::Error::other)?.as_bytes())
}

/// Reads fields of the identity file in a daemon's directory. Returns `None` if the daemon has never started, and fails
/// if the whole disk is missing.
pub(crate) fn read_identity<T: DeserializeOwned>(disk: &Path, directory: &str) -> io::Result<Option<T>> {
    let identity = read_toml(&disk.join(directory).join("identity.toml"))?;
    fs::metadata(disk.join(LABEL_FILE)).map(|_| identity)
}

fn read_toml<T: DeserializeOwned>(file: &Path) -> io::Result<Option<T>> {
    let damaged =
        |error: toml::de::Error| io::Error::other(format!("{} is damaged: {}", file.display(), error.message()));
    if_exists(fs::read_to_string(file))?.map(|text| toml::from_str(&text).map_err(damaged)).transpose()
}

/// Returns the mount point at or above `path` whose file system is configured but not mounted, if any.
fn missing_mount(path: &Path) -> io::Result<Option<PathBuf>> {
    let configured = match fs::read("/etc/fstab") {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            return Ok(None);
        }
        configured => configured?,
    };
    let above =
        mount_points(&configured).into_iter().filter(|point| point.parent().is_some() && path.starts_with(point));
    let Some(point) = above.max() else { return Ok(None) };
    // The kernel lists mount points with symbolic links resolved.
    let mount = point.canonicalize().map_or(Ok(None), |resolved| mounted_at(&resolved))?;
    Ok(mount.is_none().then_some(point))
}
