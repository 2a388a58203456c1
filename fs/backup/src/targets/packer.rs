//! Cuts the contents of files into pieces, and uploads those that the target lacks in packs.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::mem::replace;
use std::num::NonZeroUsize;

use cairn_client::BlobReader;
use cairn_report::Failure;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::format::catalog::{COPY_NAME_LENGTH, Extent, PIECE_BYTES, POSITION_LENGTH, Piece, copy_name};
use super::format::cipher::Draft;
use super::format::manifest::PackRecord;
use super::format::names::{PackId, RunId};
use super::format::pack::PackBuilder;
use super::storage::{CONCURRENT_REQUESTS, Target};
use crate::list::saved_file::SavedFile;
use crate::sorter::Sorter;
use crate::table::{Table, write_lines};

/// Number of the run's latest pieces that a later file with the same contents shares.
const RECENT_PIECES: NonZeroUsize = NonZeroUsize::new(1 << 15).unwrap();

/// The stored data that a run may reuse.
pub(super) struct Reusable {
    /// The parent's catalog.
    pub(super) copies: Table,
    /// The pieces of the parent and of interrupted runs, by hash.
    pub(super) pieces: Table,
    /// The packs that are intact, as far as the run can tell.
    pub(super) packs: HashMap<PackId, ReusablePack>,
}

pub(super) struct ReusablePack {
    pub(super) size: u64,
    pub(super) etag: Option<String>,
    /// Whether so little of the pack is needed that its pieces are sent again, which lets a prune delete it.
    pub(super) is_sparse: bool,
}

pub(super) struct Packer<'a> {
    target: &'a Target,
    reusable: Reusable,
    /// The lines of the new catalog, and for each complete copy a line with only its name.
    catalog: Mutex<Sorter<String>>,
    uploads: tokio::sync::Mutex<Uploads>,
}

struct Uploads {
    open: PackBuilder,
    running: JoinSet<Result<(PackId, ReusablePack), Failure>>,
    stored: HashMap<PackId, ReusablePack>,
    recent: LruCache<blake3::Hash, Piece>,
}

impl<'a> Packer<'a> {
    pub(super) fn new(target: &'a Target, run: RunId, reusable: Reusable) -> Self {
        let (open, recent) = (PackBuilder::new(PackId { run, index: 0 }), LruCache::new(RECENT_PIECES));
        let uploads = Uploads { open, running: JoinSet::new(), stored: HashMap::new(), recent }.into();
        Self { target, reusable, catalog: Mutex::new(Sorter::new()), uploads }
    }

    fn is_usable(&self, piece: &Piece, accepts_sparse: bool) -> bool {
        self.reusable.packs.get(&piece.pack).is_some_and(|pack| accepts_sparse || !pack.is_sparse)
    }

    /// Makes an existing copy part of the new backup. Returns false if the file must be stored, which is only possible
    /// if it `is_readable`.
    pub(super) fn reuse(&self, file: &SavedFile, is_readable: bool) -> Result<bool, Failure> {
        let copy = copy_name(file);
        let (extents, mut is_known) = (self.reusable.copies.find(copy.clone(), Extent::parse)?, file.size == 0);
        for extent in extents.clone() {
            if !self.is_usable(&extent?.piece, !is_readable) {
                return Ok(false);
            }
            is_known = true;
        }
        if is_known {
            let mut catalog = self.catalog.lock();
            for extent in extents {
                catalog.push(extent?.line(&copy))?;
            }
            catalog.push(copy)?;
        }
        Ok(is_known)
    }

    /// Copies the blob of `file`. A failure leaves nothing that [`Self::reuse`] would accept.
    pub(super) async fn store(&self, file: &SavedFile, reader: &BlobReader) -> Result<(), Failure> {
        let (copy, mut rows) = (copy_name(file), reader.verified_rows());
        // `draft` has the bytes from `start` on that are in no piece yet.
        let (mut draft, mut start) = (draft_at(0, file), 0);
        loop {
            let hole = rows.skip_hole();
            if hole > 0 {
                let end = start + draft.plain().len() as u64 + hole;
                self.add(&copy, replace(&mut start, end), replace(&mut draft, draft_at(end, file))).await?;
            }
            let Some(mut row) = rows.next().await? else { break };
            while !row.is_empty() {
                let room = room_at(start) - draft.plain().len();
                let taken = row.split_to(room.min(row.len()));
                draft.push(&taken);
                if taken.len() == room {
                    let end = start + draft.plain().len() as u64;
                    self.add(&copy, replace(&mut start, end), replace(&mut draft, draft_at(end, file))).await?;
                }
            }
        }
        self.add(&copy, start, draft).await?;
        self.catalog.lock().push(copy)
    }

    /// Adds the bytes at `offset` to a copy.
    async fn add(&self, copy: &str, offset: u64, draft: Draft) -> Result<(), Failure> {
        if draft.plain().is_empty() {
            return Ok(());
        }
        let hash = blake3::hash(draft.plain());
        let mut known = self.reusable.pieces.find(hash.to_string(), Piece::parse)?;
        let piece = match known.find(|piece| piece.as_ref().map_or(true, |piece| self.is_usable(piece, false))) {
            Some(piece) => piece?,
            None => self.uploads.lock().await.add(self.target, hash, draft).await?,
        };
        self.catalog.lock().push(Extent { offset, piece }.line(copy))
    }

    /// Waits until all packs are stored. Returns the streams of the catalog and of the packs.
    pub(super) async fn finish(self) -> Result<(File, File), Failure> {
        let mut uploads = self.uploads.into_inner();
        if !uploads.open.is_empty() {
            uploads.start(self.target);
        }
        uploads.wait_until(0).await?;
        let mut used = BTreeMap::<PackId, u64>::new();
        let lines = complete_copies(self.catalog.into_inner().finish()?).inspect(|line| {
            if let Some(Extent { piece, .. }) = line.as_deref().ok().and_then(Extent::parse) {
                *used.entry(piece.pack).or_default() += piece.stored_bytes();
            }
        });
        let catalog = write_lines(lines)?;
        let record = |(id, used): (PackId, u64)| {
            let pack = uploads.stored.get(&id).or(self.reusable.packs.get(&id)).expect("each piece is in a known pack");
            let record = PackRecord { name: id.to_string(), size: pack.size, etag: pack.etag.clone(), used };
            Ok(serde_json::to_string(&record).expect("the record has only text and numbers"))
        };
        Ok((catalog, write_lines(used.into_iter().map(record))?))
    }
}

/// Returns the maximum size of the piece that begins at `start`.
fn room_at(start: u64) -> usize {
    usize::try_from(u64::from(PIECE_BYTES) - start % u64::from(PIECE_BYTES)).expect("a piece fits in memory")
}

fn draft_at(start: u64, file: &SavedFile) -> Draft {
    Draft::with_capacity(room_at(start).min(usize::try_from(file.size.saturating_sub(start)).unwrap_or(usize::MAX)))
}

/// Returns each extent of the complete copies once. The lines of a failed copy would read as a file with holes.
fn complete_copies(
    sorted: impl Iterator<Item = Result<String, Failure>>,
) -> impl Iterator<Item = Result<String, Failure>> {
    let mut previous = String::new();
    sorted.filter(move |line| {
        let Ok(line) = line else { return true };
        if line.len() == COPY_NAME_LENGTH {
            previous.clone_from(line);
            return false;
        }
        let is_wanted = previous.get(..COPY_NAME_LENGTH) == line.get(..COPY_NAME_LENGTH)
            && previous.get(..POSITION_LENGTH) != line.get(..POSITION_LENGTH);
        if is_wanted {
            previous.clone_from(line);
        }
        is_wanted
    })
}

impl Uploads {
    async fn add(&mut self, target: &Target, hash: blake3::Hash, draft: Draft) -> Result<Piece, Failure> {
        if let Some(piece) = self.recent.get(&hash) {
            return Ok(*piece);
        }
        let piece = self.open.add(hash, target.keys.first().seal_piece(&hash, draft));
        self.recent.put(hash, piece);
        if self.open.is_full() {
            self.wait_until(CONCURRENT_REQUESTS - 1).await?;
            self.start(target);
        }
        Ok(piece)
    }

    /// Starts the upload of the open pack.
    fn start(&mut self, target: &Target) {
        let (id, target) = (self.open.id, target.clone());
        let next = PackBuilder::new(PackId { index: id.index + 1, ..id });
        let body = replace(&mut self.open, next).finish(target.keys.first());
        self.running.spawn(async move {
            let size = body.iter().map(|bytes| bytes.len() as u64).sum();
            let etag = target.store.put(&id.object(), body).await?;
            target.intact_packs.lock().insert(id, size);
            Ok((id, ReusablePack { size, etag, is_sparse: false }))
        });
    }

    /// Waits until at most `limit` uploads are running.
    async fn wait_until(&mut self, limit: usize) -> Result<(), Failure> {
        loop {
            let must_wait = self.running.len() > limit;
            let ended = if must_wait { self.running.join_next().await } else { self.running.try_join_next() };
            let Some(ended) = ended else { return Ok(()) };
            let (id, pack) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
            self.stored.insert(id, pack);
        }
    }
}

#[test]
fn catalog_omits_failed_copies_and_repeated_extents() {
    let name = |letter: &str| letter.repeat(COPY_NAME_LENGTH);
    let line = |letter, offset: u64, place| format!("{} {offset:016x} {place}", name(letter));
    let mut lines = vec![line("a", 0, 1), line("b", 0, 1), line("b", 0, 2), line("b", 9, 3), line("c", 0, 1)];
    lines.extend([name("b"), name("b"), name("d")]);
    lines.sort();
    let kept: Vec<String> = complete_copies(lines.into_iter().map(Ok)).map(Result::unwrap).collect();
    assert_eq!(kept, [line("b", 0, 1), line("b", 9, 3)]);
}
