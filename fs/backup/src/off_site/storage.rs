//! Reads and writes the encrypted objects of a target.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_proto::RateLimit;
use futures_util::{StreamExt, TryStreamExt, stream};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;

use super::config::{Location, TargetConfig};
use super::format::cipher::{Key, Keys, OpenError};
use super::format::manifest::{FORMAT, Manifest, PACKS_STREAM, PackRecord};
use super::format::names::{LISTS, PACKS, PARTS, PackId, RunId};
use super::format::pack;
use super::s3::{Bucket, Fault, Listed, Traffic};
use super::table::{read_lines, temporary_error, temporary_file};
use crate::directory::Notify;
use crate::error::BackupError;

/// Number of requests that one step of a command has in flight.
pub(super) const CONCURRENT_REQUESTS: usize = 4;
/// Size of one part of a stream, before its compression.
const PART_BYTES: usize = 8 << 20;
/// The level of zlib. Higher ones save little on hashes and ids.
const COMPRESSION_LEVEL: u8 = 3;

/// The backups under one prefix of a bucket.
#[derive(Clone)]
#[non_exhaustive]
pub struct Target {
    pub(super) location: Location,
    pub(super) keys: Arc<Keys>,
    pub(super) notify: Notify,
    bucket: Arc<Bucket>,
    has_met_damage: Arc<AtomicBool>,
}

/// A backup whose manifest has been read.
#[derive(Clone)]
pub(super) struct Backup {
    pub(super) run: RunId,
    pub(super) manifest: Manifest,
    /// The key of all objects that the backup needs.
    pub(super) key: Key,
}

/// The reason that an object cannot be used. It concerns only the backups that need this object.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Damage {
    #[error("the object {0} is missing or incomplete")]
    Missing(String),
    #[error("the object {0} has been altered or replaced")]
    Altered(String),
    #[error("the object {0} is in an archive storage class; thaw it, and end the lifecycle rule that moved it")]
    Archived(String),
    #[error("the object {0} is unreadable, although the target lists objects: {1}")]
    Unreadable(String, String),
    #[error("the object {0} was damaged or unreadable when it was last verified")]
    Noted(String),
    #[error("the object {0} is encrypted with a key that is not in the key file")]
    UnknownKey(String),
    #[error("the object {0} has the format of a later release")]
    NewerFormat(String),
}

/// The result of reading objects. The outer error ends the command.
pub(super) type Fetched<T> = Result<Result<T, Damage>, BackupError>;

/// Returns the value of a [`Fetched`], or returns its error or damage to the caller.
macro_rules! intact {
    ($read:expr) => {
        match $read? {
            Ok(value) => value,
            Err(damage) => return Ok(Err(damage)),
        }
    };
}
pub(super) use intact;

impl Damage {
    pub(super) fn of(name: &str, error: OpenError) -> Self {
        match error {
            OpenError::UnknownKey => Self::UnknownKey(name.to_owned()),
            OpenError::Altered => Self::Altered(name.to_owned()),
        }
    }

    /// Returns the next step if the object may be intact, and the fault is on this side.
    pub(super) fn local_remedy(&self) -> Option<&'static str> {
        match self {
            Self::UnknownKey(_) => Some("set encryption_key to the key file of these backups, or add their key to it"),
            Self::NewerFormat(_) => Some("upgrade cairn"),
            Self::Missing(_) | Self::Altered(_) | Self::Archived(_) | Self::Unreadable(..) | Self::Noted(_) => None,
        }
    }
}

impl Target {
    /// Sends no request. `bandwidth` limits the bytes per second to and from the target; 0 sets no limit.
    pub fn new(location: Location, config: TargetConfig, bandwidth: u64, notify: Notify) -> Result<Self, BackupError> {
        let bucket = Arc::new(Bucket::new(&location, &config, RateLimit::unless_zero(bandwidth), notify)?);
        Ok(Self { location, keys: Arc::new(config.keys), notify, bucket, has_met_damage: Arc::default() })
    }

    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.bucket.traffic()
    }

    /// Returns whether the target has refused an object for lack of space.
    #[must_use]
    pub fn was_full(&self) -> bool {
        self.bucket.was_full()
    }

    /// Returns whether a run could not reuse an earlier backup, or a part of it.
    #[must_use]
    pub fn has_met_damage(&self) -> bool {
        self.has_met_damage.load(Ordering::Relaxed)
    }

    /// Reports damage that a run avoids by sending the data again.
    pub(super) fn report_damage(&self, damage: &Damage) {
        self.has_met_damage.store(true, Ordering::Relaxed);
        (self.notify)(format_args!("backup create: {damage}; sending its data again. Run cairn backup verify"));
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("{}/{name}", self.location)
    }

    pub(super) fn error(&self, why: impl Into<String>) -> BackupError {
        BackupError::Unusable { path: self.location.to_string().into(), why: why.into() }
    }

    fn failed(&self, fault: &Fault) -> BackupError {
        let why = format!("{fault}; {}", fault.next_step());
        if fault.is_temporary() { BackupError::NotReady(why) } else { self.error(why) }
    }

    fn checked<T>(&self, name: &str, result: Result<T, Fault>) -> Fetched<T> {
        match result {
            Ok(value) => Ok(Ok(value)),
            Err(Fault::TooLarge) => Ok(Err(Damage::Altered(name.to_owned()))),
            Err(Fault::Unreadable(cause)) => Ok(Err(Damage::Unreadable(name.to_owned(), cause))),
            Err(fault) if fault.is_archived() => Ok(Err(Damage::Archived(name.to_owned()))),
            Err(fault) if fault.is_damage() => Ok(Err(Damage::Missing(name.to_owned()))),
            Err(fault) => Err(self.failed(&fault)),
        }
    }

    pub(super) async fn list<T>(
        &self,
        directory: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<(T, Listed)>, BackupError> {
        self.bucket.list(directory, parse).await.map_err(|fault| self.failed(&fault))
    }

    /// Returns the runs that have a manifest, with the highest number first.
    pub(super) async fn runs(&self) -> Result<Vec<(RunId, Listed)>, BackupError> {
        let mut runs = self.list(LISTS, |name| name.parse::<RunId>().ok()).await?;
        runs.sort_by_key(|(run, _)| std::cmp::Reverse(*run));
        Ok(runs)
    }

    pub(super) async fn packs(&self) -> Result<HashMap<PackId, Listed>, BackupError> {
        Ok(self.list(PACKS, |name| name.parse().ok()).await?.into_iter().collect())
    }

    /// Returns the parts by the names of their objects.
    pub(super) async fn listed_parts(&self) -> Result<HashMap<String, Listed>, BackupError> {
        Ok(self.list(PARTS, |name| Some(format!("{PARTS}/{name}"))).await?.into_iter().collect())
    }

    /// Stores an object as it is, and returns its ETag.
    pub(super) async fn put(&self, name: &str, body: Vec<Bytes>) -> Result<Option<String>, BackupError> {
        self.bucket.put(name, body).await.map_err(|fault| self.failed(&fault))
    }

    pub(super) async fn delete(&self, names: &[String]) -> Result<(), BackupError> {
        self.bucket.delete(names).await.map_err(|fault| self.failed(&fault))
    }

    pub(super) async fn get_range(&self, pack: PackId, range: Range<u64>) -> Fetched<Bytes> {
        let name = pack.object();
        self.checked(&name, self.bucket.get_range(&name, range).await)
    }

    pub(super) async fn put_sealed(&self, name: &str, plain: &[u8]) -> Result<(), BackupError> {
        self.put(name, vec![self.keys.first().seal_object(name, plain).into()]).await.map(drop)
    }

    pub(super) async fn get_sealed(&self, name: &str) -> Fetched<(&Key, Vec<u8>)> {
        let object = intact!(self.checked(name, self.bucket.get(name).await));
        Ok(self.keys.open_object(name, &object).map_err(|error| Damage::of(name, error)))
    }

    pub(super) async fn backup(&self, run: RunId) -> Fetched<Backup> {
        let name = run.manifest();
        let (key, plain) = intact!(self.get_sealed(&name).await);
        let manifest = serde_json::from_slice::<Manifest>(&plain).ok().filter(|manifest| manifest.format == FORMAT);
        Ok(manifest.map(|manifest| Backup { run, manifest, key: key.clone() }).ok_or(Damage::NewerFormat(name)))
    }

    /// Stores a temporary file as a stream of `run`, and returns the number of its parts.
    pub(super) async fn put_stream(&self, run: RunId, stream: &str, mut file: &File) -> Result<u32, BackupError> {
        let length = file.metadata().and_then(|it| file.rewind().map(|()| it.len())).map_err(temporary_error)?;
        let parts = u32::try_from(length.div_ceil(PART_BYTES as u64)).expect("a stream is below 32 PiB");
        let upload = |index| {
            let (mut plain, target, name) = (Vec::new(), self.clone(), run.part(stream, index));
            let read = file.take(PART_BYTES as u64).read_to_end(&mut plain);
            in_task(async move {
                read.map_err(temporary_error)?;
                target.put_sealed(&name, &compress_to_vec_zlib(&plain, COMPRESSION_LEVEL)).await
            })
        };
        stream::iter(0..parts).map(upload).buffered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
        Ok(parts)
    }

    /// Downloads a stream into a temporary file. A stream that the backup lacks is empty.
    pub(super) async fn get_stream(&self, backup: &Backup, stream: &str) -> Fetched<File> {
        let download = |index| {
            let (target, name) = (self.clone(), backup.run.part(stream, index));
            in_task(async move {
                let (_, compressed) = intact!(target.get_sealed(&name).await);
                Ok(decompress_to_vec_zlib_with_limit(&compressed, PART_BYTES).map_err(|_| Damage::NewerFormat(name)))
            })
        };
        let (mut file, count) = (temporary_file()?, backup.manifest.streams.get(stream).copied().unwrap_or(0));
        let mut parts = stream::iter(0..count).map(download).buffered(CONCURRENT_REQUESTS);
        while let Some(part) = parts.next().await {
            let part: Fetched<Vec<u8>> = part;
            file.write_all(&intact!(part)).map_err(temporary_error)?;
        }
        Ok(Ok(file))
    }

    /// Returns the packs that a backup needs.
    pub(super) async fn packs_of(&self, backup: &Backup) -> Fetched<Vec<(PackId, PackRecord)>> {
        let (file, mut packs) = (intact!(self.get_stream(backup, PACKS_STREAM).await), Vec::new());
        for line in read_lines(&file) {
            let record = serde_json::from_str::<PackRecord>(&line?).ok();
            match record.and_then(|record| Some((record.name.parse().ok()?, record))) {
                Some(pack) => packs.push(pack),
                None => return Ok(Err(Damage::NewerFormat(backup.run.manifest()))),
            }
        }
        Ok(Ok(packs))
    }

    /// Downloads a pack, and authenticates all of it.
    pub(super) fn check_pack(&self, id: PackId) -> impl Future<Output = Fetched<u64>> + use<> {
        let (target, name) = (self.clone(), id.object());
        in_task(async move {
            let object = intact!(target.checked(&name, target.bucket.get(&name).await));
            let checked = pack::check(&target.keys, id, &object).map(|()| object.len() as u64);
            Ok(checked.map_err(|_| Damage::Altered(name)))
        })
    }
}

/// Starts `work` on another thread, where it continues while the caller waits for something else. Dropping the result
/// ends the work.
pub(super) fn in_task<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    work: F,
) -> impl Future<Output = T> + use<T, F> {
    let mut task = tokio::task::JoinSet::new();
    task.spawn(work);
    async move {
        let joined = task.join_next().await.expect("the set has a task");
        joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}
