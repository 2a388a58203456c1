//! An unencrypted directory may hold backups of several scopes, and those of earlier releases.
//!
//! A run reuses only the packs of the backup before it. So each prefix or key has a *series* of its own, which is a
//! target below `scopes/`. An encrypted target has one series, because a reader must trust nothing without its key.

use std::path::Path;
use std::{fs, io};

use cairn_disk::if_exists;
use cairn_report::Failure;

use super::directory;
use super::format::names::{PARTS, RunId, SCOPES};
use super::storage::Target;
use crate::earlier::EarlierBackups;
use crate::scope::Scope;

impl Target {
    /// Returns the target for new backups of `scope`, and creates its directory.
    pub fn for_scope(&self, scope: &Scope) -> Result<Self, Failure> {
        let target = match &self.plain_root {
            Some(root) if *scope != Scope::All => {
                let hash = blake3::hash(&serde_json::to_vec(scope).expect("a scope is text")).to_hex();
                self.in_directory(root.join(SCOPES).join(&hash[..16]))
            }
            _ => self.clone(),
        };
        if let Some(path) = target.location.directory() {
            directory::create(path, path).map_err(Failure::file("create", path))?;
        }
        Ok(target)
    }

    /// Returns the series that have a backup, and the backups of earlier releases. Without any backup, or if the
    /// location names one, it may return this target, which then reports what it lacks.
    pub(super) async fn series(&self) -> Result<(Vec<Self>, EarlierBackups), Failure> {
        let Some(root) = self.plain_root.as_ref().filter(|_| !self.location.names_one_backup()) else {
            return Ok((vec![self.clone()], EarlierBackups::default()));
        };
        let (earlier, mut series) = (EarlierBackups::at(root)?, Vec::new());
        for target in self.possible_series(root)? {
            if !target.runs().await?.is_empty() || !target.list(PARTS, RunId::of_receipt).await?.is_empty() {
                series.push(target);
            }
        }
        if series.is_empty() && earlier.lists.is_empty() {
            series.push(self.clone());
        }
        Ok((series, earlier))
    }

    fn possible_series(&self, root: &Path) -> Result<Vec<Self>, Failure> {
        let scopes = root.join(SCOPES);
        let list = || fs::read_dir(&scopes)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
        let further = if root.is_dir() { if_exists(list()).map_err(Failure::file("read", &scopes))? } else { None };
        let paths = std::iter::once(root.to_owned()).chain(further.unwrap_or_default());
        Ok(paths.filter(|path| path.is_dir()).map(|path| self.in_directory(path)).collect())
    }

    /// Fails if a first encrypted backup would hide the unencrypted ones in its directory.
    pub(super) async fn refuse_unencrypted(&self) -> Result<(), Failure> {
        let Some(root) = self.location.directory().filter(|_| self.is_encrypted()) else { return Ok(()) };
        let mut plain = self.clone();
        plain.plain_root = Some(root.to_owned());
        let (series, earlier) = plain.series().await?;
        if earlier.lists.is_empty() && series.iter().all(|other| other.location == self.location) {
            return Ok(());
        }
        Err(self.error("it has backups that are not encrypted; use another directory for encrypted ones"))
    }

    /// Returns the series to prune, and names the data that no prune deletes. Fails if there is no such series.
    pub async fn prunable_series(&self) -> Result<Vec<Self>, Failure> {
        let (series, earlier) = self.series().await?;
        for target in self.plain_root.as_deref().map(|root| self.possible_series(root)).transpose()?.unwrap_or_default()
        {
            if series.iter().all(|pruned| pruned.location != target.location)
                && let Err(error) = target.refuse_only_unfinished().await
            {
                (self.notify)(format_args!("backup prune: {error}"));
            }
        }
        if !earlier.lists.is_empty() {
            let why = earlier.advice();
            if series.is_empty() {
                return Err(self.error(format!("nothing was deleted: {why}")));
            }
            (self.notify)(format_args!("backup prune: {why}"));
        }
        Ok(series)
    }
}
