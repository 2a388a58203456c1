//! The lines of a backup's list. Each is one JSON object.
//!
//! Format 1 has only files. Format 2 begins with a [`Header`] and ends with the checksum of all earlier lines.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::saved_file::SavedFile;
use super::scope::Scope;

/// The format that this version writes.
pub(super) const FORMAT: u32 = 2;

/// The first line of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) format: u32,
    pub(super) cluster: String,
    pub(super) scope: Scope,
}

/// A line between header and checksum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    /// An entry of the key-value service.
    Value(SavedValue),
    /// Data that the backup lacks.
    Unsaved(Unsaved),
    /// Written without a tag, as in format 1.
    #[serde(untagged, skip_deserializing)]
    File(SavedFile),
}

/// The first or last line of a list of format 2.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Frame {
    Backup(Header),
    End { blake3: String },
}

/// An entry of the key-value service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedValue {
    pub(super) key: String,
    hex: String,
}

/// Marks a backup as partial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unsaved {
    /// `None` if any key of the backup's scope may be affected.
    pub(super) key: Option<String>,
    pub(super) why: String,
}

impl Record {
    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Self::File(file) => Some(&file.key),
            Self::Value(value) => Some(&value.key),
            Self::Unsaved(unsaved) => unsaved.key.as_deref(),
        }
    }
}

impl SavedValue {
    pub(super) fn new(key: String, value: &[u8]) -> Self {
        let mut hex = String::with_capacity(2 * value.len());
        for byte in value {
            write!(hex, "{byte:02x}").expect("writing to a string cannot fail");
        }
        Self { key, hex }
    }

    /// Decodes the value. Fails with the reason if it is not hexadecimal.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, String> {
        let byte = |start| u8::from_str_radix(self.hex.get(start..start + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..self.hex.len()).step_by(2).map(byte).collect();
        bytes.ok_or_else(|| format!("the value of {:?} is not hexadecimal", self.key))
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
