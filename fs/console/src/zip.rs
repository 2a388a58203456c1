//! The ZIP format, without compression, so that the length of an archive is known before its contents are read.
//!
//! An archive is each member's header, contents and trailer, then each member's record, and then the end. The checksum
//! can only follow the contents, so a reader of a stream must find their end by itself. They are therefore in the
//! format "deflate", in its uncompressed blocks.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use bytes::BufMut;
use cairn_client::FileKind;
use cairn_proto::records::DELIMITER;
use chrono::{DateTime, Datelike, Timelike};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// The version of the format that has ZIP64.
const VERSION_64: u16 = 45;
const VERSION_32: u16 = 20;
const MADE_ON_UNIX: u16 = 3 << 8;
const HAS_TRAILER: u16 = 1 << 3;
const HAS_UTF8_NAME: u16 = 1 << 11;
const METHOD_STORED: u16 = 0;
const METHOD_DEFLATE: u16 = 8;
/// The largest contents of an uncompressed block.
const BLOCK_BYTES: u16 = u16::MAX;
const BLOCK_HEADER_BYTES: u64 = 5;
const EXTRA_64: u16 = 1;
const EXTRA_TIME: u16 = 0x5455;
/// The first and last second that the format can express: 1980 to 2107.
const DOS_SECONDS: (i64, i64) = (315_532_800, 4_354_819_198);

/// A file, link or directory in an archive.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    /// The name of a directory ends in `/`.
    pub(crate) name: String,
    pub(crate) kind: FileKind,
    pub(crate) mode: u32,
    pub(crate) mtime_seconds: i64,
    pub(crate) size_bytes: u64,
}

/// Returns `value` if a field of 32 bits can hold it. The highest value refers to a field of ZIP64.
fn narrow(value: u64) -> Option<u32> {
    u32::try_from(value).ok().filter(|value| *value != u32::MAX)
}

fn put_block_header(out: &mut Vec<u8>, is_last: bool, length: u16) {
    out.put_u8(is_last.into());
    out.put_u16_le(length);
    out.put_u16_le(!length);
}

impl Member {
    /// Returns the length of the contents in their blocks.
    fn blocks_bytes(&self) -> u64 {
        self.size_bytes.saturating_add(self.size_bytes.div_ceil(BLOCK_BYTES.into()) * BLOCK_HEADER_BYTES)
    }

    /// Returns the number of empty blocks that end the contents. Readers disagree on the width of the trailer after
    /// exactly `u32::MAX` bytes, so a second block avoids that length.
    fn empty_blocks(&self) -> u64 {
        match self.blocks_bytes() {
            0 => 0,
            bytes if bytes == u64::from(u32::MAX) - BLOCK_HEADER_BYTES => 2,
            _ => 1,
        }
    }

    /// Returns the size that the format calls compressed.
    fn packed_bytes(&self) -> u64 {
        self.blocks_bytes().saturating_add(self.empty_blocks() * BLOCK_HEADER_BYTES)
    }

    pub(crate) fn put_header(&self, out: &mut Vec<u8>) {
        let is_wide = narrow(self.packed_bytes()).is_none();
        out.put_slice(b"PK\x03\x04");
        // The trailer has the checksum and the sizes.
        self.put_description(out, 0, [if is_wide { u32::MAX } else { 0 }; 2], if is_wide { &[0, 0] } else { &[] }, &[]);
    }

    pub(crate) fn put_trailer(&self, out: &mut Vec<u8>, crc: u32) {
        if self.size_bytes == 0 {
            return;
        }
        for remaining in (0..self.empty_blocks()).rev() {
            put_block_header(out, remaining == 0, 0);
        }
        out.put_slice(b"PK\x07\x08");
        out.put_u32_le(crc);
        let width = if narrow(self.packed_bytes()).is_some() { size_of::<u32>() } else { size_of::<u64>() };
        for size in [self.packed_bytes(), self.size_bytes] {
            out.put_uint_le(size, width);
        }
    }

    /// Appends the record of the central directory, for a header at `offset`.
    pub(crate) fn put_record(&self, out: &mut Vec<u8>, crc: u32, offset: u64) {
        let wide = [self.size_bytes, self.packed_bytes(), offset];
        let ([size, packed, offset], wide) = match wide.map(narrow) {
            [Some(size), Some(packed), Some(offset)] => ([size, packed, offset], &wide[..0]),
            _ => ([u32::MAX; 3], &wide[..]),
        };
        let kind = match self.kind {
            _ if self.name.ends_with(DELIMITER) => 0o040_000,
            FileKind::Symlink => 0o120_000,
            _ => 0o100_000,
        };
        // The length of the comment, the disk and the internal attributes are zero.
        let mut place = vec![0; 6];
        place.put_u32_le((kind | (self.mode & 0o777)) << 16);
        place.put_u32_le(offset);
        out.put_slice(b"PK\x01\x02");
        out.put_u16_le(MADE_ON_UNIX | VERSION_64);
        self.put_description(out, crc, [packed, size], wide, &place);
    }

    /// Appends the fields that a header and a record share. Only a record has a `place`.
    fn put_description(&self, out: &mut Vec<u8>, crc: u32, [packed, size]: [u32; 2], wide: &[u64], place: &[u8]) {
        let length = |bytes: usize| u16::try_from(bytes).expect("an escaped key is shorter than 64 KiB");
        let mut extra = Vec::new();
        if !wide.is_empty() {
            extra.put_u16_le(EXTRA_64);
            extra.put_u16_le(length(size_of_val(wide)));
            extra.extend(wide.iter().flat_map(|value| value.to_le_bytes()));
        }
        if let Ok(seconds) = u32::try_from(self.mtime_seconds) {
            extra.put_u16_le(EXTRA_TIME);
            // The length, and the flag of the modification time.
            extra.put_slice(&[5, 0, 1]);
            extra.put_u32_le(seconds);
        }
        out.put_u16_le(if wide.is_empty() { VERSION_32 } else { VERSION_64 });
        out.put_u16_le(HAS_UTF8_NAME | if self.size_bytes == 0 { 0 } else { HAS_TRAILER });
        out.put_u16_le(if self.size_bytes == 0 { METHOD_STORED } else { METHOD_DEFLATE });
        for field in [dos_time(self.mtime_seconds), crc, packed, size] {
            out.put_u32_le(field);
        }
        out.put_u16_le(length(self.name.len()));
        out.put_u16_le(length(extra.len()));
        for bytes in [place, self.name.as_bytes(), &extra] {
            out.put_slice(bytes);
        }
    }
}

/// Appends the next `piece` of a member's contents, of which `rest` is still missing.
pub(crate) fn put_contents(out: &mut Vec<u8>, rest: &mut Range<u64>, mut piece: &[u8]) {
    while !piece.is_empty() {
        let used = u16::try_from(rest.start % u64::from(BLOCK_BYTES)).expect("it is less than a block");
        if used == 0 {
            put_block_header(out, false, u16::try_from(rest.end - rest.start).unwrap_or(BLOCK_BYTES));
        }
        let (first, others) = piece.split_at(piece.len().min((BLOCK_BYTES - used).into()));
        out.put_slice(first);
        rest.start += first.len() as u64;
        piece = others;
    }
}

fn dos_time(seconds: i64) -> u32 {
    let time = DateTime::from_timestamp(seconds.clamp(DOS_SECONDS.0, DOS_SECONDS.1), 0).unwrap_or_default();
    let date = ((time.year_ce().1 - 1980) << 9) | (time.month() << 5) | time.day();
    (date << 16) | (time.hour() << 11) | (time.minute() << 5) | (time.second() / 2)
}

/// Appends the end of an archive whose `count` records are at `start..end`.
pub(crate) fn put_end(out: &mut Vec<u8>, count: u64, start: u64, end: u64) {
    let short_count = u16::try_from(count).unwrap_or(u16::MAX);
    if short_count == u16::MAX || narrow(end).is_none() {
        out.put_slice(b"PK\x06\x06");
        // The length of the rest of this record.
        out.put_u64_le(44);
        out.put_u16_le(MADE_ON_UNIX | VERSION_64);
        out.put_u16_le(VERSION_64);
        // The first field is two disk numbers.
        for field in [0, count, count, end - start, start] {
            out.put_u64_le(field);
        }
        out.put_slice(b"PK\x06\x07\0\0\0\0");
        out.put_u64_le(end);
        // The number of disks.
        out.put_u32_le(1);
    }
    out.put_slice(b"PK\x05\x06\0\0\0\0");
    out.put_slice(&short_count.to_le_bytes().repeat(2));
    for field in [end - start, start] {
        out.put_u32_le(narrow(field).unwrap_or(u32::MAX));
    }
    // The length of the comment.
    out.put_u16_le(0);
}

/// Returns the length of the archive of `members`.
pub(crate) fn length_of(members: &[Member]) -> u64 {
    let (mut start, mut records_bytes, mut out) = (0_u64, 0, Vec::new());
    for member in members {
        member.put_record(&mut out, 0, start);
        records_bytes += out.drain(..).len() as u64;
        member.put_header(&mut out);
        member.put_trailer(&mut out, 0);
        start = start.saturating_add(member.blocks_bytes()).saturating_add(out.drain(..).len() as u64);
    }
    let end = start.saturating_add(records_bytes);
    put_end(&mut out, members.len() as u64, start, end);
    end.saturating_add(out.len() as u64)
}

/// Changes the names that would unpack outside the archive's directory, through a link, or over another member.
/// Returns their number.
pub(crate) fn make_names_safe(members: &mut [Member]) -> usize {
    let names: Vec<String> = members.iter().map(|member| relative_name(&member.name)).collect();
    let wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    // A file system may ignore the case, and would then follow the link `A` to unpack `a/file`.
    let lower: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let folded: BTreeSet<&str> = lower.iter().map(String::as_str).collect();
    let (mut used, mut changed) = (HashSet::new(), 0);
    for (member, name) in members.iter_mut().zip(&names) {
        let is_link = member.kind == FileKind::Symlink;
        let is_free = |name: &String| {
            !(used.contains(name)
                || is_directory(&wanted, name)
                || is_link && is_directory(&folded, &name.to_lowercase()))
        };
        let (mut safe, mut number) = (name.clone(), 1);
        while !name.ends_with(DELIMITER) && (!is_free(&safe) || number > 1 && wanted.contains(&*safe)) {
            number += 1;
            safe = format!("{name} ({number})");
        }
        changed += usize::from(safe != member.name);
        member.name.clone_from(&safe);
        used.insert(safe);
    }
    changed
}

fn is_directory(names: &BTreeSet<&str>, name: &str) -> bool {
    let marker = format!("{name}{DELIMITER}");
    names.range(marker.as_str()..).next().is_some_and(|next| next.starts_with(&marker))
}

/// Escapes each part of `path` that Linux or Windows would not take as the name of a new entry.
fn relative_name(path: &str) -> String {
    let (path, slash) = path.strip_suffix(DELIMITER).map_or((path, ""), |path| (path, "/"));
    // Some programs drop control characters, and Windows drops final dots and spaces.
    let is_only_dots = |part: &str| part.chars().all(|it| matches!(it, '.' | ' ') || it.is_control());
    let escape = |(depth, name): (usize, &str)| {
        let has_drive = depth == 0 && matches!(name.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
        match name {
            "" => "%2F".to_owned(),
            _ if has_drive || name.split('\\').any(is_only_dots) => {
                utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
            }
            _ => name.to_owned(),
        }
    };
    path.split(DELIMITER).enumerate().map(escape).collect::<Vec<_>>().join("/") + slash
}

#[cfg(test)]
mod tests {
    use super::{FileKind, Member, dos_time, length_of, make_names_safe, put_contents};

    fn member(name: &str, size_bytes: u64) -> Member {
        let kind = if name.starts_with("LINK") { FileKind::Symlink } else { FileKind::Regular };
        Member { name: name.to_owned(), kind, mode: 0o644, mtime_seconds: 0, size_bytes }
    }

    #[test]
    fn names_stay_inside_and_apart() {
        let cases = [
            ("a/12:30 ж\\x\n..txt", "a/12:30 ж\\x\n..txt"),
            ("a/../../b", "a/%2E%2E/%2E%2E/b"),
            ("a/%2E%2E/%2E%2E/b", "a/%2E%2E/%2E%2E/b (2)"),
            ("/etc//./", "%2F/etc/%2F/%2E/"),
            ("..\\b", "%2E%2E%5Cb"),
            ("\\b", "%5Cb"),
            (".\n./b", "%2E%0A%2E/b"),
            ("C:/D:", "C%3A/D:"),
            ("a", "a (3)"),
            ("a (2)", "a (2)"),
            ("LINK", "LINK (2)"),
            ("link/passwd", "link/passwd"),
            ("empty", "empty (2)"),
            ("empty/", "empty/"),
        ];
        let mut members = cases.map(|(name, _)| member(name, 0));
        assert_eq!(make_names_safe(&mut members), 10);
        assert_eq!(members.map(|member| member.name), cases.map(|(_, safe)| safe));
    }

    #[test]
    fn zip64_begins_where_a_field_is_full() {
        let overhead = |size_bytes| length_of(&[member("a", size_bytes)]) - member("a", size_bytes).packed_bytes();
        let (plain, end_64) = ((30 + 10) + 16 + (46 + 10) + 22, 56 + 20);
        assert_eq!([0, 1].map(overhead), [plain - 16, plain]);
        // With their blocks, the contents pass 4 GiB a little earlier.
        let sizes = [4_294_639_624, 4_294_639_625];
        assert_eq!(sizes.map(|size| member("a", size).packed_bytes()), [(1 << 32) - 2, (1 << 32) + 4]);
        assert_eq!(sizes.map(overhead), [plain + end_64, plain + end_64 + 20 + 8 + 28]);
        let many = |count: u16| length_of(&vec![member("a", 0); count.into()]) - u64::from(count) * 96;
        assert_eq!([u16::MAX - 1, u16::MAX].map(many), [22, 22 + end_64]);
    }

    #[test]
    fn blocks_do_not_depend_on_the_pieces() {
        let contents = vec![7; 65_535 + 2];
        let expected = [&[0, 255, 255, 0, 0], &contents[2..], &[0, 2, 0, 253, 255, 7, 7]].concat();
        for piece_bytes in [1, 65_535, 65_536, 70_000] {
            let (mut out, mut rest) = (Vec::new(), 0..contents.len() as u64);
            for piece in contents.chunks(piece_bytes) {
                put_contents(&mut out, &mut rest, piece);
            }
            assert!(out == expected && out.len() as u64 == member("a", rest.end).blocks_bytes(), "{piece_bytes}");
        }
    }

    #[test]
    fn time_is_clamped_to_the_range_of_the_format() {
        assert_eq!([i64::MIN, 1_000_000_000, i64::MAX].map(dos_time), [0x0021_0000, 0x2b29_0dd4, 0xff9f_bf7d]);
    }
}
