//! Parsing and validation of backup lists.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use cairn_proto::VALUE_LIMIT_BYTES;
use cairn_proto::records::{KEY_LIMIT_BYTES, PLACEMENT_RULES_LIMIT};
use cairn_report::Failure;

use super::format::{Frame, HEADER_FORMAT, Header, Record, UNFINISHED_FORMAT, VERSIONS_FORMAT};
use super::saved_file::SavedFile;
use crate::error::unusable;
use crate::scope::Scope;

/// Maximum line length: enough for a hex-encoded value, or a header with all placement rules, whose prefixes JSON can
/// make six times as long.
const LINE_LIMIT_BYTES: u64 = (3 * VALUE_LIMIT_BYTES + PLACEMENT_RULES_LIMIT * 6 * KEY_LIMIT_BYTES) as u64;

/// An iterator over the records of a backup list. It continues after a damaged line.
///
/// A wrong or missing checksum is reported as the last item, so validate the list with [`ListInfo::read`] before acting
/// on a record.
pub(crate) struct ListReader {
    path: PathBuf,
    input: BufReader<File>,
    checksum: blake3::Hasher,
    lines: u64,
    header: Option<Header>,
    is_finished: bool,
}

/// A summary of a backup list, produced by reading and validating the whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListInfo {
    pub(crate) path: PathBuf,
    /// The URL or path of the backup.
    pub(crate) name: String,
    /// The list's header. `None` in format 1, or if the first line is damaged.
    pub(crate) header: Option<Header>,
    /// The first error found, as a message that includes the list's path.
    pub(crate) damage: Option<String>,
    /// Whether the backup failed to save some data.
    pub(crate) is_partial: bool,
}

impl ListInfo {
    pub(crate) fn read(path: &Path) -> Self {
        let name = path.display().to_string();
        let mut info = Self { path: path.to_owned(), name, header: None, damage: None, is_partial: false };
        let mut read = || {
            let mut reader = ListReader::open(path)?;
            let outcome = reader.try_for_each(|record| {
                info.is_partial |= matches!(record?, Record::Unsaved(_));
                Ok::<_, Failure>(())
            });
            info.header = reader.header;
            outcome
        };
        info.damage = read().err().map(|failure| failure.to_string());
        info
    }

    /// Returns the readable records. Only a salvaged list has others, and the restore of its files reports them.
    pub(crate) fn records(&self) -> Result<impl Iterator<Item = Record> + use<>, Failure> {
        Ok(ListReader::open(&self.path)?.flatten())
    }

    pub(crate) fn scope(&self) -> &Scope {
        self.header.as_ref().map_or(&Scope::All, |header| &header.scope)
    }

    pub(crate) fn may_have_versions(&self) -> bool {
        self.header.as_ref().map_or(self.damage.is_some(), |header| header.format >= VERSIONS_FORMAT)
    }

    pub(crate) fn covers_versions(&self) -> bool {
        self.header.as_ref().is_some_and(|header| header.covers_versions)
    }
}

impl ListReader {
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let input = BufReader::new(File::open(path).map_err(Failure::file("open", path))?);
        let checksum = blake3::Hasher::new();
        Ok(Self { path: path.to_owned(), input, checksum, lines: 0, header: None, is_finished: false })
    }

    /// Reads only the header. Returns `None` in format 1, or if the header is unreadable.
    pub(crate) fn header_of(path: &Path) -> Option<Header> {
        let mut reader = Self::open(path).ok()?;
        reader.read_line().ok()?;
        reader.header
    }

    /// Reads one line. Returns `None` for a line that is not a record, and at the end.
    fn read_line(&mut self) -> Result<Option<Record>, Failure> {
        let mut line = Vec::new();
        let read = (&mut self.input).take(LINE_LIMIT_BYTES).read_until(b'\n', &mut line);
        self.is_finished = !matches!(read, Ok(1..));
        read.map_err(|error| Failure::file("read", &self.path)(error))?;
        if line.is_empty() {
            return match (self.lines, &self.header) {
                (0, _) => Err(self.damaged("the file is empty")),
                (_, Some(_)) => Err(self.damaged("the file ends before its checksum")),
                (_, None) => Ok(None),
            };
        }
        self.lines += 1;
        let parsed = self.parse(&line).map_err(|why| self.damaged(&format!("line {}: {why}", self.lines)));
        self.checksum.update(&line);
        parsed
    }

    fn parse(&mut self, line: &[u8]) -> Result<Option<Record>, String> {
        if !line.ends_with(b"\n") {
            return Err("the line is truncated".to_owned());
        }
        let not_a_file = match serde_json::from_slice::<SavedFile>(line) {
            Ok(file) if file.has_layout() && self.lines == 1 => return Err("the header is missing".to_owned()),
            Ok(file) => return Record::File(file).validated().map(Some),
            Err(error) => error,
        };
        match serde_json::from_slice::<Frame>(line) {
            Ok(frame) => self.accept_frame(frame).map(|()| None),
            Err(_) if self.lines == 1 => Err(not_a_file.to_string()),
            Err(_) => serde_json::from_slice::<Record>(line).map_err(|_| not_a_file.to_string())?.validated().map(Some),
        }
    }

    fn accept_frame(&mut self, frame: Frame) -> Result<(), String> {
        match frame {
            Frame::Backup(_) if self.lines > 1 => Err("unexpected header after the first line".to_owned()),
            Frame::Backup(Header { format, .. }) if !(HEADER_FORMAT..=UNFINISHED_FORMAT).contains(&format) => {
                Err(format!("unknown format {format}; upgrade cairn to read it"))
            }
            Frame::Backup(header) => {
                self.header = Some(header);
                Ok(())
            }
            Frame::End { blake3 } => {
                self.is_finished = true;
                if self.header.is_none() || self.checksum.finalize().to_hex().as_str() != blake3 {
                    return Err("the checksum does not match the earlier lines".to_owned());
                }
                let is_last = self.input.fill_buf().map_err(|error| error.to_string())?.is_empty();
                if is_last { Ok(()) } else { Err("unexpected data after the checksum".to_owned()) }
            }
        }
    }

    fn damaged(&self, why: &str) -> Failure {
        unusable(&self.path, format!("the list is damaged: {why}"))
    }
}

impl Iterator for ListReader {
    type Item = Result<Record, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.is_finished {
            if let Some(item) = self.read_line().transpose() {
                return Some(item);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cairn_proto::ids::BlobId;

    use super::{ListInfo, ListReader};
    use crate::list::format::{Header, Record, SavedValue, Unsaved};
    use crate::list::saved_file::SavedFile;
    use crate::list::writer::ListWriter;
    use crate::scope::Scope;

    #[test]
    fn list_round_trips_and_corruption_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("list");
        let value = SavedValue::new("v".into(), &[0, 255]);
        assert_eq!(value.bytes().unwrap(), [0, 255]);
        let records = [
            Record::Value(value),
            Record::File(SavedFile::example("a\n\"b", BlobId::generate())),
            Record::Unsaved(Unsaved { key: Some("c".into()), why: "lost".into() }),
        ];
        let mut list = ListWriter::new(Header::new("c".into(), Scope::Prefix("p".into()))).unwrap();
        for record in &records {
            list.add(record).unwrap();
        }
        let written = list.finish().unwrap();
        fs::copy(crate::table::path_of(&written), &path).unwrap();
        assert_eq!(ListReader::open(&path).unwrap().map(Result::unwrap).collect::<Vec<_>>(), records);
        let info = ListInfo::read(&path);
        assert_eq!((info.scope(), &info.damage, info.is_partial), (&Scope::Prefix("p".into()), &None, true));

        let intact = fs::read(&path).unwrap();
        let assert_detected = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            assert!(ListInfo::read(&path).damage.is_some(), "{}", String::from_utf8_lossy(bytes));
        };
        for position in 0..intact.len() {
            assert_detected(&intact[..position]);
            let mut flipped = intact.clone();
            flipped[position] ^= 1 << (position % 8);
            assert_detected(&flipped);
        }
        let lines: Vec<&[u8]> = intact.split_inclusive(|byte| *byte == b'\n').collect();
        for dropped in 0..lines.len() {
            assert_detected(&[&lines[..dropped], &lines[dropped + 1..]].concat().concat());
        }
        assert_detected(&[&intact, lines[2]].concat());
    }

    #[test]
    fn format_1_list_is_read_unless_truncated_or_invalid() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("list");
        let blob = BlobId::generate();
        let line = serde_json::to_string(&SavedFile::example("k", blob)).unwrap();
        let escaping = line.replace(&blob.to_string(), "../../secret") + "\n";
        for (text, is_intact) in [(format!("{line}\n"), true), (line, false), (escaping, false)] {
            fs::write(&path, &text).unwrap();
            assert_eq!(ListInfo::read(&path).damage.is_none(), is_intact, "{text}");
        }
    }
}
