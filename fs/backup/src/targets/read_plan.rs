//! Plans which small pieces share a request.
//!
//! A restore reads files in the order of their list, which interleaves the packs of many runs. So the plan cuts that
//! order into *windows*, and joins only the pieces of one window. A reader then holds a few windows at a time, and
//! downloads each range once.

use std::ops::Range;

use cairn_report::Failure;

use super::format::catalog::Piece;
use super::format::names::PackId;
use crate::sorter::Sorter;
use crate::table::{Table, write_lines};

/// A larger piece has its own request.
const SMALL_PIECE_BYTES: u64 = 128 << 10;
/// A window ends at this size or this number of small pieces.
const WINDOW_BYTES: u64 = 16 << 20;
const WINDOW_PIECES: usize = 1 << 16;
const MAX_RANGE_BYTES: u64 = 1 << 20;
/// A range has at least this many needed bytes for each one that is not.
const NEEDED_PER_SKIPPED_BYTE: u64 = 4;

/// A range of a pack that has several pieces of one window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SharedRange {
    pub(super) window: u64,
    pub(super) bytes: Range<u64>,
}

/// The lines `PACK AT WINDOW START END`, for each piece that shares a range.
pub(super) struct ReadPlan(Table);

#[derive(Default)]
pub(super) struct Planner {
    lines: Sorter<String>,
    window: u64,
    pieces: Vec<Piece>,
    bytes: u64,
}

impl Planner {
    /// Adds the piece that is read next.
    pub(super) fn add(&mut self, piece: Piece) -> Result<(), Failure> {
        if piece.stored_bytes() <= SMALL_PIECE_BYTES {
            self.pieces.push(piece);
            self.bytes += piece.stored_bytes();
        }
        if self.bytes >= WINDOW_BYTES || self.pieces.len() >= WINDOW_PIECES { self.end_window() } else { Ok(()) }
    }

    pub(super) fn end_window(&mut self) -> Result<(), Failure> {
        let mut pieces = std::mem::take(&mut self.pieces);
        pieces.sort_by_key(|piece| (piece.pack, piece.at));
        let mut rest = &pieces[..];
        while !rest.is_empty() {
            let (joined, later) = rest.split_at(count_joined(rest));
            if let [first, .., last] = joined {
                let range = format!("{:08x} {:08x} {:09x}", self.window, first.at, last.stored().end);
                joined
                    .iter()
                    .try_for_each(|piece| self.lines.push(format!("{}{range}", place(piece.pack, piece.at))))?;
            }
            rest = later;
        }
        (self.window, self.bytes) = (self.window + 1, 0);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<ReadPlan, Failure> {
        self.end_window()?;
        Ok(ReadPlan(Table::new(write_lines(self.lines.finish()?)?)?))
    }
}

fn place(pack: PackId, at: u32) -> String {
    format!("{pack} {at:08x} ")
}

/// Returns the number of `sorted` pieces that share a request with the first. Identical files repeat a piece.
fn count_joined(sorted: &[Piece]) -> usize {
    let (start, mut end, mut needed) = (sorted[0].stored().start, 0, 0);
    let joins = |piece: &&Piece| {
        let stored = piece.stored();
        needed += if stored.end > end { piece.stored_bytes() } else { 0 };
        end = end.max(stored.end);
        let length = end.saturating_sub(start);
        piece.pack == sorted[0].pack
            && length <= MAX_RANGE_BYTES
            && length.saturating_sub(needed) * NEEDED_PER_SKIPPED_BYTE <= needed
    };
    sorted.iter().take_while(joins).count()
}

impl ReadPlan {
    /// Returns the range to download for `piece` while the reader is at `window`, or `None` to download only the piece.
    pub(super) fn range_of(&self, piece: &Piece, window: u64) -> Result<Option<SharedRange>, Failure> {
        let parse = |line: &str| {
            let mut numbers = line.rsplit(' ').map(|digits| u64::from_str_radix(digits, 16).ok());
            let (end, start) = (numbers.next()??, numbers.next()??);
            Some(SharedRange { window: numbers.next()??, bytes: start..end })
        };
        for (index, range) in self.0.find(place(piece.pack, piece.at), parse)?.enumerate() {
            let range = range?;
            if !is_past(range.window, window) {
                // A slow file must not move the reader on to a distant twin of its piece.
                return Ok((index == 0 || range.window <= window + 1).then_some(range));
            }
        }
        Ok(None)
    }
}

/// Returns whether a reader at `current` has dropped the ranges of `window`. Concurrent files need the one before.
pub(super) fn is_past(window: u64, current: u64) -> bool {
    window + 1 < current
}

#[test]
fn ranges_join_neighbors_and_skip_few_bytes() {
    let pack = |index| PackId { index, .."0000000007-0000000000000009-00000000000000ab-00000000".parse().unwrap() };
    let piece = |index, at| Piece { hash: blake3::hash(b""), pack: pack(index), at, size: 952 };
    let pieces = [piece(0, 2400), piece(1, 0), piece(0, 0), piece(0, 9000), piece(0, 1000)];
    let mut planner = Planner::default();
    for piece in pieces {
        planner.add(piece).unwrap();
    }
    let plan = planner.finish().unwrap();
    let ranges = pieces.map(|piece| plan.range_of(&piece, 1).unwrap().map(|range| range.bytes));
    assert_eq!(ranges, [Some(0..3400), None, Some(0..3400), None, Some(0..3400)]);
    assert_eq!(plan.range_of(&pieces[0], 2).unwrap(), None);
}
