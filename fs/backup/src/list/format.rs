//! The file format of a backup list: one JSON object per line.
//!
//! Format 1, written by release 7cf1506, has only file lines. Format 2 begins with a [`Header`] and ends with the
//! checksum of all earlier lines. These numbers are independent of the cluster's data format.

use serde::{Deserialize, Serialize};

use super::saved_file::{SavedFile, from_hex, to_hex};
use crate::scope::Scope;

/// The list format version that new backups use.
pub(crate) const FORMAT: u32 = 2;

/// The first line of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) format: u32,
    pub(crate) cluster: String,
    pub(crate) scope: Scope,
}

/// A data line of a backup list, between the header and the checksum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Record {
    /// An entry of the key-value service.
    Value(SavedValue),
    /// Data that could not be backed up.
    Unsaved(Unsaved),
    /// A file. Serialized without a tag, as in format 1.
    #[serde(untagged, skip_deserializing)]
    File(SavedFile),
}

/// The header or trailer line of a format 2 list.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Frame {
    Backup(Header),
    End { blake3: String },
}

/// An entry of the key-value service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedValue {
    pub(crate) key: String,
    hex: String,
}

/// A record of data that could not be saved. Its presence marks the backup as partial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unsaved {
    /// The affected key, or `None` if any key in the backup's scope may be affected.
    pub(crate) key: Option<String>,
    pub(crate) why: String,
}

impl Record {
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::File(file) => Some(&file.key),
            Self::Value(value) => Some(&value.key),
            Self::Unsaved(unsaved) => unsaved.key.as_deref(),
        }
    }
}

impl SavedValue {
    pub(crate) fn new(key: String, value: &[u8]) -> Self {
        Self { key, hex: to_hex(value) }
    }

    /// Decodes the value. Fails with the reason if it is not hexadecimal.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>, String> {
        from_hex(&self.hex).ok_or_else(|| format!("the value of {:?} is not hexadecimal", self.key))
    }
}

impl std::fmt::Display for Unsaved {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.key {
            Some(key) => write!(formatter, "{key:?} was not saved: {}", self.why),
            None => formatter.write_str(&self.why),
        }
    }
}
