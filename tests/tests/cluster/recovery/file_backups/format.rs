//! Reads an unencrypted backup directory as the reference describes it, without the code under test.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::fixture::{Contents, Fixture, flip_bit, paths_in};

const HEADER_BYTES: usize = 9;
const CHECKSUM_BYTES: usize = 32;
const PADDING_BYTES: usize = 16;

fn object(path: &Path) -> Vec<u8> {
    let bytes = fs::read(path).unwrap();
    bytes[HEADER_BYTES + CHECKSUM_BYTES..bytes.len() - PADDING_BYTES].to_vec()
}

fn manifest(backup: &Path) -> Value {
    serde_json::from_slice(&object(backup)).unwrap()
}

fn series_of(backup: &Path) -> &Path {
    backup.parent().unwrap().parent().unwrap()
}

/// Returns a stream of the backup with this manifest.
pub(super) fn stream(backup: &Path, name: &str) -> String {
    let part =
        |index| series_of(backup).join(format!("parts/{}-{name}-{index}", backup.file_name().unwrap().display()));
    let inflate = |index| miniz_oxide::inflate::decompress_to_vec_zlib(&object(&part(index))).unwrap();
    String::from_utf8((0..manifest(backup)["streams"][name].as_u64().unwrap()).flat_map(inflate).collect()).unwrap()
}

/// Returns the lines of a backup's list.
pub(super) fn lines_of(backup: &Path) -> Vec<Value> {
    stream(backup, "files").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the pack and the range of each piece of `file`, which has no holes. `catalog` is the stream `pieces`.
fn pieces_of(backup: &Path, catalog: &str, file: &Value) -> Vec<(PathBuf, std::ops::Range<usize>)> {
    let place = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [at, size] = [fields[4], fields[5]].map(|digits| usize::from_str_radix(digits, 16).unwrap());
        (series_of(backup).join("packs").join(fields[3]), at + CHECKSUM_BYTES..at + CHECKSUM_BYTES + size)
    };
    catalog.lines().filter(|line| line.starts_with(file["uuid"].as_str().unwrap())).map(place).collect()
}

/// Returns the contents of the file that a line of the list describes.
pub(super) fn contents_of(backup: &Path, catalog: &str, file: &Value) -> Vec<u8> {
    pieces_of(backup, catalog, file)
        .into_iter()
        .flat_map(|(pack, range)| fs::read(pack).unwrap()[range].to_vec())
        .collect()
}

pub(super) fn damage_copy(backup: &Path, file: &Value) {
    let (pack, range) = pieces_of(backup, &stream(backup, "pieces"), file).remove(0);
    flip_bit(&pack, 8 * range.start);
}

impl Fixture {
    /// Returns the objects of one kind in all series. Temporary files have a dot in their names.
    pub(super) fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let series = [vec![self.directory.clone()], paths_in(&self.directory.join("scopes"))].concat();
        let is_finished = |path: &PathBuf| !path.file_name().unwrap().to_str().unwrap().contains('.');
        series.iter().flat_map(|series| paths_in(&series.join(kind))).filter(is_finished).collect()
    }

    /// Returns the manifests, oldest first.
    pub(super) fn lists(&self) -> Vec<PathBuf> {
        let mut lists = self.objects("lists");
        lists.sort_by_cached_key(|backup| manifest(backup)["time_ms"].as_u64());
        lists
    }

    /// Returns the current files of the newest backup.
    pub(super) fn saved_contents(&self) -> Contents {
        let newest = self.lists().pop().unwrap();
        let catalog = stream(&newest, "pieces");
        let read = |file: &Value| Some((file["key"].as_str()?.to_owned(), contents_of(&newest, &catalog, file)));
        lines_of(&newest).iter().filter_map(read).collect()
    }
}
