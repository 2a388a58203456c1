//! The result of reading the backups of a target back.

use serde::Serialize;

/// The output of `backup verify --json`.
#[derive(Debug, Default, Serialize)]
pub struct VerifyReport {
    pub backups: u64,
    /// Number of packs, and of the copies of earlier releases.
    pub blobs: u64,
    pub bytes: u64,
    /// Keys whose copy is missing or damaged.
    pub damaged: Vec<String>,
    pub damaged_files: u64,
    pub damaged_lists: Vec<String>,
    /// Number of packs that are missing or altered.
    pub damaged_packs: u64,
    /// Names of the partial backups.
    pub partial_lists: Vec<String>,
    /// Paths of format 1 lists, which have no checksum.
    pub unchecked_lists: Vec<String>,
    /// Whether a restore of all keys would use a partial backup.
    #[serde(skip)]
    pub restores_partially: bool,
}
