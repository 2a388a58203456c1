//! An unencrypted directory may hold backups of several scopes, and those of earlier releases.
//!
//! A run reuses only the packs of the backup before it. So each prefix or key has a *series* of its own, which is a
//! target below `scopes/`. An encrypted target has one series, because a reader must trust nothing without its key.

use std::fs;

use cairn_disk::if_exists;

use super::directory;
use super::format::names::{PARTS, RunId, SCOPES};
use super::storage::Target;
use crate::earlier::EarlierBackups;
use crate::error::BackupError;
use crate::scope::Scope;

impl Target {
    /// Returns the target for new backups of `scope`, and creates its directory.
    pub fn for_scope(&self, scope: &Scope) -> Result<Self, BackupError> {
        let target = match &self.plain_root {
            Some(root) if *scope != Scope::All => {
                let hash = blake3::hash(&serde_json::to_vec(scope).expect("a scope is text")).to_hex();
                self.in_directory(root.join(SCOPES).join(&hash[..16]))
            }
            _ => self.clone(),
        };
        if let Some(path) = target.location.directory() {
            directory::create(path, path).map_err(BackupError::file("create", path))?;
        }
        Ok(target)
    }

    /// Returns the series that have a backup, and the backups of earlier releases. Without any backup, or if the
    /// location names one, it may return this target, which then reports what it lacks.
    pub(super) async fn series(&self) -> Result<(Vec<Self>, EarlierBackups), BackupError> {
        let Some(root) = self.plain_root.as_ref().filter(|_| !self.location.names_one_backup()) else {
            return Ok((vec![self.clone()], EarlierBackups::default()));
        };
        let (earlier, scopes, mut series) = (EarlierBackups::at(root)?, root.join(SCOPES), Vec::new());
        if root.is_file() {
            return Ok((series, earlier));
        }
        let mut paths = vec![root.clone()];
        for entry in if_exists(fs::read_dir(&scopes)).map_err(BackupError::file("read", &scopes))?.into_iter().flatten()
        {
            paths.extend(Some(entry.map_err(BackupError::file("read", &scopes))?.path()).filter(|path| path.is_dir()));
        }
        for path in paths {
            let target = if self.location.directory() == Some(&path) { self.clone() } else { self.in_directory(path) };
            if !target.runs().await?.is_empty() || !target.list(PARTS, RunId::of_receipt).await?.is_empty() {
                series.push(target);
            }
        }
        if series.is_empty() && earlier.lists.is_empty() {
            series.push(self.clone());
        }
        Ok((series, earlier))
    }

    /// Returns the series to prune. Fails if all backups are those of earlier releases.
    pub async fn prunable_series(&self) -> Result<Vec<Self>, BackupError> {
        let (series, earlier) = self.series().await?;
        if series.is_empty() {
            return Err(self.error(format!("nothing was deleted: {}", earlier.advice())));
        }
        if !earlier.lists.is_empty() {
            (self.notify)(format_args!("backup prune: {}", earlier.advice()));
        }
        Ok(series)
    }
}
