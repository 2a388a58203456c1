//! Joins the saved files with the listed object versions, by key.
//!
//! No snapshot covers the versions, so they are listed after the moment of the files, and may be newer. Every listed
//! version is saved. If the newest one is not the saved state of its key, that state becomes a further version.

use std::cmp::Reverse;

use cairn_report::Failure;
use serde::{Deserialize, Serialize};

use crate::list::saved_file::SavedFile;
use crate::list::saved_version::{SavedDeletion, SavedVersion};
use crate::sorter::SortedRecords;

/// One input of the join. A key's file sorts before its versions, and those sort newest first.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum JoinInput {
    File(Box<SavedFile>),
    UnsavedFile,
    /// A version with its blob id, or a delete marker.
    Listed(Reverse<SavedVersion>, Option<String>),
}

pub(super) enum Joined {
    Current(Box<SavedFile>),
    /// A version whose contents have yet to be copied.
    Noncurrent(String, SavedVersion),
    DeleteMarker(SavedDeletion),
}

pub(super) struct VersionJoin {
    inputs: SortedRecords<(String, JoinInput)>,
    /// Whether a key without a file is known to have been absent.
    has_all_files: bool,
    previous_key: String,
}

impl VersionJoin {
    pub(super) fn new(inputs: SortedRecords<(String, JoinInput)>, has_all_files: bool) -> Self {
        Self { inputs, has_all_files, previous_key: String::new() }
    }

    fn advance(&mut self) -> Result<Option<Joined>, Failure> {
        loop {
            let Some((key, input)) = self.inputs.peek() else { return Ok(None) };
            let latest = *key != self.previous_key;
            self.previous_key.clone_from(key);
            if let (true, JoinInput::Listed(Reverse(newest), Some(_))) = (latest && self.has_all_files, input) {
                let marker = SavedDeletion { key: key.clone(), latest, version: newest.successor() };
                return Ok(Some(Joined::DeleteMarker(marker)));
            }
            let Some((key, input)) = self.inputs.next().transpose()? else { return Ok(None) };
            return Ok(Some(match input {
                JoinInput::UnsavedFile => continue,
                JoinInput::File(mut file) => {
                    file.version = self.take_version_of(&file)?;
                    Joined::Current(file)
                }
                JoinInput::Listed(Reverse(version), Some(_)) => Joined::Noncurrent(key, version),
                JoinInput::Listed(Reverse(version), None) => {
                    Joined::DeleteMarker(SavedDeletion { key, latest, version })
                }
            }));
        }
    }

    fn take_version_of(&mut self, file: &SavedFile) -> Result<Option<SavedVersion>, Failure> {
        let next = self.inputs.peek().filter(|(key, _)| *key == file.key);
        let Some((_, JoinInput::Listed(Reverse(newest), blob))) = next else { return Ok(None) };
        if blob.as_ref() != Some(&file.uuid) {
            return Ok(Some(newest.successor()));
        }
        let version = newest.clone();
        self.inputs.next().transpose()?;
        Ok(Some(version))
    }
}

impl Iterator for VersionJoin {
    type Item = Result<Joined, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::wire::ObjectVersion;

    use super::{JoinInput, Joined, Reverse, SavedFile, SavedVersion, VersionJoin};
    use crate::sorter::Sorter;

    fn describe(joined: Joined) -> String {
        match joined {
            Joined::Current(file) => format!("file {}", file.version.map_or(0, |version| version.number)),
            Joined::Noncurrent(_, version) => format!("old {}", version.number),
            Joined::DeleteMarker(it) => {
                format!("{} {}", if it.latest { "deleted" } else { "marker" }, it.version.number)
            }
        }
    }

    #[test]
    fn saved_state_stays_current_and_no_listed_version_is_omitted() {
        let (saved, other) = (BlobId::generate(), BlobId::generate());
        let file = || JoinInput::File(Box::new(SavedFile::example("b/k", saved)));
        let listed = |number, blob: Option<BlobId>| {
            let version = SavedVersion::of(&ObjectVersion { number, ..ObjectVersion::default() });
            JoinInput::Listed(Reverse(version), blob.map(|blob| blob.to_string()))
        };
        for (inputs, has_all_files, expected) in [
            (vec![file()], true, "file 0"),
            (
                vec![listed(3, Some(other)), listed(5, None), listed(7, Some(saved)), file()],
                true,
                "file 7, marker 5, old 3",
            ),
            (vec![listed(3, Some(saved)), listed(5, Some(other)), file()], true, "file 6, old 5, old 3"),
            (vec![listed(3, Some(saved)), listed(5, None), file()], true, "file 6, marker 5, old 3"),
            (vec![listed(3, Some(other)), listed(5, None)], true, "deleted 5, old 3"),
            (vec![listed(3, Some(other))], true, "deleted 4, old 3"),
            (vec![listed(3, Some(other))], false, "old 3"),
            (vec![listed(3, Some(other)), JoinInput::UnsavedFile], true, "old 3"),
        ] {
            let mut sorter = Sorter::new();
            sorter.push(("b/next".to_owned(), listed(9, None))).unwrap();
            for input in inputs {
                sorter.push(("b/k".to_owned(), input)).unwrap();
            }
            let joined = VersionJoin::new(sorter.finish().unwrap(), has_all_files).map(|it| describe(it.unwrap()));
            assert_eq!(joined.collect::<Vec<_>>().join(", "), format!("{expected}, deleted 9"));
        }
    }
}
