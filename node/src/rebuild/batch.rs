//! Rebuilds of many small chunks. They share the calls to their sources, and their concurrent seals share syncs.
//!
//! A chunk that cannot be rebuilt this way is skipped. The master then requests it alone, which also handles damaged
//! cells and older sources.

use std::collections::HashMap;

use bytes::Bytes;
use cairn_codec::{Coder, Frame};
use cairn_proto::RateLimit;
use futures_util::future::{join, join_all};

use super::source::fetch_chunks;
use super::{Rebuild, RowBatch, Source, Throttle, total_bytes};
use crate::device_set::DeviceSet;
use crate::store::{StoreError, Tally};

/// Maximum number of chunks in one call to a source, so that a hard disk responds before the call counts as stalled.
const CHUNKS_PER_CALL: usize = 64;

/// A rebuild, and the cells that were read for it.
struct SmallRebuild {
    rebuild: Rebuild,
    rows: Vec<RowBatch>,
    /// The payloads of each fetched chunk, by row.
    fetched: HashMap<usize, Vec<Bytes>>,
}

/// Rebuilds and seals untrimmed chunks. Returns the totals and the bytes read for each chunk that is now durable.
pub(crate) async fn rebuild_batch(
    rebuilds: Vec<Rebuild>,
    bytes_per_second: u64,
    devices: &DeviceSet,
    background: &RateLimit,
    is_abandoned: impl Fn() -> bool,
) -> Vec<Option<(Tally, u64)>> {
    let throttle = Throttle::start(bytes_per_second);
    let begin = |rebuild: Rebuild| {
        devices.readmit(rebuild.segment);
        SmallRebuild { rows: rebuild.batches(), rebuild, fetched: HashMap::new() }
    };
    let mut all: Vec<SmallRebuild> = rebuilds.into_iter().map(begin).collect();
    while !is_abandoned() && fetch_round(&mut all).await {}
    let mut coder = None;
    let frames: Vec<_> = all.iter().map(|small| small.frames(&mut coder)).collect();
    let written_bytes = frames.iter().flatten().map(|frames| total_bytes(frames)).sum();
    join(throttle.wait(all.iter().map(SmallRebuild::read_bytes).sum()), background.spend(written_bytes)).await;
    if is_abandoned() {
        return Vec::new();
    }
    join_all(all.iter().zip(frames).map(|(small, frames)| small.seal(devices, frames))).await
}

/// Fetches the chunks that the rebuilds want next. Returns false if they want none.
async fn fetch_round(all: &mut [SmallRebuild]) -> bool {
    let mut by_node: HashMap<&str, Vec<(usize, &Source)>> = HashMap::new();
    for (index, small) in all.iter().enumerate() {
        for source in small.wanted() {
            by_node.entry(source.address()).or_default().push((index, source));
        }
    }
    if by_node.is_empty() {
        return false;
    }
    let fetched = join_all(by_node.values().map(|wanted| fetch_from_node(all, wanted))).await;
    for (index, chunk, (cells, commit)) in fetched.into_iter().flatten() {
        all[index].fetched.insert(chunk, cells);
        if !commit.is_empty() {
            all[index].rebuild.commit = commit;
        }
    }
    true
}

/// Returns the rebuild's index, the chunk's index and the contents for each `wanted` source, or marks it as failed.
async fn fetch_from_node(
    all: &[SmallRebuild],
    wanted: &[(usize, &Source)],
) -> Vec<(usize, usize, (Vec<Bytes>, Bytes))> {
    let mut fetched = Vec::new();
    for wanted in wanted.chunks(CHUNKS_PER_CALL) {
        let node = wanted[0].1;
        let requests = wanted.iter().map(|(index, source)| source.whole_request(&all[*index].rebuild)).collect();
        match fetch_chunks(node, requests).await {
            Ok(chunks) => {
                for ((index, source), contents) in wanted.iter().zip(chunks) {
                    match source.validate_whole(&all[*index].rebuild, contents.cells) {
                        Ok(cells) => fetched.push((*index, source.chunk(), (cells, contents.commit))),
                        Err(why) => source.fail(&why),
                    }
                }
            }
            Err(why) => {
                tracing::debug!(address = node.address(), why, "cannot read a batch of chunks");
                let sources = all.iter().flat_map(SmallRebuild::sources);
                sources.filter(|source| source.address() == node.address()).for_each(|source| source.fail(&why));
                break;
            }
        }
    }
    fetched
}

impl SmallRebuild {
    fn sources(&self) -> impl Iterator<Item = &Source> {
        self.rebuild.original.iter().chain(&self.rebuild.sources)
    }

    fn is_fetched(&self, source: &Source) -> bool {
        self.fetched.contains_key(&source.chunk())
    }

    /// Returns the sources to fetch next: those that the cells need, and then others until one has the commit.
    fn wanted(&self) -> Vec<&Source> {
        let mut wanted: Vec<&Source> = self.rebuild.original.iter().filter(|own| own.failure().is_none()).collect();
        if wanted.is_empty() {
            for rows in &self.rows {
                let Ok(chosen) = self.rebuild.choose(rows.row_length, &[]) else { return Vec::new() };
                wanted.extend(chosen);
            }
        }
        wanted.retain(|source| !self.is_fetched(source));
        wanted.sort_by_key(|source| source.chunk());
        wanted.dedup_by_key(|source| source.chunk());
        if wanted.is_empty() && self.rebuild.commit.is_empty() {
            wanted.extend(self.sources().find(|source| !self.is_fetched(source) && source.failure().is_none()));
        }
        wanted
    }

    fn read_bytes(&self) -> u64 {
        self.fetched.values().flatten().map(|cell| cell.len() as u64).sum()
    }

    /// Returns the chunk's cells, or `None` if a failed source may have needed cells or the commit.
    fn frames(&self, coder: &mut Option<Coder>) -> Option<Vec<Frame>> {
        let rebuild = &self.rebuild;
        if rebuild.commit.is_empty() && !self.sources().all(|source| self.is_fetched(source)) {
            return None;
        }
        if let Some(copied) = self.fetched.get(&usize::from(rebuild.chunk_index)) {
            let frame =
                |(row, cell): (u64, &Bytes)| Frame::from_payload(&rebuild.cell_id(row, rebuild.chunk_index), cell);
            return Some((0..).zip(copied).map(frame).collect());
        }
        coder.take_if(|coder| *coder.layout() != rebuild.layout);
        let (coder, mut frames) = (coder.get_or_insert_with(|| Coder::new(rebuild.layout)), Vec::new());
        for rows in &self.rows {
            let chosen = rebuild.choose(rows.row_length, &[]).ok()?;
            let range = frames.len()..frames.len() + rows.rows.len();
            let cells_of = |source: &&Source| Some(self.fetched.get(&source.chunk())?.get(range.clone())?.to_vec());
            let cells: Vec<Vec<Bytes>> = chosen.iter().map(cells_of).collect::<Option<_>>()?;
            frames.extend(rebuild.frames(coder, rows, &chosen, &cells).0);
        }
        Some(frames)
    }

    async fn seal(&self, devices: &DeviceSet, frames: Option<Vec<Frame>>) -> Option<(Tally, u64)> {
        let (target, expected) = (self.rebuild.target(), self.rebuild.expected());
        let log = |error: &StoreError| tracing::debug!(segment = %target.segment, %error, "a batch skips a chunk");
        devices.drop_resumed(target.segment).await.inspect_err(log).ok()?;
        let sealed = devices.seal(&target, frames?, &expected, self.rebuild.commit.clone(), || Ok(())).await;
        if sealed.is_err() {
            devices.drop_unsealed(&target).await.inspect_err(log).ok()?;
        }
        Some((sealed.inspect_err(log).ok()?.0, self.read_bytes()))
    }
}
