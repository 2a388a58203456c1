//! The manifest, which is the last object of a run, and the records of its stream of packs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::scope::Scope;

pub(crate) const FORMAT: u32 = 1;
/// The streams of a backup: its list, its catalog of pieces, its packs, the cluster's settings, and the
/// masters' metadata.
pub(crate) const FILES_STREAM: &str = "files";
pub(crate) const PIECES_STREAM: &str = "pieces";
pub(crate) const PACKS_STREAM: &str = "packs";
pub(crate) const SETTINGS_STREAM: &str = "settings";
pub(crate) const METADATA_STREAM: &str = "metadata";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    pub(crate) cluster: String,
    pub(crate) scope: Scope,
    /// The start of the run, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    pub(crate) complete: bool,
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    /// The number of parts of each stream.
    pub(crate) streams: BTreeMap<String, u32>,
    /// The run of the backup that this one repeats, if a prune has written it to end the unfinished runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copy_of: Option<String>,
}

/// A pack that a backup needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackRecord {
    pub(crate) name: String,
    pub(crate) size: u64,
    /// The target's ETag when the pack was known to be intact.
    pub(crate) etag: Option<String>,
    /// The stored bytes of the pieces that the backup needs.
    pub(crate) used: u64,
}

impl Manifest {
    pub(crate) fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.time_ms)
    }
}
