//! Reads and writes the objects of a target.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use parking_lot::Mutex;

use super::config::TargetConfig;
use super::directory::Directory;
use super::format::cipher::{Key, Keys};
use super::format::manifest::{FORMAT, Manifest, PACKS_STREAM, PackRecord};
use super::format::names::{LISTS, PACKS, PARTS, PackId, RunId};
use super::format::pack;
use super::location::{Location, Place};
use super::store::{Damage, Fetched, Listed, Meter, Store, Traffic, intact};
use crate::error::{Notify, unusable};
use crate::table::{read_lines, temporary_error, temporary_file};

/// Number of requests that one step of a command has in flight.
pub(super) const CONCURRENT_REQUESTS: usize = 4;
/// Size of one part of a stream, before its compression.
const PART_BYTES: usize = 8 << 20;
/// The level of zlib. Higher ones save little on hashes and ids.
const COMPRESSION_LEVEL: u8 = 3;

/// The backups in a directory, or under one prefix of a bucket.
#[derive(Clone)]
pub struct Target {
    pub(super) location: Location,
    pub(super) keys: Arc<Keys>,
    pub(super) notify: Notify,
    /// The directory that the user has named, if it is not encrypted. It may hold further series of backups.
    pub(super) plain_root: Option<PathBuf>,
    /// The packs that this command has stored or read intact, with their sizes.
    pub(super) intact_packs: Arc<Mutex<HashMap<PackId, u64>>>,
    meter: Arc<Meter>,
    pub(super) store: Arc<dyn Store>,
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

impl Backup {
    /// Returns the names of the parts of all streams.
    pub(super) fn parts(&self) -> impl Iterator<Item = String> {
        let streams = self.manifest.streams.iter();
        streams.flat_map(|(stream, count)| (0..*count).map(|index| self.run.part(stream, index)))
    }
}

impl Target {
    /// Sends no request. `bandwidth` limits the bytes per second to and from a bucket, and from a directory; 0 sets no
    /// limit.
    pub fn new(config: &TargetConfig, bandwidth: u64, notify: Notify) -> Result<Self, Failure> {
        let (location, keys, meter) =
            (config.location.clone(), Arc::clone(&config.keys), Arc::new(Meter::new(bandwidth)));
        let store: Arc<dyn Store> = match (&location.place, &config.bucket) {
            (Place::Directory(root), _) => Arc::new(Directory::new(root, Arc::clone(&meter))),
            #[cfg(feature = "s3")]
            (Place::Bucket { bucket, prefix }, Some(config)) => {
                let url = location.to_string();
                Arc::new(super::s3::Bucket::new(url, (bucket, prefix), config, Arc::clone(&meter), notify)?)
            }
            _ => {
                let why = "this build of cairn lacks the cargo feature s3; install the package";
                return Err(unusable(location.to_string(), why));
            }
        };
        let plain_root = location.directory().filter(|_| !keys.first().encrypts()).map(PathBuf::from);
        let (intact_packs, has_met_damage) = (Arc::default(), Arc::default());
        Ok(Self { location, keys, notify, plain_root, intact_packs, meter, store, has_met_damage })
    }

    /// Returns the target in another directory, with the same options.
    pub(super) fn in_directory(&self, root: PathBuf) -> Self {
        let store = Arc::new(Directory::new(&root, Arc::clone(&self.meter)));
        Self { location: Location { place: Place::Directory(root), backup: None }, store, ..self.clone() }
    }

    #[must_use]
    pub fn location(&self) -> &Location {
        &self.location
    }

    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.keys.first().encrypts()
    }

    #[must_use]
    pub fn traffic(&self) -> Traffic {
        *self.meter.traffic.lock()
    }

    /// Returns whether the target has refused an object for lack of space.
    #[must_use]
    pub fn was_full(&self) -> bool {
        self.meter.was_full.load(Ordering::Relaxed)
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

    pub(super) fn error(&self, why: impl Into<String>) -> Failure {
        unusable(self.location.to_string(), why)
    }

    pub(super) async fn list<T>(
        &self,
        directory: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<(T, Listed)>, Failure> {
        let objects = self.store.list(directory).await?.into_iter();
        Ok(objects.filter_map(|(name, listed)| Some((parse(&name)?, listed))).collect())
    }

    /// Returns the runs that have a manifest, with the highest number first.
    pub(super) async fn runs(&self) -> Result<Vec<(RunId, Listed)>, Failure> {
        let mut runs = self.list(LISTS, |name| name.parse::<RunId>().ok()).await?;
        runs.sort_by_key(|(run, _)| std::cmp::Reverse(*run));
        Ok(runs)
    }

    pub(super) async fn packs(&self) -> Result<HashMap<PackId, Listed>, Failure> {
        Ok(self.list(PACKS, |name| name.parse().ok()).await?.into_iter().collect())
    }

    /// Returns the parts by the names of their objects.
    pub(super) async fn listed_parts(&self) -> Result<HashMap<String, Listed>, Failure> {
        Ok(self.list(PARTS, |name| Some(format!("{PARTS}/{name}"))).await?.into_iter().collect())
    }

    pub(super) async fn get_range(&self, pack: PackId, range: Range<u64>) -> Fetched<Bytes> {
        self.store.get(&pack.object(), Some(range)).await
    }

    pub(super) async fn put_sealed(&self, name: &str, plain: &[u8]) -> Result<(), Failure> {
        self.store.put(name, vec![self.keys.first().seal_object(name, plain).into()]).await.map(drop)
    }

    pub(super) async fn get_sealed(&self, name: &str) -> Fetched<(&Key, Vec<u8>)> {
        let object = intact!(self.store.get(name, None).await);
        Ok(self.keys.open_object(name, &object))
    }

    pub(super) async fn backup(&self, run: RunId) -> Fetched<Backup> {
        let name = run.manifest();
        let (key, plain) = intact!(self.get_sealed(&name).await);
        let manifest = serde_json::from_slice::<Manifest>(&plain).ok().filter(|manifest| manifest.format == FORMAT);
        Ok(manifest.map(|manifest| Backup { run, manifest, key: key.clone() }).ok_or(Damage::NewerFormat(name)))
    }

    /// Stores a temporary file as a stream of `run`, and returns the number of its parts.
    pub(super) async fn put_stream(&self, run: RunId, stream: &str, mut file: &File) -> Result<u32, Failure> {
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

    /// Downloads a pack, and authenticates all of it, unless this command knows that it is intact.
    pub(super) fn check_pack(&self, id: PackId) -> impl Future<Output = Fetched<u64>> + use<> {
        let (target, name) = (self.clone(), id.object());
        in_task(async move {
            if let Some(size) = target.intact_packs.lock().get(&id) {
                return Ok(Ok(*size));
            }
            let object = intact!(target.store.get(&name, None).await);
            if pack::check(&target.keys, id, &object).is_err() {
                return Ok(Err(Damage::Altered(name)));
            }
            target.intact_packs.lock().insert(id, object.len() as u64);
            Ok(Ok(object.len() as u64))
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
