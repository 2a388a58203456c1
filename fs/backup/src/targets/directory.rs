//! Stores each object as a file below a directory, which may be on a network share.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_disk::{AtomicFile, create_data_dir, if_exists, parent_of, sync_dir};
use cairn_report::Failure;

use super::format::names::{DAMAGED, LISTS, PACKS, PARTS, SCOPES};
use super::store::{Damage, FULL_ADVICE, Fetched, Listed, MAX_OBJECT_BYTES, Meter, Store};
use crate::error::unusable;

/// The file with the random name of the directory.
pub(super) const IDENTITY_FILE: &str = "store";
/// The start of the name of an [`AtomicFile`] on a file system without unnamed files.
const TEMPORARY_PREFIX: &str = ".cairn-";
/// The age at which a temporary file counts as that of a killed run. A mistake only makes the run fail.
const TEMPORARY_LIFETIME: Duration = Duration::from_hours(24);

pub(super) struct Directory {
    root: PathBuf,
    meter: Arc<Meter>,
    /// The root since the first access. While it is open, its disk cannot be unmounted.
    held: Arc<OnceLock<File>>,
}

/// Returns the name of an existing directory, and chooses one at first. One path may be a share of all hosts, or a
/// local disk of each.
pub(super) fn identity(root: &Path) -> io::Result<String> {
    let path = root.join(IDENTITY_FILE);
    if !path.exists() {
        let mut draft = tempfile::Builder::new().prefix(TEMPORARY_PREFIX).tempfile_in(root)?;
        writeln!(draft, "{:08x}", rand::random::<u32>())?;
        draft.as_file().sync_data()?;
        match draft.persist_noclobber(&path) {
            Err(failure) if failure.error.kind() != ErrorKind::AlreadyExists => return Err(failure.error),
            _ => {}
        }
    }
    Ok(fs::read_to_string(path)?.trim().to_owned())
}

/// Gives a new file of the series at `root` to the user who has begun the backups there. Otherwise one run by root
/// would lock a server's schedule out.
fn keep_owner(root: &Path, file: &File) -> io::Result<()> {
    let target = root.parent().filter(|parent| parent.ends_with(SCOPES)).map_or(root, parent_of);
    let Some(owner) = if_exists(fs::symlink_metadata(target.join(IDENTITY_FILE)))? else { return Ok(()) };
    if file.metadata()?.uid() == 0 && owner.uid() != 0 {
        fchown(file, Some(owner.uid()), Some(owner.gid()))
    } else {
        Ok(())
    }
}

/// Creates `directory` of the series at `root`, and its missing parents, durably and for only their owner.
pub(super) fn create(root: &Path, directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();
    create_data_dir(directory)?;
    missing
        .into_iter()
        .try_for_each(|path| keep_owner(root, &File::open(path)?).and_then(|()| sync_dir(parent_of(path))))
}

/// Fails if `root` is no longer on the disk where the first call has opened it.
fn require_same_disk(root: &Path, held: &OnceLock<File>) -> io::Result<()> {
    let opened = File::open(root)?;
    let device = opened.metadata()?.dev();
    if held.get_or_init(|| opened).metadata()?.dev() != device {
        return Err(io::Error::other("its disk has been unmounted during the run"));
    }
    Ok(())
}

fn write(root: &Path, name: &str, body: &[Bytes]) -> io::Result<()> {
    let (path, is_manifest) = (root.join(name), name.starts_with(LISTS));
    create(root, parent_of(&path))?;
    let mut draft = AtomicFile::create(&path)?;
    keep_owner(root, draft.as_file())?;
    body.iter().try_for_each(|bytes| draft.write_all(bytes))?;
    draft.as_file().sync_data()?;
    if is_manifest {
        // That includes the packs of an interrupted run, which this one has reused.
        [PACKS, PARTS].into_iter().try_for_each(|directory| if_exists(sync_dir(&root.join(directory))).map(drop))?;
    }
    draft.publish()?;
    if is_manifest || name.starts_with(DAMAGED) { sync_dir(parent_of(&path)) } else { Ok(()) }
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(usize::try_from(length).map_err(io::Error::other)?);
    file.seek(SeekFrom::Start(range.start))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

fn list(root: &Path, directory: &str) -> io::Result<Vec<(String, Listed)>> {
    let Some(entries) = if_exists(fs::read_dir(root.join(directory)))? else {
        return fs::metadata(root).map(|_| Vec::new());
    };
    let mut objects = Vec::new();
    for entry in entries {
        let entry = entry?;
        // A prune may delete the file meanwhile.
        if let (Ok(name), Some(found)) = (entry.file_name().into_string(), if_exists(fs::metadata(entry.path()))?) {
            objects.push((
                name,
                Listed { size: found.len(), etag: None, modified: found.modified()?, is_archived: false },
            ));
        }
    }
    Ok(objects)
}

fn delete(root: &Path, names: &[String]) -> io::Result<()> {
    for name in names {
        if_exists(fs::remove_file(root.join(name)))?;
    }
    for directory in [LISTS, PACKS, PARTS].into_iter().filter(|it| names.iter().any(|name| name.starts_with(it))) {
        let path = root.join(directory);
        sync_dir(&path)?;
        // Both times are those of the file server.
        let now = fs::metadata(&path)?.modified()?;
        for (name, listed) in list(root, directory)? {
            if name.starts_with(TEMPORARY_PREFIX) && listed.modified + TEMPORARY_LIFETIME < now {
                if_exists(fs::remove_file(path.join(name)))?;
            }
        }
    }
    Ok(())
}

impl Directory {
    pub(super) fn new(root: &Path, meter: Arc<Meter>) -> Self {
        Self { root: root.to_owned(), meter, held: Arc::default() }
    }

    /// Runs `work` with the root on a blocking thread.
    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.meter.traffic.lock().requests += 1;
        let (root, held) = (self.root.clone(), Arc::clone(&self.held));
        cairn_proto::spawn_blocking(move || require_same_disk(&root, &held).and_then(|()| work(&root))).await?
    }
}

#[async_trait]
impl Store for Directory {
    async fn put(&self, name: &str, body: Vec<Bytes>) -> Result<Option<String>, Failure> {
        let (object, size) = (name.to_owned(), body.iter().map(|bytes| bytes.len() as u64).sum::<u64>());
        match self.access(move |root| write(root, &object, &body)).await {
            Ok(()) => {
                self.meter.traffic.lock().sent_bytes += size;
                Ok(None)
            }
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                self.meter.was_full.store(true, Ordering::Relaxed);
                Err(unusable(&self.root, format!("{error}; {FULL_ADVICE}")))
            }
            Err(error) => Err(Failure::file("write", self.root.join(name))(error)),
        }
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Fetched<Bytes> {
        // A longer file is damaged, which the caller notices in its start too.
        let range = range.unwrap_or(0..MAX_OBJECT_BYTES as u64);
        let attempt = async || {
            let (object, range) = (name.to_owned(), range.clone());
            self.access(move |root| read(&root.join(object), range)).await
        };
        let mut result = attempt().await;
        // Only the file is to blame if it fails before and after a listing that works.
        if result.is_err() {
            self.list(LISTS).await?;
            result = attempt().await;
        }
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Err(Damage::Missing(name.to_owned()))),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => {
                return Ok(Err(Damage::Unreadable(name.to_owned(), error.to_string())));
            }
            Err(error) => return Err(Failure::file("read", self.root.join(name))(error)),
        };
        self.meter.traffic.lock().received_bytes += bytes.len() as u64;
        self.meter.pace(bytes.len()).await;
        Ok(Ok(bytes))
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, Listed)>, Failure> {
        let directory = directory.to_owned();
        self.access(move |root| list(root, &directory)).await.map_err(Failure::file("read", &self.root))
    }

    async fn delete(&self, names: &[String]) -> Result<(), Failure> {
        let names = names.to_vec();
        self.access(move |root| delete(root, &names)).await.map_err(Failure::file("delete files in", &self.root))
    }
}
