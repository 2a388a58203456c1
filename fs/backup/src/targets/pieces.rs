//! Reads the copies of one backup from its packs.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::format::catalog::{Extent, Piece, copy_name};
use super::format::cipher::Key;
use super::format::manifest::PIECES_STREAM;
use super::format::names::{PackId, RunId};
use super::read_plan::{Planner, ReadPlan, is_past};
use super::storage::{Backup, Target, in_task};
use super::store::{Damage, Fetched, intact};
use crate::copies::{CopyPart, CopyParts, CopyReader};
use crate::error::unusable;
use crate::list::format::Record;
use crate::list::reader::ListReader;
use crate::list::saved_file::SavedFile;
use crate::scope::Scope;
use crate::table::Table;

/// Number of pieces of one file that are downloaded at once.
const PIECES_AHEAD: usize = 2;

pub(super) const PRUNED_MESSAGE: &str = "a prune has deleted this backup during the restore; restore a later one from \
    cairn backup list, with --overwrite to replace the files that are restored already";

type Download = Arc<OnceCell<Result<Bytes, Damage>>>;

pub(super) struct PackedCopies {
    catalog: Table,
    backup: String,
    pub(super) pieces: Arc<PieceReader>,
}

pub(super) struct PieceReader {
    target: Target,
    run: RunId,
    key: Key,
    /// The packs that were unreadable while the backup existed.
    damaged: Mutex<HashSet<PackId>>,
    plan: OnceLock<ReadPlan>,
    shared: Mutex<SharedDownloads>,
}

/// The ranges of the latest two windows of the plan, by their window, pack and start.
#[derive(Default)]
struct SharedDownloads {
    window: u64,
    ranges: HashMap<(u64, PackId, u64), Download>,
}

impl PackedCopies {
    pub(super) async fn open(target: &Target, backup: &Backup) -> Fetched<Self> {
        let catalog = Table::new(intact!(target.get_stream(backup, PIECES_STREAM).await))?;
        let (plan, shared) = (OnceLock::new(), Mutex::default());
        let pieces = Arc::new(PieceReader {
            target: target.clone(),
            run: backup.run,
            key: backup.key.clone(),
            damaged: Mutex::default(),
            plan,
            shared,
        });
        Ok(Ok(Self { catalog, backup: target.url(&backup.run.manifest()), pieces }))
    }

    /// Lets the small pieces of the `wanted` files share requests, if they are read as a restore reads `list`.
    pub(super) fn plan_reads(&self, list: &Path, wanted: &Scope) -> Result<(), Failure> {
        let mut planner = Planner::default();
        for pass in 0..3 {
            // The caller reports a damaged list.
            for record in ListReader::open(list)?.flatten() {
                if let (Record::File(file), 0) | (Record::Noncurrent(file), 1) | (Record::Unfinished(file), 2) =
                    (record, pass)
                    && wanted.contains(&file.key)
                {
                    self.extents(&file)?.try_for_each(|extent| planner.add(extent?.piece))?;
                }
            }
            planner.end_window()?;
        }
        let plan = planner.finish()?;
        self.pieces.plan.get_or_init(|| plan);
        Ok(())
    }

    pub(super) fn extents<'a>(
        &'a self,
        file: &SavedFile,
    ) -> Result<impl Iterator<Item = Result<Extent, Failure>> + Send + use<'a>, Failure> {
        self.catalog.find(copy_name(file), Extent::parse)
    }
}

impl PieceReader {
    /// Returns the range to download for `piece`, and the place of the result.
    fn download_for(&self, piece: &Piece) -> Result<(Range<u64>, Download), Failure> {
        let mut shared = self.shared.lock();
        let planned = self.plan.get().map(|plan| plan.range_of(piece, shared.window)).transpose()?.flatten();
        let Some(range) = planned else { return Ok((piece.stored(), Download::default())) };
        if range.window > shared.window {
            shared.window = range.window;
            shared.ranges.retain(|(window, ..), _| !is_past(*window, range.window));
        }
        let download = Arc::clone(shared.ranges.entry((range.window, piece.pack, range.bytes.start)).or_default());
        Ok((range.bytes, download))
    }

    /// Like [`Self::read`], but ends the restore if a prune has deleted the backup.
    async fn read_unless_pruned(&self, piece: Piece) -> Fetched<Bytes> {
        let read = self.read(piece).await?;
        if read.is_err() && !self.damaged.lock().contains(&piece.pack) {
            if self.target.has_expired(self.run).await? {
                return Err(Failure::other(PRUNED_MESSAGE));
            }
            self.damaged.lock().insert(piece.pack);
        }
        Ok(read)
    }

    pub(super) async fn read(&self, piece: Piece) -> Fetched<Bytes> {
        let (stored, name, (range, download)) = (piece.stored(), piece.pack.object(), self.download_for(&piece)?);
        let start = range.start;
        let bytes = intact!(download.get_or_try_init(|| self.target.get_range(piece.pack, range)).await.cloned());
        let index = |offset: u64| usize::try_from(offset - start).expect("a pack fits in memory");
        let Some(message) = bytes.get(index(stored.start)..index(stored.end)) else {
            return Ok(Err(Damage::Missing(name)));
        };
        Ok(match self.key.open_piece(&piece.hash, message) {
            Some(Cow::Borrowed(plain)) => Ok(bytes.slice_ref(plain)),
            Some(Cow::Owned(plain)) => Ok(plain.into()),
            None => Err(Damage::Altered(name)),
        })
    }
}

impl CopyReader for PackedCopies {
    fn is_of(&self, backup: &str) -> bool {
        self.backup == backup
    }

    fn has(&self, file: &SavedFile) -> bool {
        // The read reports a failure.
        self.extents(file).map_or(true, |mut extents| extents.next().is_some())
    }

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
            let read = in_task(async move { pieces.read_unless_pruned(piece).await });
            async move {
                let why = |damage| format!("{damage}; restore that object at the target, or try an earlier backup");
                Ok((offset, read.await?.map_err(|damage| unusable(self.location(file), why(damage)))?))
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
}
