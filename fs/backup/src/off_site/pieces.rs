//! Reads the copies of one backup from its packs.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::format::catalog::{Extent, Piece, copy_name};
use super::format::cipher::Key;
use super::format::manifest::PIECES_STREAM;
use super::format::names::PackId;
use super::storage::{Backup, Damage, Fetched, Target, in_task, intact};
use super::table::Table;
use crate::copies::{CopyPart, CopyParts, CopyReader};
use crate::error::BackupError;
use crate::fingerprint::Fingerprint;
use crate::list::saved_file::SavedFile;

/// Pieces up to this size are read in blocks, which their neighbors share.
const SMALL_PIECE_BYTES: u64 = 128 << 10;
/// A block has the small pieces that start in a range of this size.
const BLOCK_BYTES: u64 = 1 << 20;
const CACHED_BLOCKS: NonZeroUsize = NonZeroUsize::new(32).unwrap();
/// Number of pieces of one file that are downloaded at once.
const PIECES_AHEAD: usize = 2;

type Block = Arc<OnceCell<Result<Bytes, Damage>>>;

pub(super) struct PackedCopies {
    catalog: Table,
    backup: String,
    pub(super) pieces: Arc<PieceReader>,
}

pub(super) struct PieceReader {
    target: Target,
    key: Key,
    blocks: Mutex<LruCache<(PackId, u64), Block>>,
}

impl PackedCopies {
    pub(super) async fn open(target: &Target, backup: &Backup) -> Fetched<Self> {
        let catalog = Table::new(intact!(target.get_stream(backup, PIECES_STREAM).await))?;
        let blocks = Mutex::new(LruCache::new(CACHED_BLOCKS));
        let pieces = Arc::new(PieceReader { target: target.clone(), key: backup.key.clone(), blocks });
        Ok(Ok(Self { catalog, backup: target.url(&backup.run.manifest()), pieces }))
    }

    pub(super) fn extents<'a>(
        &'a self,
        file: &SavedFile,
    ) -> Result<impl Iterator<Item = Result<Extent, BackupError>> + Send + use<'a>, BackupError> {
        self.catalog.find(copy_name(file), Extent::parse)
    }
}

impl PieceReader {
    pub(super) async fn read(&self, piece: Piece) -> Fetched<Bytes> {
        let (stored, name) = (piece.stored(), piece.pack.object());
        let (start, bytes) = if piece.stored_bytes() > SMALL_PIECE_BYTES {
            (stored.start, intact!(self.target.get_range(piece.pack, stored.clone()).await))
        } else {
            let start = stored.start - stored.start % BLOCK_BYTES;
            let block = Arc::clone(self.blocks.lock().get_or_insert((piece.pack, start), Block::default));
            let download = || self.target.get_range(piece.pack, start..start + BLOCK_BYTES + SMALL_PIECE_BYTES);
            (start, intact!(block.get_or_try_init(download).await.cloned()))
        };
        let index = |offset: u64| usize::try_from(offset - start).expect("a pack fits in memory");
        let Some(message) = bytes.get(index(stored.start)..index(stored.end)) else {
            return Ok(Err(Damage::Missing(name)));
        };
        Ok(self.key.open(piece.hash.as_bytes(), message).map(Bytes::from).map_err(|error| Damage::of(&name, error)))
    }
}

#[async_trait]
impl CopyReader for PackedCopies {
    fn location(&self, _: &SavedFile) -> PathBuf {
        self.backup.clone().into()
    }

    fn read<'a>(&'a self, file: &'a SavedFile) -> CopyParts<'a> {
        let extents = match self.extents(file) {
            Ok(extents) => extents,
            Err(error) => return stream::once(future::err(error)).boxed(),
        };
        let download = move |Extent { offset, piece }| {
            let pieces = Arc::clone(&self.pieces);
            let read = in_task(async move { pieces.read(piece).await });
            async move {
                let why = |damage| format!("{damage}; restore that object at the target, or try an earlier backup");
                let unusable = |damage| BackupError::Unusable { path: self.location(file), why: why(damage) };
                Ok((offset, read.await?.map_err(unusable)?))
            }
        };
        let pieces = stream::iter(extents).map_ok(download).try_buffered(PIECES_AHEAD);
        let mut end = 0;
        let with_hole = move |(offset, bytes): (u64, Bytes)| {
            let hole = offset.saturating_sub(std::mem::replace(&mut end, offset + bytes.len() as u64));
            let parts =
                [(hole > 0).then_some(CopyPart::Hole(hole)), (!bytes.is_empty()).then(|| CopyPart::Data(bytes))];
            stream::iter(parts.into_iter().flatten().map(Ok))
        };
        pieces.chain(stream::once(future::ok((file.size, Bytes::new())))).map_ok(with_hole).try_flatten().boxed()
    }

    /// Downloads the copy only if the digests are over rows of different lengths, so a repeated restore resumes.
    async fn matches(&self, file: &SavedFile, existing: &Fingerprint) -> Result<bool, BackupError> {
        let saved = file.fingerprint();
        if saved.row_bytes == existing.row_bytes {
            return Ok(saved == *existing);
        }
        let (mut parts, mut check) = (self.read(file), existing.check());
        while let Some(part) = parts.try_next().await? {
            match part {
                CopyPart::Data(bytes) => check.add(&bytes),
                CopyPart::Hole(length) => check.add_zeros(length).map_err(|fault| self.unusable(file, fault))?,
            }
        }
        Ok(check.finish().is_ok())
    }
}
