//! Lists the backups of a target.

use std::cmp::Reverse;
use std::time::SystemTime;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use super::format::manifest::SETTINGS_STREAM;
use super::format::names::{PARTS, RunId};
use super::s3::Listed;
use super::storage::{Backup, CONCURRENT_REQUESTS, Damage, Target};
use crate::error::BackupError;

/// A manifest at the target.
pub(super) struct Found {
    pub(super) run: RunId,
    /// The start of the run, or the target's time of an unreadable manifest.
    pub(super) time: SystemTime,
    pub(super) backup: Result<Backup, Damage>,
}

/// One line of `backup list`.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ListedBackup {
    pub backup: String,
    #[serde(with = "humantime_serde")]
    pub time: SystemTime,
    pub files: u64,
    pub bytes: u64,
    pub complete: bool,
    pub settings: bool,
    /// The reason that the manifest is unreadable.
    pub damage: Option<String>,
}

impl Target {
    /// Reads the manifests of all backups, or of the one that the URL names, newest first. Fails if there is none.
    pub(super) async fn inventory(&self) -> Result<Vec<Found>, BackupError> {
        self.read_manifests(self.selected_runs().await?).await
    }

    pub(super) async fn read_manifests(&self, runs: Vec<(RunId, SystemTime)>) -> Result<Vec<Found>, BackupError> {
        let read = async |(run, modified): (RunId, SystemTime)| {
            let backup = self.backup(run).await?;
            Ok::<_, BackupError>(Found { run, time: backup.as_ref().map_or(modified, |it| it.manifest.time()), backup })
        };
        let found: Vec<Found> = stream::iter(runs).map(read).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        if let Some(Err(damage)) = found.first().map(|newest| &newest.backup)
            && let Some(remedy) = damage.local_remedy()
            && found.iter().all(|found| found.backup.is_err())
        {
            return Err(self.error(format!("{damage}; {remedy}")));
        }
        Ok(found)
    }

    /// Returns all runs, or the one that the URL names, newest first. Fails if there is none.
    ///
    /// They include the newest runs whose manifests the target has lost, because no prune deletes those.
    pub(super) async fn selected_runs(&self) -> Result<Vec<(RunId, SystemTime)>, BackupError> {
        // A manifest is stored before its receipt, so the later listing has it.
        let (mut lost, runs) = (self.list(PARTS, RunId::of_receipt).await?, self.runs().await?);
        lost.retain(|(run, _)| runs.first().is_none_or(|(newest, _)| run > newest));
        lost.sort_by_key(|(run, _)| Reverse(*run));
        self.select(lost.into_iter().chain(runs))
    }

    /// Returns whether a prune has deleted the manifest of `run`.
    pub(super) async fn has_expired(&self, run: RunId) -> Result<bool, BackupError> {
        let runs = self.runs().await?;
        Ok(runs.iter().all(|(listed, _)| *listed != run) && runs.iter().any(|(listed, _)| listed.number > run.number))
    }

    pub(super) fn select(
        &self,
        runs: impl IntoIterator<Item = (RunId, Listed)>,
    ) -> Result<Vec<(RunId, SystemTime)>, BackupError> {
        let runs = runs.into_iter().map(|(run, listed)| (run, listed.modified));
        let runs: Vec<_> = runs.filter(|(run, _)| self.location.backup.is_none_or(|named| named == *run)).collect();
        match self.location.backup {
            _ if !runs.is_empty() => Ok(runs),
            Some(named) => Err(self.error(format!("{} does not exist; see cairn backup list", named.manifest()))),
            None => Err(self.error("the target has no finished backup; check the URL, or run cairn backup create")),
        }
    }

    /// Returns the backups, newest first. Fails if there is none.
    pub async fn backups(&self) -> Result<Vec<ListedBackup>, BackupError> {
        let describe = |Found { run, time, backup }| {
            let manifest = backup.as_ref().ok().map(|backup| &backup.manifest);
            ListedBackup {
                backup: self.url(&run.manifest()),
                time,
                files: manifest.map_or(0, |it| it.files),
                bytes: manifest.map_or(0, |it| it.bytes),
                complete: manifest.is_some_and(|it| it.complete),
                settings: manifest.is_some_and(|it| it.streams.contains_key(SETTINGS_STREAM)),
                damage: backup.as_ref().err().map(ToString::to_string),
            }
        };
        Ok(self.inventory().await?.into_iter().map(describe).collect())
    }
}
