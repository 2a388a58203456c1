//! Reads the backups that 0.7.0 and earlier releases wrote into a directory: a list `keys-TIME.jsonl` for each, and a
//! plain file under `blobs/` for each blob. Nothing writes or deletes them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cairn_disk::{HoleCursor, Piece, if_exists, parent_of};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::fs::File;

use crate::copies::{CopyPart, CopyParts, CopyReader};
use crate::list::reader::ListReader;
use crate::list::saved_file::SavedFile;

const LIST_PREFIX: &str = "keys-";
const LIST_SUFFIX: &str = ".jsonl";
/// Number of trailing characters of a blob id that name its subdirectory.
const SHARD_CHARACTERS: usize = 2;
/// Bounds of the size of one read.
const MIN_READ_BYTES: usize = 4096;
const MAX_READ_BYTES: usize = 1 << 20;

#[derive(Clone, Default)]
pub(crate) struct EarlierBackups {
    root: PathBuf,
    /// Newest first. Those that a user has renamed come last.
    pub(crate) lists: Vec<PathBuf>,
}

impl EarlierBackups {
    /// Returns the backups in the directory `path`, or the one whose list it is.
    pub(crate) fn at(path: &Path) -> Result<Self, Failure> {
        if path.is_file() {
            return Ok(Self { root: parent_of(path).to_owned(), lists: vec![path.to_owned()] });
        }
        let mut lists = Vec::new();
        for entry in fs::read_dir(path).map_err(Failure::file("read", path))? {
            let entry = entry.map_err(Failure::file("read", path))?.path();
            lists.extend(list_name(&entry).is_some().then_some(entry));
        }
        lists.sort_by_cached_key(|path| std::cmp::Reverse((list_time(path), path.clone())));
        Ok(Self { root: path.to_owned(), lists })
    }

    pub(crate) fn blob(&self, uuid: &str) -> PathBuf {
        let shard = uuid.get(uuid.len().saturating_sub(SHARD_CHARACTERS)..).unwrap_or_default();
        self.root.join("blobs").join(shard).join(uuid)
    }

    /// Reads the copy of a blob, which should have `size` bytes.
    pub(crate) fn read_blob(&self, uuid: &str, size: u64) -> CopyParts<'static> {
        let path = self.blob(uuid);
        let read_bytes = usize::try_from(size).unwrap_or(MAX_READ_BYTES).clamp(MIN_READ_BYTES, MAX_READ_BYTES);
        let next = move |(mut copy, mut cursor): (File, HoleCursor)| async move {
            let mut buffer = vec![0; read_bytes];
            let part = match cursor.read_async(&mut copy, &mut buffer).await? {
                Piece::Data(length) => CopyPart::Data(bytes::Bytes::from(buffer).slice(..length)),
                Piece::Hole(length) => CopyPart::Hole(length),
                Piece::End => return Ok(None),
            };
            Ok(Some((part, (copy, cursor))))
        };
        let open = stream::once(File::open(path.clone())).and_then(move |copy| async move {
            let cursor = HoleCursor::new(&copy.metadata().await?);
            Ok(stream::try_unfold((copy, cursor), next))
        });
        open.try_flatten().map_err(move |error| Failure::file("read", &path)(error)).boxed()
    }

    /// Returns the id of the cluster that wrote the backups. The first releases did not record it.
    pub(crate) fn owner(&self) -> Result<Option<String>, Failure> {
        let path = self.root.join("cluster");
        let recorded = if_exists(fs::read_to_string(&path)).map_err(Failure::file("read", path))?;
        let from_lists = || self.lists.iter().find_map(|list| Some(ListReader::header_of(list)?.cluster));
        Ok(recorded.map(|text| text.trim().to_owned()).or_else(from_lists))
    }

    /// Returns the advice for backups that no retention deletes.
    pub(crate) fn advice(&self) -> String {
        let root = cairn_report::quote(&self.root.to_string_lossy()).into_owned();
        format!(
            "the backups of an earlier release never expire; once new ones have replaced them all, run: \
             rm -r {root}/keys-*.jsonl {root}/blobs"
        )
    }
}

impl CopyReader for EarlierBackups {
    fn is_of(&self, backup: &str) -> bool {
        self.lists.iter().any(|list| list.as_os_str() == backup)
    }

    fn has(&self, file: &SavedFile) -> bool {
        self.blob(&file.uuid).exists()
    }

    fn location(&self, file: &SavedFile) -> PathBuf {
        self.blob(&file.uuid)
    }

    fn read<'a>(&'a self, file: &'a SavedFile) -> CopyParts<'a> {
        self.read_blob(&file.uuid, file.size)
    }
}

fn list_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()?.strip_prefix(LIST_PREFIX)?.strip_suffix(LIST_SUFFIX)
}

/// Returns the time in the name of a list, or the start of 1970 if a user has renamed it.
pub(crate) fn list_time(path: &Path) -> SystemTime {
    let parse =
        |(date, time): (&str, &str)| humantime::parse_rfc3339(&format!("{date}T{}", time.replace('-', ":"))).ok();
    list_name(path).and_then(|name| name.split_once('T')).and_then(parse).unwrap_or(SystemTime::UNIX_EPOCH)
}
