//! Self-describing file contents.
//!
//! Every write has a unique id. Its data consists of 512-byte lines that begin with `#ID@OFFSET`, followed by letters
//! derived from both numbers. Any file contents can therefore be summarized as a short list of the writes that produced
//! them.

use std::fmt;
use std::ops::Range;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::workload::random_bytes;

const LINE_BYTES: usize = 512;
/// Length of `#ID@OFFSET`. Shorter writes cannot be identified.
pub(super) const HEADER_BYTES: usize = 20;
const ID_DIGITS: usize = 10;
/// Number of offsets in [`LETTERS`] at which a line can begin. The number is prime.
const LETTER_POSITIONS: usize = 8191;
/// Maximum number of byte runs printed in a finding.
const MAX_PRINTED_RUNS: usize = 8;

static LETTERS: LazyLock<Vec<u8>> =
    LazyLock::new(|| random_bytes(0, LETTER_POSITIONS + LINE_BYTES).iter().map(|byte| b'a' + byte % 26).collect());

/// Returns the first `length` bytes of the write `id`.
pub(super) fn generate(id: usize, length: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(length + LINE_BYTES);
    while bytes.len() < length {
        bytes.extend_from_slice(&line(id, bytes.len()));
    }
    bytes.truncate(length);
    bytes
}

fn line(id: usize, offset: usize) -> Vec<u8> {
    let mut line = format!("#{id:010}@{offset:08}").into_bytes();
    let first = (id % LETTER_POSITIONS * 131 + offset) % LETTER_POSITIONS;
    line.extend_from_slice(&LETTERS[first..first + LINE_BYTES - HEADER_BYTES - 1]);
    line.push(b'\n');
    line
}

/// Returns the id and offset in the header at the start of `bytes`.
fn parse_header(bytes: &[u8]) -> Option<(usize, usize)> {
    let header = str::from_utf8(bytes.get(..HEADER_BYTES)?).ok()?.strip_prefix('#')?;
    let (id, offset) = header.split_at_checked(ID_DIGITS)?;
    Some((id.parse().ok()?, offset.strip_prefix('@')?.parse().ok()?))
}

/// The origin of a run of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    Write {
        id: usize,
        offset: usize,
    },
    Zeros,
    /// Bytes without a header: either corruption, or the rest of a line whose start was overwritten.
    Unlabelled {
        checksum: [u8; 4],
    },
}

/// A range of consecutive bytes from the same source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) source: Source,
    pub(super) length: usize,
}

impl Run {
    /// Returns the id and offset of the byte that would continue this run.
    fn continuation(self) -> Option<(usize, usize)> {
        match self.source {
            Source::Write { id, offset } => Some((id, offset + self.length)),
            Source::Zeros | Source::Unlabelled { .. } => None,
        }
    }

    /// Identifies the bytes at the start of `bytes`, at most one line of a write.
    fn at_start_of(bytes: &[u8], previous: Option<Self>) -> Self {
        if bytes[0] == 0 {
            return Self { source: Source::Zeros, length: bytes.iter().take_while(|byte| **byte == 0).count() };
        }
        // A truncation can cut a header in two.
        let cut_header = || previous?.continuation().filter(|(_, offset)| offset % LINE_BYTES == 0 && bytes[0] == b'#');
        if let Some((id, offset)) = parse_header(bytes).or_else(cut_header) {
            let line = line(id, offset);
            let matching = || line.iter().zip(bytes).take_while(|(expected, seen)| expected == seen).count();
            let length = if bytes.starts_with(&line) { LINE_BYTES } else { matching() };
            return Self { source: Source::Write { id, offset }, length };
        }
        let length = 1 + bytes[1..].iter().take_while(|byte| !matches!(byte, b'#' | 0)).count();
        let checksum = *blake3::hash(&bytes[..length]).as_bytes().first_chunk().expect("a hash has 32 bytes");
        Self { source: Source::Unlabelled { checksum }, length }
    }
}

impl fmt::Display for Run {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.source {
            Source::Write { id, offset } => write!(formatter, "w{id}[{offset}..{}]", offset + self.length),
            Source::Zeros => write!(formatter, "{} zeros", self.length),
            Source::Unlabelled { .. } => write!(formatter, "{} unlabelled", self.length),
        }
    }
}

/// A compact description of a file's contents. Equal descriptions imply equal contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content(Vec<Run>);

impl Content {
    pub(super) fn describe(mut bytes: &[u8]) -> Self {
        let mut runs: Vec<Run> = Vec::new();
        while !bytes.is_empty() {
            let run = Run::at_start_of(bytes, runs.last().copied());
            bytes = &bytes[run.length..];
            let continues =
                |last: &Run| last.continuation().is_some_and(|(id, offset)| run.source == Source::Write { id, offset });
            match runs.last_mut() {
                Some(last) if continues(last) => last.length += run.length,
                _ => runs.push(run),
            }
        }
        Self(runs)
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.0
    }

    pub(super) fn length(&self) -> usize {
        self.0.iter().map(|run| run.length).sum()
    }

    /// Describes the bytes in `range`. Returns `None` if some are unlabelled, because those cannot be generated again.
    pub(super) fn slice(&self, range: Range<usize>) -> Option<Self> {
        let (mut bytes, mut position) = (Vec::new(), 0);
        for run in &self.0 {
            let [start, end] = [range.start, range.end].map(|bound| bound.saturating_sub(position).min(run.length));
            position += run.length;
            match run.source {
                _ if start >= end => {}
                Source::Write { id, offset } => {
                    let skipped = start % LINE_BYTES;
                    let offsets = (offset + start - skipped..offset + end).step_by(LINE_BYTES);
                    let lines = offsets.map(|offset| line(id, offset)).collect::<Vec<_>>().concat();
                    bytes.extend_from_slice(&lines[skipped..][..end - start]);
                }
                Source::Zeros => bytes.resize(bytes.len() + end - start, 0),
                Source::Unlabelled { .. } => return None,
            }
        }
        Some(Self::describe(&bytes))
    }

    /// Returns true if these contents are a prefix of `other`. Ignores the last `HEADER_BYTES`, because a truncated
    /// header cannot be identified.
    pub(super) fn is_prefix_of(&self, other: &Self) -> bool {
        let mut remaining = self.length().saturating_sub(HEADER_BYTES);
        for (ours, theirs) in self.0.iter().zip(&other.0) {
            if remaining == 0 {
                break;
            }
            let is_last = remaining <= ours.length;
            let is_cut = is_last && matches!(ours.source, Source::Unlabelled { .. });
            let fits = if is_last { remaining <= theirs.length } else { ours.length == theirs.length };
            if !fits || (ours.source != theirs.source && !is_cut) {
                return false;
            }
            remaining = remaining.saturating_sub(ours.length);
        }
        self.length() <= other.length()
    }
}

impl fmt::Display for Content {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<String> = self.0.iter().take(MAX_PRINTED_RUNS).map(Run::to_string).collect();
        let more = if self.0.len() > MAX_PRINTED_RUNS { ", ..." } else { "" };
        write!(formatter, "{} bytes ({}{more})", self.length(), shown.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::{Content, generate};

    #[test]
    fn description_lists_each_write_and_range() {
        let bytes = [generate(7, 1024), generate(8, 515), vec![0; 9], generate(9, 2000)[1024..].to_vec()].concat();
        let text = Content::describe(&bytes).to_string();
        assert_eq!(text, "2524 bytes (w7[0..1024], w8[0..515], 9 zeros, w9[1024..2000])");
    }

    #[test]
    fn slice_describes_the_bytes_of_any_range() {
        let bytes = [generate(7, 1030), vec![0; 9], generate(9, 2000)[1024..].to_vec()].concat();
        let whole = Content::describe(&bytes);
        for start in (0..bytes.len()).step_by(103) {
            for end in (start..bytes.len()).step_by(257).chain([bytes.len()]) {
                assert_eq!(whole.slice(start..end), Some(Content::describe(&bytes[start..end])), "{start}..{end}");
            }
        }
    }

    #[test]
    fn any_flipped_bit_changes_the_description() {
        let bytes = generate(7, 1100);
        let intact = Content::describe(&bytes);
        for position in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1 << (position % 8);
            assert_ne!(Content::describe(&damaged), intact, "byte {position}");
        }
    }

    #[test]
    fn truncated_content_is_a_prefix_only_of_its_original() {
        let mut bytes = [generate(7, 512), generate(8, 1100), vec![0; 30]].concat();
        bytes[600..700].copy_from_slice(&generate(9, 100));
        let (whole, other) = (Content::describe(&bytes), Content::describe(&generate(6, 2000)));
        for length in 0..bytes.len() {
            let cut = Content::describe(&bytes[..length]);
            assert!(cut.is_prefix_of(&whole) && !whole.is_prefix_of(&cut), "{cut}");
            assert!(length <= 20 || !cut.is_prefix_of(&other), "{cut}");
        }
    }
}
